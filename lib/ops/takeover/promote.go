package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/backup"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/standby"
	"iwx/lib/database"
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/queue/attempt"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// PromoteOptions are the choices for Promote.
type PromoteOptions struct {
	Fenced  bool          // the manager is known to be off
	Force   bool          // accept an incomplete or outdated mirror or replica
	Timeout time.Duration // for the other nodes to connect
	DryRun  bool
}

// Promote makes the standby the manager, in place of a manager that is lost or hands over. It can be repeated
// after a kill: until the state is replaced, this server is a node and starts over; after that, it completes
// the promotion.
func Promote(s *setup.Host, v PromoteOptions) error {
	here := &server{s}
	if err := here.Lock(); err != nil {
		return err
	}
	releaseOld := func() {}
	if !here.IsManager() {
		handover, err := v.takeOver(here)
		if handover != nil {
			defer handover.Close()
			releaseOld = func() { handover.Close() }
		}
		if err != nil || v.DryRun {
			os.RemoveAll(here.Work) // it holds keys
			return err
		}
	}
	os.RemoveAll(here.Work) // also that of a run that was killed
	return v.complete(here, releaseOld)
}

// succession holds the data with which the standby takes over.
type succession struct {
	*unpacked // the manager's backup, with its store, config and identity; nil until one is opened

	key      string // the standby's, an age identity
	spec     *standby.Spec
	mirror   standby.State
	seen     time.Time         // the manager's last answer
	handover *standby.Handover // nil: the manager is lost
}

// takeOver replaces this node's state by the manager's. If the manager answers, it hands over its present
// state, and keeps its addresses until the caller closes the returned handover. If it is lost, takeOver uses
// the newest backup and this node's own log, and the handover is nil.
func (v *PromoteOptions) takeOver(here *server) (handover *standby.Handover, err error) {
	s, err := here.succession()
	if err != nil {
		return nil, err
	}
	defer func() {
		if s.unpacked != nil && s.store != nil {
			s.store.Close()
		}
		if err != nil && s.handover != nil {
			s.handover.Close()
		}
	}()
	planned, err := here.managerAnswers(s)
	if err != nil {
		return nil, err
	}
	if planned {
		switchErr := v.switchOver(here, s)
		if !errors.Is(switchErr, errGone) {
			return s.handover, switchErr
		}

		// Start over, unless the manager has only missed one request.
		if s.mirror, err = standby.ReadState(s.spec.Directory); err != nil { // the daemon may have copied meanwhile
			return nil, err
		}
		if answers, err := here.managerAnswers(s); answers || err != nil {
			return nil, cmp.Or(err, switchErr)
		}
	}

	// The manager is lost.
	if err := here.openBackup(s); err != nil {
		return nil, err
	}
	if err := v.checkMirror(here, s); err != nil {
		return nil, err
	}
	if err := here.checkHost(s, s.config); err != nil {
		return nil, err
	}
	if v.DryRun {
		here.Printf("would become %s, as of %s, and add this node's own log\n", setup.Describe(s.identity), stamp(s.Manifest.Created))
		return nil, here.Printf("%s\n", s.describeFiles(here.Now())+s.describeDatabases())
	}
	if s.mirror.Ended.IsZero() { // else a run that was killed had the manager hand over
		if err := v.fence(here, s); err != nil {
			return nil, err
		}
		if err := here.checkQuorum(s.identity.Manager.Addr()); err != nil {
			return nil, err
		}
	}
	return nil, here.withoutDaemon(func() error { return here.becomeManager(s) })
}

// withoutDaemon stops iwx-queued, and calls replace while it cannot start. If that fails, it starts the
// daemon again, and this server goes on as a node. The unit stays enabled, so that a reboot starts the daemon
// if this run is killed.
func (here *server) withoutDaemon(replace func() error) error {
	if here.EnablesUnits() {
		if err := systemd.Do(here.Ctx, "stop", local.DaemonUnit); err != nil {
			return err
		}
	}
	release, err := here.LockDaemon()
	if err == nil {
		if err = here.stopSiteChange(); err == nil {
			err = replace()
		}
		release.Close()
	}
	if err != nil && here.EnablesUnits() {
		ctx := context.WithoutCancel(here.Ctx) // also after Ctrl-C
		return errors.Join(err, systemd.EnableNow(ctx, local.DaemonUnit))
	}
	return err
}

// stopSiteChange stops an iwx-site that this node is replaying. It has the node's state open, and may hang on
// the share of the lost manager. serveSites applies the change later. Other commands go on.
func (here *server) stopSiteChange() error {
	const step = "stop the change of sites that runs here"
	defer here.AnnounceIfSlow(step)()
	ctx, cancel := fault.WithTimeout(here.Ctx, attempt.KillAfter+time.Minute, step)
	defer cancel()
	return attempt.StopProgram(ctx, here.Attempts, "iwx-site", "stopped by iwx-cluster-setup promote")
}

