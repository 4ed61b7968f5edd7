package setup

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/cluster/statebackup"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/queue"
	"iwx/lib/site/hostkeys"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/suite"
	"iwx/lib/sys/wait"
)

// The names of files in a backup. Keys are below BackupKeys under their own
// names.
const (
	BackupState  = "state.db"
	BackupConfig = "iwx.toml"
	BackupKeys   = "pki"

	BackupLogin     = "restic"
	backupHostKeys  = "ssh"
	BackupTemplates = "templates"
	BackupExecs     = "exec" // the history of iwx-node exec
)

// passwordFile has a file's name in a backup, and its path in the settings.
type passwordFile struct{ name, path string }

func passwordFilesOf(c *conf.Config) []passwordFile {
	return []passwordFile{
		{"redis_login", c.PHP.RedisLogin},
		{"eab", c.ACME.EAB},
		{BackupLogin, c.Backup.Environment},
		{"database", c.Database.Login},
		{"transfer_key", c.DNS.TransferKey},
		{"ceph_key", c.Storage.CephKey},
		{"ceph_node_key", c.Storage.CephNodeKey},
	}
}

// PasswordFiles returns the names in a backup of the files that the settings name.
func PasswordFiles() []string {
	return lists.Map(passwordFilesOf(&conf.Config{}), func(f passwordFile) string { return f.name })
}

// PathOf returns where a file of a backup belongs on this server, by its name in the backup: a password file
// that here.Config names, or a template. It returns "" for other names, and the root directory if the setting
// is empty.
func (here *Host) PathOf(name string) string {
	for _, f := range passwordFilesOf(&here.Config) {
		if f.name == name {
			return filepath.Join("/", here.Root, f.path)
		}
	}
	switch dir, base := path.Split(name); dir {
	case backupHostKeys + "/":
		return filepath.Join(hostkeys.InheritedDir(here.Root), base)
	case BackupTemplates + "/":
		return filepath.Join(here.Templates, base)
	}
	return ""
}

