package takeover

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Phase is how far a takeover has come. Its values are stored.
type Phase string

// The phases, in order.
const (
	Standby   Phase = "standby"   // nothing has happened that cannot be undone
	Released  Phase = "released"  // the old manager has handed over for good
	Installed Phase = "installed" // this server has the manager's state
	Merged    Phase = "merged"    // the changes since the backup are recovered
	Done      Phase = "done"
)

// Action is one thing that a takeover does.
type Action string

// The actions. The functions below give their order and reasons.
const (
	Probe          Action = "probe"
	OpenBackup     Action = "open backup"
	CheckHost      Action = "check host"
	AwaitSeal      Action = "await seal"
	Compare        Action = "compare"
	Fence          Action = "fence"
	CheckQuorum    Action = "check quorum"
	LockMirror     Action = "lock mirror"
	CopyMost       Action = "copy most"
	Rehearse       Action = "rehearse"
	CheckReplica   Action = "check replica"
	StopDaemon     Action = "stop daemon"
	StopManager    Action = "stop manager"
	CopyRest       Action = "copy rest"
	UpdateMail     Action = "update mail"
	Prepare        Action = "prepare"
	Release        Action = "release"
	Install        Action = "install"
	Mount          Action = "mount"
	PromoteReplica Action = "promote replica"
	Serve          Action = "serve"
	TakeInventory  Action = "take inventory"
	AwaitNodes     Action = "await nodes"
	Merge          Action = "merge"
	Finish         Action = "finish"
	Confirm        Action = "confirm"
	Describe       Action = "describe" // instead of the rest, in a dry run
	Recheck        Action = "recheck"  // a takeover that is already done
	Refuse         Action = "refuse"
	Stop           Action = "stop"
)

// Step is a decision. For Refuse, Reason and Hint make the error.
type Step struct {
	Action                Action
	Reason, Hint, Warning string
}

func step(action Action, reason string) Step { return Step{Action: action, Reason: reason} }

func refuse(hint, format string, args ...any) Step {
	return Step{Action: Refuse, Reason: fmt.Sprintf(format, args...), Hint: hint}
}

// Facts is what a promotion knows.
type Facts struct {
	PromoteOptions
	Phase   Phase
	Last    Action          // the last one that this run has completed; "" at its start
	Answers bool            // the manager answered the last request
	Missed  bool            // the manager answered in this run, and then missed a request
	Health  failover.Health // as the manager has reported it

	// Unwritten is set in an automatic failover if the standby and the witness have both seen no test write of the manager
	// pass for failover.WriteLimit.
	Unwritten bool

	Name      string // of this server
	Manager   netip.AddrPort
	Spec      standby.Spec
	Mirror    standby.State
	Seen, Now time.Time // Seen is the manager's last answer to this server's daemon
}

// Next returns the next step of a promotion.
func Next(f Facts) Step {
	switch {
	case f.Last == Describe, f.Phase == Done && f.Last != "":
		return step(Stop, "nothing is left to do")
	case f.Phase == Done:
		return step(Recheck, "this server is already the manager")
	case f.DryRun && (f.Phase == Installed || f.Phase == Merged):
		return step(Describe, "this is a dry run")
	case f.Phase == Merged:
		return step(Finish, "this server is still listed as a node")
	case f.Phase == Installed:
		return after(f.Last,
			step(Mount, "the mirror becomes the shared storage"),
			step(PromoteReplica, "the databases must be writable before the sites are served"),
			step(Serve, "clients are waiting"),
			step(TakeInventory, "what is deleted from now on must not come back with the old manager"),
			step(AwaitNodes, "other nodes may have changes that are not in the backup"),
			step(Merge, "the changes since the backup are in the nodes' logs"))
	case f.Phase == Standby && !f.Until.IsZero() && f.Now.After(f.Until):
		return refuse("", "the manager is shutting down, and has no time left for a switchover")
	case f.Last == "", f.Last == LockMirror && !f.Answers: // it may have just handed over to an interrupted run
		return step(Probe, "the manager's response decides between switchover and failover")
	case f.switches():
		return nextInSwitchover(f)
	case f.Phase == Standby && !f.Until.IsZero():
		return refuse("", "the manager has shut down, or cannot hand over")
	}
	return nextInFailover(f)
}

// fencesBroken reports whether the manager is running, but is broken and has to be fenced. A switchover needs a disk that
// can record it, and an administrator in case it fails.
func (f Facts) fencesBroken() bool {
	return f.Phase != Released && !f.Fenced && (f.Health.ReadOnly || f.Automatic && f.Health.Fault != "" || f.Unwritten)
}

// switches reports whether this is a switchover.
func (f Facts) switches() bool { return f.Answers && !f.fencesBroken() }