// becomeManager replaces this node's state by the manager's backup in s, plus the later records of the node's
// own log. It keeps a copy of the node's state. In a planned switch, it ends the old manager's role just
// before it moves the files into place.
func (here *server) becomeManager(s *succession) error {
	here.Config = s.config // the manager's settings say where its password files go
	saved := filepath.Join(here.Lib, "node-"+here.Now().UTC().Format("20060102T150405Z")+".db")
	if err := atomicfile.Remove(saved); err != nil { // of a run that was killed in this second
		return err
	}
	if err := here.Store.Snapshot(here.Ctx, saved); err != nil {
		return err
	}
	log, err := here.ownLog(s.head)
	if err != nil {
		return err
	}
	s.identity.Name, s.why = here.Identity.Name, "node "+here.Identity.Name+" was promoted"
	if err := here.ReadFacts(netip.Addr{}, s.identity.Manager.Addr()); err != nil {
		return err
	}
	if _, err := here.adoptState(s.unpacked); err != nil {
		return err
	}
	if _, err := here.noteLostMail(s.unpacked, standby.Files(filepath.Join("/", here.Root, s.config.Standby.Directory), mailserver.Mailboxes)); err != nil {
		return err
	}
	if err := log.add(here.Ctx, s.store, here.Now()); err != nil {
		return err
	}
	if s.handover != nil {
		if err := here.endManagerRole(s); err != nil {
			return err
		}
	}
	if err := here.dropOwnSettings(s.unpacked); err != nil {
		return err
	}
	if err := here.putInPlace(s.unpacked); err != nil {
		return err
	}
	if here.Store, err = state.OpenAt(here.Ctx, here.Paths); err != nil {
		return err
	}
	here.Identity = s.identity
	here.Notef("this server is now %s; its former state is in %s", here.Description(), saved)
	here.Notef("%s", s.describeFiles(here.Now()))
	return nil
}

// dropOwnSettings renames an edited iwx.toml of this node if the manager had none: it could name other shares
// than the cluster has.
func (here *server) dropOwnSettings(u *unpacked) error {
	if !here.hasOwnSettings(u) {
		return nil
	}
	path := here.Paths.Config
	if err := os.Rename(path, path+".old"); err != nil {
		return err
	}
	here.Notef("the manager had no iwx.toml, so the defaults apply; this server's is now %s.old", path)
	return atomicfile.SyncDir(filepath.Dir(path))
}

// succession reads the standby's key, the spec and state of its mirror, and the time of the manager's last
// answer. It fails if this node is not the standby.
func (here *server) succession() (*succession, error) {
	s := &succession{}
	var err error
	s.key, err = standby.Key(here.StandbyKey).Read()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Hint(fault.New(fault.Failed, "node %s is not the standby: it has neither the key that opens the backups, nor the files of the sites", here.Identity.Name),
			"on the standby: iwx-cluster-setup promote\nwithout one, with the recovery key, on a server that is no member: iwx-cluster-setup restore FILE")
	}
	if err != nil {
		return nil, err
	}
	saved, err := here.Store.Profile().Load(here.Ctx)
	if err != nil {
		return nil, err
	}
	contact, err := here.Store.Contact(here.Ctx)
	if err != nil {
		return nil, err
	}
	s.seen = contact.AnsweredAt
	if s.spec = standby.Of(saved.Desired.Items); s.spec == nil {
		return nil, fault.New(fault.Failed, "node %s is the standby no more", here.Identity.Name)
	}
	s.spec.Directory = filepath.Join("/", here.Root, s.spec.Directory)
	s.mirror, err = standby.ReadState(s.spec.Directory)
	return s, err
}

// openBackup unpacks the newest backup that the standby's key opens into s.unpacked. It skips damaged
// backups, with a warning.
func (here *server) openBackup(s *succession) error {
	list, err := here.Shelf().List(here.Now())
	if err != nil {
		return err
	}
	for _, kept := range list {
		if err := here.MakeWorkDir(); err != nil {
			return err
		}
		if s.unpacked, err = here.unpack(here.Shelf().Path(kept.Name), s.key); err == nil {
			return nil
		}
		if !errors.Is(err, backup.ErrWrongKey) {
			here.Warnf("%s: %v", kept.Name, err)
		}
	}
	return fault.Hint(fault.New(fault.Failed, "none of the %s in %s can be opened by the standby: all are from before it became that, or damaged", cli.Count(len(list), "backup", "backups"), here.Backups),
		"if the manager still answers, there: iwx-cluster-setup backup\nelse, with the recovery key, on a server that is no member: iwx-cluster-setup restore FILE")
}

