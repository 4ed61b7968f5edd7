package takeover

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/mail"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/ops/setup"
	"iwx/lib/ops/status"
	"iwx/lib/queue"
	"iwx/lib/snapshot"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// unpacked is a backup that has been verified.
type unpacked struct {
	*statebackup.Opened
	store    *state.Store
	identity *cluster.Identity
	head     queue.Position
	mailLost bool // see noteLostMail
	config   conf.Config
}

// unpack opens a backup in a new work directory, and verifies its contents. After success, the caller calls close.
func unpack(here *setup.Host, file io.Reader, key string) (*unpacked, error) {
	if err := here.MakeWorkDir(); err != nil {
		return nil, err
	}
	opened, err := statebackup.Open(file, key, here.Work)
	if err != nil {
		return nil, err
	}
	u := &unpacked{Opened: opened}
	if err := u.verify(here); err != nil {
		u.close()
		return nil, err
	}
	return u, nil
}

func (u *unpacked) close() {
	if u.store != nil {
		u.store.Close()
	}
}

// verify opens the state, keys and settings of the backup as the daemon will, checks that they belong
// together, and fills in u.
func (u *unpacked) verify(here *setup.Host) (err error) {
	if u.store, err = state.Open(here.Ctx, u.Path(setup.BackupState)); err != nil {
		return err
	}
	if u.identity, err = u.store.Identity(here.Ctx); err != nil {
		return err
	}
	if u.head, err = u.store.Head(here.Ctx); err != nil {
		return err
	}
	keys := pki.Store{Dir: u.Path(setup.BackupKeys)}
	ca, err := keys.CA()
	if err != nil {
		return err
	}
	if _, err := keys.LogKey(); err != nil {
		return err
	}
	if u.config, err = conf.Load(here.Ctx, u.Path(setup.BackupConfig)); err != nil {
		return err
	}
	id := u.identity
	if id.Role != cluster.RoleManager || id.ClusterID != ca.ClusterID() || id.ClusterID != u.Manifest.ClusterID || u.head.Seq != u.Manifest.HeadSeq {
		return fault.Hint(fmt.Errorf("%w: its contents are inconsistent", statebackup.ErrDamaged), "use an older backup")
	}
	return nil
}

// adoptState closes this server's state, and prepares the unpacked one to replace it: it gets this server's
// machine id and address, a new epoch and term, the phase Installed, and the notes for reset. node is this server's id if it
// is the standby, and mailboxes is where they are now. here.Store is u.store afterwards.
func (u *unpacked) adoptState(here *setup.Host, node, mailboxes string) error {
	server, backlog, err := u.nextTerm(here, node != "")
	if err != nil {
		return err
	}
	floor, err := u.leaveState(here)
	if err != nil {
		return err
	}
	here.Store = u.store
	id, reason := u.identity, "restored from the backup of "+stamp(u.Manifest.Created)
	if node != "" {
		id.Name, reason = here.Identity.Name, "node "+here.Identity.Name+" was promoted, "+reason
	}
	id.MachineID, id.Address = here.Facts.MachineID, here.OwnAddress(id.Manager.Addr())
	if err := u.store.SetIdentity(here.Ctx, id); err != nil {
		return err
	}
	if _, err := u.store.RaiseEpoch(here.Ctx, floor, reason, here.Now().UnixMilli()); err != nil {
		return err
	}
	if backlog != nil {
		if err := u.store.BeginTerm(here.Ctx, server, *backlog); err != nil {
			return err
		}
		id.NodeID, id.Start = server, backlog.Start
	}
	if err := u.store.SetTakeover(here.Ctx, state.Takeover{Phase: string(Installed), Node: node, Backup: u.Manifest.Created}); err != nil {
		return err
	}
	if err := u.noteFiles(here); err != nil {
		return err
	}
	return u.noteLostMail(here, mailboxes)
}

// leaveState copies the notes for reset from this server's present state, if there is one, to the unpacked
// state, and closes the present one. It returns the last epoch that this server knows, or 0; the new epoch
// has to be higher.
func (u *unpacked) leaveState(here *setup.Host) (epoch uint64, err error) {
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
		if epoch, err = lastEpoch(here); err != nil {
			return 0, err
		}
	}
	return epoch, here.Store.Close()
}

