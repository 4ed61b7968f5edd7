package setuptool

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/backup"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// The names of files in a backup. Keys are below backupKeys under their own
// names.
const (
	backupState  = "state.db"
	backupConfig = "iwx.toml"
	backupKeys   = "pki"

	backupRedis     = "redis_login"
	backupEAB       = "eab"
	backupLogin     = "restic"
	backupDatabase  = "database"
	backupTemplates = "templates"
)

// pathOf returns where a file of a backup belongs on this server, by its name in the backup: a password file
// that here.Config names, or a template. It returns "" for other names, and the root directory if the setting
// is empty.
func (here *thisServer) pathOf(name string) string {
	switch dir, base := path.Split(name); {
	case name == backupRedis:
		return filepath.Join("/", here.Root, here.Config.PHP.RedisLogin)
	case name == backupEAB:
		return filepath.Join("/", here.Root, here.Config.ACME.EAB)
	case name == backupLogin:
		return filepath.Join("/", here.Root, here.Config.Backup.Environment)
	case name == backupDatabase:
		return filepath.Join("/", here.Root, here.Config.Database.Login)
	case dir == backupTemplates+"/":
		return filepath.Join(here.Templates, base)
	}
	return ""
}

type backupVerb struct {
	File  string `arg:"" optional:"" complete:"file" help:"File to write; - for standard output. Without it, one more of the daily backups."`
	Force bool   `help:"Replace the file if it is there."`
}

// Run writes a backup of state, keys and settings as of one moment, while the
// daemon goes on writing.
func (v *backupVerb) Run(c *cli.Context) error {
	if err := checkArgument(v.File); err != nil {
		return err
	}
	here, err := openSetUp(c)
	if err != nil {
		return err
	}
	if here.Identity.Role != cluster.RoleManager {
		return fault.Hint(fault.New(fault.Failed, "this server is %s; only the manager has a state to back up", here.description()),
			"do it on the manager, at %s", here.Identity.Manager.Addr())
	}
	if here.standby, err = here.Store.Standby(c); err != nil {
		return err
	}
	if v.File == "" {
		return here.backUpDaily()
	}
	if v.File == "-" {
		if c.IsTerminal(c.Stdout) {
			return fault.Hint(fault.New(fault.Usage, "a backup is not for a terminal"), "iwx-cluster-setup backup FILE")
		}
		return here.backUp(func(manifest backup.Manifest, files []backup.File) error {
			_, stdout, _ := c.Streams()
			err := backup.Write(stdout, here.recipients(), manifest, files)
			if err == nil {
				here.printBackup(manifest, "standard output")
			}
			return err
		})
	}

	// Check the file before the work: it takes a while.
	path, err := atomicfile.Follow(v.File)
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
		return fault.Hint(fault.New(fault.Usage, "%s is a directory", v.File), "name a file in it: iwx-cluster-setup backup %s", filepath.Join(v.File, "cluster.backup"))
	case !info.Mode().IsRegular():
		return fault.Hint(fault.New(fault.Usage, "%s is not a regular file", v.File), "iwx-cluster-setup backup - >%s", v.File)
	case !v.Force:
		return fault.Hint(fault.New(fault.Failed, "%s is there already", v.File), "choose another name, or replace it with --force")
	}
	return here.backUp(func(manifest backup.Manifest, files []backup.File) error {
		err := backup.WriteFile(path, here.recipients(), manifest, files)
		if err == nil {
			here.printBackup(manifest, v.File)
		}
		return err
	})
}

// recipients returns the keys that open a backup: the recovery key, and the standby's.
func (here *thisServer) recipients() string {
	return here.Identity.Recovery + " " + here.standby.Recipient
}

// backUpDaily adds a backup to the daily ones, tells the daemon, which offers it to the
// nodes, and removes the oldest one once the new one is on the disk.
func (here *thisServer) backUpDaily() error {
	config, err := conf.Load(here.ctx, here.Paths.Config)
	if err != nil {
		return err
	}
	if config.Backup.Keep == 0 {
		here.ctx.Notef("no backup is made: backup.keep is 0 in %s", here.Paths.Config)
		return nil
	}

	// Before the first backup, note that there are backups. The state in it then says so,
	// and the nodes of a manager restored from it keep the copies that they have.
	last, err := here.Store.LastBackup(here.ctx)
	if last == nil && err == nil {
		err = here.Store.SetBackup(here.ctx, state.Backup{})
	}
	if err != nil {
		return err
	}
	return here.backUp(func(manifest backup.Manifest, files []backup.File) error {
		if err := here.makeDir(here.Backups, 0o700); err != nil {
			return err
		}
		shelf := here.shelf()
		if manifest.Created, err = shelf.AwaitFreeName(here.ctx, manifest.Created); err != nil {
			return err
		}
		name := shelf.Name(manifest.Created)
		path := shelf.Path(name)
		if err := backup.WriteFile(path, here.recipients(), manifest, files); err != nil {
			return err
		}
		size, sum, err := backup.Sum(path)
		if err != nil {
			return err
		}
		if err := here.Store.SetBackup(here.ctx, state.Backup{Name: name, Size: size, SHA256: sum, At: manifest.Created, Standby: here.standby.Recipient}); err != nil {
			return err
		}
		here.Poke()
		here.printBackup(manifest, path)
		_, err = shelf.Rotate(config.Backup.Keep, name, here.ctx.Now())
		return err
	})
}

