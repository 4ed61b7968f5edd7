package setuptool

import (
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
	"iwx/lib/lb/vip"
	"iwx/lib/local"
	"iwx/lib/local/database"
	"iwx/lib/mail/mailserver"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

type promoteVerb struct {
	Fenced  bool          `help:"The manager is off for certain: do not ask."`
	Force   bool          `help:"Go on although the mirror of the sites' files is incomplete or old, or the replica of the databases."`
	Timeout time.Duration `default:"1m" placeholder:"TIME" help:"How long to wait for the other nodes, which may have later entries."`
	DryRun  bool          `help:"Make the checks, print what would be done, and do nothing."`
}

// Run makes the standby the manager, in place of one that is lost, or that hands over. Until the state is replaced, this
// server is a node, and the next run begins again; from then on, it completes the promotion.
func (v *promoteVerb) Run(c *cli.Context) error {
	h, err := setUp(c)
	if err != nil {
		return err
	}
	if err := h.lock(); err != nil {
		return err
	}
	free := func() {}
	if !h.IsManager() {
		handover, err := v.takeOver(h)
		if handover != nil {
			defer handover.Close()
			free = func() { handover.Close() }
		}
		if err != nil || v.DryRun {
			os.RemoveAll(h.Work) // it holds keys
			return err
		}
	}
	os.RemoveAll(h.Work) // also that of a run that was killed
	return v.complete(h, free)
}

// succession is what the standby takes over.
type succession struct {
	*unpacked
	key      string // the standby's, an age identity
	spec     *standby.Spec
	mirror   standby.State
	seen     time.Time         // the manager's last answer
	handover *standby.Handover // nil: the manager is lost
}

// takeOver makes this node the manager: as of now if the manager answers, else as of the newest backup with this node's
// own log. A manager that has handed over keeps its addresses until the handover is closed.
func (v *promoteVerb) takeOver(h *thisServer) (handover *standby.Handover, err error) {
	s, err := h.succession()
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
	planned, err := h.managerAnswers()
	if err != nil {
		return nil, err
	}
	if planned {
		err = v.switchOver(h, s)
		return s.handover, err
	}
	if err := h.openBackup(s); err != nil {
		return nil, err
	}
	if err := v.checkMirror(h, s); err != nil {
		return nil, err
	}
	if err := h.checkRoom(s.config); err != nil {
		return nil, err
	}
	if v.DryRun {
		h.c.Printf("would become %s, as of %s, and add this node's own log\n", who(s.identity), stamp(s.Manifest.Created))
		return nil, h.c.Printf("%s\n", s.files(h.c.Now())+s.databases())
	}
	if s.mirror.Ended.IsZero() { // else a run that was killed had the manager hand over
		if err := v.fence(h, s); err != nil {
			return nil, err
		}
		if err := h.checkQuorum(s.identity.Manager.Addr()); err != nil {
			return nil, err
		}
	}
	return nil, h.withoutDaemon(func() error { return h.succeed(s) })
}

// withoutDaemon replaces the state while no daemon runs. If that fails, this server goes on as a node. The unit stays
// enabled: if this run is killed, the server has its daemon again after a reboot.
func (h *thisServer) withoutDaemon(replace func() error) error {
	if h.systemd() {
		if err := systemd.Do(h.c, "stop", unit); err != nil {
			return err
		}
	}
	release, err := h.lockDaemon()
	if err == nil {
		if err = h.stopSiteChange(); err == nil {
			err = replace()
		}
		release.Close()
	}
	if err != nil && h.systemd() {
		ctx := context.WithoutCancel(h.c) // also after Ctrl-C
		return errors.Join(err, systemd.EnableNow(ctx, unit))
	}
	return err
}

// stopSiteChange ends a change of sites that this node is replaying. It has the node's state open, and may wait for the
// share of the lost manager for ever. serveSites makes up for it. Other commands go on.
func (h *thisServer) stopSiteChange() error {
	const step = "stop the change of sites that runs here"
	defer h.c.Slow(step)()
	ctx, cancel := fault.Within(h.c, attempt.KillAfter+time.Minute, step)
	defer cancel()
	return attempt.StopProgram(ctx, h.Attempts, "iwx-site", "stopped by iwx-cluster-setup promote")
}

// succeed saves what only this node may have, and replaces its state by that of the manager.
func (h *thisServer) succeed(s *succession) error {
	saved := filepath.Join(h.Lib, "node-"+h.c.Now().UTC().Format("20060102T150405Z")+".db")
	if err := atomicfile.Remove(saved); err != nil { // of a run that was killed in this second
		return err
	}
	if err := h.Store.Snapshot(h.c, saved); err != nil {
		return err
	}
	log, err := h.ownLog(s.head)
	if err != nil {
		return err
	}
	s.identity.Name, s.why = h.Identity.Name, "node "+h.Identity.Name+" was promoted"
	if err := h.readFacts(netip.Addr{}, s.identity.Manager.Addr()); err != nil {
		return err
	}
	if _, err := h.prepare(s.unpacked); err != nil {
		return err
	}
	if _, err := h.noteLostMail(s.unpacked, standby.Files(filepath.Join("/", h.Root, s.config.Standby.Directory), mailserver.Mailboxes)); err != nil {
		return err
	}
	if err := log.add(h.c, s.store, h.c.Now()); err != nil {
		return err
	}
	if s.handover != nil {
		if err := h.takeTurn(s); err != nil {
			return err
		}
	}
	if err := h.putInPlace(s.unpacked); err != nil {
		return err
	}
	if h.Store, err = state.OpenAt(h.c, h.Paths); err != nil {
		return err
	}
	h.Identity = s.identity
	h.c.Notef("this server is now %s; its former state is in %s", h.who(), saved)
	h.c.Notef("%s", s.files(h.c.Now()))
	return nil
}

// succession reads what makes this node the standby.
func (h *thisServer) succession() (*succession, error) {
	s := &succession{}
	var err error
	s.key, err = standby.Key(h.StandbyKey).Read()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fault.Hint(fault.New(fault.Failed, "node %s is not the standby: it has neither the key that opens the backups, nor the files of the sites", h.Identity.Name),
			"on the standby: iwx-cluster-setup promote\nwithout one, with the recovery key, on a server that is no member: iwx-cluster-setup restore FILE")
	}
	if err != nil {
		return nil, err
	}
	saved, err := h.Store.Profile().Load(h.c)
	if err != nil {
		return nil, err
	}
	contact, err := h.Store.Contact(h.c)
	if err != nil {
		return nil, err
	}
	s.seen = contact.AnsweredAt
	if s.spec = standby.Of(saved.Desired.Items); s.spec == nil {
		return nil, fault.New(fault.Failed, "node %s is the standby no more", h.Identity.Name)
	}
	s.spec.Directory = filepath.Join("/", h.Root, s.spec.Directory)
	s.mirror, err = standby.ReadState(s.spec.Directory)
	return s, err
}

