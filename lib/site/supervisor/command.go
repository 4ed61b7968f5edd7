package supervisor

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/localhost"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/running"
	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// writeCLI fills the directory in which the commands of a site find the php(1) and the settings of a PHP service.
func (s *Supervisor) writeCLI(site *unit.Site, svc *unit.Service) error {
	if svc.PHP == "" {
		return nil
	}
	dir := s.SiteCLI(svc.Name)
	php, err := phpfpm.Running(s.Root, svc.PHP)
	if err = errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
		return err
	}
	link, ini, want := filepath.Join(dir, "php"), filepath.Join(dir, "site.ini"), phpfpm.CLISettings(svc.Config)
	if target, _ := os.Readlink(link); target != php.CLI() {
		err = errors.Join(atomicfile.Remove(link), os.Symlink(php.CLI(), link))
	}
	if text, _ := atomicfile.ReadText(ini); err == nil && text != want {
		err = atomicfile.WriteAs(ini, []byte(want), 0o640, 0, int(site.UID)) // it can contain a password
	}
	return err
}

// WriteCLI provides the php(1) of a suspended site, which has no unit for iwx-sited to derive it from.
func WriteCLI(root string, spec site.Spec) error {
	s := &Supervisor{Units: unit.On(root, nil)}
	spec.Suspended = false
	u, err := s.For(&spec)
	if err != nil || spec.Pool == "" {
		return err
	}
	return s.writeCLI(u, &u.Services[0])
}

// RunCommand runs a command in the foreground as a site's PHP would: as its user, in its namespaces and within its
// limits. env has further variables. Unless like is nil, the command gets the directory and the variables of that program.
// It returns the exit code; see sandbox.Command.Run.
func RunCommand(ctx context.Context, root string, of *site.Site, like *site.Program, argv, env []string,
	streams []*os.File) (code int, err error) {
	s := &Supervisor{Units: unit.On(root, nil)}
	s.slices.init(s.Units)
	at := func(path string) string { return filepath.Join("/", root, path) }
	u := &unit.Site{Domain: of.Domain, User: of.User, UID: of.UID, Dir: at(of.Dir), Limits: of.InForce.OfProcesses()}
	c := s.sandboxOf(u, []string{filepath.Dir(u.Dir)})
	c.Argv = append([]string{"/bin/sh", "-c", `cd "$1" 2>/dev/null || cd || exit; shift; exec "$@"`, "iwx-site", at(of.DocumentRoot())}, argv...)
	c.Env = slices.Concat(c.Env, env, s.Environment(of), s.databaseEnv(of.Localhost))
	if like != nil {
		libexec, err := host.LibexecDir()
		if err != nil {
			return 0, err
		}
		s.Relay = filepath.Join(libexec, running.Daemon)
		program := *like
		program.Directory = cmp.Or(program.Directory, of.RelativeRoot())
		assignments, _ := splitCommand(program.Command, at(of.Home), "")
		steps := slices.Concat(s.preparation(u.Dir, &program), assignments, []string{`exec "$@"`})
		c.Argv = append([]string{"/bin/sh", "-c", evalStart, "iwx-site"}, argv...)
		c.Env = append(c.Env, startVariable+"="+strings.Join(steps, " && "))
	}
	var unlimited error
	code, err = c.Run(streams, func(pid int) bool {
		unlimited = s.slices.place(ctx, u, "Command", pid)
		return unlimited == nil
	})
	return code, errors.Join(err, fault.Wrap(unlimited, "applying the limits of %s", of.Domain))
}

// databaseEnv returns the variable that points MariaDB's clients at the cluster's database server, if there is one.
func (s *Supervisor) databaseEnv(wanted bool) []string {
	if !wanted || !atomicfile.Exists(localhost.PHPFile(s.Paths)) {
		return nil
	}
	return []string{"MYSQL_UNIX_PORT=" + s.SiteDatabase}
}
