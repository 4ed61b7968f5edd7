package feature

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/pagecache"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/systemd"
)

// program is something that Installer can set up.
type program struct {
	name     string
	packages []host.Program
	optional bool                              // the feature works without it, where the distribution does not have it
	before   func(*Installer) installer.Step   // before the installation; may be nil
	steps    func(*Installer) []installer.Step // after the installation; may be nil
	check    func(*Installer) error            // whether it works; may be nil
}

func programs() []program {
	type has = []host.Program
	runs := func(argv ...string) func(*Installer) error {
		return func(i *Installer) error { _, err := command.Output(i.ctx, argv[0], argv[1:]...); return err }
	}
	service := func(unit func(*host.Family) string) func(*Installer) []installer.Step {
		return func(i *Installer) []installer.Step { return []installer.Step{i.startStep(unit(i.family))} }
	}
	list := []program{
		{name: "nfs-server", packages: has{host.NFSServer}},
		{name: "ceph", packages: has{host.CephClient}},
		{name: "rsync", packages: has{host.Rsync}},
		{name: "nftables", packages: has{host.NFTables}},
		{name: "ipvsadm", packages: has{host.IPVSAdm}},
		{name: "haproxy", packages: has{host.HAProxy}},
		{name: "cron", packages: has{host.Cron}, steps: service(func(f *host.Family) string { return f.Unit(host.Cron) })},
		{name: "apache", packages: has{host.Apache}, steps: (*Installer).apacheSteps, check: (*Installer).checkWeb},
		{name: "nginx", packages: has{host.Nginx, host.ApacheProgram}, steps: service(func(f *host.Family) string { return f.Unit(host.Nginx) }), check: (*Installer).checkWeb},
		{name: "php", packages: has{host.PHPFPM, host.PHPExtensions}, check: (*Installer).checkPHP},
		{name: "varnish", packages: has{host.Varnish}, before: (*Installer).maskVarnishStep, steps: service(func(*host.Family) string { return "iwx-cache" }),
			check: func(i *Installer) error { return pagecache.Check(i.ctx) }},
		{name: "mariadb", packages: has{host.MariaDBServer, host.MariaDBBackup}, steps: (*Installer).mariaDBSteps, check: (*Installer).checkMariaDB},
		{name: socketProgram, before: func(i *Installer) installer.Step { return i.socketStep(true) }},
		{name: "mariadb-client", packages: has{host.MariaDB}},
		// Alerts need Postfix before there is a mail domain. The profile configures both, and starts Dovecot.
		{name: "postfix", packages: has{host.Mail}, steps: service(func(*host.Family) string { return "postfix" }), check: runs("postconf", "-n")},
		{name: "dovecot", packages: has{host.Mail, host.Sieve}, check: runs("doveconf", "-n")},
		{name: "rspamd", packages: has{host.Rspamd}, optional: true},
		{name: "postsrsd", packages: has{host.PostSRSd}, optional: true},
		{name: "sasl", packages: has{host.SASL}, optional: true},
		{name: "restic", packages: has{host.Restic}, check: runs("restic", "version")},
		{name: "reserve"},
	}
	return append(list, cachePrograms()...)
}

// Programs returns the names of the programs that Installer can set up.
func Programs() []string { return lists.Map(programs(), func(p program) string { return p.name }) }

// Installer installs programs on this server, and sets them up.
type Installer struct {
	ctx    context.Context
	ui     local.UI
	paths  host.Paths
	family *host.Family
	runner *installer.Installer
	idle   bool // with --root: the packages and services would be those of the machine

	movesSocket       bool         // socketProgram is among the chosen programs
	closeDatabasePort func() error // runs before MariaDB restarts to listen on all addresses; may be nil
}

// NewInstaller returns the installer of a server.
func NewInstaller(ctx context.Context, ui local.UI, paths host.Paths) *Installer {
	return &Installer{
		ctx: ctx, ui: ui, paths: paths, family: host.FamilyOf(paths.Root),
		runner: installer.New(ctx, ui, paths), idle: paths.Sandboxed(),
	}
}

