// Package takeover makes a server the manager: by restore, switchover or failover.
package takeover

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"net/netip"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/backup"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/setup"
	"iwx/lib/queue"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// RestoreOptions are the choices for Restore.
type RestoreOptions struct {
	File    string     // names the backup in messages
	Address netip.Addr // this server's own address, with --root
	Ignore  []string   // preflight checks that may fail
	Force   bool       // replace the state of this cluster's manager
	Yes     bool       // do not ask before that
	DryRun  bool
}

// Restore makes this server the manager that a backup was taken from. key is the recovery key. It changes nothing
// until the whole backup is verified, waits for no node, and can be repeated after an interruption.
func Restore(here *setup.Host, file io.Reader, key string, v RestoreOptions) error {
	fresh := setup.IsMissing(here.Lib)
	if err := here.Lock(); err != nil {
		return err
	}
	err := v.restore(&server{here}, file, key)
	os.RemoveAll(here.Work) // it holds keys; the next run removes what is left
	if fresh {
		os.Remove(here.Lib) // only if it is empty: nothing was restored
	}
	return err
}

// server adds the steps of a takeover to setup.Host.
type server struct{ *setup.Host }

// unpacked is a backup that has been verified.
type unpacked struct {
	*backup.Opened
	keys     pki.Store
	store    *state.Store
	identity *cluster.Identity
	head     queue.Position
	config   conf.Config
	why      string // the reason for the restore, as in a promotion; "" for the verb restore
}

// restore verifies a backup, and then makes this server the manager that the backup was made of.
func (v *RestoreOptions) restore(here *server, file io.Reader, key string) error {
	u, err := v.open(here, file, key)
	if err != nil {
		return fmt.Errorf("%s: %w", v.File, err)
	}
	defer func() {
		if u.store != nil {
			u.store.Close()
		}
	}()
	restored, err := v.checkTarget(here, u)
	if err != nil {
		return err
	}
	if err := v.check(here, u); err != nil {
		return err
	}
	if here.hasOwnSettings(u) {
		here.Warnf("the manager had no iwx.toml and used the defaults; this server's %s stays in force", here.Paths.Config)
	}
	if v.DryRun {
		return here.Printf("would become %s, as of %s, at entry %d\n", setup.Describe(u.identity), stamp(u.Manifest.Created), u.head.Seq)
	}
	if restored {
		here.Notef("this backup is restored already")
		_, err := here.TakeSteps([]setup.Step{here.UnitStep(local.DaemonUnit), here.UnitStep(setup.BackupTimer)})
		return err
	}
	if here.Identity != nil && !v.Yes {
		err := here.Ask("replace the state of %s by that of %s?", here.Description(), stamp(u.Manifest.Created))
		if err != nil {
			return err
		}
	}
	epoch, mailLost, err := here.replaceState(u)
	if err != nil {
		return err
	}
	here.allowWrites(u)
	if _, err := here.TakeSteps([]setup.Step{here.UnitStep(local.DaemonUnit), here.UnitStep(setup.BackupTimer)}); err != nil {
		return err
	}
	here.Notef("this server is now %s, as of %s: %s in the queue, and from here on epoch %d",
		here.Description(), stamp(u.Manifest.Created), cli.Count(u.head.Seq, "record", "records"), epoch)
	return here.printNext(mailLost)
}

// open opens the backup in the work directory, and verifies what is in it.
func (v *RestoreOptions) open(here *server, file io.Reader, key string) (*unpacked, error) {
	if err := here.MakeWorkDir(); err != nil {
		return nil, err
	}
	opened, err := backup.Open(file, key, here.Work)
	if err != nil {
		return nil, err
	}
	u := &unpacked{Opened: opened, keys: pki.Store{Dir: opened.Path(setup.BackupKeys)}}
	if err = u.verify(here); err != nil && u.store != nil {
		u.store.Close()
	}
	return u, err
}

// check runs the preflight checks of a manager, after it has set here.Config to the backup's settings.
func (v *RestoreOptions) check(here *server, u *unpacked) error {
	here.Config = u.config
	quorum := u.identity.Manager
	if err := here.ReadFacts(v.Address, quorum.Addr()); err != nil {
		return err
	}
	s := here.PreflightHost(preflight.Manager)
	s.QuorumIP, s.Port = quorum.Addr(), quorum.Port()
	return here.RequireChecks(s, v.Ignore)
}

