package takeover

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
	"iwx/lib/desired"
	"iwx/lib/ops/setup"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// control changes the settings of automatic failover on the manager.
type control struct {
	*setup.Host
	cluster *desired.Cluster
	nodes   []cluster.Node
	standby *cluster.Node // nil: there is none
}

func newControl(here *setup.Host) (c *control, err error) {
	if !here.IsManager() {
		return nil, fault.Hint(fault.New(fault.Failed, "this server is %s, not the manager", here.Description()), "run the command on the manager")
	}
	c = &control{Host: here}
	if here.Config, err = conf.Load(here.Ctx, here.Paths.Config); err != nil {
		return nil, err
	}
	if c.cluster, err = desired.Load(here.Ctx, here.Server); err != nil {
		return nil, err
	}
	return c, c.readNodes()
}

func (c *control) readNodes() (err error) {
	c.nodes, err = c.Store.Statuses(c.Ctx)
	if i := slices.IndexFunc(c.nodes, func(n cluster.Node) bool { return n.ID == c.cluster.Standby.Node }); i >= 0 {
		c.standby = &c.nodes[i]
	}
	return err
}

// save stores f, and has the daemon pass it on.
func (c *control) save(f state.Failover) error {
	if err := c.Store.SetFailover(context.WithoutCancel(c.Ctx), f); err != nil {
		return err
	}
	c.cluster.Failover = f
	c.Poke()
	return nil
}

// await waits up to limit until done accepts the standby's report, and returns its last one.
func (c *control) await(step string, limit time.Duration, done func(*failover.Report) bool) (last failover.Report, late bool, err error) {
	defer c.AnnounceIfSlow(step)()
	late, err = c.Wait(c.Ctx, limit, func() (bool, error) {
		if err := c.readNodes(); err != nil || c.standby.Status.Failover == nil {
			return false, err
		}
		last = *c.standby.Status.Failover
		return done(&last), nil
	})
	return last, late, err
}

// reportLimit is how long the standby may take to follow a change of its profile.
const reportLimit = 30 * time.Second

func errNoStandby() error {
	return fault.Hint(fault.New(fault.Failed, "the cluster has no standby"), "iwx-node edit NAME --standby")
}

// checkReporting fails unless a node is connected, and has reported its part in automatic failover.
func checkReporting(n *cluster.Node) error {
	switch {
	case n.QueueState() == cluster.StateUnreachable:
		return fault.Hint(fault.New(fault.Failed, "node %s is unreachable", n.Name), "on %s: iwx-cluster-setup status", n.Name)
	case n.Status.Failover == nil:
		return fault.Hint(fault.New(fault.Failed, "node %s has not reported yet", n.Name), "iwx-node show %s", n.Name)
	}
	return nil
}

// TestFence has the standby reach the manager's fence device, without using it.
func TestFence(here *setup.Host) error {
	c, err := newControl(here)
	if err != nil {
		return err
	}
	if c.standby == nil {
		return errNoStandby()
	}
	fence := c.cluster.Fence()
	if err := cmp.Or(fence.Check(), checkReporting(c.standby)); err != nil {
		return err
	}
	if err := c.testFence(); err != nil {
		return err
	}
	here.Notef("%s can reach the fence device of %s", c.standby.Name, here.Identity.Name)
	return nil
}

func (c *control) testFence() error {
	daemon := c.QueueDaemon()
	if !daemon.Runs() {
		return fault.Hint(fault.New(fault.Busy, "iwx-queued is not running"), "%s", daemon.Hint())
	}
	if pid, _ := host.ReadPID(c.DaemonLock); pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGHUP) // the commands may have just been set
	}
	f := c.cluster.Failover
	f.Test++
	if err := c.save(f); err != nil {
		return err
	}
	spec := failover.Spec{Fence: c.cluster.Fence(), Test: f.Test}
	report, late, err := c.await("test the fence", spec.Fence.Timeout+reportLimit, func(r *failover.Report) bool { return r.Tested == spec.TestID() })
	if late {
		return fault.Hint(fault.New(fault.TimedOut, "%s has not reported the result of the fence test", c.standby.Name), "on %s: iwx-cluster-setup status", c.standby.Name)
	}
	if err == nil && report.Fence.Reason != "" {
		err = fault.Errorf("on %s: %w", c.standby.Name, report.Fence.Err())
	}
	return err
}