// BackUpDaily adds a backup to the daily ones, tells the daemon, which offers it to the
// nodes, and removes the oldest one once the new one is on the disk.
func (here *Host) BackUpDaily() error {
	config, err := conf.Load(here.Ctx, here.Paths.Config)
	if err != nil {
		return err
	}
	if config.Backup.Keep == 0 {
		here.Notef("no backup was made: backup.keep is 0 in %s", here.Paths.Config)
		return nil
	}

	// The rehearsal of a switchover holds the lock for a moment, and systemd would only try again after 15 minutes.
	for waited := wait.Stopwatch(); fault.CodeOf(here.Lock()) == fault.Busy && waited() < 20*time.Second; {
		if err := wait.Sleep(here.Ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}

	// Before the first backup, note that there are backups. The state in it then says so,
	// and the nodes of a manager restored from it keep the copies that they have.
	last, err := here.Store.LastBackup(here.Ctx)
	if last == nil && err == nil {
		err = here.Store.SetBackup(here.Ctx, state.Backup{})
	}
	if err != nil {
		return err
	}
	shelf, name := here.Shelf(), ""
	err = here.BackUp(func(b Backup) (path string, err error) {
		if err := here.MakeDir(here.Backups, 0o700); err != nil {
			return "", err
		}
		if b.Manifest.Created, err = shelf.AwaitFreeName(here.Ctx, b.Manifest.Created); err != nil {
			return "", err
		}
		name = shelf.Name(b.Manifest.Created)
		path = shelf.Path(name)
		if err := statebackup.WriteFile(path, b.Recipients, b.Manifest, b.Files); err != nil {
			return "", err
		}
		size, sum, err := statebackup.Sum(path)
		if err != nil {
			return "", err
		}
		return path, here.Store.SetBackup(here.Ctx, state.Backup{Name: name, Size: size, SHA256: sum, At: b.Manifest.Created, Standby: b.standby})
	})
	if err != nil {
		return err
	}
	here.Poke()
	return shelf.Rotate(config.Backup.Keep, name, here.Now())
}

// Backup is the content of a backup, ready for statebackup.Write.
type Backup struct {
	Recipients string // the public keys that open it: the recovery key's and the standby's
	Manifest   statebackup.Manifest
	Files      []statebackup.File

	standby string // the standby's public key
}

// BackUp collects a backup and passes it to write, which returns where it has gone. It locks out other runs of
// iwx-cluster-setup.
func (here *Host) BackUp(write func(Backup) (where string, err error)) error {
	if err := here.Lock(); err != nil {
		return err
	}
	if err := here.MakeWorkDir(); err != nil {
		return err
	}
	defer os.RemoveAll(here.Work)
	b, err := here.CollectBackup(here.Work)
	if err != nil {
		return err
	}
	where, err := write(b)
	if err == nil {
		here.Notef("backup of cluster %s up to entry %d: %s", b.Manifest.ClusterName, b.Manifest.HeadSeq, where)
	}
	return err
}

// CollectBackup gathers the files of a backup: a consistent copy of the state, the keys, the settings, the password
// files that these name, and the templates. The copy goes into the empty directory work, which the caller removes
// after writing the backup. It takes no lock, and reloads here.Config.
func (here *Host) CollectBackup(work string) (b Backup, err error) {
	path := filepath.Join(work, BackupState)
	manifest, err := here.copyState(path)
	if err != nil {
		return b, err
	}
	files, err := addFile(nil, BackupState, path)
	if err != nil {
		return b, err
	}
	keys, err := os.ReadDir(here.PKI)
	if err != nil {
		return b, err
	}
	for _, key := range keys {
		if filepath.Ext(key.Name()) == ".tmp" {
			continue // of a write that was killed
		}
		if files, err = addFile(files, BackupKeys+"/"+key.Name(), filepath.Join(here.PKI, key.Name())); err != nil {
			return b, err
		}
	}

	for _, key := range hostkeys.Known(here.Root) {
		if files, err = addFile(files, backupHostKeys+"/"+filepath.Base(key), key); err != nil {
			return b, err
		}
	}

	for _, name := range adhoc.HistoryFiles() {
		text, err := os.ReadFile(filepath.Join(here.Execs, name)) // once, since a command may add to it at any time
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return b, err
		}
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(text)), nil }
		files = append(files, statebackup.File{Name: BackupExecs + "/" + name, Mode: 0o600, Open: open})
	}

	if files, err = here.addCrontabs(files, work); err != nil {
		return b, err
	}

	// The files that the settings name, and the templates.
	if settings, err := conf.Load(here.Ctx, here.Paths.Config); err == nil {
		here.Config = settings
	}
	others := PasswordFiles()
	templates, _ := os.ReadDir(here.Templates)
	for _, template := range templates {
		others = append(others, BackupTemplates+"/"+template.Name())
	}
	for _, name := range others {
		const longest = 100 // bytes of a name, which is ASCII, see statebackup.File
		path, why := here.PathOf(name), ""
		switch info, err := os.Stat(path); {
		case path == filepath.Join("/", here.Root): // of an empty setting
			continue
		case errors.Is(err, fs.ErrNotExist):
			why = "it is missing"
		case err != nil:
			why = fault.Message(err)
		case !info.Mode().IsRegular():
			why = "it is not a regular file"
		case len(name) > longest || strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }):
			why = "its name is too long, or not ASCII"
		}
		if why != "" {
			here.Warnf("the backup does not include %s: %s", path, why)
			continue
		}
		if files, err = addFile(files, name, path); err != nil {
			return b, err
		}
	}
	if !atomicfile.IsMissing(here.Paths.Config) {
		if files, err = addFile(files, BackupConfig, here.Paths.Config); err != nil {
			return b, err
		}
	}
	standby, err := here.Store.Standby(here.Ctx)
	return Backup{here.Identity.Recovery + " " + standby.Recipient, manifest, files, standby.Recipient}, err
}

// MakeWorkDir makes the work directory anew. It is on the file system of the
// state, so that files can be renamed into place. The setup's lock is held.
func (here *Host) MakeWorkDir() error {
	if err := os.RemoveAll(here.Work); err != nil {
		return err
	}
	return atomicfile.MkdirAll(here.Work, 0o700)
}

