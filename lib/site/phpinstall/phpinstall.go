// Package phpinstall finds the versions of PHP-FPM that are installed on this server, and their files. It changes
// nothing. Package phpfpm configures them.
package phpinstall

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// FPM is PHP-FPM in one version.
type FPM struct {
	Version string // "8.2"
	Root    string // "" for the server itself; else its files are below it
}

// Layout returns the paths of this version.
func (s *FPM) Layout() (p host.PHP) {
	for _, p = range host.FamilyOf(s.Root).PHP {
		if !p.Versioned() && s.Version == programVersion(s.BelowRoot(p.Program)) {
			return p
		}
	}
	return p.Of(s.Version)
}

// Service returns the name of the server's service, "php8.2-fpm".
func (s *FPM) Service() string { return s.Layout().Service }

// Program returns the path of the program.
func (s *FPM) Program() string { return s.BelowRoot(s.Layout().Program) }

// Pools returns the directory of the pools of the distribution's own master.
func (s *FPM) Pools() string { return s.BelowRoot(s.Layout().Pools) }

func (s *FPM) pidFile() string { return s.BelowRoot(s.Layout().PID) }

// BelowRoot returns where a path of the Layout is on this server.
func (s *FPM) BelowRoot(path string) string { return filepath.Join("/", s.Root, path) }

// WithPools returns the versions that have a directory of pools. They may not be installed any more. If the path has
// no version, as on Enterprise Linux, it asks the installed program. An unknown version is "".
func WithPools(root string) (list []*FPM) {
	for _, p := range host.FamilyOf(root).PHP {
		dirs, _ := filepath.Glob(filepath.Join("/", root, p.Of("*").Pools))
		for _, dir := range dirs {
			version := p.Version(dir)
			if !p.Versioned() {
				version = programVersion(filepath.Join("/", root, p.Program))
			}
			list = append(list, &FPM{version, root})
		}
	}
	return list
}

// versions caches the results of programVersion, by the program's path and modification time.
var versions sync.Map

// banner matches what a program prints about its version.
var banner = input.Pattern(`^PHP (\d+\.\d+)`)

// programVersion runs the PHP-FPM at path to get its version, such as "8.2". It returns "" if the program is
// missing or fails. The result is cached until the program is replaced.
func programVersion(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	key := struct {
		path string
		at   time.Time
	}{path, info.ModTime()}
	if version, known := versions.Load(key); known {
		return version.(string)
	}
	const limit = 10 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	out, err := command.New(ctx, path, "-n", "-v").Output()
	found := banner().FindSubmatch(out)
	if err != nil || found == nil {
		return ""
	}
	versions.Store(key, string(found[1]))
	return string(found[1])
}

// Find returns the installed versions, the newest first.
func Find(root string) (list []*FPM) {
	root = host.At(root).Root
	for _, s := range WithPools(root) {
		if _, err := exec.LookPath(s.Program()); err == nil && site.CheckPHP(s.Version) == nil {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b *FPM) int { return slices.Compare(VersionNumbers(b.Version), VersionNumbers(a.Version)) })
	return list
}

// VersionNumbers returns {8, 2} for "8.2".
func VersionNumbers(version string) (list []int) {
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		list = append(list, n)
	}
	return list
}