// Arm turns automatic failover on, with the named node as the witness; "" chooses one. It checks everything first, and
// takes it back unless the standby is ready within limit. broken says whether a broken manager is replaced too; nil keeps
// the present choice.
func Arm(here *setup.Host, witness string, broken *bool, limit time.Duration) error {
	c, err := newControl(here)
	if err != nil {
		return err
	}
	if c.standby == nil {
		return errNoStandby()
	}
	node, err := c.chooseWitness(witness)
	if err != nil {
		return err
	}
	if err := c.checkServers(node); err != nil {
		return err
	}
	broken = cmp.Or(broken, new(c.cluster.Failover.Broken))
	if err := c.testFence(); err != nil {
		return err
	}
	before, armed := c.cluster.Failover, c.cluster.Failover
	armed.Broken = *broken
	if armed.PausedUntil = (time.Time{}); armed.Witness != node.ID {
		armed.Witness, armed.Secret = node.ID, rand.Text()
	}
	if err := c.save(armed); err != nil {
		return err
	}
	report, late, err := c.await("wait for corosync", limit, func(r *failover.Report) bool { return r.Decision.State == failover.Ready && r.Witness == node.Name })
	if late {
		err = fault.Hint(fault.New(fault.Failed, "nothing was changed, because failover was not ready within %s: %s", human.Duration(limit), cmp.Or(report.Decision.Reason, "the standby has not reported")), "%s", report.Decision.Hint)
	}
	if err != nil {
		return errors.Join(err, c.save(before))
	}
	here.Notef("automatic failover is armed: %s takes over %s after this manager is lost, with %s as the witness", c.standby.Name, human.Duration(c.Config.Standby.FailoverDelay), node.Name)
	if armed.Broken {
		here.Notef("it also powers this manager off and takes over if MariaDB cannot be restarted here, or writes fail or hang for a minute")
	}
	if c.Config.Standby.FailoverDelay >= time.Minute {
		here.Notef("to be back within about half a minute: iwx-cluster-setup config set standby.failover_delay=15s")
		here.Notef("with that delay, a manager that is rebooting after a crash is powered off and replaced")
	}
	if spec := c.Config.Alert; len(spec.Mail) == 0 && spec.Command == "" {
		here.Warnf("nobody would be notified of a failover: neither alert.mail nor alert.command is set in %s", c.Paths.Config)
	}
	return nil
}

// chooseWitness returns the node with a name. For "", that is the present witness, or else the first other node.
func (c *control) chooseWitness(name string) (*cluster.Node, error) {
	var chosen *cluster.Node
	for i := range c.nodes {
		switch n := &c.nodes[i]; {
		case n.Name == name && n == c.standby:
			return nil, fault.Hint(fault.New(fault.Failed, "%s is the standby, so it cannot be the witness", name), "choose another node: iwx-node list")
		case n.Name == name, name == "" && n != c.standby && (chosen == nil || n.ID == c.cluster.Failover.Witness):
			chosen = n
		}
	}
	switch {
	case chosen != nil:
		return chosen, nil
	case name != "":
		return nil, fault.Hint(fault.New(fault.Failed, "no such node %q", name), "iwx-node list")
	}
	return nil, fault.Hint(fault.New(fault.Failed, "there is no witness: automatic failover needs a third server"), "add a node: iwx-node add NAME")
}

// checkServers returns everything that the three servers lack, as one error.
func (c *control) checkServers(witness *cluster.Node) error {
	var reasons []error
	hints := ""
	add := func(server string, err error) {
		if err == nil {
			return
		}
		prefix := ""
		if server != "" {
			prefix = "on " + server + ": "
		}
		reasons = append(reasons, errors.New(prefix+fault.Message(err)))
		if hint := fault.HintOf(err); hint != "" {
			hints += prefix + hint + "\n"
		}
	}
	fence := c.cluster.Fence()
	add("", fence.Check())
	add(c.Identity.Name, failover.Corosync{Root: c.Root}.Usable())
	for _, n := range []*cluster.Node{c.standby, witness} {
		if err := checkReporting(n); err != nil {
			add("", err)
			continue
		}
		add(n.Name, n.Status.Failover.Corosync.Err())
		if n.Address.Is4() != fence.Target.Address.Is4() {
			add("", fmt.Errorf("corosync cannot mix IPv4 and IPv6: %s has the address %s", n.Name, n.Address))
		}
	}
	add("", c.checkMirror())
	if m := c.standby.Status.Mirror; m != nil {
		for _, lack := range m.Lacks {
			if !lack.Tolerable {
				add(c.standby.Name, failover.Problem{Reason: lack.Name + ": " + lack.Detail, Hint: lack.Hint}.Err())
			}
		}
	}
	return fault.Hint(fault.WithCode(errors.Join(reasons...), fault.Failed), "%s", hints)
}