// replaceState stops the daemon, and replaces this server's state, keys and settings by those of the backup.
// It returns the new epoch, and whether this server lacks the mailboxes.
func (here *server) replaceState(u *unpacked) (epoch uint64, mailLost bool, err error) {
	release, err := here.StopDaemon()
	if err != nil {
		return 0, false, err
	}
	defer release.Close()
	if epoch, err = here.adoptState(u); err != nil {
		return 0, false, err
	}
	if mailLost, err = here.noteLostMail(u, filepath.Join("/", here.Root, mailserver.Mailboxes)); err != nil {
		return 0, false, err
	}
	if err := here.putInPlace(u); err != nil {
		return 0, false, err
	}
	here.Store, err = state.OpenAt(here.Ctx, here.Paths)
	here.Identity = u.identity
	return epoch, mailLost, err
}

// printNext ends a restore: it has this server serve the sites whose files are here, and prints what the
// administrator has to do next.
func (here *server) printNext(mailLost bool) error {
	if name := here.ShortName(); name != here.Identity.Name {
		here.Notef("its name in the cluster stays that of the lost manager, %s, which the zones have", here.Identity.Name)
	}
	here.PrintStart()
	here.Notef("a node that has later entries than these is now 'diverged', and runs nothing")
	here.Notef("hint: before you queue anything, take back the entries that nodes have: iwx-queue recover; or give them up: iwx-queue accept")
	here.serveSites()
	lost, err := snapshot.LostSites(here.Ctx, here.Server)
	if err == nil && len(lost) > 0 {
		here.Warnf("%s", setup.LostFiles(lost))
		here.Notef("hint: then bring them back: iwx-site recover --all; or from your own backup, and then: iwx-site sync --all")
	}
	if mailLost {
		here.Warnf("%s", setup.LostMail)
		here.Notef("hint: then bring them back: iwx-site recover --mail; or from your own backup")
	}
	return err
}

// noteLostMail reports whether the cluster of the backup has mailboxes, and dir, where they belong, is empty
// or missing. It records that in the backup's state, since new mail soon fills dir.
func (here *server) noteLostMail(u *unpacked, dir string) (lost bool, err error) {
	directory, err := u.store.Mail(here.Ctx)
	if err != nil || !slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool { return !a.IsAlias() }) {
		return false, err // there were none
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || len(entries) > 0 {
		return false, err
	}
	return true, u.store.SetMailLost(here.Ctx, here.Now())
}

