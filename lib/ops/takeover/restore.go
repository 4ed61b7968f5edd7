package takeover

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"net/netip"

	"iwx/lib/cluster/preflight"
	"iwx/lib/database/replication"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/ops/status"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// RestoreOptions are the choices for Restore.
type RestoreOptions struct {
	File    string     // names the backup in messages
	Address netip.Addr // this server's own address, with --root
	Ignore  []string   // preflight checks that may fail
	Force   bool       // replace the state of this cluster's manager
	Yes     bool       // do not ask before that
	DryRun  bool

	repository Repository // that the backup is from; zero for a file
}

// restore is a run of Restore.
type restore struct {
	*setup.Host
	known  restoreFacts
	backup *unpacked
}

// Restore makes this server the manager that a backup was taken from. key is the recovery key. It changes nothing
// until the whole backup is verified, waits for no node, and can be repeated after an interruption.
func Restore(here *setup.Host, file io.Reader, key string, o RestoreOptions) error {
	fresh := atomicfile.IsMissing(here.Lib)
	if err := here.Lock(); err != nil {
		return err
	}
	if fresh {
		defer os.Remove(here.Lib) // only if it is empty: nothing was restored
	}
	defer os.RemoveAll(here.Work) // it holds keys; the next run removes what is left
	u, err := unpack(here, file, key)
	if err != nil {
		return fmt.Errorf("%s: %w", o.File, err)
	}
	defer u.close()
	if err := u.useRepository(here, o.repository); err != nil {
		return err
	}
	path, _ := filepath.Abs(o.File)
	r := &restore{here, restoreFacts{RestoreOptions: o, Here: here.Identity, Was: u.identity, End: u.head.Seq, Doomed: filepath.Dir(path) == filepath.Clean(here.Backups)}, u}
	if here.Identity != nil && here.IsManager() && !o.Force {
		if err := r.readPhase(); err != nil {
			return err
		}
	}
	created := stamp(u.Manifest.Created)
	return run(&r.known.Last, func() Step { return nextRestore(r.known) }, map[Action]func() error{
		CheckHost: r.checkHost, Install: r.install, Finish: r.finish,
		Confirm: func() error {
			return here.Ask("replace the state of %s with the backup of %s?", here.Description(), created)
		},
		Describe: func() error {
			return here.Printf("would become %s, as of %s, at entry %d\n", setup.Describe(u.identity), created, u.head.Seq)
		},
		Recheck: func() error {
			here.Notef("this backup has already been restored")
			return r.startUnits()
		},
	})
}

// readPhase finds out where this manager's log ends, and whether the backup was the last one restored here.
func (r *restore) readPhase() error {
	head, err := r.Store.Head(r.Ctx)
	if err != nil {
		return err
	}
	r.known.Head = head.Seq

	// After a restore, the log continues with a new epoch where the backup ends.
	records, err := r.Store.Records(r.Ctx, r.backup.head.Seq, 1, queue.MaxPage)
	if err != nil || len(records) == 0 || records[0].Kind != queue.KindEpoch {
		return err
	}
	epoch, err := queue.DecodeEpoch(records[0].Body)
	if err != nil || epoch.Parent != r.backup.head {
		return err
	}
	created := r.backup.Manifest.Created
	stored, err := r.Store.Takeover(r.Ctx)
	switch {
	case stored != nil && stored.Node == "" && stored.Backup.UnixMilli() == created.UnixMilli():
		r.known.Phase = Phase(stored.Phase)
	case stored == nil && epoch.Reason == "restored from the backup of "+stamp(created): // all that schema 24 has
		r.known.Phase = Done
	}
	return err
}

// checkHost runs the preflight checks of a manager, with the backup's settings.
func (r *restore) checkHost() error {
	r.Config = r.backup.config
	quorum := r.backup.identity.Manager
	if err := r.ReadFacts(r.known.Address, quorum.Addr()); err != nil {
		return err
	}
	s := r.PreflightHost(preflight.Manager)
	usage := feature.InUseBy(r.Ctx, r.backup.store, &r.Config)
	s.Uses = &usage
	held, err := r.backup.store.Standby(r.Ctx)
	if err != nil {
		return err
	}
	s.QuorumIP, s.Port, s.AddsIP, s.Restores = quorum.Addr(), quorum.Port(), held.Quorum, true
	err = r.RequireChecks(s, r.known.Ignore)
	if err == nil && r.backup.hasOwnSettings(r.Host) {
		r.Warnf("the manager had no iwx.toml and used the defaults; this server's %s stays in effect", r.Paths.Config)
	}
	return err
}

// install stops the daemon, and replaces this server's state, keys and settings with those of the backup.
func (r *restore) install() error {
	release, err := r.StopDaemon()
	if err != nil {
		return err
	}
	defer release.Close()
	if err := r.backup.adoptState(r.Host, "", filepath.Join("/", r.Root, mailserver.Mailboxes)); err != nil {
		return err
	}
	return r.backup.putInPlace(r.Host)
}

func (r *restore) startUnits() error {
	steps := []setup.Step{r.UnitStep(local.DaemonUnit), r.UnitStep(setup.BackupTimer), r.LockFilterStep()}
	balancing, err := r.Store.Balancing(r.Ctx)
	if err != nil {
		return err
	}
	if len(balancing.Policies) > 0 && !balancing.Stopped {
		steps = append(steps, r.UnitStep(local.BalanceUnit))
	}
	_, err = r.TakeSteps(steps)
	return err
}

// finish starts the services, serves the sites whose files are here, and prints what to do next.
func (r *restore) finish() error {
	if _, err := replication.SetReadOnly(r.Ctx, r.Server, false); err != nil { // it is read-only if this server was replaced before
		r.Warnf("cannot check that the sites can write to their databases: %s", fault.Message(err))
	}
	if err := r.startUnits(); err != nil {
		return err
	}
	epoch, err := r.Store.Epoch(r.Ctx)
	if err != nil {
		return err
	}
	r.Notef("this server is now %s, as of %s: %s in the queue, continuing in epoch %d",
		r.Description(), stamp(r.backup.Manifest.Created), human.Count(r.known.End, "record", "records"), epoch)
	if r.ShortName() != r.Identity.Name {
		r.Notef("this server keeps the lost manager's name, %s, because the DNS zones refer to it", r.Identity.Name)
	}
	r.PrintStart()
	nodes, err := r.Store.Members(r.Ctx)
	if err != nil {
		return err
	}
	if len(nodes) > 0 {
		r.Notef("any node with newer entries is now 'diverged' and will not run any commands")
		r.Hint("before you change anything, fetch those entries from the nodes: iwx-queue recover; or discard them: iwx-queue accept")
		r.Hint("remove any node that was also lost: iwx-node delete --force " + nodes[0].Name)
	}
	warnOfBacklog(r.Host)
	serveSites(r.Host)
	err = warnOfLostSites(r.Host)
	if r.backup.mailLost {
		r.Warnf("%s", status.LostMail)
		r.Hint("restore them: iwx-backup restore --mail; or copy them from your own backup")
	}
	return cmp.Or(err, r.Store.SetTakeover(r.Ctx, state.Takeover{Phase: string(Done), Backup: r.backup.Manifest.Created}))
}
