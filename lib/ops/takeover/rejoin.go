package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/standby/stranded"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/balancer/delivery"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/users/crontabs"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// RejoinOptions are the choices for Rejoin.
type RejoinOptions struct {
	Token  *join.Token // nil: the one that the promotion has made
	Ignore []string    // preflight checks that may fail
	DryRun bool
}

// rejoinPlan is what Rejoin needs of the manager's state after it has removed that. It is stored in standby.RejoinFile.
type rejoinPlan struct {
	Name       string     `json:"name"`
	Address    netip.Addr `json:"address,omitzero"` // with --root
	Token      string     `json:"token"`
	Carried    carried    `json:"carried"`
	Shares     []string   `json:"shares"`          // and the mailboxes
	InPlace    []string   `json:"in_place"`        // those that are mounted from the mirror, since this server was promoted
	Disks      []string   `json:"disks,omitempty"` // those that are file systems of their own
	Databases  bool       `json:"databases"`
	Reserve    bool       `json:"reserve,omitempty"`
	HandedOver bool       `json:"handed_over,omitempty"` // in a switchover, with a working MariaDB
	Aside      string     `json:"aside"`                 // the directory for what is in the way

	// These are for a switchover.
	Copied        time.Time `json:"copied,omitzero"`          // the last copy began after this
	StartsDovecot bool      `json:"starts_dovecot,omitempty"` // the administrator's own, which was stopped

	Former *setup.FormerManager `json:"former,omitempty"` // nil in the plans of earlier versions
}

// rejoining is a run of Rejoin.
type rejoining struct {
	*setup.Host
	RejoinOptions
	plan rejoinPlan
}

// Rejoin makes a replaced manager the standby of its successor, and merges the mail and files that only it has. It
// deletes no customer data. After an error or a kill, calling it again continues.
func Rejoin(here *setup.Host, o RejoinOptions) error {
	if err := prereq.CheckNames(o.Ignore); err != nil {
		return err
	}
	here.Rejoins = true
	r := &rejoining{Host: here, RejoinOptions: o}
	file := standby.RejoinFile(mirrorDir(here.Server))
	if here.Identity != nil && !here.IsManager() && atomicfile.IsMissing(file) {
		here.Notef("already %s; there is nothing to merge", here.Description())
		return nil
	}
	if err := r.loadPlan(file); err != nil {
		return err
	}
	if o.DryRun {
		return r.describe()
	}
	if err := here.Lock(); err != nil {
		return err
	}
	if r.isStillManager() {
		place, err := r.readPlace()
		if err != nil {
			return err
		}
		r.plan.Former = place
	}
	outliveTerminal() // Until this has finished, the cluster has no standby.
	if err := atomicfile.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if err := atomicfile.WriteJSON(file, r.plan); err != nil {
		return err
	}
	for _, step := range []func() error{r.retireCaches, r.resign, r.resumeViews, r.keepReserve, r.join, r.adoptItems, r.settleUnits, r.offerDatabases, r.merge} {
		if err := step(); err != nil {
			return fault.Hint(err, "%s\nnothing has been lost; to continue: iwx-standby rejoin", fault.HintOf(err))
		}
	}
	if err := atomicfile.Remove(file); err != nil {
		return err
	}
	here.Notef("files that the first copy replaces or deletes here are kept in %s", filepath.Dir(r.plan.Aside))
	here.Notef("next, on the manager: iwx-node show %s", here.Identity.Name)
	return nil
}

// isStillManager reports whether this server still has the state of the replaced manager.
func (r *rejoining) isStillManager() bool { return r.Identity != nil && r.IsManager() }

// loadPlan reads the plan that an interrupted run has left in file, or else makes one.
func (r *rejoining) loadPlan(file string) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		if !r.isStillManager() {
			return fault.Hint(fault.New(fault.Failed, "this server is not a former manager"), "to join as a new node: iwx-cluster-setup node")
		}
		return r.makePlan()
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &r.plan); err != nil {
		return err
	}
	if r.isStillManager() { // It may have been restored since.
		_, err = r.successor(time.Second)
	}
	return err
}

