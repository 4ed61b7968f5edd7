package maintenance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/packages"
	"iwx/lib/sys/wait"
)

// order asks a server for one of the two stages of its upgrade.
type order struct {
	Rest       bool      `json:"rest"` // install the rest; otherwise download everything, and install only iwx
	KeepConfig bool      `json:"keep_config"`
	IwxHeld    bool      `json:"iwx_held"` // on the manager
	Until      time.Time `json:"until"`    // afterwards the manager no longer waits, and the server may be serving again
}

// result is a server's answer to an order.
type result struct {
	Done   []string `json:"done"`
	More   bool     `json:"more"`   // something is left to install or restart
	Reboot bool     `json:"reboot"` // that takes a reboot
	Held   bool     `json:"held"`   // apt keeps back iwx

	Error    string `json:"error"`
	Begun    bool   `json:"begun"`    // the error came after the installation had begun
	Question bool   `json:"question"` // the error is a question from dpkg
}

// Stage carries out an order on this server, and writes the result to out. A failed upgrade is a result too, and not
// an error: a node would halt, and would repeat the entry later, when it may no longer be drained.
func Stage(ctx context.Context, s *local.Server, in io.Reader, out io.Writer) error {
	var o order
	if err := json.NewDecoder(io.LimitReader(in, 4096)).Decode(&o); err != nil {
		return fmt.Errorf("invalid order: %w", err)
	}
	if s.Sandboxed() { // Never upgrade the machine itself in place of a server that has its own root.
		os.Setenv("PATH", filepath.Join(s.Root, "usr/bin"))
	}
	unix.Umask(0o022) // On the manager, this process inherits a stricter one.
	ctx = context.WithValue(ctx, wait.ReportKey{}, func(line string) { s.Notef("%s", line) })
	m := packages.Manager{Family: host.FamilyOf(s.Root), Root: s.Root, LockWait: o.Until.Sub(s.Now()) / 2}
	r := &result{}
	var err error
	switch {
	case m.LockWait <= 0:
		err = errors.New("the order came too late")
	case o.Rest:
		err = r.installRest(ctx, m, o)
	default:
		err = r.installIwx(ctx, m, o)
	}
	if err != nil {
		r.Error, r.Question = fault.Message(err), errors.Is(err, packages.ErrQuestion)
	}
	return json.NewEncoder(out).Encode(r)
}

func (r *result) installIwx(ctx context.Context, m packages.Manager, o order) error {
	if err := m.Fetch(ctx); err != nil {
		return err
	}
	pending, keptBack, err := m.Pending(ctx)
	if err != nil {
		return err
	}
	r.Held = slices.Contains(keptBack, "iwx")
	if i := slices.Index(pending, "iwx"); i >= 0 {
		if o.IwxHeld {
			return errors.New("apt keeps back iwx on the manager, and no node may have a newer version; hold it on all servers or on none")
		}
		r.Begun = true
		if err := m.Upgrade(ctx, o.KeepConfig, "iwx"); err != nil {
			return err
		}
		r.Done, pending = append(r.Done, "upgraded iwx"), slices.Delete(pending, i, i+1)
	}
	replaced, err := m.Replaced(ctx)
	if r.More = len(pending) > 0 || replaced != nil || needed(m.Root); !r.More {
		r.Done = append(r.Done, "nothing to install or restart")
	}
	if keptBack != nil {
		r.Done = append(r.Done, "apt keeps back "+human.JoinAtMost(keptBack, 10))
	}
	return err
}

func (r *result) installRest(ctx context.Context, m packages.Manager, o order) error {
	r.Begun = true
	pending, _, err := m.Pending(ctx)
	if err != nil {
		return err
	}
	if len(pending) > 0 {
		if err := m.Upgrade(ctx, o.KeepConfig); err != nil {
			return err
		}
		left, _, err := m.Pending(ctx)
		if err != nil {
			return err
		}
		pending = slices.DeleteFunc(pending, func(name string) bool { return slices.Contains(left, name) })
		if r.Done = append(r.Done, "upgraded "+human.Count(len(pending), "package", "packages")); left != nil {
			r.Done = append(r.Done, "could not upgrade "+human.JoinAtMost(left, 10))
		}
	}
	replaced, err := m.Replaced(ctx)
	r.Reboot = needed(m.Root) || slices.ContainsFunc(replaced, func(s packages.Service) bool { return s.NeedsReboot })
	if err != nil || r.Reboot || replaced == nil {
		return err
	}
	if err := packages.Restart(ctx, replaced); err != nil {
		return err
	}
	r.Done = append(r.Done, "restarted "+lists.Join(replaced, ", ", packages.Service.Name))
	replaced, err = m.Replaced(ctx)
	r.Reboot = replaced != nil
	return err
}
