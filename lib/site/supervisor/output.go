package supervisor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const (
	maxOutput  = 5 << 20 // bytes, from which a file in site.OutputDir is rotated
	maxPending = 2 * bytesPerMinute
)

// CopyOutput copies what the log says about each site's programs to a file in its user's home, where the customer can read
// it, until ctx ends. The lines wait in memory, so that storage that hangs blocks neither the programs nor this daemon.
func (s *Supervisor) CopyOutput(ctx context.Context) error {
	for wait.Sleep(ctx, time.Second) == nil { // The pause collects the lines of a busy program.
		select {
		case <-ctx.Done():
			return nil
		case <-s.siteLog.written:
		}
		for domain, text := range s.siteLog.takePending() {
			var site *unit.Site
			s.locked("find a site", func() { site = s.sites[domain] })
			_ = panics.Try(s.Log, "copy output", func() error {
				return appendOutput(site, text) // The user may be over quota, and the server's log has the lines too.
			})
		}
	}
	return nil
}

// appendOutput adds text to the file of a site, unless that is nil or runs no programs.
func appendOutput(of *unit.Site, text []byte) error {
	if of == nil {
		return nil
	}
	services := slices.Concat(of.Services, of.Workers)
	i := slices.IndexFunc(services, func(svc unit.Service) bool { return svc.Own != nil })
	if i < 0 {
		return nil
	}
	home, err := filepath.Rel(of.Dir, strings.TrimPrefix(services[i].Env[0], "HOME="))
	if err != nil {
		return err
	}
	dir := filepath.Join(home, site.OutputDir)
	current, rotated := site.OutputFiles(of.Domain)
	path := filepath.Join(dir, current)
	return asUser(of, of.Dir, func(root *os.Root) error {
		if err := root.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		info, err := root.Stat(path)
		if err == nil && info.Size() > maxOutput {
			if err := root.Rename(path, filepath.Join(dir, rotated)); err != nil {
				return err
			}
		}
		file, err := root.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND|unix.O_NONBLOCK, 0o600)
		if err != nil {
			return err
		}
		defer file.Close()
		info, err = file.Stat()
		if err != nil || !info.Mode().IsRegular() { // Writing to a pipe could block.
			return err
		}
		_, err = file.Write(text)
		return err
	})
}