// serveSites runs iwx-site sync to make the virtual hosts of the sites on this server. Without them, the web
// server would answer visitors with its default page and status 200. A failure is only a warning.
func (here *server) serveSites() {
	has, _, err := here.Store.HasSites(here.Ctx)
	if !has || err != nil {
		return
	}
	defer here.AnnounceIfSlow("make the virtual hosts of the sites")()
	tool := "iwx-site"
	if self, err := os.Executable(); err == nil {
		tool = filepath.Join(filepath.Dir(self), tool)
	}
	if out, err := exec.CommandContext(here.Ctx, tool, "sync", "--root", filepath.Join("/", here.Root), here.Identity.Name).CombinedOutput(); err != nil {
		here.Warnf("this server does not serve the sites yet: iwx-site sync %s: %s", here.Identity.Name, strings.TrimSpace(string(out)))
	}
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// verify opens the state, keys and settings of the backup as the daemon will, checks that they belong
// together, and fills in u. The caller closes u.store, also after an error.
func (u *unpacked) verify(here *server) (err error) {
	if u.store, err = state.Open(here.Ctx, u.Path(setup.BackupState)); err != nil {
		return err
	}
	if u.identity, err = u.store.Identity(here.Ctx); err != nil {
		return err
	}
	if u.head, err = u.store.Head(here.Ctx); err != nil {
		return err
	}
	ca, err := u.keys.CA()
	if err != nil {
		return err
	}
	if _, err := u.keys.LogKey(); err != nil {
		return err
	}
	if u.config, err = conf.Load(here.Ctx, u.Path(setup.BackupConfig)); err != nil {
		return err
	}
	id := u.identity
	if id.Role != cluster.RoleManager || id.ClusterID != ca.ClusterID() || id.ClusterID != u.Manifest.ClusterID || u.head.Seq != u.Manifest.HeadSeq {
		return fault.Hint(fmt.Errorf("%w: its parts do not belong together", backup.ErrDamaged), "take an older backup")
	}
	return nil
}

// reason returns the reason in the record of the new epoch, by which a later run
// recognizes this restore.
func (u *unpacked) reason() string {
	text := "restored from the backup of " + stamp(u.Manifest.Created)
	if u.why != "" {
		text = u.why + ", " + text
	}
	return text
}

// checkTarget fails if the backup may not be restored on this server: it is a node or belongs to another
// cluster, or it is this cluster's manager and --force is not given. restored is true if this backup was the
// last one restored here, so that nothing is left to replace.
func (v *RestoreOptions) checkTarget(here *server, u *unpacked) (restored bool, err error) {
	if here.Identity == nil {
		return false, nil
	}
	if here.Identity.Role != cluster.RoleManager || here.Identity.ClusterID != u.identity.ClusterID {
		hint := "restore it on another server, or undo the setup of this one: iwx-cluster-setup reset"
		if path, err := filepath.Abs(v.File); err == nil && filepath.Dir(path) == filepath.Clean(here.Backups) {
			hint += "\nbefore that, put the backup elsewhere, since it would go, too: cp " + v.File + " /root/"
		}
		return false, fault.Hint(fault.New(fault.Failed, "this server is %s, and the backup is of %s", here.Description(), setup.Describe(u.identity)), "%s", hint)
	}
	if v.Force {
		return false, nil
	}

	// After a restore, the log goes on where the backup ends, with the epoch that began then.
	records, err := here.Store.Records(here.Ctx, u.head.Seq, 1, queue.MaxPage)
	if err != nil {
		return false, err
	}
	if len(records) > 0 && records[0].Kind == queue.KindEpoch {
		epoch, err := queue.DecodeEpoch(records[0].Body)
		if err != nil {
			return false, err
		}
		if epoch.Parent == u.head && epoch.Reason == u.reason() {
			return true, nil
		}
	}
	head, err := here.Store.Head(here.Ctx)
	if err != nil {
		return false, err
	}
	return false, fault.Hint(fault.New(fault.Failed, "this server is the manager of this cluster already, at entry %d; the backup ends at %d", head.Seq, u.head.Seq),
		"give up its state and go back to the backup: iwx-cluster-setup restore --force")
}

// adoptState closes this server's state, and prepares the unpacked one to replace it: it gets this server's
// machine id and address, a new epoch, and the notes for reset. here.Store is u.store afterwards.
func (here *server) adoptState(u *unpacked) (epoch uint64, err error) {
	floor, err := here.leaveState(u)
	if err != nil {
		return 0, err
	}
	here.Store = u.store
	id := u.identity
	id.MachineID, id.Address = here.Facts.MachineID, here.OwnAddress(id.Manager.Addr())
	if err := u.store.SetIdentity(here.Ctx, id); err != nil {
		return 0, err
	}
	if epoch, err = u.store.RaiseEpoch(here.Ctx, floor, u.reason(), here.Now().UnixMilli()); err != nil {
		return 0, err
	}
	return epoch, here.noteFiles(u)
}

// leaveState copies the notes for reset from this server's present state, if there is one, to the unpacked
// state, and closes the present one. It returns the last epoch that this server knows, or 0; the new epoch
// has to be higher.
func (here *server) leaveState(u *unpacked) (epoch uint64, err error) {
	if here.Store == nil {
		return 0, nil
	}
	notes, err := here.Store.Undos(here.Ctx)
	if err != nil {
		return 0, err
	}
	for _, n := range notes {
		if err := u.store.RecordUndo(here.Ctx, n.Kind, n.Target, n.At); err != nil {
			return 0, err
		}
	}
	if here.Identity != nil {
		if epoch, err = here.lastEpoch(); err != nil {
			return 0, err
		}
	}
	return epoch, here.Store.Close()
}

// lastEpoch returns the last epoch that this server knows.
func (here *server) lastEpoch() (uint64, error) {
	if !here.IsManager() {
		saved, err := here.Store.Journal(here.Identity).Load(here.Ctx)
		if err != nil {
			return 0, err
		}
		return saved.Epoch, nil
	}
	epoch, err := here.Store.Epoch(here.Ctx)
	if err != nil {
		return 0, err
	}
	replaced, err := here.Store.Successor(here.Ctx)
	if replaced != nil {
		epoch = max(epoch, replaced.Epoch)
	}
	return epoch, err
}

// noteFiles makes the directories that a restore needs, and notes them and the restored files for reset. It
// also notes the daemon's directories if they exist: a run that was killed may have made them.
func (here *server) noteFiles(u *unpacked) error {
	dirs := []string{here.PKI, here.Attempts}
	if here.Sandboxed() {
		dirs = append(dirs, here.Run) // else the package's
	}
	for _, dir := range dirs {
		if err := here.NoteForReset(teardown.Directory, dir); err != nil {
			return err
		}
	}
	if _, err := here.TakeSteps([]setup.Step{here.MakeDirectories()}); err != nil {
		return err
	}
	if err := here.MakeDir(filepath.Dir(here.Paths.Config), 0o755); err != nil {
		return err
	}
	files := []string{here.Paths.Config}
	for _, f := range u.Manifest.Files {
		if path := here.PathOf(f.Name); path != "" && setup.IsMissing(path) && !strings.HasPrefix(f.Name, setup.BackupTemplates+"/") { // reset leaves templates
			files = append(files, path)
		}
	}
	for _, path := range files {
		if err := here.NoteForReset(teardown.File, path); err != nil {
			return err
		}
	}
	return nil
}

// putInPlace installs the keys, files and settings of the backup, and the state last: with the state, this
// server is the manager. A run that was killed before that can be repeated. It closes u.store.
func (here *server) putInPlace(u *unpacked) error {
	for _, f := range u.Manifest.Files {
		if dir, name := filepath.Split(f.Name); dir == setup.BackupKeys+"/" {
			if err := place(u.Path(f.Name), filepath.Join(here.PKI, name), 0o600); err != nil {
				return err
			}
		}
		if to := here.PathOf(f.Name); to != "" {
			if err := atomicfile.MkdirAll(filepath.Dir(to), 0o755); err != nil {
				return err
			}
			if err := place(u.Path(f.Name), to, f.Mode); err != nil {
				return err
			}
		}
	}
	if err := here.placeSettings(u); err != nil {
		return err
	}

	// Nodes refuse the certificate of an old backup once it has expired.
	if cert, err := here.Keys.Certificate(); err != nil || cert.Leaf.NotAfter.Sub(here.Now()) <= nodestatus.RenewSoon {
		restored := local.Server{Paths: here.Paths, Identity: u.identity}
		if _, err := restored.Renew(here.Ctx, here.Now, ""); err != nil {
			return err
		}
	}
	err := u.store.Close()
	here.Store, u.store = nil, nil
	if err != nil {
		return err
	}
	return placeState(here.Paths, u.Path(setup.BackupState))
}

// placeSettings installs the iwx.toml of the backup, if it has one.
func (here *server) placeSettings(u *unpacked) error {
	settings, err := os.ReadFile(u.Path(setup.BackupConfig))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return local.WriteSettings(here.Paths.Config, settings)
}

// hasOwnSettings reports whether this server has an edited iwx.toml, and the backup has none to replace it.
func (here *server) hasOwnSettings(u *unpacked) bool {
	if !setup.IsMissing(u.Path(setup.BackupConfig)) || setup.IsMissing(here.Paths.Config) {
		return false
	}
	own, _ := os.ReadFile(here.Paths.Config)
	return !bytes.Equal(own, conf.DefaultFile())
}

func place(from, to string, mode fs.FileMode) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return atomicfile.Write(to, data, mode)
}

// placeState renames the file from to the state file. Normally the old state has no write-ahead log, since
// its last process has closed it, and one rename replaces it: a killed run leaves the old state, whose epoch
// the next run needs, or the new one. If a log is left, SQLite would apply it to the new file. Then the old
// state and its log are removed first, and until the rename this server is not set up.
func placeState(p host.Paths, from string) error {
	if !setup.IsMissing(from + "-wal") {
		return fault.New(fault.Failed, "%s is still in use", from)
	}
	f, err := os.OpenFile(from, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Chmod(0o600), f.Sync(), f.Close()); err != nil {
		return err
	}
	old := []string{"-shm"}
	if !setup.IsMissing(p.State + "-wal") {
		old = []string{"", "-wal", "-shm"}
	}
	for _, suffix := range old {
		if err := os.Remove(p.State + suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := os.Rename(from, p.State); err != nil {
		return err
	}
	return atomicfile.SyncDir(p.Lib)
}
