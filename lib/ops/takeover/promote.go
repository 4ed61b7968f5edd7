package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/mailcopy"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/database/replication"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// PromoteOptions are the choices for Promote.
type PromoteOptions struct {
	Fenced  bool          // the manager is known to be off
	Force   bool          // accept an incomplete or outdated mirror or replica
	Timeout time.Duration // for the other nodes to connect
	DryRun  bool
	Verbose bool // report each step and its reason

	Automatic bool // nobody can be asked, and the manager has just been probed

	// Until is set if the manager is shutting down. Only a switchover is allowed then, and it must have reached the phase
	// Released by that time.
	Until time.Time
}

// promotion is a run of Promote.
type promotion struct {
	*setup.Host
	known  Facts
	stored state.Takeover // from the phase Installed on
	key    string         // the standby's, an age identity
	backup *unpacked
	saved  string       // the copy of this node's former state
	owed   owedCommands // in the dry run of a switchover

	promoted func() (wasReplica bool, err error) // waits for beginReplica

	replicaWasWritten bool // valid once promoted has returned

	reloadLater bool // systemd already has the share's new unit, so its next reload can wait until visitors are served

	pausedShares []string // those whose views are paused, see pauseViews

	mail      *mailStart
	messages  stranded.Keys // the recent ones in the mirror
	lateMail  int           // messages that were added to it
	recovered int           // records of this node's own log that prepare has recovered

	held      []func() // releases locks and connections, see unlock
	announced bool     // see announce
	stopped   bool     // the daemon is stopped, and must be started again after an error
	client    *api.Client
	recipient string               // the public half of key
	handover  *standby.Handover    // the old manager keeps its addresses until this is closed
	replica   bool                 // the replica is known to have all of the manager's commits
	primary   *replication.Primary // as of the last awaitReplica
	lag       time.Duration        // how long that waited for the replica, not counting a busy manager's time to answer
	databases *databases
}

// Promote makes the standby the manager: by a switchover if the manager answers, otherwise by a failover. After
// an error or a kill, calling it again continues from the stored phase.
func Promote(here *setup.Host, o PromoteOptions) error {
	if err := here.Lock(); err != nil {
		return err
	}
	p := &promotion{Host: here, known: Facts{PromoteOptions: o, Name: here.Identity.Name, Manager: here.Identity.Manager}}
	read := p.readStandby
	if here.IsManager() {
		read = p.readPhase
	}
	if err := read(); err != nil {
		return err
	}
	err := run(&p.known.Last, p.next, p.actions())
	p.closeHandover()
	if p.pausedShares != nil { // A step has failed.
		err = errors.Join(err, p.resumeViews())
	}
	p.unlock()
	if p.stopped { // this server stays a node, also after Ctrl-C
		return errors.Join(err, systemd.EnableNow(context.WithoutCancel(p.Ctx), local.DaemonUnit))
	}
	return err
}

// actions returns the method that performs each action. Next decides their order.
func (p *promotion) actions() map[Action]func() error {
	return map[Action]func() error{
		Probe:     p.probe,
		CheckHost: p.checkHost,

		// A failover.
		OpenBackup:  p.openBackup,
		AwaitSeal:   p.awaitSeal,
		Compare:     p.compare,
		Fence:       p.fence,
		CheckQuorum: p.checkQuorum,
		UpdateMail:  p.updateMail,

		// A switchover.
		LockMirror:   p.lockMirror,
		CopyMost:     p.cancellable(p.copyMost),
		Rehearse:     p.cancellable(p.rehearse),
		CheckReplica: p.cancellable(p.checkReplica),
		StopManager:  p.cancellable(p.stopManager),
		CopyRest:     p.cancellable(p.copyRest),
		Release:      p.release,

		// Both.
		StopDaemon:     p.stopDaemon,
		Prepare:        p.prepare,
		Install:        p.install,
		Mount:          p.mount,
		PromoteReplica: p.promoteReplica,
		Serve:          p.serve,
		TakeInventory:  p.takeInventory,
		AwaitNodes:     p.awaitNodes,
		Merge:          p.merge,
		Finish:         p.finish,

		// Instead of a promotion.
		Describe: p.describe,
		Recheck:  p.recheck,
	}
}