// describe prints the result of a dry run.
func (r *rejoining) describe() error {
	if r.plan.Databases && replication.ReplicaOf(r.Server).IsBroken(r.Ctx) {
		r.Warnf("MariaDB is not responding, and rejoin fails unless it starts; see journalctl -u mariadb")
	}
	for _, share := range r.plan.Disks {
		m := r.remountOf(share)
		r.Printf("would change the mount point %s to %s in %s\n", m.from, m.to, m.fstab)
	}
	err := r.Printf("would rejoin the cluster as the standby %s, merge what only this server has, and keep the rest in %s\n",
		r.plan.Name, filepath.Dir(r.plan.Aside))
	if err != nil || !r.isStillManager() {
		return err
	}
	owed, err := readOwed(r.Ctx, r.Store, r.plan.Name)
	if err != nil {
		return err
	}
	return owed.print(r.Host, "the new manager")
}

// successorLimit is how long Rejoin waits for the daemon of a server that has just booted to find its successor.
const successorLimit = 30 * time.Second

// successor returns the manager that has replaced this one. It fails if none is known within patience.
func (r *rejoining) successor(patience time.Duration) (successor *cluster.Successor, err error) {
	_, err = r.Wait(r.Ctx, patience, func() (done bool, err error) {
		successor, err = r.Store.Successor(r.Ctx)
		_, holds := r.Facts.Find(r.Identity.Manager.Addr())
		return successor != nil || holds, err
	})
	if err == nil && (successor == nil || successor.Switching()) {
		err = fault.Hint(fault.New(fault.Failed, "this server is %s, and has not been replaced", r.Description()),
			"to hand over, on the standby: iwx-standby promote\nif that has been done, this server's iwx-queued finds out within seconds: iwx-cluster-setup status")
	}
	return successor, err
}

// makePlan checks that this manager has been replaced and can rejoin, and changes nothing.
func (r *rejoining) makePlan() error {
	patience := successorLimit
	if r.Sandboxed() {
		patience = 3 * time.Second
	}
	successor, err := r.successor(patience)
	if err != nil {
		return err
	}
	token, err := rejoinToken(r.Server, r.Identity.Name, successor.OwnEpoch)
	if err != nil {
		return err
	}
	if r.Token != nil && r.Token.Pin != token.Pin {
		return fault.New(fault.Failed, "the token is for another cluster, at %s", r.Token.Manager)
	}
	if r.Token != nil {
		token = *r.Token
	}
	if err := r.reachSuccessor(&token, patience); err != nil {
		return err
	}
	dir := mirrorDir(r.Server)
	r.plan = rejoinPlan{Name: r.Identity.Name, Address: r.Address, Token: token.Text(), Shares: append(ownShares(&r.Config), mailserver.Mailboxes),
		Reserve:    atomicfile.Exists(r.Paths.Reserve),
		HandedOver: successor.HandedOver && !replication.ReplicaOf(r.Server).WasKilled(),
		Aside:      filepath.Join(dir, "replaced", r.Now().UTC().Format("20060102T150405Z")+"-rejoin")}
	for _, share := range r.plan.Shares {
		if m := r.remountOf(share); sameFile(m.from, m.to) {
			r.plan.InPlace = append(r.plan.InPlace, share)
		} else if isMountPoint(m.from) {
			if _, err := m.edited(); err != nil {
				return err
			}
			r.plan.Disks = append(r.plan.Disks, share)
		} else if err := r.checkNotHidden(share); err != nil {
			return err
		}
	}
	if successor.HandedOver {
		r.plan.Copied = successor.At
		if r.plan.StartsDovecot, err = delivery.UsesOwnDovecot(r.Ctx, r.Server); err != nil {
			return err
		}
	}
	if r.plan.Carried, err = r.readCarried(); err != nil {
		return err
	}
	r.plan.Databases, err = replication.OnManager(r.Ctx, r.Server)
	return err
}

// reachSuccessor fails unless a manager of this cluster answers within patience, and is not older than this one.
// Earlier versions could record a predecessor as the successor, whose stale data would then replace this server's.
func (r *rejoining) reachSuccessor(token *join.Token, patience time.Duration) error {
	defer r.AnnounceIfSlow("contact the new manager")()
	ca, err := r.Keys.Root()
	if err != nil {
		return err
	}
	own, err := cluster.ReadClaim(r.Ctx, r.Store)
	if err != nil {
		return err
	}
	var claim *cluster.Claim
	took := wait.Stopwatch()
	_ = wait.Until(r.Ctx, wait.Every(time.Second), func() (bool, error) {
		if claim, err = api.FetchClaim(r.Ctx, token.Manager, r.Address, ca, r.Now); err == nil && claim != nil {
			err = claim.Verify(r.Identity.LogKey, r.Identity.ClusterID)
		}
		return err == nil || took() > patience, nil
	})
	if err != nil {
		return fault.Hint(fmt.Errorf("nothing was changed, because the new manager cannot be reached: %w", err), "on the new manager: iwx-cluster-setup status")
	}
	if claim != nil && own.Supersedes(claim) {
		return fault.Hint(fault.New(fault.Failed, "nothing was changed, because the manager at %s (epoch %d) is older than this one (epoch %d)", token.Manager, claim.Epoch, own.Epoch),
			"power that server off, then make this one the manager again: iwx-cluster-setup restore BACKUP --force")
	}
	return nil
}

