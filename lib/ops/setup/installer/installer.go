// Package installer installs the distribution's packages on this server, in steps that each know whether they are
// needed, and queues the same for nodes. It knows nothing about the programs in them: package feature sets those up.
package installer

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/packages"
)

// Installer runs the steps of an installation on this server.
type Installer struct {
	ctx    context.Context
	ui     local.UI
	paths  host.Paths
	family *host.Family
}

// New returns the installer of a server.
func New(ctx context.Context, ui local.UI, paths host.Paths) *Installer {
	return &Installer{ctx: ctx, ui: ui, paths: paths, family: host.FamilyOf(paths.Root)}
}

// Step is one change to the server.
type Step struct {
	// Needed returns the change in the imperative, or "" if there is none to make. While planning, it may be called
	// before the packages are installed.
	Needed func() (string, error)
	Do     func() error
}

// ErrSkipped is the result of a step that has warned instead of failing.
var ErrSkipped = errors.New("skipped")

// Want is a program whose packages are to be installed.
type Want struct {
	Program  host.Program
	Optional bool // if it comes from another repository than the distribution's, a failure is only a warning
}

// PackageSteps returns the steps that install the packages of programs: one for all that the distribution has, and then
// one for each program from another repository.
func (i *Installer) PackageSteps(wanted ...Want) (steps []Step) {
	var stock []string
	for _, w := range wanted {
		if from := i.family.From[w.Program]; from != "" {
			steps = append(steps, i.packageStep(i.family.Packages(w.Program), from, w.Optional))
			continue
		}
		stock = lists.AppendNew(stock, i.family.Packages(w.Program)...)
	}
	if stock != nil {
		steps = slices.Insert(steps, 0, i.packageStep(stock, "", false))
	}
	return steps
}

// packageStep installs packages. from names their repository, if it is not the distribution's.
func (i *Installer) packageStep(names []string, from string, optional bool) Step {
	manager := packages.Manager{Family: i.family, Root: i.paths.Root}
	var missing []string
	return Step{
		Needed: func() (what string, err error) {
			switch missing, err = manager.Missing(i.ctx, names); {
			case len(missing) == 0:
			case from != "":
				what = "install " + strings.Join(missing, " ") + " from " + from
			case len(missing) == 1:
				what = "install " + missing[0]
			default:
				what = "install " + human.Count(len(missing), "package", "packages") + ": " + strings.Join(missing, " ")
			}
			return what, err
		},
		Do: func() error {
			if slices.Contains(missing, "postfix") && !i.family.RPM && !atomicfile.IsMissing(filepath.Join("/", i.paths.Root, "usr/sbin/exim4")) {
				return fault.Hint(errors.New("cannot install postfix: it would remove exim4"), "replace exim4 on this server, then run this again: %s", i.family.InstallPackages("postfix"))
			}
			err := manager.Install(i.ctx, missing...)
			switch {
			case err == nil || from == "" || i.ctx.Err() != nil:
				return err
			case optional:
				i.ui.Warnf("continuing without %s, which is in %s: %v", missing[0], from, err)
				return ErrSkipped
			}
			return fault.Hint(err, "%s is in %s; enable that repository on this server", missing[0], from)
		},
	}
}

// installWait is how long an installer waits for another one.
const installWait = 30 * time.Minute

// Run takes the steps that are needed, and then calls the checks. Only one installer runs at a time. Repeating it
// completes an interrupted run.
func (i *Installer) Run(steps []Step, checks ...func() error) error {
	done := i.ui.AnnounceIfSlow("wait for another iwx-cluster-setup to finish")
	lock, err := daemon.WaitLock(i.ctx, filepath.Join(i.paths.Run, "install.lock"), installWait, "installing programs")
	done()
	if err != nil {
		return err
	}
	defer lock.Close()
	for _, step := range steps {
		err := i.take(step)
		if i.ctx.Err() != nil {
			return fault.ErrUnfinished
		}
		if err != nil && !errors.Is(err, ErrSkipped) {
			return err
		}
	}
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// take makes the change of a step if that is needed, and reports it without the details, which the plan has shown.
func (i *Installer) take(step Step) error {
	what, err := step.Needed()
	if err != nil || what == "" {
		return err
	}
	brief, _, _ := strings.Cut(what, ": ")
	done := i.ui.AnnounceIfSlow(brief)
	err = step.Do()
	done()
	if err != nil {
		return err
	}
	i.ui.Notef("done: %s", brief)
	return nil
}