// cancellable wraps a step of a switchover that leaves the manager its role. After Ctrl-C, the step's own error and hint
// would describe a fault that does not exist.
func (p *promotion) cancellable(step func() error) func() error {
	return func() error {
		err := step()
		if err != nil && p.Ctx.Err() != nil {
			return p.Ctx.Err()
		}
		return err
	}
}

// next updates the facts, and reports what Next decides.
func (p *promotion) next() Step {
	p.known.Now, p.known.Phase = p.Now(), cmp.Or(Phase(p.stored.Phase), Standby)
	if p.known.Phase == Standby && !p.known.Mirror.Ended.IsZero() {
		p.known.Phase = Released
	}
	step := Next(p.known)
	if p.known.Verbose {
		p.Notef("phase %s: %s: %s", p.known.Phase, step.Action, step.Reason)
	}
	if p.known.mustFinish(step.Action) {
		outliveTerminal()
	}
	if step.Warning != "" {
		p.Warnf("%s", step.Warning)
	}
	return step
}

// outliveTerminal makes this process, and the programs that it starts from now on, continue if the terminal is lost.
func outliveTerminal() { signal.Ignore(syscall.SIGHUP) }

// run performs the steps that next returns, until that stops or refuses, or an action fails. It sets *last to each
// completed action.
func run(last *Action, next func() Step, actions map[Action]func() error) error {
	for {
		step := next()
		switch step.Action {
		case Stop:
			return nil
		case Refuse:
			return fault.Hint(fault.New(fault.Failed, "%s", step.Reason), "%s", step.Hint)
		}
		if err := actions[step.Action](); err != nil {
			return err
		}
		*last = step.Action
	}
}

// unlock releases what this run holds as a node, last first.
func (p *promotion) unlock() {
	for _, release := range slices.Backward(p.held) {
		release()
	}
	p.held = nil
	os.RemoveAll(p.Work) // it holds keys, possibly from an interrupted run
}

// readStandby reads the standby's key, its mirror, and the time of the manager's last answer. It fails if this
// node is not the standby.
func (p *promotion) readStandby() (err error) {
	p.key, err = standby.Key(p.StandbyKey).Read()
	if errors.Is(err, fs.ErrNotExist) {
		return fault.Hint(fault.New(fault.Failed, "node %s is not the standby: it has neither the backup key nor the shared files", p.Identity.Name),
			"run this on the standby: iwx-standby promote\nif there is none, use the recovery key on a server outside the cluster: iwx-cluster-setup restore FILE")
	}
	if err != nil {
		return err
	}
	saved, err := p.Store.Profile().Load(p.Ctx)
	if err != nil {
		return err
	}
	contact, err := p.Store.Contact(p.Ctx)
	if err != nil {
		return err
	}
	spec := standby.Of(saved.Desired.Items)
	if spec == nil {
		return fault.New(fault.Failed, "node %s is no longer the standby", p.Identity.Name)
	}
	spec.Directory = filepath.Join("/", p.Root, spec.Directory)
	p.known.Spec, p.known.Seen = *spec, contact.AnsweredAt
	if copied := mailcopy.SpoolOf(spec.Directory).Complete(); wait.SurelyLater(copied, p.known.Seen, p.Now()) { // that is noted more often
		p.known.Seen = copied
	}
	p.known.Mirror, err = standby.ReadState(spec.Directory)
	return err
}