// quiet drops the messages of reset, which describe files as left behind.
type quiet struct{ local.UI }

func (quiet) Printf(string, ...any) error { return nil }
func (quiet) Notef(string, ...any)        {}
func (quiet) Warnf(string, ...any)        {}

// resign saves the databases, and undoes the manager's setup.
func (r *rejoining) resign() error {
	if !r.isStillManager() {
		return nil
	}
	if err := crontabs.Retire(r.Ctx, r.Server); err != nil {
		return err
	}
	if dir := filepath.Join(r.plan.Aside, "databases"); r.plan.Databases {
		done := r.AnnounceIfSlow("dump this server's databases")
		replication.ReplicaOf(r.Server).Revive(r.Ctx, true) // no daemon does that on a replaced manager
		err := replication.ReplicaOf(r.Server).Retire(r.Ctx, dir)
		if done(); err != nil && replication.ReplicaOf(r.Server).IsBroken(r.Ctx) {
			return fault.Hint(err, "repair it (see journalctl -u mariadb), or move its data directory aside and run: mariadb-install-db --user=mysql\nthen: systemctl restart mariadb")
		} else if err != nil {
			return err
		}
		r.Notef("this server's databases are saved in %s, and will become a replica", dir)
		if err := r.saveBinaryLogs(); err != nil {
			r.Warnf("this server's binary logs were not stored in the repository: %s", fault.Message(err))
		}
	}
	if !r.Sandboxed() {
		if err := vhost.PauseViews(r.Ctx, r.plan.InPlace); err != nil {
			return err
		}
	}
	for _, share := range r.plan.InPlace { // the NFS server keeps it busy, and the units of earlier versions give up then
		_ = unix.Unmount(filepath.Join("/", r.Root, share), unix.MNT_DETACH)
	}
	ui, server := r.UI, *r.Server
	r.UI = quiet{ui}
	err := r.Reset(setup.ResetOptions{Yes: true, Force: true})
	if r.UI = ui; err != nil {
		return fault.Hint(err, "fix the cause")
	}
	r.Forget()
	if r.plan.Databases { // the reset has removed the option file
		return replication.ReplicaOf(&server).Hold()
	}
	return nil
}

// resumeViews lets Apache mount the sites again, which resign has prevented.
func (r *rejoining) resumeViews() error {
	if r.Sandboxed() {
		return nil
	}
	return vhost.ResumeViews(r.Ctx, r.plan.InPlace)
}

// keepReserve enables the reserve for shared services again, which the reset has removed.
func (r *rejoining) keepReserve() error {
	if !r.plan.Reserve {
		return nil
	}
	return atomicfile.MkdirAll(r.Paths.Reserve, 0o700)
}

// join moves this server's files into the mirror's directory, where the mounts of a node do not hide them, and joins.
// The node's Postfix then passes the queue on to the manager.
func (r *rejoining) join() error {
	if r.Identity != nil {
		_, err := r.TakeSteps(r.MemberSteps())
		return err
	}
	dir := mirrorDir(r.Server)
	if err := standby.Forget(dir); err != nil {
		return err
	}
	for _, share := range r.plan.Shares {
		if err := r.moveShare(share); err != nil {
			return fmt.Errorf("move %s to %s: %w", share, dir, err)
		}
	}
	if mailboxes := standby.Files(dir, mailserver.Mailboxes); !isEmpty(mailboxes) {
		if err := mailserver.DropDelivered(r.Ctx, r.Root, mailboxes); err != nil {
			r.Warnf("the last messages in the mail queue may be delivered twice: %s", fault.Message(err))
		}
	}
	token, err := join.ParseToken(r.plan.Token)
	if r.Token != nil {
		token, err = *r.Token, nil
	}
	if err == nil {
		err = r.ReadFacts(r.plan.Address, netip.Addr{})
	}
	if err == nil {
		err = r.RequireChecks(r.PreflightHost(preflight.Node), r.Ignore)
	}
	if err != nil {
		return err
	}
	answer, err := r.Join(&token, setup.JoinOptions{Ignore: r.Ignore, Former: r.plan.Former})
	if cluster.ReasonOf(err) == cluster.RefusedToken {
		return fault.Hint(fault.New(fault.Failed, "%s", fault.Message(err)), "on the manager: iwx-node add %s --rejoin --standby | ssh root@%[1]s iwx-standby rejoin -", r.plan.Name)
	}
	if err != nil {
		return err
	}
	r.PrintWarnings(answer.Checks)
	r.Notef("this server is now %s", r.Description())
	r.reportPlace(answer)
	r.PrintStart()
	return nil
}

