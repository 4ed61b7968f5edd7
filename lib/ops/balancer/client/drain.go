package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Drain keeps new connections from a server, for some services or for all.
type Drain struct {
	Node     string   // the server's name
	Services []string // by lb.Policy.Name; none: all
}

// String returns the drain for sentences: "web2", "http, imap on web2".
func (d Drain) String() string {
	if len(d.Services) == 0 {
		return d.Node
	}
	return human.JoinAtMost(d.Services, 5) + " on " + d.Node
}

// Begin drains the server. Repeating it changes nothing.
func (d Drain) Begin(ctx context.Context, b *Balancing) error {
	return d.change(ctx, b, "gets no new connections", "already drained", func(setup *lb.Setup, id string) error {
		services := d.Services
		if len(services) == 0 {
			services = []string{""} // all of them
		}
		if b.Operator() != lb.RebootDrainer && len(d.Services) == 0 { // An administrator's drain outlasts the reboot.
			setup.Drains = slices.DeleteFunc(slices.Clone(setup.Drains), func(e lb.Drain) bool { return e.Server == id && e.Who == lb.RebootDrainer })
		}
		for _, service := range services {
			// Drains by an entry or a reboot do not count: they end with the server's turn.
			if !slices.ContainsFunc(setup.Drains, func(e lb.Drain) bool {
				return e.Server == id && (e.Service == service || e.Service == "" && e.Who != lb.RebootDrainer) && e.Entry == 0
			}) {
				setup.Drains = append(setup.Drains, lb.Drain{Server: id, Service: service, Since: b.Now(), Who: b.Operator()})
			}
		}
		return nil
	})
}

// End ends the drain. For all services, it also ends the drains of single services.
func (d Drain) End(ctx context.Context, b *Balancing) error {
	return d.change(ctx, b, "gets new connections again", "not drained", func(setup *lb.Setup, id string) error {
		if len(d.Services) > 0 && slices.ContainsFunc(setup.Drains, func(e lb.Drain) bool { return e.Server == id && e.Service == "" }) {
			return fault.Hint(fault.New(fault.Failed, "%s is drained for all services", d.Node), "iwx-lb undrain %s", d.Node)
		}
		setup.Drains = slices.DeleteFunc(slices.Clone(setup.Drains), func(e lb.Drain) bool {
			return e.Server == id && (len(d.Services) == 0 || slices.Contains(d.Services, e.Service))
		})
		return nil
	})
}

// change lets edit add or delete drains in the setup; edit gets the server's id. It prints the message done, or
// the message already if the drains are unchanged.
func (d Drain) change(ctx context.Context, b *Balancing, done, already string, edit func(setup *lb.Setup, id string) error) error {
	id, err := b.Find(d.Node)
	if err != nil {
		return err
	}
	changed := false
	err = b.Change(ctx, func(setup *lb.Setup) error {
		before := slices.Clone(setup.Drains)
		err := edit(setup, id)
		changed = !slices.Equal(setup.Drains, before)
		return err
	})
	switch {
	case err != nil:
		return err
	case !changed:
		done = already + "; nothing changed"
	}
	b.Notef("%s: %s", d, done)
	return nil
}

// Wait waits until no connection is left. After limit, it fails with exit code 124, and names the
// services that still have connections; with 0 there is no limit.
func (d Drain) Wait(ctx context.Context, b *Balancing, limit time.Duration) error {
	id, err := b.Find(d.Node)
	if err != nil {
		return err
	}
	progress := b.Progress()
	defer progress.Clear()
	var left []string
	err = b.Await(ctx, limit, func(r *lb.Report) bool {
		var inEffect bool
		left, inEffect = d.openConnections(r, id)
		progress.Show(append([]string{d.String() + ": waiting for connections to close"}, left...)...)
		return inEffect && len(left) == 0
	})
	progress.Clear()
	switch {
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		return fault.Hint(
			fault.New(fault.TimedOut, "timed out after %s: %s still has connections: %s; it stays drained", human.Duration(limit), d, strings.Join(left, ", ")),
			"to keep waiting: iwx-lb drain %[1]s --wait\nto put it back in service: iwx-lb undrain %[1]s", strings.Join(append([]string{d.Node}, d.Services...), " "))
	case err != nil:
		return fault.Errorf("wait until %s is drained: %w; it stays drained", d, err)
	}
	b.Notef("%s: all connections have closed", d)
	return nil
}