// readPhase reads how far the promotion of this manager has come.
func (p *promotion) readPhase() error {
	members, err := p.Store.Members(p.Ctx)
	if err != nil {
		return err
	}
	own := slices.IndexFunc(members, func(n cluster.Node) bool { return n.MachineID == p.Identity.MachineID })
	stored, err := p.Store.Takeover(p.Ctx)
	switch {
	case stored == nil && own >= 0: // schema 24 has no phases: this server is a member until the promotion ends
		p.stored = state.Takeover{Phase: string(Installed), Node: members[own].ID}
	case stored == nil, stored.Node == "", Phase(stored.Phase) == Installed && own < 0: // never promoted, or finished by hand
		p.stored.Phase = string(Done)
	default:
		p.stored = *stored
	}
	return err
}

// enter stores a phase that follows Installed.
func (p *promotion) enter(phase Phase) error {
	p.stored.Phase = string(phase)
	return p.Store.SetTakeover(p.Ctx, p.stored)
}

// How long to wait for the manager's answer.
const (
	probeLimit = 5 * time.Second
	briefProbe = time.Second // if it has already been found silent
)

// probe finds out whether the manager answers. It fails if the manager refuses this server.
func (p *promotion) probe() (err error) {
	if p.known.Missed { // start over; the daemon may have copied meanwhile
		p.unlock()
		p.known.Mirror, err = standby.ReadState(p.known.Spec.Directory)
		if err != nil {
			return err
		}
	}
	limit := probeLimit
	if p.known.Automatic {
		limit = briefProbe
	}
	if err := p.readReports(); err != nil {
		return err
	}
	if p.known.fencesBroken() {
		return nil
	}
	if p.known.Automatic && !p.kernelAnswers() {
		return nil
	}
	p.known.Answers, err = p.askManager(limit)
	return err
}

// kernelAnswers takes a last look at a manager that the daemon has found silent. Even an overloaded server accepts or
// refuses a connection at once.
func (p *promotion) kernelAnswers() bool {
	ctx, cancel := context.WithTimeout(p.Ctx, briefProbe/4)
	defer cancel()
	return failover.Answers(ctx, p.known.Manager)
}

// askManager reports whether the manager answers within limit.
func (p *promotion) askManager(limit time.Duration) (answers bool, err error) {
	client, err := p.ManagerClient(p.Ctx, nil, p.Now)
	if err != nil {
		return false, nil // an interrupted run replaced the key but not the certificate, after the manager had ended
	}
	defer client.Close()
	return p.tryManager(func() error {
		ctx, cancel := context.WithTimeout(p.Ctx, limit)
		defer cancel()
		hello, err := client.Hello(ctx)
		if err == nil && hello.Health != nil && p.known.Last == "" && !p.known.Automatic {
			p.known.Health = *hello.Health
		}
		return err
	})
}

// settleLimit is how long promote waits for the switch of a run that was killed. The manager ends a switch
// after ten minutes, and then needs a moment to serve again.
const settleLimit = 12 * time.Minute

// tryManager sends a request, and reports whether the manager answers it. It fails if the manager refuses.
//
// The manager may still be in the switch of a run that was killed. Then it refuses until it serves again, or its
// daemon has ended, and tryManager repeats the request for up to settleLimit. If that run has ended the
// manager's role, any refusal counts, since the run may have replaced this server's certificate.
func (p *promotion) tryManager(request func() error) (answers bool, err error) {
	mayPass := func(err error) bool {
		reason := cluster.ReasonOf(err)
		return reason == cluster.RefusedFailed || reason != "" && !p.known.Mirror.Ended.IsZero()
	}
	err = request()
	if mayPass(err) {
		p.Notef("waiting up to %s: %v", human.Duration(settleLimit), err)
		_ = wait.Poll(p.Ctx, settleLimit, 250*time.Millisecond, func() (bool, error) {
			err = request()
			return !mayPass(err), nil
		})
	}
	if p.Ctx.Err() != nil {
		return false, p.Ctx.Err()
	}
	if cluster.ReasonOf(err) != "" {
		return false, fault.Hint(fmt.Errorf("the manager at %s is responding, but rejects this server: %w", p.Identity.Manager, err), "%s", fault.HintOf(err))
	}
	return err == nil, nil
}

