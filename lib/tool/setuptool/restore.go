package setuptool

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
	"iwx/lib/queue"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

type restoreVerb struct {
	cli.Yes
	File    string   `arg:"" complete:"file" help:"The backup."`
	Key     string   `placeholder:"FILE" complete:"file" help:"File that holds the recovery key; - for standard input. Without it, the key is asked for."`
	Address ip       `placeholder:"IP" complete:"address" help:"With --root: the server's own address, beside the quorum IP."`
	Ignore  []string `placeholder:"CHECK" complete:"check" help:"Go on although this check fails."`
	Force   bool     `help:"Also on a server that is this cluster's manager: entries queued since the backup are given up."`
	DryRun  bool     `help:"Verify the backup, make the checks, print what would be done, and do nothing."`
}

// Run makes this server the manager that the backup was made of. Nothing is
// touched before all of the backup has been verified.
func (v *restoreVerb) Run(c *cli.Context) error {
	here, err := openServer(c)
	if err != nil {
		return err
	}
	file, err := input.Open(c, v.File) // before somebody looks for the key
	if err != nil {
		return err
	}
	defer file.Close()
	key, err := local.RecoveryKey(c, v.Key)
	if err != nil {
		return err
	}
	fresh := isMissing(here.Lib)
	if err := here.lock(); err != nil {
		return err
	}
	err = v.restore(here, file, key)
	os.RemoveAll(here.Work) // it holds keys; the next run removes what is left
	if fresh {
		os.Remove(here.Lib) // only if it is empty: nothing was restored
	}
	return err
}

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
func (v *restoreVerb) restore(here *thisServer, file io.Reader, key string) error {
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
		here.ctx.Warnf("the manager had no iwx.toml and used the defaults; this server's %s stays in force", here.Paths.Config)
	}
	if v.DryRun {
		return here.ctx.Printf("would become %s, as of %s, at entry %d\n", describeIdentity(u.identity), stamp(u.Manifest.Created), u.head.Seq)
	}
	if restored {
		here.ctx.Notef("this backup is restored already")
		_, err := here.takeSteps([]step{here.unitStep(unit), here.unitStep(backupTimer)})
		return err
	}
	if here.Identity != nil {
		err := here.ctx.Confirm(v.Yes.Yes, "replace the state of %s by that of %s?", here.description(), stamp(u.Manifest.Created))
		if err != nil {
			return err
		}
	}
	epoch, mailLost, err := here.replaceState(u)
	if err != nil {
		return err
	}
	here.allowWrites(u)
	if _, err := here.takeSteps([]step{here.unitStep(unit), here.unitStep(backupTimer)}); err != nil {
		return err
	}
	here.ctx.Notef("this server is now %s, as of %s: %s in the queue, and from here on epoch %d",
		here.description(), stamp(u.Manifest.Created), cli.Count(u.head.Seq, "record", "records"), epoch)
	return here.printNext(mailLost)
}

// open opens the backup in the work directory, and verifies what is in it.
func (v *restoreVerb) open(here *thisServer, file io.Reader, key string) (*unpacked, error) {
	if err := here.makeWorkDir(); err != nil {
		return nil, err
	}
	opened, err := backup.Open(file, key, here.Work)
	if err != nil {
		return nil, err
	}
	u := &unpacked{Opened: opened, keys: pki.Store{Dir: opened.Path(backupKeys)}}
	if err = u.verify(here); err != nil && u.store != nil {
		u.store.Close()
	}
	return u, err
}

// check runs the preflight checks of a manager, after it has set here.Config to the backup's settings.
func (v *restoreVerb) check(here *thisServer, u *unpacked) error {
	here.Config = u.config
	quorum := u.identity.Manager
	if err := here.readFacts(v.Address.Addr, quorum.Addr()); err != nil {
		return err
	}
	s := here.preflightHost(preflight.Manager)
	s.QuorumIP, s.Port = quorum.Addr(), quorum.Port()
	return here.requireChecks(here.ctx, s, v.Ignore)
}

// replaceState stops the daemon, and replaces this server's state, keys and settings by those of the backup.
// It returns the new epoch, and whether this server lacks the mailboxes.
func (here *thisServer) replaceState(u *unpacked) (epoch uint64, mailLost bool, err error) {
	release, err := here.stopDaemon()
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
	here.Store, err = state.OpenAt(here.ctx, here.Paths)
	here.Identity = u.identity
	return epoch, mailLost, err
}