// offerDatabases saves the first copy of the databases after a switchover.
func (r *rejoining) offerDatabases() error {
	return replication.ReplicaOf(r.Server).SetHandedOver(r.plan.HandedOver)
}

func (r *rejoining) remountOf(share string) remount {
	return remount{filepath.Join("/", r.Root, "etc/fstab"), filepath.Join("/", r.Root, share), standby.Files(mirrorDir(r.Server), share)}
}

// moveShare makes a share the mirror's copy of it, and moves aside what is in the way.
func (r *rejoining) moveShare(share string) error {
	defer r.AnnounceIfSlow("move " + share)()
	m, aside := r.remountOf(share), filepath.Join(r.plan.Aside, share)
	disk := slices.Contains(r.plan.Disks, share)
	switch {
	case slices.Contains(r.plan.InPlace, share): // the mount has hidden these files
		return move(r.Ctx, m.from, aside)
	case !disk && isEmpty(m.from):
		return nil
	}
	cleared := filepath.Join(r.plan.Aside, ".cleared", share) // from then on, the mirror has a part of the share
	if atomicfile.IsMissing(cleared) && !(disk && isMountPoint(m.to)) {
		if err := move(r.Ctx, m.to, aside); err != nil {
			return err
		}
		if err := atomicfile.MkdirAll(cleared, 0o700); err != nil {
			return err
		}
	}
	if !disk {
		return move(r.Ctx, m.from, m.to)
	}
	if isMountPoint(m.from) {
		if err := m.run(r.Ctx); err != nil {
			return err
		}
		r.Notef("changed the mount point %s to %s in %s", m.from, m.to, m.fstab)
	}
	if !isMountPoint(m.to) {
		return m.byHand("it is not mounted")
	}
	if r.HasSystemd() { // a node's mount has the same name as the unit that systemd made of the old entry
		if err := systemd.Do(r.Ctx, "daemon-reload"); err != nil {
			return err
		}
	}
	return move(r.Ctx, m.from, aside+".hidden")
}

func isEmpty(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return len(entries) == 0
}

// move moves a directory unless it is empty, also to another file system. Repeating it continues.
func move(ctx context.Context, from, to string) error {
	if isEmpty(from) {
		return nil
	}
	if err := atomicfile.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	if unix.Rename(from, to) == nil {
		return errors.Join(atomicfile.SyncDir(filepath.Dir(from)), atomicfile.SyncDir(filepath.Dir(to)))
	}
	if _, err := command.Output(ctx, "rsync", "-aHAXS", "--numeric-ids", from+"/", to+"/"); err != nil {
		return err
	}
	if err := atomicfile.SyncFileSystem(to); err != nil {
		return err
	}
	entries, err := os.ReadDir(from)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(from, e.Name())))
	}
	return err
}

// merge sends the manager what only this server has, and prints the conflicts.
func (r *rejoining) merge() error {
	defer r.AnnounceIfSlow("merge what only this server has")()
	client, err := r.ManagerClient(r.Ctx, nil, r.Now)
	if err != nil {
		return err
	}
	defer client.Close()
	conn, err := client.Mirror(r.Ctx, "", stranded.Share, false)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed {
		r.Warnf("no mail or files were merged: %s", fault.Message(err))
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	result, err := stranded.Send(r.Ctx, conn, standby.Files(mirrorDir(r.Server), "/"), r.plan.Copied)
	if result == nil {
		return err
	}
	for _, line := range result.Conflicts {
		r.Printf("%s\n", line)
	}
	r.Notef("merged %s and %s", human.Count(result.Messages, "message", "messages"), human.Count(result.Files, "file", "files"))
	if result.Replaced > 0 {
		r.Notef("the manager keeps the previous version of %s in %s", human.Count(result.Replaced, "file", "files"), result.Kept)
	}
	if count := len(result.Conflicts) + result.More; count > 0 {
		r.Warnf("%s; the manager lists them in %s", human.Count(count, "conflict", "conflicts"), result.Log)
	}
	return err
}