// openBackup opens the newest backup that was made since this node became the standby.
func (h *thisServer) openBackup(s *succession) error {
	list, err := h.shelf().List(h.c.Now())
	if err != nil {
		return err
	}
	for _, kept := range list {
		if err := h.makeWorkDir(); err != nil {
			return err
		}
		if s.unpacked, err = h.unpack(h.shelf().Path(kept.Name), s.key); err == nil {
			return nil
		}
		if !errors.Is(err, backup.ErrWrongKey) {
			h.c.Warnf("%s: %v", kept.Name, err)
		}
	}
	return fault.Hint(fault.New(fault.Failed, "none of the %s in %s can be opened by the standby: all are from before it became that, or damaged", cli.Count(len(list), "backup", "backups"), h.Backups),
		"if the manager still answers, there: iwx-cluster-setup backup\nelse, with the recovery key, on a server that is no member: iwx-cluster-setup restore FILE")
}

// unpack opens a backup in the work directory, and verifies what is in it.
func (h *thisServer) unpack(path, key string) (*unpacked, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	opened, err := backup.Open(file, key, h.Work)
	if err != nil {
		return nil, err
	}
	u := &unpacked{Opened: opened, keys: pki.Store{Dir: opened.Path(backupKeys)}}
	err = u.verify(h)
	if err == nil && u.identity.ClusterID != h.Identity.ClusterID {
		err = fmt.Errorf("it is of another cluster of that name")
	}
	if err != nil && u.store != nil {
		u.store.Close()
	}
	return u, err
}

