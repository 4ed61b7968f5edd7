package maintenance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/queue"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// handOver has the standby take over from this manager, which is shutting down. If that succeeds, the daemon ends, and
// ctx with it. The plan stays on this server in any case, because only the next boot can tell for sure whether the
// standby has taken over.
func (g *Guard) handOver(ctx context.Context) error {
	s := g.Server
	facts := shutdownFacts{Problem: g.state.Problem, Switching: g.Switching(), Plan: Read(s.Paths)}
	nodes, err := nodestatus.Collect(ctx, s)
	if err != nil {
		return err
	}
	facts.Standby, facts.Drained, err = findStandby(ctx, s, nodes)
	if err != nil {
		return err
	}
	switch action, reason := decideShutdown(facts); action {
	case goDown:
		return errors.New(reason)
	case letFinish:
		err = g.awaitSwitchover(ctx)
	case switchOver:
		err = g.switchOver(ctx, facts.Standby)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fault.New(fault.TimedOut, "it has not finished after %s", human.Duration(handoverLimit))
	}
	return err
}

// findStandby returns the standby among the nodes, or nil, and whether an administrator has drained it entirely.
func findStandby(ctx context.Context, s *local.Server, nodes []nodestatus.Row) (standby *nodestatus.Row, drained bool, err error) {
	chosen, err := s.Store.Standby(ctx)
	if err != nil {
		return nil, false, err
	}
	setup, err := s.Store.Balancing(ctx)
	if err != nil {
		return nil, false, err
	}
	drained = slices.ContainsFunc(setup.Drains, func(d lb.Drain) bool {
		return d.Server == chosen.Node && d.Service == "" && d.Entry == 0
	})
	return lists.Find(nodes, func(r nodestatus.Row) bool { return r.ID == chosen.Node }), drained, nil
}

// awaitSwitchover waits for a switchover that something else has started.
func (g *Guard) awaitSwitchover(ctx context.Context) error {
	g.Log.Info("delaying the shutdown until the current switchover has ended")
	return wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		plan := Read(g.Server.Paths)
		return !g.Switching() && (plan.Current() == "" || plan.Successor == ""), nil
	})
}

// switchOver passes a plan to the standby, and waits until ctx ends or there is no point in waiting.
func (g *Guard) switchOver(ctx context.Context, standby *nodestatus.Row) error {
	s := g.Server
	lock, err := flock.File(lockFile(s.Paths), flock.Lock)
	if err != nil {
		return err
	}
	defer lock.Close()
	plan := &Plan{
		Servers: []string{s.Identity.Name}, Timeout: handoverLimit, Operator: "shutdown of " + s.Identity.Name,
		AtShutdown: true, SuccessorBoot: standby.Status.Reboot.Boot,
	}
	r := &runner{Plan: plan, Server: s}
	op, err := r.pass(ctx, standby)
	if err != nil {
		return err
	}
	waited := wait.Stopwatch()
	var silent func() time.Duration // A firewall may hide the standby, so this starts with its first answer.
	return wait.Until(ctx, wait.Every(500*time.Millisecond), func() (bool, error) {
		if kernelAnswers(ctx, s.Identity.Address, netip.AddrPortFrom(standby.Address, s.Identity.Manager.Port())) {
			silent = wait.Stopwatch()
		}
		now, err := g.progressOf(ctx, standby.ID, op)
		if err != nil { // That is no reason to cut a switchover short.
			g.Log.Warn("cannot read the standby's report", "error", err)
			return false, nil
		}
		now.Waited = waited()
		if silent != nil {
			now.Silent = silent()
		}
		if why := whyGiveUp(now); why != "" {
			return true, fmt.Errorf("the standby %s %s", standby.Name, why)
		}
		return false, nil
	})
}

// progressOf reads what the standby has reported since it was sent the entry op.
func (g *Guard) progressOf(ctx context.Context, id string, op queue.OpID) (progress, error) {
	now := progress{Switching: g.Switching()}
	nodes, err := g.Server.Store.Statuses(ctx)
	for i := range nodes {
		if status := &nodes[i].Status; nodes[i].ID == id && status.Reboot != nil {
			now.Report, now.Accepted = *status.Reboot, status.Done >= op.Seq
		}
	}
	return now, err
}

// kernelAnswers reports whether a server accepts or refuses a connection, which it does even while its daemon is
// stopped. It connects from this server's own address, because a switchover drops packets for the quorum IP.
func kernelAnswers(ctx context.Context, from netip.Addr, to netip.AddrPort) bool {
	dialer := net.Dialer{Timeout: 2 * time.Second, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	conn, err := dialer.DialContext(ctx, "tcp", to.String())
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	conn.Close()
	return true
}

// ShutdownConditions reports why the manager would not hand over at its shutdown, although the setting asks for that. A
// standby that is only not ready has conditions of its own.
func ShutdownConditions(ctx context.Context, s *local.Server, config *conf.Config, nodes []nodestatus.Row) ([]condition.Condition, error) {
	if !handsOver(config) {
		return nil, nil
	}
	standby, _, err := findStandby(ctx, s, nodes)
	if err != nil {
		return nil, err
	}
	c := condition.Condition{Kind: condition.KindReboot, State: "would not hand over"}
	switch guard := readGuard(s.Paths); {
	case guard.Problem != "":
		c.Severity, c.Detail, c.Hint = condition.Warning, guard.Problem, guard.Hint
	case standby == nil:
		c.Advice, c.Detail = true, "there is no standby"
	default:
		return nil, nil
	}
	return []condition.Condition{c}, nil
}
