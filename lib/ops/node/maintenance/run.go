package maintenance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// runner carries out a plan. It closes the state while other tools replace that.
type runner struct {
	*Plan
	*local.Server
	open func() (*local.Server, error)
	log  io.Writer
}

// Run works through the plan of the server s, whose state open opens. It stores an error in the plan. If it is
// interrupted, the next call continues. The output of this server's package manager goes to log, which must be
// a file to get the rest of an installation that outlasts the run.
func Run(ctx context.Context, s *local.Server, open func() (*local.Server, error), log io.Writer) error {
	lock, err := flock.File(lockFile(s.Paths), flock.Lock)
	if err != nil {
		return err
	}
	defer lock.Close()
	r := &runner{Read(s.Paths), s, open, log}
	if r.Current() == "" {
		return nil
	}
	if r.AtShutdown {
		return r.runAtShutdown(ctx)
	}
	err = r.run(ctx)
	switch {
	case err == nil && r.Upgrade && r.Successor == "":
		err := r.write(s.Paths)
		_ = wait.Sleep(ctx, time.Second) // Follow prints the last results.
		return cmp.Or(err, atomicfile.Remove(file(s.Paths)))
	case err == nil:
		return atomicfile.Remove(file(s.Paths))
	case ctx.Err() != nil:
		return nil
	}
	r.Error = oneLine(err)
	r.Plan.Hint = fmt.Sprintf("%s\nonce that is fixed: %s\nto dismiss this: iwx-node %s --cancel", fault.HintOf(err), r.again(), r.verb())
	s.Warnf("%s", r.Error)
	return r.write(s.Paths)
}

func oneLine(err error) string { return strings.ReplaceAll(fault.Message(err), "\n", "; ") }

func (r *runner) run(ctx context.Context) error {
	if err := r.reopen(); err != nil {
		return err
	}
	if r.Successor == r.Identity.Name {
		if err := r.standbyTool(ctx, "promote"); err != nil {
			return err
		}
		r.Successor = ""
	}
	if err := r.upgradeIwx(ctx); err != nil {
		return err
	}
	for ; len(r.Servers) > 0; r.Servers, r.Boot = r.Servers[1:], "" {
		if slices.Contains(r.Idle, r.Current()) {
			continue
		}
		if r.Current() == r.Identity.Name && !r.InPlace {
			return r.handOver(ctx)
		}
		if err := r.turn(ctx, r.Current()); err != nil {
			return err
		}
	}
	return nil
}

func (r *runner) reopen() error {
	s, err := r.open()
	if err == nil {
		r.Server = s
	}
	return err
}

func (r *runner) closeState() {
	if r.Store != nil {
		r.Store.Close()
	}
}

// step announces what comes next, and saves the plan.
func (r *runner) step(text string) error {
	if text = r.Current() + ": " + text; text != r.Step {
		r.Step = text
		r.Notef("%s", text)
	}
	return r.write(r.Paths)
}

// await repeats check until it passes, and returns its last error after the timeout.
func (r *runner) await(ctx context.Context, step string, check func(*view) error) (v *view, err error) {
	if err := r.step(step); err != nil {
		return nil, err
	}
	for took := wait.Stopwatch(); ; {
		if v, err = look(ctx, r.Server); err == nil {
			v.upgrade = r.Upgrade
			err = check(v)
		}
		if err == nil {
			return v, nil
		}
		if took() > r.Timeout || wait.Sleep(ctx, 2*time.Second) != nil {
			return nil, fmt.Errorf("%s: gave up after %s: %w", r.Step, human.Duration(r.Timeout), err)
		}
	}
}

