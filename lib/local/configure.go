package local

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
)

// ReadSettings returns iwx.toml for editing, or the default file if there is none.
func ReadSettings(ctx context.Context, paths host.Paths) (*conf.File, error) {
	text, err := conf.Read(ctx, paths.Config)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = conf.DefaultFile(), nil
	}
	if err != nil {
		return nil, err
	}
	return conf.Edit(paths.Config, text)
}

// ChangeSettings edits iwx.toml, and has the running daemons reload it. It writes nothing unless the whole result
// is valid. It reloads even if nothing has changed, which completes an interrupted run.
func (s *Server) ChangeSettings(ctx context.Context, edit func(*conf.File) error) (config conf.Config, changed bool, err error) {
	paths := s.Paths
	lock, err := daemon.WaitLock(ctx, filepath.Join(paths.Run, "settings.lock"), time.Minute, "changing the settings")
	if err != nil {
		return config, false, err
	}
	defer lock.Close()
	file, err := ReadSettings(ctx, paths)
	if err != nil {
		return config, false, err
	}
	before := file.Text()
	if err := edit(file); err != nil {
		return config, false, err
	}
	if config, err = file.Config(); err != nil {
		return config, false, err
	}
	if changed = !bytes.Equal(before, file.Text()); changed {
		path, err := filepath.EvalSymlinks(paths.Config)
		if err != nil {
			path, err = paths.Config, atomicfile.MkdirAll(filepath.Dir(paths.Config), 0o755)
		}
		if err == nil {
			err = WriteSettings(path, file.Text())
		}
		if err != nil {
			return config, false, err
		}
		if s.Store != nil && s.Identity != nil && s.IsManager() && s.Store.MayAppend(ctx) == nil {
			// This puts the caller's name into the log. If it fails, the daemon records the settings under its own.
			_ = s.Store.SaveSettings(ctx, string(file.Text()))
		}
	}
	return config, changed, errors.Join(daemon.Reload(paths.Run, paths.DaemonLock), daemon.Reload(paths.Balance, paths.BalanceLock))
}
