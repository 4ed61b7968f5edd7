package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// installRPM installs iwx on a server of the release el. rpm does not know Debian's packages, so a script then answers
// iwx's queries in its place: everything is installed.
const installRPM = `set -e
rpm --install --nodeps /lab/iwx-*.rpm
cat >/usr/local/bin/rpm <<'END'
#!/bin/sh
[ "$1 $2" = '-q --qf' ] || exec /usr/bin/rpm "$@"
shift 3
printf '%s installed\n' "$@"
END
chmod 755 /usr/local/bin/rpm`

// install starts one server, installs the tested package on it as an administrator would, and keeps
// its disk as the seed of all others.
func (l *Lab) install(ctx context.Context) error {
	pattern, install := "iwx_*.deb", "dpkg --install /lab/iwx_*.deb"
	if l.system == el {
		pattern, install = "iwx-*.rpm", installRPM
	}
	packages, err := filepath.Glob(filepath.Join(l.dist, pattern))
	if err != nil {
		return err
	}
	if len(packages) != 1 {
		return fmt.Errorf("%d packages in %s, and one is wanted: make clean packages", len(packages), l.dist)
	}
	if err := command(ctx, "cp", packages[0], l.share()); err != nil {
		return err
	}
	if l.system == bare {
		return nil
	}
	return l.grow(ctx, install)
}

// grow makes the seed: a new server on which a shell command was run.
func (l *Lab) grow(ctx context.Context, line string) error {
	const name = "web1"
	s := l.servers[name]
	if err := l.Fresh(ctx, []string{name}); err != nil {
		return err
	}
	if _, err := s.Do(ctx, nil, "sh", "-c", line); err != nil {
		return fmt.Errorf("installing iwx: %w", err)
	}
	if l.system != el && l.run != "^smoke$" { // CI runs only that script, and must not depend on a download.
		if err := s.addPackages(ctx, "mariadb-backup"); err != nil {
			return err
		}
	}
	if err := s.ShutDown(ctx); err != nil {
		return err
	}
	seed := filepath.Join(l.dir, "seed.cow")
	if err := command(ctx, "mv", s.file("cow"), seed); err != nil {
		return err
	}
	l.seed = seed
	return nil
}