// unpack opens a backup in the work directory, and verifies its contents and that it is of this cluster.
// After success, the caller closes its store.
func (here *server) unpack(path, key string) (*unpacked, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	opened, err := backup.Open(file, key, here.Work)
	if err != nil {
		return nil, err
	}
	u := &unpacked{Opened: opened, keys: pki.Store{Dir: opened.Path(setup.BackupKeys)}}
	err = u.verify(here)
	if err == nil && u.identity.ClusterID != here.Identity.ClusterID {
		err = fmt.Errorf("it is of another cluster of that name")
	}
	if err != nil && u.store != nil {
		u.store.Close()
	}
	return u, err
}

// describeFiles returns a line for the administrator that says how old the mirror's copy of the sites' files
// is.
func (s *succession) describeFiles(now time.Time) string {
	switch {
	case len(s.spec.Shares) == 0:
		return "the files of the sites are on the external server"
	case s.mirror.LastFullCopy.IsZero():
		return "files of sites are missing: the first run of the mirror never ended"
	}
	text := "files of sites as of " + stamp(s.mirror.LastFullCopy)
	if slices.Equal(s.spec.Shares, []string{mailserver.Mailboxes}) {
		text = "mailboxes as of " + stamp(s.mirror.LastFullCopy)
	}
	switch before := s.behind(now); {
	case before > wait.Long/2:
		text += ", by a clock that was ahead"
	case before > 0:
		text += ", " + strings.TrimSpace(cli.Age(before)) + " before the manager last answered"
	}
	return text
}

// behind returns the time from the start of the mirror's last complete run to the manager's last answer.
// Files that changed in that time may be missing.
func (s *succession) behind(now time.Time) time.Duration {
	return wait.Between(s.mirror.LastFullCopy, s.seen, now)
}

// longSilent is the longest time since the manager's last answer that promote accepts without --force. After
// a longer time, the standby may have been cut off while the manager went on.
const longSilent = 24 * time.Hour

// checkMirror fails, unless --force is given, if the mirror may lack files: it is incomplete or old, or the
// manager last answered more than longSilent ago.
func (v *PromoteOptions) checkMirror(here *server, s *succession) error {
	if silent := wait.Since(s.seen, here.Now()); silent > longSilent && !v.Force {
		return fault.Hint(fault.New(fault.Failed, "the manager last answered this server %s; if it worked for longer, later files and changes are missing here", strings.TrimSpace(cli.Age(silent))+" ago"),
			"see on the other nodes when it last answered: iwx-cluster-setup status\nto go on with what there is: iwx-cluster-setup promote --force")
	}
	old := standby.IsOld(s.behind(here.Now()), s.mirror.Interval(s.spec.Interval))
	if len(s.spec.Shares) == 0 || !s.mirror.LastFullCopy.IsZero() && !old {
		return nil
	}
	if v.Force {
		here.Warnf("%s", s.describeFiles(here.Now()))
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s", s.describeFiles(here.Now())), "see whether the file system of the mirror is mounted: df %s\nto go on with what there is: iwx-cluster-setup promote --force", s.spec.Directory)
}

// checkHost sets here.Config to config, and runs the preflight checks of a manager for root and free disk
// space. It warns of a firewall, which may keep the nodes out.
func (here *server) checkHost(s *succession, config conf.Config) error {
	here.Config = config
	facts := here.PreflightHost(preflight.Manager)
	facts.Port, facts.Replica = here.Identity.Manager.Port(), !s.mirror.Replica.IsZero() // config may be the node's
	run := func(names ...string) []preflight.Check {
		probes := slices.DeleteFunc(facts.Probes(), func(p preflight.Probe) bool { return !slices.Contains(names, p.Name) })
		return preflight.Run(here.Ctx, probes, setup.CheckLimit)
	}
	here.PrintWarnings(run(preflight.NameFirewall))
	return preflight.Err(run(preflight.NameDisk, preflight.NameRoot))
}

// checkQuorum fails if another host has the quorum IP, or it is in no network of this server.
func (here *server) checkQuorum(quorum netip.Addr) error {
	if here.Sandboxed() {
		return nil
	}
	addresses, err := host.Addresses()
	if err != nil {
		return err
	}
	if err := vip.Usable(here.Ctx, addresses, quorum, host.ProbeAddress); err != nil {
		return fault.Hint(fmt.Errorf("the quorum IP cannot be taken over: %w", err), "%s\nif the old manager has it, switch that off", fault.HintOf(err))
	}
	return nil
}

// fenceLimit limits the command that switches the manager off.
const fenceLimit = 2 * time.Minute

// fence makes sure that the old manager is off. With --fenced it does nothing. Otherwise it runs the command
// standby.fence of the manager's settings, or asks the administrator if there is none.
func (v *PromoteOptions) fence(here *server, s *succession) error {
	command := s.config.Standby.Fence
	if v.Fenced {
		return nil
	}
	if command == "" {
		err := here.Ask("the manager at %s does not answer. If it still runs, it goes on changing files and databases that are lost then. Is it switched off, or cut from the network?", here.Identity.Manager)
		if fault.CodeOf(err) == fault.Usage {
			err = fault.Hint(fault.New(fault.Usage, "the manager at %s does not answer, and may still run; there is no terminal to ask on", here.Identity.Manager),
				"if it is off for certain: iwx-cluster-setup promote --fenced")
		}
		return err
	}
	ended := here.AnnounceIfSlow("switch the manager off: " + command)
	defer ended()
	ctx, cancel := fault.WithTimeout(here.Ctx, fenceLimit, "the fence command")
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.WaitDelay = time.Second // a child of the shell may keep the output open
	output, err := cmd.CombinedOutput()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		text := strings.Join(strings.Fields(string(output)), " ")
		return fault.Hint(fault.New(fault.Failed, "the manager may still run: the fence command %q failed: %v: %.300s", command, fault.ExplainTimeout(ctx, err), text),
			"switch it off by hand, then: iwx-cluster-setup promote --fenced")
	}
	return nil
}