// printNext ends a restore: it has this server serve the sites whose files are here, and prints what the
// administrator has to do next.
func (here *thisServer) printNext(mailLost bool) error {
	if name := here.shortName(); name != here.Identity.Name {
		here.ctx.Notef("its name in the cluster stays that of the lost manager, %s, which the zones have", here.Identity.Name)
	}
	here.printStart()
	here.ctx.Notef("a node that has later entries than these is now 'diverged', and runs nothing")
	here.ctx.Notef("hint: before you queue anything, take back the entries that nodes have: iwx-queue recover; or give them up: iwx-queue accept")
	here.serveSites()
	lost, err := snapshot.LostSites(here.ctx, here.Server)
	if err == nil && len(lost) > 0 {
		here.ctx.Warnf("%s", lostFiles(lost))
		here.ctx.Notef("hint: then bring them back: iwx-site recover --all; or from your own backup, and then: iwx-site sync --all")
	}
	if mailLost {
		here.ctx.Warnf("%s", lostMail)
		here.ctx.Notef("hint: then bring them back: iwx-site recover --mail; or from your own backup")
	}
	return err
}

// lostMail is the message of restore and status about missing mailboxes.
const lostMail = "the mailboxes of the lost manager are missing"

// noteLostMail reports whether the cluster of the backup has mailboxes, and dir, where they belong, is empty
// or missing. It records that in the backup's state, since new mail soon fills dir.
func (here *thisServer) noteLostMail(u *unpacked, dir string) (lost bool, err error) {
	directory, err := u.store.Mail(here.ctx)
	if err != nil || !slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool { return !a.IsAlias() }) {
		return false, err // there were none
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || len(entries) > 0 {
		return false, err
	}
	return true, u.store.SetMailLost(here.ctx, here.ctx.Now())
}