// mustFinish reports whether stopping at this action would leave the cluster without a manager.
func (f Facts) mustFinish(action Action) bool {
	return !f.DryRun && (f.Phase != Standby || action == Release || action == CheckQuorum)
}

// after returns the step that follows last, or the first one if last is not among them.
func after(last Action, steps ...Step) Step {
	return steps[slices.IndexFunc(steps, func(s Step) bool { return s.Action == last })+1]
}

// onlyChecks returns the step of a dry run that follows last. It makes the checks among steps, and nothing else.
func onlyChecks(last Action, steps []Step, checks ...Action) Step {
	steps = slices.DeleteFunc(steps, func(s Step) bool { return !slices.Contains(checks, s.Action) })
	return after(last, append(steps, step(Describe, "this is a dry run"))...)
}

func nextInSwitchover(f Facts) Step {
	switch {
	case f.Automatic:
		return refuse("", "the manager is responding again")
	case f.Missed:
		return refuse("run it again: iwx-standby promote", "the manager has stopped responding")
	case f.Fenced:
		return refuse("for a switchover: iwx-standby promote\nif the manager is broken, power it off first",
			"the manager at %s is responding, so it is not off; a cluster must never have two managers", f.Manager)
	case f.Last == Probe && len(f.Spec.Shares) > 0 && f.Mirror.LastFullCopy.IsZero() && !f.Force:
		return refuse("check the progress on the manager: iwx-node show "+f.Name+"\nto copy them now and then continue: iwx-standby promote --force",
			"this server has not finished its first copy of the shared files, which can take hours")
	}
	steps := []Step{
		step(CheckHost, "the manager is responding, so this is a switchover"),
		step(LockMirror, "the daemon must not copy at the same time"),
		step(CopyMost, "copying files in advance shortens the downtime"),
		step(Rehearse, "what would fail must fail before visitors wait"),
		step(CheckReplica, "the manager must not stop if database writes would be lost"),
		step(StopDaemon, "this node's state is about to be replaced"),
		step(StopManager, "nothing may change during the last copy"),
		step(CopyRest, "files and databases have changed since the last copy"),
		step(Prepare, "every step that can fail runs before the manager gives up its role"),
		step(Release, "there must never be two managers"),
		step(Install, "the old manager has handed over"),
	}
	if f.DryRun {
		return onlyChecks(f.Last, steps, CheckHost, LockMirror, Rehearse, CheckReplica)
	}
	return after(f.Last, steps...)
}

// longSilent is the longest time since the manager's last answer that a failover accepts without Force. After
// a longer time, the standby may have been cut off while the manager kept working.
const longSilent = 24 * time.Hour

func nextInFailover(f Facts) Step {
	var steps []Step
	if f.fencesBroken() && f.Automatic {
		steps = append(steps, step(AwaitSeal, "a broken MariaDB could come back and confirm more writes"))
	}
	if f.fencesBroken() {
		steps = append(steps, step(Compare, "the manager must stay on if it has commits that the replica lacks"))
	}
	if f.Phase != Released && !f.Fenced {
		steps = append(steps, step(Fence, "an unresponsive manager may still be running"))
	}
	if f.Phase != Released {
		steps = append(steps, step(CheckQuorum, "the manager must be silent, and no other server may have the quorum IP"))
	}
	steps = append(steps, step(StopDaemon, "this node's state is about to be replaced"))
	if f.Phase != Released {
		steps = append(steps, step(UpdateMail, "mail has arrived, and UIDs have been used, since the last copy"))
	}
	switch {
	case f.Last == Probe && f.fencesBroken():
		return Step{Action: OpenBackup, Reason: "the manager is broken, so this is a failover", Warning: f.Health.Cause() + ", so the manager has to be powered off"}
	case f.Last == Probe:
		return step(OpenBackup, "the manager is not responding, so this is a failover")
	case f.Last == OpenBackup:
		return judgeMirror(f)
	case f.DryRun && f.Fenced:
		return onlyChecks(f.Last, steps, CheckQuorum)
	case f.DryRun: // until it is fenced, the manager may have the quorum IP
		return onlyChecks(f.Last, steps, Compare)
	}
	return after(f.Last, append(steps,
		step(Prepare, "this node's log has changes that are not in the backup"),
		step(Install, "the old manager is off"))...)
}