// useBackup makes a backup the one that this server takes over with.
func (p *promotion) useBackup(path string) error {
	u, err := p.unpackBackup(path)
	if err != nil {
		return err
	}
	p.backup = u
	p.held = append(p.held, u.close)
	return nil
}

// unpackBackup unpacks a backup of this cluster with the standby's key.
func (p *promotion) unpackBackup(path string) (*unpacked, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	u, err := unpack(p.Host, file, p.key)
	if err == nil && u.identity.ClusterID != p.Identity.ClusterID {
		u.close()
		return nil, errors.New("it belongs to another cluster with the same name")
	}
	return u, err
}

// checkHost checks for root and free disk space, and in a switchover that the quorum IP is in one of this
// server's networks. It warns about a firewall, which may keep the nodes out.
func (p *promotion) checkHost() (err error) {
	if p.backup != nil {
		p.Config = p.backup.config
	} else {
		p.Config, err = conf.Load(p.Ctx, p.Paths.Config)
	}
	if err != nil {
		return err
	}
	facts := p.PreflightHost(preflight.Manager)
	facts.Port, facts.Replica = p.known.Manager.Port(), !p.known.Mirror.Replica.IsZero() // the settings may be the node's
	check := func(names ...string) []prereq.Check {
		probes := slices.DeleteFunc(facts.Probes(), func(p preflight.Probe) bool { return !slices.Contains(names, p.Name) })
		return preflight.Run(p.Ctx, probes, setup.CheckLimit)
	}
	p.PrintWarnings(check(prereq.NameFirewall))
	if !p.known.switches() { // a switchover looks again
		p.warnOfLacks(p.known.Mirror.Lacks)
		p.announceMove(p.known.Mirror.Move)
	}
	// An automatic failover has verified that this server was in touch until the end.
	if !p.known.Answers && !p.known.Automatic && !p.known.fencesBroken() && p.known.Phase != Released {
		p.Warnf("%s", p.known.describeSilence())
	}
	if err := prereq.Err(check(prereq.NameDisk, prereq.NameRoot)); err != nil {
		return fault.Hint(err, "fix the cause, then: iwx-standby promote")
	}
	if !p.known.switches() || p.Sandboxed() {
		return nil
	}
	addresses, err := host.Addresses()
	if err != nil {
		return err
	}
	_, err = vip.Network(addresses, p.known.Manager.Addr())
	return err
}

// describe prints the result of a dry run.
func (p *promotion) describe() error {
	if p.IsManager() {
		return p.Printf("would complete the promotion of this server\n")
	}
	mirror := p.known.Mirror
	data := p.known.describeFiles()
	if !mirror.Replica.IsZero() {
		data += "; the database replica was up to date at " + stamp(mirror.Replica) + ", and may have received more since"
	}
	if !p.known.switches() {
		return p.Printf("would become %s, as of %s, and add this node's own log\n%s\n",
			setup.Describe(p.backup.identity), stamp(p.backup.Manifest.Created), data)
	}
	if mirror.Took > longCopy && !p.known.Force && !mirror.Following {
		p.Warnf("the last run of the mirror took %s; without --force, promote gives up if copying the changes takes more than %s",
			human.Duration(mirror.Took.Round(time.Second)), human.Duration(longCopy))
	}
	err := p.Printf("would copy the latest files, have the manager at %s hand over, and become the manager; visitors would wait meanwhile\n%s\n",
		p.known.Manager, data)
	if err != nil {
		return err
	}
	if err := p.printLeftBehind(); err != nil {
		return err
	}
	return p.owed.print(p.Host, "the manager")
}