// files says which files of sites this server has.
func (s *succession) files(now time.Time) string {
	switch {
	case len(s.spec.Shares) == 0:
		return "the files of the sites are on the external server"
	case s.mirror.Whole.IsZero():
		return "files of sites are missing: the first run of the mirror never ended"
	}
	text := "files of sites as of " + stamp(s.mirror.Whole)
	if slices.Equal(s.spec.Shares, []string{mailserver.Mailboxes}) {
		text = "mailboxes as of " + stamp(s.mirror.Whole)
	}
	switch before := s.behind(now); {
	case before > wait.Long/2:
		text += ", by a clock that was ahead"
	case before > 0:
		text += ", " + strings.TrimSpace(cli.Age(before)) + " before the manager last answered"
	}
	return text
}

// behind returns for how long the manager went on after the last whole run of the mirror had begun.
func (s *succession) behind(now time.Time) time.Duration {
	return wait.Between(s.mirror.Whole, s.seen, now)
}

// longSilent is how long a manager can have been lost before somebody acts. After that, it may have gone on without the
// standby, which was cut off.
const longSilent = 24 * time.Hour

// checkMirror fails if the mirror lacks files, unless that is accepted.
func (v *promoteVerb) checkMirror(h *thisServer, s *succession) error {
	if silent := wait.Since(s.seen, h.c.Now()); silent > longSilent && !v.Force {
		return fault.Hint(fault.New(fault.Failed, "the manager last answered this server %s; if it worked for longer, later files and changes are missing here", local.Ago(h.c, s.seen)),
			"see on the other nodes when it last answered: iwx-cluster-setup status\nto go on with what there is: iwx-cluster-setup promote --force")
	}
	old := standby.IsOld(s.behind(h.c.Now()), s.mirror.Interval(s.spec.Interval))
	if len(s.spec.Shares) == 0 || !s.mirror.Whole.IsZero() && !old {
		return nil
	}
	if v.Force {
		h.c.Warnf("%s", s.files(h.c.Now()))
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s", s.files(h.c.Now())), "see whether the file system of the mirror is mounted: df %s\nto go on with what there is: iwx-cluster-setup promote --force", s.spec.Directory)
}

// checkRoom fails if this server has no room for the state.
func (h *thisServer) checkRoom(config conf.Config) error {
	h.Config = config
	facts := h.server(preflight.Manager)
	probes := slices.DeleteFunc(facts.Probes(), func(p preflight.Probe) bool { return p.Name != preflight.NameDisk && p.Name != preflight.NameRoot })
	return preflight.Err(preflight.Run(h.c, probes, checkLimit))
}

// checkQuorum fails if another host has the quorum IP, or it is in no network of this server.
func (h *thisServer) checkQuorum(quorum netip.Addr) error {
	if h.HasRoot() {
		return nil
	}
	here, err := host.Addresses()
	if err != nil {
		return err
	}
	if err := vip.Usable(h.c, here, quorum, host.Holder); err != nil {
		return fault.Hint(fmt.Errorf("the quorum IP cannot be taken over: %w", err), "%s\nif the old manager has it, switch that off", fault.HintOf(err))
	}
	return nil
}

// fenceLimit limits the command that switches the manager off.
const fenceLimit = 2 * time.Minute

// fence makes sure that the manager is off: by the word of the administrator, or by a command.
func (v *promoteVerb) fence(h *thisServer, s *succession) error {
	command := s.config.Standby.Fence
	if v.Fenced {
		return nil
	}
	if command == "" {
		err := h.c.Confirm(false, "the manager at %s does not answer. If it still runs, it goes on changing files and databases that are lost then. Is it switched off, or cut from the network?", h.Identity.Manager)
		if fault.CodeOf(err) == fault.Usage {
			err = fault.Hint(fault.New(fault.Usage, "the manager at %s does not answer, and may still run; there is no terminal to ask on", h.Identity.Manager),
				"if it is off for certain: iwx-cluster-setup promote --fenced")
		}
		return err
	}
	ended := h.c.Slow("switch the manager off: " + command)
	defer ended()
	ctx, cancel := fault.Within(h.c, fenceLimit, "the fence command")
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.WaitDelay = time.Second // what the shell has started may hold the output
	output, err := cmd.CombinedOutput()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		text := strings.Join(strings.Fields(string(output)), " ")
		return fault.Hint(fault.New(fault.Failed, "the manager may still run: the fence command %q failed: %v: %.300s", command, fault.Late(ctx, err), text),
			"switch it off by hand, then: iwx-cluster-setup promote --fenced")
	}
	return nil
}

