package caches

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// This file moves the caches in a takeover. Redis saves its data when it stops, so a switchover is like a restart.
//
// The data travels as a tar archive, whose names are PROGRAM/dump and PROGRAM/log/FILE. The last entry is endMark,
// because a reader cannot otherwise tell a complete archive from one that ends after any of its files.

// Share is the name under which the standby asks for the data. No share has it: their names are paths.
const Share = "caches"

const endMark = "end"

// UnitLimit is how long the caches may take to save or to load their data, while clients wait.
const UnitLimit = 90 * time.Second

// storage is where a Redis keeps its data. The directory belongs to its user, so nothing may lead out of it.
type storage struct {
	*os.Root
	dump   string // the file of the snapshot
	log    string // the directory of the append-only files
	hasLog bool
}

// openStorage fails with fs.ErrNotExist if the program has no data directory here.
func (p Program) openStorage() (*storage, error) {
	options, err := p.readOptions()
	if err != nil {
		return nil, err
	}
	dir := options.last("dir", "")
	if !p.dump || !path.IsAbs(dir) {
		return nil, fmt.Errorf("the absolute path of dir in %s: %w", p.config, fs.ErrNotExist)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return &storage{
		Root: root, dump: options.last("dbfilename", "dump.rdb"), log: options.last("appenddirname", "appendonlydir"),
		hasLog: strings.EqualFold(options.last("appendonly", "no"), "yes"),
	}, nil
}

// Stop stops those of the manager's caches that then save their data.
func Stop(ctx context.Context, list []Cache) error {
	for _, cache := range list {
		if !cache.dump {
			continue
		}
		if err := systemd.Do(ctx, "stop", cache.Unit()); err != nil {
			return fmt.Errorf("stop %s: %w", cache.Title, err)
		}
	}
	return nil
}

// Resume undoes Stop. It does not wait until the caches have loaded their data.
func Resume(ctx context.Context, list []Cache) (err error) {
	for _, cache := range list {
		if cache.dump {
			err = errors.Join(err, systemd.Do(ctx, "start --no-block", cache.Unit()))
		}
	}
	return err
}

// Start starts the caches on a new manager, now and at boot. It tries all of them.
func Start(ctx context.Context, list []Cache) (err error) {
	for _, cache := range list {
		err = errors.Join(err, systemd.KeepRunning(ctx, cache.Unit()))
	}
	return err
}

// Retire stops and disables the caches of a server that is not the manager, and renames their data to NAME.old, where
// they do not find it. Repeating it is safe.
func Retire(ctx context.Context, list []Cache) error {
	for _, cache := range list {
		if err := systemd.DisableNow(ctx, cache.Unit()); err != nil {
			return err
		}
		if err := cache.setAside(); err != nil {
			return fmt.Errorf("set aside the old data of %s: %w", cache.Title, err)
		}
	}
	return nil
}

func (p Program) setAside() error {
	s, err := p.openStorage()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer s.Close()
	for _, name := range []string{s.dump, s.log} {
		if _, err := s.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := s.RemoveAll(name + ".old"); err != nil {
			return err
		}
		if err := s.Rename(name, name+".old"); err != nil {
			return err
		}
	}
	return atomicfile.SyncDir(s.Name())
}

// Send writes the data of the caches for Receive. stopped is when Stop began. A dump from before then is left out:
// that Redis does not save, or had crashed.
func Send(w io.Writer, list []Cache, stopped time.Time) error {
	archive := tar.NewWriter(w)
	for _, cache := range list {
		if err := cache.send(archive, stopped); err != nil {
			return fmt.Errorf("send the data of %s: %w", cache.Title, err)
		}
	}
	if err := archive.WriteHeader(&tar.Header{Name: endMark}); err != nil {
		return err
	}
	return archive.Close()
}

func (p Program) send(archive *tar.Writer, stopped time.Time) error {
	if !p.dump {
		return nil
	}
	s, err := p.openStorage()
	if err != nil {
		return err
	}
	defer s.Close()
	if s.hasLog { // Redis then ignores the dump.
		files, err := fs.ReadDir(s.FS(), s.log)
		if err != nil {
			return err
		}
		for _, file := range files {
			if err := s.sendFile(archive, path.Join(s.log, file.Name()), path.Join(p.Name, "log", file.Name())); err != nil {
				return err
			}
		}
		return nil
	}
	info, err := s.Stat(s.dump)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if wait.FileOlder(info.ModTime(), stopped.Add(-time.Second)) { // The clock for files is coarse.
		return nil
	}
	return s.sendFile(archive, s.dump, path.Join(p.Name, "dump"))
}

func (s *storage) sendFile(archive *tar.Writer, name, entry string) error {
	info, err := s.Stat(name)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path.Join(s.Name(), name))
	}
	file, err := s.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := archive.WriteHeader(&tar.Header{Name: entry, Size: info.Size()}); err != nil {
		return err
	}
	_, err = io.Copy(archive, file)
	return err
}

// Receive stores what Send has written, after Retire. It skips the data of a program that is not installed.
func Receive(r io.Reader, list []Cache) error {
	archive := tar.NewReader(r)
	for {
		header, err := archive.Next()
		if err != nil {
			return fmt.Errorf("the manager has not sent all of it (see its journal): %w", err)
		}
		if header.Name == endMark {
			return nil
		}
		program, entry, _ := strings.Cut(header.Name, "/")
		for _, cache := range list {
			if cache.Name != program || !cache.IsInstalled() {
				continue
			}
			if err := cache.receive(archive, entry); err != nil {
				return err
			}
		}
	}
}

// receive stores one file, for the owner of the data directory.
func (p Program) receive(content io.Reader, entry string) error {
	s, err := p.openStorage()
	if err != nil {
		return err
	}
	defer s.Close()
	info, err := s.Stat(".")
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	name := s.dump
	if entry != "dump" {
		name = path.Join(s.log, path.Base(entry))
		if err := s.MkdirAll(s.log, 0o700); err != nil {
			return err
		}
		if err := s.Lchown(s.log, uid, gid); err != nil {
			return err
		}
	}
	file, err := s.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := file.Chown(uid, gid); err != nil {
		return err
	}
	if _, err := io.Copy(file, content); err != nil {
		return err
	}
	return file.Sync()
}
