// Package teardown undoes the setup of a server, by the notes that setup makes before each
// change. `iwx-cluster-setup reset` uses it, and the daemon of a node that was deleted.
//
// It neither notifies the manager nor removes the items of the node's profile: both come
// before, while there are still keys and a state.
package teardown

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/converge/firewall"
	"iwx/lib/site/crontab"
	"iwx/lib/site/sftp"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
)

// The kinds of things that setup notes.
const (
	File      = "file"      // removed, unless somebody has edited it
	Directory = "directory" // removed with what is in it if that is ours alone, else when it is empty
	Unit      = "unit"      // no longer started at boot, and stopped where that is not this process
	Aside     = "aside"     // a directory that has made room for a share; it stays, and is named
)

// Setup is the setup of a server, to be undone.
type Setup struct {
	host.Paths
	Store   *state.Store // open; nil after All has succeeded
	OwnUnit string       // the unit of this process, which is only disabled; "" for a tool
	Rejoins bool         // The server continues as a node, and keeps what its sites use and its history.
}

// EndUnit disables a unit and stops it. Without systemd, and with a root directory of its own, it does
// nothing.
func (s *Setup) EndUnit(ctx context.Context, name string) error {
	if !s.HasSystemd() {
		return nil
	}
	if name == s.OwnUnit {
		return systemd.Do(ctx, "disable", name)
	}
	return systemd.DisableNow(ctx, name)
}

// Note records a change that is about to be made. Paths are recorded relative to the root
// directory, so that a copy of it does not undo the original. Repeating it changes nothing.
func Note(ctx context.Context, store *state.Store, paths host.Paths, kind, target string, now time.Time) error {
	return store.RecordUndo(ctx, kind, strings.TrimPrefix(target, paths.Root), now)
}

// Target returns the path of a recorded file on this server, or the name of a recorded unit.
func (s *Setup) Target(u state.Undo) string {
	if u.Kind == Unit {
		return u.Target
	}
	return filepath.Join(s.Root, u.Target)
}

// All undoes the recorded changes, the last first, and then removes the state. After a failure
// it goes on, but keeps the state, so that it can be repeated. It returns the files that it
// has kept, each with the reason.
func (s *Setup) All(ctx context.Context) (kept []string, err error) {
	list, err := s.Store.Undos(ctx)
	if err != nil {
		return nil, err
	}
	var failed []error
	if !s.Rejoins {
		if list, kept, err = s.returnShares(ctx, list); err != nil {
			return nil, err
		}
		if err := s.RemoveSharedUsers(ctx); err != nil {
			failed = append(failed, err)
		}
	}
	for _, u := range list {
		left, err := s.undo(ctx, u)
		if err != nil {
			failed = append(failed, err)
		} else if left != "" {
			kept = append(kept, left)
		}
	}
	if failed != nil {
		return kept, errors.Join(failed...)
	}
	if err := s.Store.Close(); err != nil {
		return kept, err
	}
	s.Store = nil
	left, err := sweep(s.Paths, s.Rejoins)
	if left != "" {
		kept = append(kept, left)
	}
	return kept, err
}

// undo undoes one change. Repeating it is safe. kept is "", or names a file that it has kept,
// with the reason.
func (s *Setup) undo(ctx context.Context, u state.Undo) (kept string, err error) {
	path := s.Target(u)
	switch u.Kind {
	case File:
		data, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) {
			return "", nil
		}
		if err != nil {
			return "", err
		}
		if path == s.Config && !bytes.Equal(data, conf.DefaultFile()) {
			return path + ", which was edited", nil
		}
		return "", os.Remove(path)
	case Directory:
		if path == s.PKI || path == s.Attempts || path == s.Run {
			return "", os.RemoveAll(path) // all of it is setup's and the daemon's
		}
		err := os.Remove(path)
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTEMPTY) { // other files stay
			err = nil
		}
		return "", err
	case Unit:
		return "", s.EndUnit(ctx, u.Target)
	case Aside:
		if atomicfile.IsMissing(path) {
			return "", nil
		}
		return path + ", with the files that made room for a share", nil
	}
	return u.Kind + " " + u.Target + ", which was created by a newer iwx", nil
}

// Sweep removes the state file first, since without it this server is not set up. Then it removes the files
// that belong to the state, also those of a run that was killed. If the directory of the state has other
// files, it stays, and kept names them.
func Sweep(paths host.Paths) (kept string, err error) { return sweep(paths, false) }

func sweep(paths host.Paths, rejoins bool) (kept string, err error) {
	for _, suffix := range []string{"", "-wal", "-shm", ".next", ".write"} {
		if err := atomicfile.Remove(paths.State + suffix); err != nil {
			return "", err
		}
	}
	if err := (crontab.Cron{Paths: paths}).Put(nil); err != nil {
		return "", err
	}
	if !rejoins {
		if err := sweepMember(paths); err != nil {
			return "", err
		}
	} else if !paths.Sandboxed() {
		firewall.DeleteBalancerTables(context.Background())
	}
	for _, path := range []string{paths.PathTests, paths.EngineOpen, paths.Work, paths.Panics, paths.Traffic, paths.DiskUsage, filepath.Dir(paths.JobLease),
		paths.AccountTools, paths.Reserve, paths.Witnessed, paths.StandbySeen, paths.Replica, paths.Received, paths.NodeMark,
		host.StandbyOptions(paths.Root)} {
		if err := os.RemoveAll(path); err != nil {
			return "", err
		}
	}
	err = os.Remove(paths.Lib)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return "", nil
	case errors.Is(err, syscall.ENOTEMPTY):
		return describeRest(paths.Lib)
	}
	return "", err
}

// describeRest names a directory that stays, and what is in it.
func describeRest(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return dir + ", which still contains " + human.JoinAtMost(names, 8), nil
}

// removeTakeoverFiles removes the former states that promotions have saved, and what else takeovers leave behind.
func removeTakeoverFiles(paths host.Paths) error {
	for _, pattern := range []string{"node-????????T??????Z.db*", "switch.backup", "crontabs.copied"} {
		files, _ := filepath.Glob(filepath.Join(paths.Lib, pattern)) // The patterns are valid.
		for _, file := range files {
			if err := atomicfile.Remove(file); err != nil {
				return err
			}
		}
	}
	return nil
}

// sweepMember removes what a server has in any role.
func sweepMember(paths host.Paths) error {
	if !paths.Sandboxed() {
		firewall.DeleteTables(context.Background())
	}
	return errors.Join(sftp.RemoveKeys(paths.Root), vhost.Forget(paths.Root), os.RemoveAll(paths.Replaced), os.RemoveAll(paths.Execs),
		atomicfile.Remove(paths.MailNodes), removeTakeoverFiles(paths))
}