// complete ends a promotion whose state is in place. Repeating it continues. free has the old manager give up its
// addresses.
func (v *promoteVerb) complete(h *thisServer, free func()) error {
	members, err := h.Store.Members(h.c)
	if err != nil {
		return err
	}
	own := slices.IndexFunc(members, func(n cluster.Node) bool { return n.MachineID == h.Identity.MachineID })
	if own < 0 {
		h.c.Notef("already %s", h.who())
		if !v.DryRun {
			if err := h.promoteLateReplica(v.Force); err != nil {
				return err
			}
		}
		return atomicfile.Remove(h.StandbyKey) // a run that was killed may have left it
	}
	if v.DryRun {
		return h.c.Printf("would complete the promotion of this server\n")
	}
	if err := h.takeShares(); err != nil {
		return err
	}
	databases := h.promoteReplica(v.Force)
	databases.keepLaterDumps()
	if err := h.serve(free); err != nil {
		return err
	}
	if !h.Queued().Runs() {
		return fault.Hint(fault.New(fault.Busy, "the promotion is not complete: iwx-queued does not run, and the other nodes cannot connect"),
			"%s\nthen: iwx-cluster-setup promote", h.Queued().Hint())
	}
	if err := v.awaitNodes(h, members[own].ID); err != nil {
		return err
	}
	if err := h.mergeLogs(members[own].ID); err != nil {
		return err
	}
	databases.report()
	return nil
}

// awaitNodes waits for the other nodes, which have the texts of their entries, and maybe later ones than this server.
func (v *promoteVerb) awaitNodes(h *thisServer, own string) error {
	h.c.Notef("the sites are served from here on; waiting for the other nodes")
	var waits []string
	late, err := h.Wait(h.c, v.Timeout, func() (bool, error) {
		nodes, err := h.Store.Statuses(h.c)
		waits = nil
		for i := range nodes {
			if n := &nodes[i]; n.ID != own && (n.NotConnected() || n.Diverged() && (n.Tail.First == 0 || n.Tail.Last.Seq < n.Status.Head)) {
				waits = append(waits, n.Name)
			}
		}
		return len(waits) == 0, err
	})
	if late {
		h.c.Warnf("not connected within %s: %s; entries for these alone may be lost", cli.Duration(v.Timeout), strings.Join(waits, ", "))
		h.c.Notef("hint: when they are back: iwx-node status; if they are gone: iwx-queue accept %s", strings.Join(waits, " "))
	}
	return err
}

// reportDatabases names the sites whose database was on the lost manager.
func (h *thisServer) reportDatabases() {
	sites, err := database.Sites(h.c, h.Store)
	if err != nil || len(sites) == 0 {
		return
	}
	there := &database.Content{}
	server, err := database.Open(h.c, h.Server)
	if err == nil {
		there, err = server.Read(h.c)
	}
	lost := database.Lost(h.Root, sites, there)
	if len(lost) == 0 {
		return
	}
	names := make([]string, len(lost))
	for i, s := range lost {
		names[i] = s.Domain
	}
	h.c.Warnf("without their database: %s", cli.Some(names, 10))
	if err != nil {
		h.c.Notef("%s", fault.Plain(err))
		h.c.Hint(fault.HintOf(err))
	}
	h.c.Notef("hint: to bring back the last dumps: iwx-site recover --all")
}