// shelf is where this server keeps daily backups.
func (here *thisServer) shelf() backup.Shelf {
	return backup.Shelf{Dir: here.Backups, Cluster: here.Identity.ClusterName}
}

// backUp collects the files of a backup, and passes them to write: a consistent copy of the state, the keys,
// the settings, the password files that these name, and the templates. It locks out other runs of
// iwx-cluster-setup.
func (here *thisServer) backUp(write func(backup.Manifest, []backup.File) error) error {
	if err := here.lock(); err != nil {
		return err
	}
	if err := here.makeWorkDir(); err != nil {
		return err
	}
	defer os.RemoveAll(here.Work)
	path := filepath.Join(here.Work, backupState)
	manifest, err := here.copyState(path)
	if err != nil {
		return err
	}
	files, err := addFile(nil, backupState, path)
	if err != nil {
		return err
	}
	keys, err := os.ReadDir(here.PKI)
	if err != nil {
		return err
	}
	for _, key := range keys {
		if filepath.Ext(key.Name()) == ".tmp" {
			continue // of a write that was killed
		}
		if files, err = addFile(files, backupKeys+"/"+key.Name(), filepath.Join(here.PKI, key.Name())); err != nil {
			return err
		}
	}

	// The files that the settings name, and the templates.
	if settings, err := conf.Load(here.ctx, here.Paths.Config); err == nil {
		here.Config = settings
	}
	others := []string{backupRedis, backupEAB, backupLogin, backupDatabase}
	templates, _ := os.ReadDir(here.Templates)
	for _, template := range templates {
		others = append(others, backupTemplates+"/"+template.Name())
	}
	for _, name := range others {
		const longest = 100 // bytes of a name, which is ASCII, see backup.File
		path, why := here.pathOf(name), ""
		switch info, err := os.Stat(path); {
		case path == filepath.Join("/", here.Root): // of an empty setting
			continue
		case errors.Is(err, fs.ErrNotExist):
			why = "it is missing"
		case err != nil:
			why = fault.Message(err)
		case !info.Mode().IsRegular():
			why = "it is no regular file"
		case len(name) > longest || strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }):
			why = "its name is too long, or not ASCII"
		}
		if why != "" {
			here.ctx.Warnf("the backup lacks %s: %s", path, why)
			continue
		}
		if files, err = addFile(files, name, path); err != nil {
			return err
		}
	}
	if !isMissing(here.Paths.Config) {
		if files, err = addFile(files, backupConfig, here.Paths.Config); err != nil {
			return err
		}
	}
	return write(manifest, files)
}

func (here *thisServer) printBackup(m backup.Manifest, where string) {
	here.ctx.Notef("backup of cluster %s up to entry %d: %s", m.ClusterName, m.HeadSeq, where)
}

// makeWorkDir makes the work directory anew. It is on the file system of the
// state, so that files can be renamed into place. The setup's lock is held.
func (here *thisServer) makeWorkDir() error {
	if err := os.RemoveAll(here.Work); err != nil {
		return err
	}
	return atomicfile.MkdirAll(here.Work, 0o700)
}

// addFile appends the file at path to files, under its name in the backup, with the mode that a restore gives
// it.
func addFile(files []backup.File, name, path string) ([]backup.File, error) {
	f, err := backup.FileAt(name, path)
	f.Mode = 0o600
	if strings.HasPrefix(name, backupTemplates+"/") {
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
func (here *thisServer) copyState(path string) (m backup.Manifest, err error) {
	for end := here.ctx.Now().Add(serveWait); ; {
		served, err := here.ServedTo()
		if err != nil {
			return m, err
		}
		if err := here.Store.Snapshot(here.ctx, path); err != nil {
			return m, err
		}
		m, complete, err := here.manifest(path, served)
		switch {
		case err != nil, complete:
			return m, err
		case here.ctx.Now().After(end):
			return m, fault.Hint(fault.New(fault.Failed, "no backup is made: the log in %s ends at entry %d and lacks entry %d of epoch %d, which iwx-queued has served: the state was replaced by an older one",
				here.State, m.HeadSeq, served.Seq, served.Epoch),
				"check the queue: iwx-queue status; journalctl -u iwx-queued\nif this state is the right one: systemctl restart iwx-queued")
		}
		// Try again: after iwx-queue recover, the daemon needs a moment to record what it serves.
		if err := os.Remove(path); err != nil {
			return m, err
		}
		if err := wait.Sleep(here.ctx, serveEvery); err != nil {
			return m, err
		}
	}
}

// manifest returns the manifest for a backup of the state file at path, and reports whether its log contains
// the position served.
func (here *thisServer) manifest(path string, served queue.Position) (m backup.Manifest, hasServed bool, err error) {
	copied, err := state.Open(here.ctx, path)
	if err != nil {
		return m, false, err
	}
	defer copied.Close()
	id, err := copied.Identity(here.ctx)
	if err != nil {
		return m, false, err
	}
	head, err := copied.Head(here.ctx)
	if err != nil {
		return m, false, err
	}
	at, err := copied.PositionAt(here.ctx, served.Seq)
	if err != nil {
		return m, false, err
	}
	epoch, err := copied.Epoch(here.ctx)
	return backup.Manifest{
		ClusterID: id.ClusterID, ClusterName: id.ClusterName, QuorumIP: id.Manager.Addr().String(),
		Epoch: epoch, HeadSeq: head.Seq, HeadHash: hex.EncodeToString(head.Hash[:]),
		Created: here.ctx.Now(), Version: cli.Version, Host: id.Name,
	}, at == served, err
}