// addFile appends the file at path to files, under its name in the backup, with the mode that a restore gives
// it.
func addFile(files []statebackup.File, name, path string) ([]statebackup.File, error) {
	f, err := statebackup.FileAt(name, path)
	f.Mode = 0o600
	if strings.HasPrefix(name, BackupTemplates+"/") {
		f.Mode = 0o644
	}
	return append(files, f), err
}

// Times of copyState.
const (
	serveWait  = 3 * time.Second // longer than a daemon takes to notice a change made by a tool
	serveEvery = 50 * time.Millisecond
)

// copyState copies the state to path, and describes the copy. It fails if the log ends before the
// last record that the daemon has served: then somebody has replaced the state by an older one, and
// its backup must not replace a good one.
func (here *Host) copyState(path string) (m statebackup.Manifest, err error) {
	for end := here.Now().Add(serveWait); ; {
		served, err := here.ServedTo()
		if err != nil {
			return m, err
		}
		if err := here.Store.Snapshot(here.Ctx, path); err != nil {
			return m, err
		}
		m, complete, err := here.manifest(path, served)
		switch {
		case err != nil, complete:
			return m, err
		case here.Now().After(end):
			return m, fault.Hint(fault.New(fault.Failed, "no backup was made: the log in %s ends at entry %d and is missing entry %d of epoch %d, which iwx-queued has served: the state was replaced by an older copy",
				here.State, m.HeadSeq, served.Seq, served.Epoch),
				"check the queue: iwx-queue status; journalctl -u iwx-queued\nif this state is the right one: systemctl restart iwx-queued")
		}
		// Try again: after iwx-queue recover, the daemon needs a moment to record what it serves.
		if err := os.Remove(path); err != nil {
			return m, err
		}
		if err := wait.Sleep(here.Ctx, serveEvery); err != nil {
			return m, err
		}
	}
}

// manifest returns the manifest for a backup of the state file at path, and reports whether its log contains
// the position served.
func (here *Host) manifest(path string, served queue.Position) (m statebackup.Manifest, hasServed bool, err error) {
	copied, err := state.Open(here.Ctx, path)
	if err != nil {
		return m, false, err
	}
	defer copied.Close()
	id, err := copied.Identity(here.Ctx)
	if err != nil {
		return m, false, err
	}
	head, err := copied.Head(here.Ctx)
	if err != nil {
		return m, false, err
	}
	at, err := copied.PositionAt(here.Ctx, served.Seq)
	if err != nil {
		return m, false, err
	}
	epoch, err := copied.Epoch(here.Ctx)
	return statebackup.Manifest{
		ClusterID: id.ClusterID, ClusterName: id.ClusterName, QuorumIP: id.Manager.Addr().String(),
		Epoch: epoch, HeadSeq: head.Seq, HeadHash: hex.EncodeToString(head.Hash[:]),
		Created: here.Now(), Version: suite.Version, Host: id.Name,
	}, at == served, err
}

// BackUpTo writes a backup to a file.
func (here *Host) BackUpTo(file string, overwrite bool) error {
	// Check the file before the work: it takes a while.
	path, err := atomicfile.Follow(file)
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fault.Hint(err, "mkdir -p %s", dir)
	case err != nil:
		return err
	case !info.IsDir():
		return fault.Hint(fault.New(fault.Usage, "%s is not a directory", dir), "choose another name")
	}
	info, err = os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case info.IsDir():
		return fault.Hint(fault.New(fault.Usage, "%s is a directory", file), "specify a file in it: iwx-cluster-setup backup %s", filepath.Join(file, "cluster.backup"))
	case !info.Mode().IsRegular():
		return fault.Hint(fault.New(fault.Usage, "%s is not a regular file", file), "iwx-cluster-setup backup - >%s", file)
	case !overwrite:
		return fault.Hint(fault.New(fault.Failed, "%s already exists", file), "choose another name, or overwrite it with --force")
	}
	return here.BackUp(func(b Backup) (string, error) {
		return file, statebackup.WriteFile(path, b.Recipients, b.Manifest, b.Files)
	})
}