// judgeMirror refuses a failover without Force if the mirror may lack files: it is incomplete or old, or the
// manager last answered more than longSilent ago.
func judgeMirror(f Facts) Step {
	const force = "\nto continue with the data on this server: iwx-standby promote --force"
	silent := wait.Since(f.Seen, f.Now)
	interval := f.Mirror.Interval(f.Spec.Interval)
	if f.Automatic && f.Mirror.HasGap() {
		// This mirror is normally seconds old. Only an administrator may give up all that a slow scan has yet to find.
		interval = 0
	}
	lacks := len(f.Spec.Shares) > 0 && (f.Mirror.LastFullCopy.IsZero() || cluster.MirrorIsOld(f.behind(), interval))
	switch {
	case silent > longSilent && !f.Force:
		return refuse("to see when it last responded to the other nodes, run on them: iwx-cluster-setup status"+force,
			"the manager last responded to this server %s ago; if it kept running, later files and changes are missing here", strings.TrimSpace(human.Age(silent)))
	case lacks && !f.Force:
		return refuse("check that the mirror's file system is mounted: df "+f.Spec.Directory+force, "%s", f.describeFiles())
	case lacks:
		return Step{Action: CheckHost, Reason: "--force accepts the mirror", Warning: f.describeFiles()}
	}
	return step(CheckHost, "the mirror is acceptable")
}

// behind returns the time from the start of the mirror's last complete run to the manager's last answer.
// Files that changed in that time may be missing.
func (f Facts) behind() time.Duration {
	return wait.Between(f.Mirror.AsOf(), f.Seen, f.Now)
}

// describeFiles returns a line for the administrator that says how old the mirror's copy of the sites' files
// is.
func (f Facts) describeFiles() string {
	switch {
	case len(f.Spec.Shares) == 0:
		return "the shared files are on the external server"
	case f.Mirror.LastFullCopy.IsZero():
		return "shared files are missing: the first run of the mirror never finished"
	}
	text := "shared files as of " + stamp(f.Mirror.AsOf())
	if slices.Equal(f.Spec.Shares, []string{mailserver.Mailboxes}) {
		text = "mailboxes as of " + stamp(f.Mirror.AsOf())
	}
	switch before := f.behind(); {
	case before > wait.Long/2:
		text += ", by a clock that was ahead"
	case before > 0:
		text += ", " + strings.TrimSpace(human.Age(before)) + " before the manager last answered this server"
	}
	return text
}

// lastHeard returns the last time at which the manager is known to have reached this server.
func (f Facts) lastHeard() time.Time {
	if copied := f.Mirror.AsOf(); wait.SurelyLater(copied, f.Seen, f.Now) {
		return copied
	}
	return f.Seen
}

// describeSilence says how long the manager may have worked without this server. The standby cannot tell a manager that
// is off from one that it could not reach, or from its own downtime, so that is all the time since their last contact.
func (f Facts) describeSilence() string {
	return fmt.Sprintf("this server may have been out of touch with the manager for %s, since %s; "+
		"if the manager ran after that time, its later writes are missing here",
		strings.TrimSpace(human.Age(wait.Since(f.lastHeard(), f.Now))), stamp(f.lastHeard()))
}

// restoreFacts is what a restore knows once it has verified the backup.
type restoreFacts struct {
	RestoreOptions
	Phase     Phase // of an earlier restore of this backup here; "" if there was none
	Last      Action
	Here, Was *cluster.Identity // of this server, nil if it has none; of the manager in the backup
	Head, End uint64            // the last entry here, and in the backup
	Doomed    bool              // reset would remove the backup's file
}

// nextRestore returns the next step of a restore.
func nextRestore(f restoreFacts) Step {
	switch {
	case f.Last == Describe, f.Last == Finish, f.Last == Recheck:
		return step(Stop, "nothing is left to do")
	case f.Here != nil && (f.Here.Role != cluster.RoleManager || f.Here.ClusterID != f.Was.ClusterID):
		hint := "restore it on another server, or undo the setup of this one: iwx-cluster-setup reset"
		if f.Doomed {
			hint += "\nreset would delete the backup, so copy it first: cp " + f.File + " /root/"
		}
		return refuse(hint, "this server is %s, but the backup is of %s", setup.Describe(f.Here), setup.Describe(f.Was))
	case f.Here != nil && f.Phase == "" && !f.Force:
		return refuse("discard its state and go back to the backup: iwx-cluster-setup restore --force",
			"this server is already the manager of this cluster, at entry %d; the backup ends at %d", f.Head, f.End)
	case f.Last == "":
		return step(CheckHost, "this server must meet the requirements of a manager")
	case f.DryRun:
		return step(Describe, "this is a dry run")
	case f.Last == Install, f.Phase == Installed && !f.Force:
		return step(Finish, "the services have not been started")
	case f.Phase == Done && !f.Force:
		return step(Recheck, "this backup is already restored")
	case f.Here != nil && !f.Yes && f.Last != Confirm:
		return step(Confirm, "the manager's state would be lost")
	}
	return step(Install, "the backup is verified")
}