// lastEpoch returns the last epoch that this server knows.
func lastEpoch(here *setup.Host) (uint64, error) {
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
func (u *unpacked) noteFiles(here *setup.Host) error {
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
		if path := here.PathOf(f.Name); path != "" && atomicfile.IsMissing(path) && !strings.HasPrefix(f.Name, setup.BackupTemplates+"/") { // reset leaves templates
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

// noteLostMail records in the backup's state if the cluster has mailboxes and dir, where they belong, is empty or
// missing. That cannot be seen later, since new mail soon fills dir.
func (u *unpacked) noteLostMail(here *setup.Host, dir string) error {
	directory, err := u.store.Mail(here.Ctx)
	if err != nil || !slices.ContainsFunc(directory.Addresses, func(a mail.Address) bool { return !a.IsAlias() }) {
		return err // there were none
	}
	if has, err := snapshot.HasMail(dir); has || err != nil {
		return err
	}
	u.mailLost = true
	return u.store.SetMailLost(here.Ctx, here.Now())
}

// putInPlace installs the keys, files and settings of the backup, and the state last: with the state, this
// server is the manager. A run that was killed before that can be repeated. here then has the new state and identity.
func (u *unpacked) putInPlace(here *setup.Host) error {
	for _, f := range u.Manifest.Files {
		if err := u.place(here, f); err != nil {
			return err
		}
	}
	if err := u.placeCrontabs(here); err != nil {
		return err
	}
	if err := adhoc.MergeHistory(here.Paths, u.Path(setup.BackupExecs)); err != nil {
		return err
	}

	// Nodes refuse the certificate of an old backup once it has expired.
	if cert, err := here.Keys.Certificate(); err != nil || cert.Leaf.NotAfter.Sub(here.Now()) <= nodestatus.RenewSoon {
		restored := local.Server{Paths: here.Paths, Caller: here.Caller, Identity: u.identity}
		if _, err := restored.Renew(here.Ctx, here.Now, ""); err != nil {
			return err
		}
	}
	err := u.store.Close()
	here.Store, u.store = nil, nil
	if err != nil {
		return err
	}
	if err := placeState(here.Paths, u.Path(setup.BackupState)); err != nil {
		return err
	}
	here.Identity = u.identity
	here.Store, err = state.OpenAt(here.Ctx, here.Paths)
	return cmp.Or(err, here.Clear(), balancer.ResetPaths(here.Server))
}

// place installs one file of the backup, unless it is the state.
func (u *unpacked) place(here *setup.Host, f statebackup.Entry) error {
	to, mode := here.PathOf(f.Name), f.Mode
	if dir, name := filepath.Split(f.Name); dir == setup.BackupKeys+"/" {
		to, mode = filepath.Join(here.PKI, name), 0o600
	}
	if to == "" && f.Name != setup.BackupConfig {
		return nil
	}
	data, err := os.ReadFile(u.Path(f.Name))
	if err != nil {
		return err
	}
	if f.Name == setup.BackupConfig {
		return local.WriteSettings(here.Paths.Config, data)
	}
	return atomicfile.WriteWithDir(to, data, mode)
}

// hasOwnSettings reports whether this server has an edited iwx.toml, and the backup has none to replace it.
func (u *unpacked) hasOwnSettings(here *setup.Host) bool {
	if !atomicfile.IsMissing(u.Path(setup.BackupConfig)) || atomicfile.IsMissing(here.Paths.Config) {
		return false
	}
	own, _ := os.ReadFile(here.Paths.Config)
	return !bytes.Equal(own, conf.DefaultFile())
}

// placeState renames the file from to the state file. Normally the old state has no write-ahead log, since
// its last process has closed it, and one rename replaces it: a killed run leaves the old state, whose epoch
// the next run needs, or the new one. If a log is left, SQLite would apply it to the new file. Then the old
// state and its log are removed first, and until the rename this server is not set up.
func placeState(p host.Paths, from string) error {
	if !atomicfile.IsMissing(from + "-wal") {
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
	if !atomicfile.IsMissing(p.State + "-wal") {
		old = []string{"", "-wal", "-shm"}
	}
	for _, suffix := range old {
		if err := atomicfile.Remove(p.State + suffix); err != nil {
			return err
		}
	}
	if err := os.Rename(from, p.State); err != nil {
		return err
	}
	return atomicfile.SyncDir(p.Lib)
}

// serveSites runs iwx-site sync to make the virtual hosts of the sites on this server. Without them, the web
// server would answer visitors with its default page and status 200. A failure is only a warning.
func serveSites(here *setup.Host) {
	has, _, err := here.Store.HasSites(here.Ctx)
	if !has || err != nil {
		return
	}
	defer here.AnnounceIfSlow("create the sites' virtual hosts")()
	if out, err := command.Messages(command.Tool(here.Ctx, here.Root, "iwx-site", "sync", here.Identity.Name)); err != nil {
		here.Warnf("this server is not serving the sites yet: iwx-site sync %s: %s", here.Identity.Name, strings.TrimSpace(out))
	}
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// warnOfLostSites warns about sites whose files are not on this server.
func warnOfLostSites(here *setup.Host) error {
	lost, err := snapshot.LostSites(here.Ctx, here.Server)
	if len(lost) > 0 {
		here.Warnf("%s", status.LostFiles(lost))
		here.Hint("restore them: iwx-backup restore --all; or copy them from your own backup, then: iwx-site sync --all")
	}
	return err
}
