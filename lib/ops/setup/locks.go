package setup

import (
	"context"
	"strings"

	"iwx/lib/site/ownphp"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// LockFilterStep restarts the manager's own PHP-FPM and Apache, so that the nodes see their file locks. A failure is only
// a warning, since they keep serving and the status reports it.
func (here *Host) LockFilterStep() Step {
	var units []string
	if here.needsLockFilter() {
		units = ownphp.Outdated(here.Root)
	}
	return Step{
		what: "restart " + strings.Join(units, " and ") + ", so that file locks hold between servers",
		done: func() (bool, error) { return units == nil, nil },
		do: func() error {
			if err := here.EnableLockFilter(here.Ctx); err != nil {
				here.Warnf("file locks do not hold between servers yet: %s", fault.Message(err))
				return nil
			}
			here.Notef("restarted %s, so that file locks hold between servers", strings.Join(units, " and "))
			return nil
		},
	}
}

// EnableLockFilter does the work of LockFilterStep, and prints nothing.
func (here *Host) EnableLockFilter(ctx context.Context) error {
	if !here.needsLockFilter() || ownphp.Outdated(here.Root) == nil {
		return nil
	}
	libexec, err := host.LibexecDir()
	if err != nil {
		return err
	}
	return ownphp.Enable(ctx, here.Root, libexec)
}

func (here *Host) needsLockFilter() bool { return here.HasSystemd() && ownphp.Needed(&here.Config) }