// steps returns the steps for the named programs, and the programs.
func (i *Installer) steps(names []string) (steps []installer.Step, chosen []program, err error) {
	if names, err = choose("program", Programs(), names); err != nil || i.idle {
		return nil, nil, err
	}
	if i.movesSocket = slices.Contains(names, socketProgram); i.movesSocket {
		names = append(names, "mariadb")
	}
	chosen = slices.DeleteFunc(programs(), func(p program) bool { return !slices.Contains(names, p.name) })
	var wanted []installer.Want
	for _, p := range chosen {
		for _, part := range p.packages {
			wanted = append(wanted, installer.Want{Program: part, Optional: p.optional})
		}
	}
	steps = i.runner.PackageSteps(wanted...)
	for _, p := range chosen {
		if p.before != nil {
			steps = slices.Insert(steps, 0, p.before(i))
		}
		if p.steps != nil {
			steps = append(steps, p.steps(i)...)
		}
	}
	if slices.ContainsFunc([]string{"reserve", "apache", "nginx", "php", "mariadb", "postfix"}, func(name string) bool { return slices.Contains(names, name) }) {
		steps = append(steps, i.reserveStep(!slices.Contains(names, "reserve")))
	}
	return steps, chosen, nil
}

// reserveStep sets up the reserve for shared services. It comes last, because the packages create their users.
func (i *Installer) reserveStep(optional bool) installer.Step {
	return installer.Step{Needed: func() (string, error) { return reserve.Missing(i.paths), nil }, Do: func() error {
		err := reserve.SetUp(i.ctx, i.paths)
		if err != nil && optional {
			i.ui.Warnf("continuing without a complete reserve: %v", err)
			return installer.ErrSkipped
		}
		return err
	}}
}

// Plan returns the changes that Run would make, one imperative sentence each.
func (i *Installer) Plan(names []string) (lines []string, err error) {
	steps, _, err := i.steps(names)
	for _, s := range steps {
		what, err := s.Needed()
		if err != nil {
			return nil, err
		}
		if what != "" {
			lines = append(lines, what)
		}
	}
	return lines, err
}

// Run sets up the named programs, and checks that they work. Repeating it completes an interrupted run.
func (i *Installer) Run(names []string) error {
	steps, chosen, err := i.steps(names)
	if err != nil {
		return err
	}
	return i.runner.Run(steps, func() error { return i.check(chosen) })
}

// check fails unless the programs work.
func (i *Installer) check(chosen []program) error {
	for _, p := range chosen {
		if p.check == nil {
			continue
		}
		if err := p.check(i); err != nil {
			return fault.Errorf("%s is installed, but does not work: %w", p.name, err)
		}
	}
	return nil
}

// startStep starts a service now and at boot, and restarts it if needsRestart was called.
func (i *Installer) startStep(unit string) installer.Step {
	verb := ""
	return installer.Step{
		Needed: func() (string, error) {
			active, err := systemd.IsActive(i.ctx, unit)
			if err != nil {
				return "", err
			}
			boot, err := systemd.Show(i.ctx, unit, "UnitFileState")
			switch {
			case !active:
				verb = "restart" // it may be starting with earlier settings
				return "start " + unit + ", now and at boot", err
			case !atomicfile.IsMissing(i.restartMark(unit)):
				verb = "restart"
				return "restart " + unit, err
			case boot == "disabled":
				verb = "start"
				return "start " + unit + " at boot", err
			}
			return "", err
		},
		Do: func() error {
			if err := systemd.Do(i.ctx, "enable", unit); err != nil {
				return err
			}
			if err := systemd.Do(i.ctx, verb, unit); err != nil {
				return err
			}
			return atomicfile.Remove(i.restartMark(unit))
		},
	}
}

// needsRestart is called before a change that a service only notices when it starts. The mark outlives an interrupted
// run, but not a reboot.
func (i *Installer) needsRestart(unit string) error {
	return atomicfile.Write(i.restartMark(unit), nil, 0o600)
}

func (i *Installer) restartMark(unit string) string {
	return filepath.Join(i.paths.Run, "restart-"+unit)
}

func (i *Installer) path(name string) string { return filepath.Join("/", i.paths.Root, name) }

// listing returns the output of a program that reads a configuration, or "" if the program is not installed yet.
func (i *Installer) listing(argv ...string) (string, error) {
	out, err := command.Output(i.ctx, argv[0], argv[1:]...)
	if errors.Is(err, exec.ErrNotFound) {
		return "", nil
	}
	return out, err
}

// checkPHP has the newest PHP-FPM load its extensions.
func (i *Installer) checkPHP() error {
	found, _ := filepath.Glob(i.path(i.family.PHPFiles()[0])) // the pattern is valid
	if found == nil {
		return fmt.Errorf("%s is missing", i.family.PHPFiles()[0])
	}
	fpm := found[len(found)-1]
	modules, err := command.Output(i.ctx, fpm, "-m")
	if err == nil && !slices.Contains(strings.Fields(modules), "mysqli") {
		return fault.Hint(fmt.Errorf("%s does not load the extension mysqli", fpm), "list its settings: %s -i", fpm)
	}
	return err
}