// serveSites runs iwx-site sync to make the virtual hosts of the sites on this server. Without them, the web
// server would answer visitors with its default page and status 200. A failure is only a warning.
func (here *thisServer) serveSites() {
	has, _, err := here.Store.HasSites(here.ctx)
	if !has || err != nil {
		return
	}
	defer here.ctx.AnnounceIfSlow("make the virtual hosts of the sites")()
	tool := "iwx-site"
	if self, err := os.Executable(); err == nil {
		tool = filepath.Join(filepath.Dir(self), tool)
	}
	if out, err := exec.CommandContext(here.ctx, tool, "sync", "--root", filepath.Join("/", here.Root), here.Identity.Name).CombinedOutput(); err != nil {
		here.ctx.Warnf("this server does not serve the sites yet: iwx-site sync %s: %s", here.Identity.Name, strings.TrimSpace(string(out)))
	}
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// verify opens the state, keys and settings of the backup as the daemon will, checks that they belong
// together, and fills in u. The caller closes u.store, also after an error.
func (u *unpacked) verify(here *thisServer) (err error) {
	if u.store, err = state.Open(here.ctx, u.Path(backupState)); err != nil {
		return err
	}
	if u.identity, err = u.store.Identity(here.ctx); err != nil {
		return err
	}
	if u.head, err = u.store.Head(here.ctx); err != nil {
		return err
	}
	ca, err := u.keys.CA()
	if err != nil {
		return err
	}
	if _, err := u.keys.LogKey(); err != nil {
		return err
	}
	if u.config, err = conf.Load(here.ctx, u.Path(backupConfig)); err != nil {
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
func (v *restoreVerb) checkTarget(here *thisServer, u *unpacked) (restored bool, err error) {
	if here.Identity == nil {
		return false, nil
	}
	if here.Identity.Role != cluster.RoleManager || here.Identity.ClusterID != u.identity.ClusterID {
		hint := "restore it on another server, or undo the setup of this one: iwx-cluster-setup reset"
		if path, err := filepath.Abs(v.File); err == nil && filepath.Dir(path) == filepath.Clean(here.Backups) {
			hint += "\nbefore that, put the backup elsewhere, since it would go, too: cp " + v.File + " /root/"
		}
		return false, fault.Hint(fault.New(fault.Failed, "this server is %s, and the backup is of %s", here.description(), describeIdentity(u.identity)), "%s", hint)
	}
	if v.Force {
		return false, nil
	}

	// After a restore, the log goes on where the backup ends, with the epoch that began then.
	records, err := here.Store.Records(here.ctx, u.head.Seq, 1, queue.MaxPage)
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
	head, err := here.Store.Head(here.ctx)
	if err != nil {
		return false, err
	}
	return false, fault.Hint(fault.New(fault.Failed, "this server is the manager of this cluster already, at entry %d; the backup ends at %d", head.Seq, u.head.Seq),
		"give up its state and go back to the backup: iwx-cluster-setup restore --force")
}

// adoptState closes this server's state, and prepares the unpacked one to replace it: it gets this server's
// machine id and address, a new epoch, and the notes for reset. here.Store is u.store afterwards.
func (here *thisServer) adoptState(u *unpacked) (epoch uint64, err error) {
	floor, err := here.leaveState(u)
	if err != nil {
		return 0, err
	}
	here.Store = u.store
	id := u.identity
	id.MachineID, id.Address = here.Facts.MachineID, here.ownAddress(id.Manager.Addr())
	if err := u.store.SetIdentity(here.ctx, id); err != nil {
		return 0, err
	}
	if epoch, err = u.store.RaiseEpoch(here.ctx, floor, u.reason(), here.ctx.Now().UnixMilli()); err != nil {
		return 0, err
	}
	return epoch, here.noteFiles(u)
}

// leaveState copies the notes for reset from this server's present state, if there is one, to the unpacked
// state, and closes the present one. It returns the last epoch that this server knows, or 0; the new epoch
// has to be higher.
func (here *thisServer) leaveState(u *unpacked) (epoch uint64, err error) {
	if here.Store == nil {
		return 0, nil
	}
	notes, err := here.Store.Undos(here.ctx)
	if err != nil {
		return 0, err
	}
	for _, n := range notes {
		if err := u.store.RecordUndo(here.ctx, n.Kind, n.Target, n.At); err != nil {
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
func (here *thisServer) lastEpoch() (uint64, error) {
	if !here.IsManager() {
		saved, err := here.Store.Journal(here.Identity).Load(here.ctx)
		if err != nil {
			return 0, err
		}
		return saved.Epoch, nil
	}
	epoch, err := here.Store.Epoch(here.ctx)
	if err != nil {
		return 0, err
	}
	replaced, err := here.Store.Successor(here.ctx)
	if replaced != nil {
		epoch = max(epoch, replaced.Epoch)
	}
	return epoch, err
}

// noteFiles makes the directories that a restore needs, and notes them and the restored files for reset. It
// also notes the daemon's directories if they exist: a run that was killed may have made them.
func (here *thisServer) noteFiles(u *unpacked) error {
	dirs := []string{here.PKI, here.Attempts}
	if here.Sandboxed() {
		dirs = append(dirs, here.Run) // else the package's
	}
	for _, dir := range dirs {
		if err := here.noteForReset(teardown.Directory, dir); err != nil {
			return err
		}
	}
	if _, err := here.takeSteps([]step{here.makeDirectories()}); err != nil {
		return err
	}
	if err := here.makeDir(filepath.Dir(here.Paths.Config), 0o755); err != nil {
		return err
	}
	files := []string{here.Paths.Config}
	for _, f := range u.Manifest.Files {
		if path := here.pathOf(f.Name); path != "" && isMissing(path) && !strings.HasPrefix(f.Name, backupTemplates+"/") { // reset leaves templates
			files = append(files, path)
		}
	}
	for _, path := range files {
		if err := here.noteForReset(teardown.File, path); err != nil {
			return err
		}
	}
	return nil
}

// putInPlace installs the keys, files and settings of the backup, and the state last: with the state, this
// server is the manager. A run that was killed before that can be repeated. It closes u.store.
func (here *thisServer) putInPlace(u *unpacked) error {
	for _, f := range u.Manifest.Files {
		if dir, name := filepath.Split(f.Name); dir == backupKeys+"/" {
			if err := place(u.Path(f.Name), filepath.Join(here.PKI, name), 0o600); err != nil {
				return err
			}
		}
		if to := here.pathOf(f.Name); to != "" {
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
	if cert, err := here.Keys.Certificate(); err != nil || cert.Leaf.NotAfter.Sub(here.ctx.Now()) <= nodestatus.RenewSoon {
		restored := local.Server{Paths: here.Paths, Identity: u.identity}
		if _, err := restored.Renew(here.ctx, here.ctx.Now, ""); err != nil {
			return err
		}
	}
	err := u.store.Close()
	here.Store, u.store = nil, nil
	if err != nil {
		return err
	}
	return placeState(here.Paths, u.Path(backupState))
}

// placeSettings installs the iwx.toml of the backup, if it has one.
func (here *thisServer) placeSettings(u *unpacked) error {
	settings, err := os.ReadFile(u.Path(backupConfig))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return local.WriteSettings(here.Paths.Config, settings)
}

// hasOwnSettings reports whether this server has an edited iwx.toml, and the backup has none to replace it.
func (here *thisServer) hasOwnSettings(u *unpacked) bool {
	if !isMissing(u.Path(backupConfig)) || isMissing(here.Paths.Config) {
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
	if !isMissing(from + "-wal") {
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
	if !isMissing(p.State + "-wal") {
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
