package mailserver

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// What the spam filter has learned moves with the mailboxes. rspamd may not enter their directory, and the mirror could
// not copy its open databases consistently. So the manager keeps an archive of them there, which the next one unpacks.

// trainingFiles returns the names of the databases in bayesConf and of their write-ahead logs.
func trainingFiles() (names []string) {
	for _, name := range []string{"bayes.ham.sqlite", "bayes.spam.sqlite", "learn_cache.sqlite"} {
		names = append(names, name, name+"-wal")
	}
	return names
}

func (p Places) trainingArchive() string { return filepath.Join(p.Mailboxes, ".spam-training.tar") }

// inDatabaseDir returns the path of a file in rspamd's DBDIR.
func (p Places) inDatabaseDir(name string) string { return filepath.Join(filepath.Dir(p.Counts), name) }

// trainingState returns the file that has one of the following words. It is missing until this server has first been
// the manager under a version that keeps the archive.
func (p Places) trainingState() string { return p.inDatabaseDir("iwx-training") }

const (
	trainingCurrent  = "current\n"  // This server is the manager, and its databases are the cluster's.
	trainingOutdated = "outdated\n" // Another manager may have learned more since.
)

// needsTraining reports whether this server has yet to take over the cluster's training.
func (s *server) needsTraining() bool {
	return s.filter && !s.hasOwnBayes() && !hasContent(s.trainingState(), trainingCurrent)
}

// giveUpTraining notes that this server's databases are no longer the cluster's.
func (p Places) giveUpTraining() error {
	if !hasContent(p.trainingState(), trainingCurrent) {
		return nil
	}
	return atomicfile.Write(p.trainingState(), []byte(trainingOutdated), 0o600)
}

// trainingStamp identifies the state of the databases, and returns their total size.
func (p Places) trainingStamp() (stamp string, size int64) {
	for _, name := range trainingFiles() {
		info, err := os.Lstat(p.inDatabaseDir(name))
		if err != nil {
			continue
		}
		stamp += fmt.Sprintln(name, info.Size(), info.ModTime().UnixNano())
		size += info.Size()
	}
	return stamp, size
}

// stampRecord is the record in the archive's global header that has the result of trainingStamp.
const stampRecord = "IWX.stamp"

// archivedStamp returns the stamp of the databases from which the archive was made, or "" if it cannot be read.
func (p Places) archivedStamp() string {
	file, err := openUntrusted(p.trainingArchive())
	if err != nil {
		return ""
	}
	defer file.Close()
	header, err := tar.NewReader(file).Next()
	if err != nil {
		return ""
	}
	return header.PAXRecords[stampRecord]
}

// SaveTraining updates the archive beside the mailboxes if the spam filter has learned something. It does nothing on
// a server whose databases are not the cluster's. If the filter learns meanwhile, it leaves the archive to the next call.
func SaveTraining(root string) error {
	p := PlacesAt(root)
	before, _ := p.trainingStamp()
	if before == "" || !hasContent(p.trainingState(), trainingCurrent) {
		return nil
	}
	if p.archivedStamp() == before {
		return nil
	}
	next, err := atomicfile.Create(p.trainingArchive(), 0o600)
	if err != nil {
		return err
	}
	defer next.Close()
	archive := tar.NewWriter(next)
	global := &tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{stampRecord: before}}
	if err := archive.WriteHeader(global); err != nil {
		return err
	}
	for _, name := range trainingFiles() {
		if err := addToArchive(archive, p.inDatabaseDir(name)); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	if after, _ := p.trainingStamp(); after != before {
		return nil
	}
	return next.Commit()
}

// openUntrusted opens a file in a directory that another user can write to.
func openUntrusted(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
}

// addToArchive adds a file, if it exists.
func addToArchive(archive *tar.Writer, path string) error {
	file, err := openUntrusted(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if err := archive.WriteHeader(&tar.Header{Name: info.Name(), Mode: 0o600, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.CopyN(archive, file, info.Size())
	return err
}

// loadTraining replaces this server's databases with the archive, if there is one. It reports whether rspamd has to be
// started again. isLive says that systemd runs it.
func (s *server) loadTraining(ctx context.Context, isLive bool) (changed bool, err error) {
	if !s.needsTraining() {
		return false, nil
	}
	saved, err := os.Lstat(s.trainingArchive())
	_, ownSize := s.trainingStamp()

	// An earlier version left its training behind when it handed over, so its successors began with nothing.
	changed = err == nil && (atomicfile.Exists(s.trainingState()) || saved.Size() > ownSize)
	if changed && isLive && hasContent(s.local(bayesFile), bayesConf) { // rspamd has the databases open.
		if err := systemd.Do(ctx, "stop", filterUnit); err != nil {
			return true, err
		}
	}
	if changed {
		if err := s.unpackTraining(ctx); err != nil {
			return true, fault.Errorf("cannot load the spam filter's training; to do without it, remove %s: %w", s.trainingArchive(), err)
		}
	}
	return changed, atomicfile.WriteWithDir(s.trainingState(), []byte(trainingCurrent), 0o600)
}

func (p Places) unpackTraining(ctx context.Context) error {
	owner, err := host.LookupUser(ctx, "_rspamd")
	if err != nil {
		return err
	}
	file, err := openUntrusted(p.trainingArchive())
	if err != nil {
		return err
	}
	defer file.Close()

	// With this, the next run unpacks the archive again if this one is interrupted.
	if err := atomicfile.WriteWithDir(p.trainingState(), []byte(trainingOutdated), 0o600); err != nil {
		return err
	}
	for _, name := range trainingFiles() {
		path := p.inDatabaseDir(name)
		if err := errors.Join(atomicfile.Remove(path), atomicfile.Remove(path+"-shm")); err != nil {
			return err
		}
	}
	archive := tar.NewReader(file)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if !slices.Contains(trainingFiles(), header.Name) {
			continue
		}
		if err := unpackFile(archive, p.inDatabaseDir(header.Name), int(owner.UID), int(owner.GID)); err != nil {
			return err
		}
	}
}

func unpackFile(content io.Reader, path string, uid, gid int) error {
	next, err := atomicfile.Create(path, 0o600)
	if err != nil {
		return err
	}
	defer next.Close()
	if _, err := io.Copy(next, content); err != nil {
		return err
	}
	if err := os.Lchown(next.Name(), uid, gid); err != nil {
		return err
	}
	return next.Commit()
}
