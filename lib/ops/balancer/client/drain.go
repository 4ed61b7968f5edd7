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
	id, changed, err := d.change(ctx, b, func(setup *lb.Setup, id string) error {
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
	if err != nil {
		return err
	}

	// Only the daemon knows whether another server can take over. If it is not running, the callers say so.
	var progress lb.DrainProgress
	_ = b.Await(ctx, 5*time.Second, func(r *lb.Report) bool {
		progress = r.DrainProgress(id, d.Services)
		return r.HasDrains(&b.Setup, id)
	})
	switch {
	case progress.Serves != nil:
		b.Warnf("%s", d.stillServes(progress))
	case !changed:
		b.Notef("%s: already drained; nothing changed", d)
	case b.Setup.External:
		b.Notef("%s: gets no new connections once the external balancer follows", d)
	default:
		b.Notef("%s: gets no new connections", d)
	}
	if progress.Emptied != nil {
		b.Warnf("no server is left for %s, so the fallback applies", human.JoinAtMost(progress.Emptied, 5))
	}
	return nil
}

// ErrLastServer means that a drained manager keeps getting connections as the fallback.
var ErrLastServer = errors.New("no other server can take over")

func (d Drain) stillServes(p lb.DrainProgress) error {
	return fmt.Errorf("%s still serves %s: %w", d.Node, human.JoinAtMost(p.Serves, 5), ErrLastServer)
}

// End ends the drain. For all services, it also ends the drains of single services.
func (d Drain) End(ctx context.Context, b *Balancing) error {
	_, changed, err := d.change(ctx, b, func(setup *lb.Setup, id string) error {
		if len(d.Services) > 0 && slices.ContainsFunc(setup.Drains, func(e lb.Drain) bool { return e.Server == id && e.Service == "" }) {
			return fault.Hint(fault.New(fault.Failed, "%s is drained for all services", d.Node), "iwx-lb undrain %s", d.Node)
		}
		setup.Drains = slices.DeleteFunc(slices.Clone(setup.Drains), func(e lb.Drain) bool {
			return e.Server == id && (len(d.Services) == 0 || slices.Contains(d.Services, e.Service))
		})
		return nil
	})
	switch {
	case err != nil:
	case changed:
		b.Notef("%s: gets new connections again", d)
	default:
		b.Notef("%s: not drained; nothing changed", d)
	}
	return err
}

// change lets edit add or delete drains in the setup; edit gets the server's id.
func (d Drain) change(ctx context.Context, b *Balancing, edit func(setup *lb.Setup, id string) error) (id string, changed bool, err error) {
	if id, err = b.Find(d.Node); err != nil {
		return "", false, err
	}
	err = b.Change(ctx, func(setup *lb.Setup) error {
		before := slices.Clone(setup.Drains)
		err := edit(setup, id)
		changed = !slices.Equal(setup.Drains, before)
		return err
	})
	return id, changed, err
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
	const uncounted = "does not report its connections"
	last := lb.DrainProgress{Pending: true}
	err = b.Await(ctx, limit, func(r *lb.Report) bool {
		last = r.DrainProgress(id, d.Services)
		progress.Show(append([]string{d.String() + ": waiting for connections to close"}, last.Open...)...)
		return !last.Pending && last.Open == nil && (!last.Uncounted || limit == 0)
	})
	progress.Clear()
	switch {
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		state := "may still get new connections"
		if last.Open != nil {
			state = "still has connections: " + strings.Join(last.Open, ", ")
		} else if last.Uncounted {
			state = uncounted
		}
		return fault.Hint(
			fault.New(fault.TimedOut, "timed out after %s: %s %s; it stays drained", human.Duration(limit), d, state),
			"to keep waiting: iwx-lb drain %[1]s --wait\nto put it back in service: iwx-lb undrain %[1]s", strings.Join(append([]string{d.Node}, d.Services...), " "))
	case err != nil:
		return fault.Errorf("wait until %s is drained: %w; it stays drained", d, err)
	case last.Serves != nil:
		return fault.Hint(d.stillServes(last), "iwx-lb status\nto end the drain: iwx-lb undrain %s", d.Node)
	case last.Uncounted:
		return fault.Hint(fault.New(fault.Failed, "%s %s; it stays drained", d.Node, uncounted),
			"check that it is reachable: iwx-node show %s", d.Node)
	case last.Unasked != nil: // This is no error: a script may well have loaded a new export before it waits.
		b.Warnf("%s is idle, but may get new connections: no balancer checks its health endpoint for %s", d.Node, human.JoinAtMost(last.Unasked, 5))
		b.Hint("unless you have done so, load a new export into the balancer: iwx-lb export")
		return nil
	}
	b.Notef("%s: all connections have closed", d)
	return nil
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