// turn takes a server out of service, reboots or upgrades it, and puts it back. That is only this server with InPlace.
func (r *runner) turn(ctx context.Context, name string) error {
	v, err := r.await(ctx, "checking the cluster", func(v *view) error {
		v.repairs = r.Upgrade
		switch boot := v.boot(name); {
		case boot == "":
			return fault.Hint(fault.New(fault.Failed, "it has not joined"), "on %s: iwx-standby rejoin", name)
		case r.Boot != "" && r.Boot != boot: // An interrupted run has rebooted it.
			return nil
		case name == r.Identity.Name:
			return v.healthy(name)
		}
		return cmp.Or(v.healthy(name), v.canSpare(name))
	})
	if err != nil {
		return err
	}
	if err := r.drain(ctx, v, name); err != nil {
		return err
	}
	reboot := !r.Upgrade || r.Boot != ""
	if !reboot {
		if reboot, err = r.upgrade(ctx, v, name); err != nil {
			return err
		}
	}
	if reboot {
		if err := r.reboot(ctx, v, name); err != nil {
			return err
		}
	}
	if v, err = r.await(ctx, "waiting until it is healthy", func(v *view) error { return v.healthy(name) }); err != nil {
		return err
	}
	return v.Change(ctx, func(setup *lb.Setup) error {
		setup.Drains = slices.DeleteFunc(slices.Clone(setup.Drains), func(d lb.Drain) bool { return v.Name(d.Server) == name && d.Who == lb.RebootDrainer })
		return nil
	})
}

// reboot reboots a server, and waits until it is back. For this server, the next call of Run sees that.
func (r *runner) reboot(ctx context.Context, v *view, name string) error {
	if r.Sandboxed() { // The script would act on the real machine.
		return errNoSystemd()
	}
	r.Boot = cmp.Or(r.Boot, v.boot(name))
	if err := r.step("rebooting"); err != nil {
		return err
	}
	// The entry ends before the shutdown begins, and does nothing if it is replayed after the reboot, or too late.
	script := fmt.Sprintf(`test "$(cat %s)" != "$0" -o "$(date +%%s)" -gt %d || `, bootID, r.Now().Add(r.Timeout).Unix()) +
		"systemd-run --on-active=2 --timer-property=AccuracySec=1 systemctl reboot"
	var err error
	if node := v.node(name); node != nil {
		_, err = r.enqueue(ctx, node, queue.Command{Argv: []string{"sh", "-c", script, r.Boot}, Timeout: r.Timeout})
	} else {
		_, err = command.Output(ctx, "sh", "-c", script, r.Boot)
	}
	if err != nil {
		return err
	}
	_, err = r.await(ctx, "rebooting", func(v *view) error {
		if boot := v.boot(name); boot == "" || boot == r.Boot {
			return fault.Hint(fault.New(fault.Failed, "it has not come back, and stays drained"), "check its console, and: iwx-node show %s", name)
		}
		return nil
	})
	return err
}

// drain gives open connections standby.drain_timeout to end. Mail clients would stay all day. It leaves a server in
// service that is the last one of a service.
func (r *runner) drain(ctx context.Context, v *view, name string) error {
	if v.canSpare(name) != nil {
		return nil
	}
	drain := client.Drain{Node: name}
	v.Operator = func() string { return lb.RebootDrainer }
	if err := r.step("draining"); err != nil {
		return err
	}
	if err := drain.Begin(ctx, v.Balancing); err != nil || v.services == nil {
		return err
	}
	if err := v.AwaitEngine(ctx); err != nil {
		return err
	}
	err := drain.Wait(ctx, v.Balancing, v.Setup.DrainNotice()+r.Config.Standby.DrainTimeout)
	if fault.CodeOf(err) == fault.TimedOut || errors.Is(err, client.ErrLastServer) {
		return nil
	}
	return err
}

func (r *runner) enqueue(ctx context.Context, node *nodestatus.Row, entry queue.Command) (queue.OpID, error) {
	entry.Umask, entry.Rerun, entry.QueuedAt, entry.QueuedBy = 0o022, true, r.Now(), r.Plan.Operator
	body, err := entry.Encode()
	if err != nil {
		return queue.OpID{}, err
	}
	defer r.Poke()
	return r.Store.Append(ctx, state.Draft{Kind: queue.KindCommand, Targets: queue.Nodes(node.ID), Body: body})
}

