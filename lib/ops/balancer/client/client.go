// Package client gives the tools access to load balancing. It reads and changes the setup in the
// manager's state, and asks iwx-lb daemon whether the setup is in effect.
package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Balancing is the setup of load balancing, on the manager that stores it.
type Balancing struct {
	*local.Server
	Setup   lb.Setup
	Servers []lb.Server // the manager, then the nodes; only with ID, Name and Manager

	Replaced []lb.Server // former managers that have not rejoined yet, and keep their weights meanwhile

	former map[string]string // the names of deleted nodes, by id
}

// Open reads the setup of load balancing. It fails unless s is the acting manager.
func Open(ctx context.Context, s *local.Server) (*Balancing, error) {
	if err := s.CheckManager("load balancing is managed on the manager"); err != nil {
		return nil, err
	}
	if err := s.CheckFence(ctx); err != nil {
		return nil, err
	}
	b := &Balancing{Server: s}
	return b, b.Refresh(ctx)
}

// Refresh reads the setup and the list of servers from the state again.
func (b *Balancing) Refresh(ctx context.Context) (err error) {
	if b.Setup, err = b.Store.Balancing(ctx); err != nil {
		return err
	}
	members, err := b.Store.Servers(ctx)
	b.former, b.Replaced = map[string]string{}, nil
	b.Servers = []lb.Server{{ID: lb.ManagerID, Name: b.Identity.Name, Manager: true}}
	for _, n := range members {
		switch {
		case n.Membership == cluster.Member:
			b.Servers = append(b.Servers, lb.Server{ID: n.ID, Name: n.Name})
		case n.Membership != cluster.Managing:
			b.former[n.ID] = n.Name + "(deleted)"
		case n.ID != b.Identity.NodeID:
			b.former[n.ID] = n.Name + "(replaced)"
			b.Replaced = append(b.Replaced, lb.Server{ID: n.ID, Name: n.Name})
		}
	}
	return err
}

// Change lets fn edit the present setup in one transaction, and then wakes the daemons. If fn fails, nothing
// changes.
func (b *Balancing) Change(ctx context.Context, fn func(*lb.Setup) error) error {
	err := b.Store.ChangeBalancing(ctx, func(setup lb.Setup) (lb.Setup, error) {
		err := fn(&setup)
		if err == nil {
			b.Setup = setup
		}
		return setup, err
	})
	if err == nil {
		b.PokeBalance()
	}
	return err
}

// Find returns the id of the server with a name.
func (b *Balancing) Find(name string) (id string, err error) {
	var names []string
	for _, s := range b.Servers {
		if s.Name == name {
			return s.ID, nil
		}
		names = append(names, s.Name)
	}
	return "", fault.Hint(fault.New(fault.Failed, "no such server %q", name), "the servers are %s", strings.Join(names, ", "))
}

// Has reports whether a server with the id belongs to the cluster.
func (b *Balancing) Has(id string) bool {
	return slices.ContainsFunc(b.Servers, func(s lb.Server) bool { return s.ID == id })
}

// Knows is Has, but also reports true for a replaced manager that may still rejoin.
func (b *Balancing) Knows(id string) bool {
	return b.Has(id) || slices.ContainsFunc(b.Replaced, func(s lb.Server) bool { return s.ID == id })
}

// Name returns the name of the server with an id, marked if it was deleted, or the id itself if it is unknown.
func (b *Balancing) Name(id string) string {
	for _, s := range b.Servers {
		if s.ID == id {
			return s.Name
		}
	}
	return cmp.Or(b.former[id], id)
}

// OnlyOn returns the policies that have no other member than the server with this id.
func (b *Balancing) OnlyOn(id string) (policies []string) {
	for _, p := range b.Setup.Policies {
		if slices.Equal(lists.Filter(p.Only, b.Has), []string{id}) {
			policies = append(policies, p.String())
		}
	}
	return policies
}

// Ask returns the daemon's report. If the daemon does not run, the error has exit code 4.
func (b *Balancing) Ask(ctx context.Context) (lb.Report, error) {
	report, err := control.Status(ctx, b.Balance)
	if fault.CodeOf(err) == fault.Busy {
		err = fault.Hint(fault.New(fault.Busy, "iwx-lb daemon is not running here"), "%s", b.Balancer().Hint())
	}
	return report, err
}

// askEvery is the interval of the requests while a tool waits.
const askEvery = 50 * time.Millisecond

// Await asks the daemon again and again until done returns true. After limit, it returns
// context.DeadlineExceeded; with 0 there is no limit.
func (b *Balancing) Await(c context.Context, limit time.Duration, done func(*lb.Report) bool) error {
	return wait.Poll(c, cmp.Or(limit, local.Forever), askEvery, func() (bool, error) {
		report, err := b.Ask(c)
		if fault.CodeOf(err) == fault.TimedOut {
			return false, nil // the server is overloaded
		}
		return err == nil && done(&report), err
	})
}

// settleLimit is the time in which the engine has to match the setup: more than one pass.
const settleLimit = time.Minute

// AwaitEngine waits until the engine has the setup in the state. Without iwx-lb daemon it returns
// at once. The error names what the engine lacks.
func (b *Balancing) AwaitEngine(ctx context.Context) error {
	if !b.Balancer().Runs() {
		return nil
	}
	var last lb.Report
	settled := func(r *lb.Report) bool {
		if r.Waits && !last.Waits {
			b.Notef("%s", r.Error)
		}
		last = *r
		if !b.hasReadSetup(r) { // another tool may have changed the setup since, and the daemon may have read that
			if setup, err := b.Store.Balancing(ctx); err == nil {
				b.Setup = setup
			}
		}
		return b.hasReadSetup(r) && r.Error == "" && len(r.Pending) == 0
	}
	err := b.Await(ctx, settleLimit, settled)
	// Wait beyond the limit while the daemon waits for systemd, which takes minutes on an overloaded server.
	for errors.Is(err, context.DeadlineExceeded) && last.Waits {
		err = b.Await(ctx, settleLimit, settled)
	}
	switch {
	case err == nil || ctx.Err() != nil:
		return err
	case !errors.Is(err, context.DeadlineExceeded):
		return fault.Errorf("the change was saved, but may not have taken effect: %w", err)
	case last.At.IsZero():
		return fault.Hint(fault.New(fault.TimedOut, "iwx-lb daemon did not respond within %s; the change was saved and the daemon is still working on it", human.Duration(settleLimit)),
			"iwx-lb status\njournalctl -u iwx-lb")
	case last.Error != "":
		return fault.Hint(fault.New(fault.Failed, "%s does not match the configuration: %s", last.Engine, last.Error), "iwx-lb preflight\njournalctl -u iwx-lb")
	case len(last.Pending) > 0:
		return fault.Hint(fault.New(fault.TimedOut, "not finished after %s: %s; the daemon is still working on it", human.Duration(settleLimit), human.JoinAtMost(last.Pending, 3)), "iwx-lb status")
	}
	return fault.Hint(fault.New(fault.TimedOut, "iwx-lb daemon did not apply the change within %s; it is still working on it", human.Duration(settleLimit)), "iwx-lb status\njournalctl -u iwx-lb")
}

// hasReadSetup reports whether the daemon has read b.Setup: its report has the same settings and policies.
func (b *Balancing) hasReadSetup(r *lb.Report) bool {
	return r.Engine == b.Setup.Engine && r.Reflects(&b.Setup)
}