// openConnections returns the services in which the server with this id still has connections, as "http on
// 192.0.2.80: 3". inEffect reports whether the engine has stopped sending it new ones.
func (d Drain) openConnections(r *lb.Report, id string) (left []string, inEffect bool) {
	inEffect = !r.EngineUnreadable
	for i := range r.Services {
		s := &r.Services[i]
		if len(d.Services) > 0 && !slices.Contains(d.Services, s.Policy.Name()) {
			continue
		}
		for _, m := range s.Members {
			if m.Server != id {
				continue
			}
			// The manager stays in the engine while it is the fallback of the service.
			fallback := m.Manager && s.InForce != ""
			inEffect = inEffect && m.Draining && (!m.In || m.Weight == 0 || fallback || r.External)
			if m.Active > 0 && !fallback {
				left = append(left, fmt.Sprintf("%s on %s: %d", s.Policy.Name(), s.Policy.VIP, m.Active))
			}
		}
	}
	return left, inEffect
}

// holdLimit is the time for the servers to fetch and apply their items.
const holdLimit = 20 * time.Second

// AwaitVIPs waits until the manager, and every node that can be reached, has its virtual IPs and
// its health endpoint. Without iwx-queued on the manager it returns at once. After holdLimit it
// fails with exit code 124, and names what is missing; the daemons go on.
func (b *Balancing) AwaitVIPs(ctx context.Context) error {
	return b.AwaitItems(ctx, holdLimit, vip.Kind, endpoint.Kind)
}

// AwaitItems is AwaitVIPs for any kinds of profile items.
func (b *Balancing) AwaitItems(ctx context.Context, limit time.Duration, kinds ...string) error {
	return b.awaitItems(ctx, limit, func(kind, _ string) bool { return slices.Contains(kinds, kind) })
}

func (b *Balancing) awaitItems(ctx context.Context, limit time.Duration, counts func(kind, name string) bool) error {
	if !b.QueueDaemon().Runs() {
		return nil
	}
	var left []string
	late, err := b.Wait(ctx, limit, func() (bool, error) {
		nodes, err := b.Store.StatusesWithLeaving(ctx)
		if err != nil {
			return false, err
		}
		known, err := desired.LoadAddresses(ctx, b.Server)
		if err != nil {
			return false, err
		}
		managerDoc, err1 := known.Manager()
		documents, err2 := known.Documents()
		saved, err3 := b.Store.Profile().Load(ctx)
		if err := errors.Join(err1, err2, err3); err != nil {
			return false, err
		}
		left = unappliedItems(b.Identity.Name, managerDoc.Items, saved.Status, counts)
		for i := range nodes {
			if n := &nodes[i]; n.Membership == cluster.Member && n.QueueState() != cluster.StateUnreachable {
				left = append(left, unappliedItems(n.Name, documents[n.ID].Items, n.Profile(), counts)...)
			}
		}
		return len(left) == 0, nil
	})
	if late {
		return fault.Hint(fault.New(fault.TimedOut, "not finished after %s: %s; the daemon is still working on it", human.Duration(limit), human.JoinAtMost(left, 3)),
			"iwx-cluster-setup status\niwx-node status")
	}
	return err
}

// unappliedItems compares the items of a server's profile with its status. It returns those that count, and
// that the server has not applied or removed yet, as "web1: vip 192.0.2.80".
func unappliedItems(server string, items []converge.Item, s converge.Status, counts func(kind, name string) bool) (left []string) {
	for _, r := range s.Unapplied(items, func(string) bool { return true }) {
		if !counts(r.Kind, r.Name) {
			continue
		}
		text := fmt.Sprintf("%s: %s", server, &r)
		if r.Removal {
			text = fmt.Sprintf("%s: undo %s", server, &r)
		}
		if r.Error != "" {
			text += ": " + r.Error
		}
		left = append(left, text)
	}
	return left
}