// handOver passes the plan to the standby, and rejoins once that has taken over.
func (r *runner) handOver(ctx context.Context) error {
	if r.Sandboxed() {
		return errNoSystemd()
	}
	var op queue.OpID
	if r.Successor == "" {
		v, err := r.await(ctx, "checking the cluster", func(v *view) error { return cmp.Or(v.canSwitch(), v.healthy()) })
		if err != nil {
			return err
		}
		op, err = r.pass(ctx, v.node(v.standby))
		if err != nil {
			return err
		}
	}
	took := wait.Stopwatch()
	err := wait.Until(ctx, wait.Every(2*time.Second), func() (bool, error) {
		if took() > r.Timeout {
			return false, fault.New(fault.Failed, "the switchover has not finished after %s", human.Duration(r.Timeout))
		}
		if successor, err := r.Store.Successor(ctx); err != nil || successor != nil || !r.IsManager() {
			released := !r.IsManager() || !successor.Switching() && !r.QueueDaemon().Runs()
			return released && r.standbyCommand(ctx, "rejoin", "--dry-run").Run() == nil, err
		}
		nodes, err := r.Store.Statuses(ctx)
		for i := range nodes {
			switch s := &nodes[i].Status; {
			case nodes[i].Name != r.Successor || s.Done < op.Seq || s.Reboot == nil:
			case s.Reboot.Failed != "":
				err = fault.New(fault.Failed, "on %s: %s", r.Successor, s.Reboot.Failed)
			case s.Reboot.Promoting && nodes[i].QueueState() != cluster.StateUnreachable:
				took = wait.Stopwatch() // Its scan of the files may take hours.
			}
		}
		return false, err
	})
	if err != nil {
		return fault.Hint(err, "on %s: journalctl -u iwx-reboot", r.Successor)
	}
	return r.rejoin(ctx, took)
}

// pass saves the plan with the standby as the successor, and queues the entry with which that accepts it.
func (r *runner) pass(ctx context.Context, standby *nodestatus.Row) (queue.OpID, error) {
	r.Successor, r.Passed = standby.Name, r.Now()
	if err := r.step("switching over to " + r.Successor); err != nil {
		return queue.OpID{}, err
	}
	text, _ := json.Marshal(r.Plan)
	return r.enqueue(ctx, standby, queue.Command{Argv: []string{"iwx-node", "reboot", "--accept"}, Stdin: text, Timeout: r.Timeout})
}

// rejoin makes this former manager the standby. It tries until took exceeds the timeout, because the new manager admits
// nobody until it has heard from the other nodes.
func (r *runner) rejoin(ctx context.Context, took func() time.Duration) error {
	for {
		if err := r.standbyTool(ctx, "rejoin"); err == nil || took() > r.Timeout || wait.Sleep(ctx, 10*time.Second) != nil {
			return err
		}
	}
}

func (r *runner) standbyCommand(ctx context.Context, args ...string) *exec.Cmd {
	return command.Tool(ctx, r.Root, "iwx-standby", args...)
}

// standbyTool runs a verb of iwx-standby that changes this server's role.
func (r *runner) standbyTool(ctx context.Context, verb string, flags ...string) error {
	here := r.Current() // Only a former manager can be without an identity, in the middle of its rejoin.
	if r.Identity != nil {
		here = r.Identity.Name
	}
	if err := r.step("running iwx-standby " + verb + " on " + here); err != nil {
		return err
	}
	r.closeState()
	out, err := command.Messages(r.standbyCommand(ctx, append([]string{verb}, flags...)...))
	for line := range strings.Lines(out) {
		if r.Notef("%s", strings.TrimSpace(line)); err != nil && strings.HasPrefix(line, "iwx-standby: ") {
			err = errors.New(strings.TrimSpace(line))
		}
	}
	if err != nil {
		return fault.Hint(err, "on %s: iwx-standby %s", here, verb)
	}
	return r.reopen()
}