// stopDaemon stops iwx-queued, and keeps it from starting until unlock. The unit stays enabled, so that a reboot
// starts the daemon if this run is killed.
//
// It also stops an iwx-site that this node is replaying, which has the node's state open and may hang on the lost
// manager's share. serveSites applies that change later. Other commands keep running.
func (p *promotion) stopDaemon() error {
	if p.HasSystemd() {
		if err := systemd.Do(p.Ctx, "stop", local.DaemonUnit); err != nil {
			return err
		}
		p.stopped = true
	}
	lock, err := p.LockDaemon()
	if err != nil {
		return err
	}
	p.held = append(p.held, func() { lock.Close() }, p.guardLogins())
	// The share is about to be replaced. With the lease, the sites' workers would keep restarting without their files.
	if err := atomicfile.Remove(p.JobLease); err != nil {
		return err
	}
	const step = "stop the site change that is running here"
	defer p.AnnounceIfSlow(step)()
	ctx, cancel := fault.WithTimeout(p.Ctx, attempt.KillAfter+time.Minute, step)
	defer cancel()
	return attempt.StopProgram(ctx, p.Attempts, "iwx-site", "stopped by iwx-standby promote")
}

// prepare keeps a copy of this node's state, and turns the unpacked backup into this server's future state, with
// the later records of the node's own log.
func (p *promotion) prepare() error {
	u := p.backup
	p.Config = u.config // the manager's settings say where its password files go
	p.saved = filepath.Join(p.Lib, "node-"+p.Now().UTC().Format("20060102T150405Z")+".db")
	if err := atomicfile.Remove(p.saved); err != nil { // from a run that was killed in this second
		return err
	}
	if err := p.Store.Snapshot(p.Ctx, p.saved); err != nil {
		return err
	}
	log, err := p.ownLog(u.head)
	if err != nil {
		return err
	}
	if err := p.ReadFacts(netip.Addr{}, u.identity.Manager.Addr()); err != nil {
		return err
	}
	epoch, err := lastEpoch(p.Host)
	if err != nil {
		return err
	}
	former := &stranded.Former{
		Name: u.identity.Name, Address: u.identity.Address, Epoch: epoch, Replaced: p.Now(), Fence: p.managerSettings().Standby.Fence,
		Since: p.known.Mirror.LastFullCopy.Add(-stranded.Margin), Planned: p.known.switches() || p.known.Phase == Released,
	}
	if err := u.adoptState(p.Host, p.Identity.NodeID, standby.Files(mirrorDir(p.Server), mailserver.Mailboxes)); err != nil {
		return err
	}
	if !former.Planned { // The backup of a switchover is only seconds old, so its problems are still open.
		if err := u.store.ForgetProblems(p.Ctx); err != nil {
			return err
		}
	}
	if err := log.add(p.Ctx, u.store, p.Now()); err != nil {
		return err
	}
	if err := p.recoverOwn(); err != nil {
		return err
	}
	return p.noteFormer(former)
}

// install makes this server the manager.
func (p *promotion) install() error {
	node := p.Identity.NodeID
	if err := p.emptyCaches(); err != nil {
		return err
	}
	if err := p.keepOwnSettings(); err != nil {
		return err
	}
	if !p.known.Automatic { // an administrator has taken over from an attempt that failed
		if err := atomicfile.Remove(p.Paths.Failover); err != nil {
			return err
		}
	}
	if err := p.backup.putInPlace(p.Host); err != nil {
		return err
	}
	p.stored = state.Takeover{Phase: string(Installed), Node: node, Backup: p.backup.Manifest.Created}
	p.stopped = false
	p.unlock()
	p.Notef("this server is now %s; its former state is in %s", p.Description(), p.saved)
	p.Notef("%s", p.known.describeFiles())
	if !p.known.switches() && p.known.Phase != Released {
		p.reportLosses()
	}
	return nil
}

// inBackground runs do beside the next actions. Its context ends with p.Ctx but reports no progress, which only
// one goroutine may do.
func (p *promotion) inBackground(do func(context.Context) error) (result <-chan error) {
	ctx, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(p.Ctx, cancel)
	return panics.Start(func() error {
		defer cancel()
		defer stop()
		return do(ctx)
	})
}
