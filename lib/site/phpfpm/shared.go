package phpfpm

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site/phpinstall"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Version 0.1 ran all sites as pools of the distribution's PHP-FPM. After an upgrade each stays there until it is
// applied again. This file finds and removes those pools.

// SharedPools returns the PHP-FPM that still has a pool for a site, by domain.
func SharedPools(root string) map[string]*Server {
	pools := map[string]*Server{}
	for _, s := range phpinstall.WithPools(root) {
		server := &Server{*s}
		files, _ := filepath.Glob(s.SharedPool("*"))
		for _, file := range files {
			pools[strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), "iwx-"), ".conf")] = server
		}
	}
	return pools
}

// IsInstalled reports whether this version's program exists.
func (s *Server) IsInstalled() bool {
	return slices.ContainsFunc(Find(s.Root), func(other *Server) bool { return other.Version == s.Version })
}

// RemoveSharedPools removes the pools of the domains, and reloads their PHP-FPM. It stops one that has no pool
// left, since it could not run. Repeating it is safe.
func RemoveSharedPools(ctx context.Context, root string, domains []string) (err error) {
	for _, s := range phpinstall.WithPools(root) {
		var files []string
		sockets := map[string]bool{}
		for _, domain := range domains {
			if text, failed := os.ReadFile(s.SharedPool(domain)); failed == nil {
				_, rest, _ := strings.Cut(string(text), "\nlisten = \"")
				socket, _, _ := strings.Cut(rest, `"`)
				files, sockets[socket] = append(files, s.SharedPool(domain)), true
			}
		}
		if files == nil {
			continue
		}
		awaitIdle(ctx, sockets)
		for _, file := range files {
			err = errors.Join(err, atomicfile.Remove(file))
		}
		if left, _ := filepath.Glob(s.SharedPool("*")); left == nil { // the drop-in restarted it after a crash
			err = errors.Join(err, atomicfile.Remove(s.BelowRoot("etc/systemd/system/"+s.Service()+".service.d/iwx.conf")))
		}
		others, _ := filepath.Glob(filepath.Join(s.Pools(), "*.conf"))
		switch pid := s.PID(); {
		case pid == 0:
		case others != nil:
			err = errors.Join(err, syscall.Kill(pid, syscall.SIGUSR2))
		case root == "" && host.SystemdRunning():
			err = errors.Join(err, systemd.Do(ctx, "stop", s.Service()))
		default:
			err = errors.Join(err, syscall.Kill(pid, syscall.SIGQUIT))
		}
	}
	return err
}

// awaitIdle waits a while until the sockets have no connections: a reload kills requests after ten seconds.
func awaitIdle(ctx context.Context, sockets map[string]bool) {
	_ = wait.Poll(ctx, 2*time.Minute, 200*time.Millisecond, func() (bool, error) {
		const flags, path, listens = 3, 7, "00010000" // proc_net(5)
		table, err := os.ReadFile("/proc/self/net/unix")
		for line := range strings.Lines(string(table)) {
			if columns := strings.Fields(line); len(columns) > path && sockets[columns[path]] && columns[flags] != listens {
				return false, nil
			}
		}
		return true, err
	})
}