// checkMirror fails unless the standby reports a current mirror and replica.
func (c *control) checkMirror() error {
	what := ""
	switch m := c.standby.Status.Mirror; {
	case m == nil || m.LastFullCopy == 0 || m.IsOld(c.Now()):
		what = "mirror"
	case m.Replica != nil && (m.Replica.Current == 0 || m.Replica.Error != ""):
		what = "database replica"
	default:
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the standby's %s is not up to date", what), "iwx-node show %s", c.standby.Name)
}

// Disarm turns automatic failover off. The servers stop corosync and restore its configuration.
func Disarm(here *setup.Host) error {
	c, err := newControl(here)
	if err != nil {
		return err
	}
	if c.cluster.Failover.Witness == "" {
		here.Notef("automatic failover is not armed; nothing changed")
		return nil
	}
	if err := c.change(state.Failover{Test: c.cluster.Failover.Test}, func(r *failover.Report) bool { return r.Decision.State == "" }); err != nil {
		return err
	}
	here.Notef("automatic failover is off")
	return nil
}

// change stores f, and fails unless the standby confirms it.
func (c *control) change(f state.Failover, confirmed func(*failover.Report) bool) error {
	if err := c.save(f); err != nil || c.standby == nil {
		return err
	}
	_, late, err := c.await("wait for the standby", reportLimit, confirmed)
	if late {
		return fault.Hint(fault.New(fault.TimedOut, "%s has not confirmed the change; it will take effect there when the node reconnects", c.standby.Name), "on %s: iwx-cluster-setup status", c.standby.Name)
	}
	return err
}

// Pause suspends automatic failover for a time; 0 resumes it. On the standby, it is a pause of that server's own,
// for when the manager is already down.
func Pause(here *setup.Host, length time.Duration) error {
	var until time.Time
	if length > 0 {
		until = here.Now().Add(length).Truncate(time.Second)
	}
	pause := pauseOnManager
	if !here.IsManager() && !atomicfile.IsMissing(here.StandbyKey) {
		pause = pauseOnStandby
	}
	if err := pause(here, until); err != nil {
		return err
	}
	if until.IsZero() {
		here.Notef("the pause that was set on this server has been lifted")
	} else {
		here.Notef("automatic failover is paused until %s; to resume earlier, on this server: iwx-standby failover resume", stamp(until))
	}
	return nil
}

func errNotArmed() error {
	return fault.Hint(fault.New(fault.Failed, "automatic failover is not armed"), "on the manager: iwx-standby failover arm")
}

func pauseOnManager(here *setup.Host, until time.Time) error {
	c, err := newControl(here)
	if err != nil {
		return err
	}
	f := c.cluster.Failover
	if f.PausedUntil = until; f.Witness == "" {
		return errNotArmed()
	}
	return c.change(f, func(r *failover.Report) bool { return r.PausedUntil.Equal(until) })
}

func pauseOnStandby(here *setup.Host, until time.Time) error {
	saved, err := here.Store.Profile().Load(here.Ctx)
	if err != nil {
		return err
	}
	if spec := failover.Of(saved.Desired.Items); !spec.Armed() || standby.Of(saved.Desired.Items) == nil {
		return errNotArmed()
	}
	if until.IsZero() {
		return atomicfile.Remove(failover.PauseFile(here.Run))
	}
	return atomicfile.Write(failover.PauseFile(here.Run), []byte(stamp(until)), 0o600)
}

// Override lets a manager serve that is waiting for the standby or the witness after a boot.
func Override(here *setup.Host) error {
	if err := cmp.Or(here.CheckManager("only the manager waits at boot"), here.CheckFence(here.Ctx)); err != nil {
		return err
	}
	if here.IsCleared() {
		here.Notef("this manager is not waiting; nothing changed")
		return nil
	}
	here.Warnf("this manager now serves without asking its peers; if the standby has taken over, database writes made here will be lost")
	return here.Clear()
}