// complete does the rest of a promotion after the state is replaced: it takes over shares, databases and
// addresses, waits for the nodes, and merges their logs. Repeating it is safe. releaseOld has the old manager
// give up its addresses.
func (v *PromoteOptions) complete(here *server, releaseOld func()) error {
	members, err := here.Store.Members(here.Ctx)
	if err != nil {
		return err
	}

	// This server is listed as a node until mergeLogs, the last step.
	own := slices.IndexFunc(members, func(n cluster.Node) bool { return n.MachineID == here.Identity.MachineID })
	if own < 0 {
		here.Notef("already %s", here.Description())
		if !v.DryRun {
			if err := here.promoteLateReplica(v.Force); err != nil {
				return err
			}
		}
		return atomicfile.Remove(here.StandbyKey) // a run that was killed may have left it
	}
	if v.DryRun {
		return here.Printf("would complete the promotion of this server\n")
	}
	if err := here.takeShares(); err != nil {
		return err
	}
	databases := here.promoteReplica(v.Force)
	databases.keepLaterDumps()
	if err := here.serve(releaseOld); err != nil {
		return err
	}
	if !here.QueueDaemon().Runs() {
		return fault.Hint(fault.New(fault.Busy, "the promotion is not complete: iwx-queued does not run, and the other nodes cannot connect"),
			"%s\nthen: iwx-cluster-setup promote", here.QueueDaemon().Hint())
	}
	if err := v.awaitNodes(here, members[own].ID); err != nil {
		return err
	}
	if err := here.mergeLogs(members[own].ID); err != nil {
		return err
	}
	databases.report()
	return nil
}

// awaitNodes waits up to --timeout until the other nodes have connected and sent the records that the backup
// lacks. ownID is this server's id as a node. If the time runs out, it only warns.
func (v *PromoteOptions) awaitNodes(here *server, ownID string) error {
	here.Notef("the sites are served from here on; waiting for the other nodes")
	var waiting []string
	late, err := here.Wait(here.Ctx, v.Timeout, func() (bool, error) {
		nodes, err := here.Store.Statuses(here.Ctx)
		waiting = nil
		for i := range nodes {
			if n := &nodes[i]; n.ID != ownID && (n.NotConnected() || n.Diverged() && (n.Tail.First == 0 || n.Tail.Last.Seq < n.Status.Head)) {
				waiting = append(waiting, n.Name)
			}
		}
		return len(waiting) == 0, err
	})
	if late {
		here.Warnf("not connected within %s: %s; entries for these alone may be lost", cli.Duration(v.Timeout), strings.Join(waiting, ", "))
		here.Notef("hint: when they are back: iwx-node status; if they are gone: iwx-queue accept %s", strings.Join(waiting, " "))
	}
	return err
}

// reportDatabases warns of those sites whose database this server lacks, because it was on the lost manager.
func (here *server) reportDatabases(sites []*site.Site) {
	if len(sites) == 0 {
		return
	}
	content := &database.Content{}
	server, err := database.Open(here.Ctx, here.Server)
	if err == nil {
		content, err = server.Read(here.Ctx)
	}
	lost := database.Lost(here.Root, sites, content)
	if len(lost) == 0 {
		return
	}
	names := make([]string, len(lost))
	for i, s := range lost {
		names[i] = s.Domain
	}
	here.Warnf("without their database: %s", cli.JoinAtMost(names, 10))
	if err != nil {
		here.Notef("%s", fault.Message(err))
		here.Hint(fault.HintOf(err))
	}
	here.Notef("hint: to bring back the last dumps: iwx-site recover --all")
}
