package phpfpm

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// layout returns the paths of this version.
func (s *Server) layout() (p host.PHP) {
	for _, p = range host.FamilyOf(s.Root).PHP {
		if !p.Versioned() && s.Version == programVersion(s.belowRoot(p.Program)) {
			return p
		}
	}
	return p.Of(s.Version)
}

// Service returns the name of the server's service, "php8.2-fpm".
func (s *Server) Service() string { return s.layout().Service }

func (s *Server) program() string { return s.belowRoot(s.layout().Program) }
func (s *Server) pools() string   { return s.belowRoot(s.layout().Pools) }
func (s *Server) pidFile() string { return s.belowRoot(s.layout().PID) }

func (s *Server) belowRoot(path string) string { return filepath.Join("/", s.Root, path) }

// withPools returns the versions that have a directory of pools. They may not be installed any more. If the path has
// no version, as on Enterprise Linux, it asks the installed program. An unknown version is "".
func withPools(root string) (list []*Server) {
	for _, p := range host.FamilyOf(root).PHP {
		dirs, _ := filepath.Glob(filepath.Join("/", root, p.Of("*").Pools))
		for _, dir := range dirs {
			version := p.Version(dir)
			if !p.Versioned() {
				version = programVersion(filepath.Join("/", root, p.Program))
			}
			list = append(list, &Server{version, root})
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
