package status

import (
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// addFailover adds the condition of automatic failover, which is shown even if all is well.
func (r *inspection) addFailover(d failover.Decision) {
	c := condition.Condition{Kind: condition.KindFailover, State: string(d.State), Detail: d.Reason, Hint: d.Hint, Severity: condition.Warning}
	switch d.State {
	case failover.Ready, failover.Paused:
		c.Severity, c.Advice = condition.OK, true
	case failover.Refused:
		c.Severity = condition.Failed
	}
	r.Own = append(r.Own, c)
}

// reportFailover says on the manager whether an armed failover would work now.
func (r *inspection) reportFailover() error {
	rows := r.Nodes
	if d := failover.ReadSaved(r.Run).Decision; d.State != "" && !r.IsCleared() {
		r.add(condition.KindManager, string(d.State), condition.Failed, d.Reason, d.Hint)
		return nil
	}
	f, err := r.Store.Failover(r.Ctx)
	if err != nil || f.Witness == "" {
		return err
	}
	if successor, err := r.Store.Successor(r.Ctx); err != nil || successor != nil && !successor.Switching() {
		return err // the standby's last report is from before it took over
	}
	saved, err := r.Store.Standby(r.Ctx)
	if err != nil {
		return err
	}
	find := func(id string) int {
		return slices.IndexFunc(rows, func(n nodestatus.Row) bool { return n.ID == id && n.Membership == cluster.Member })
	}
	d := failover.Decision{State: failover.NotReady}
	switch i := find(saved.Node); {
	case i < 0:
		d.Reason, d.Hint = "the cluster has no standby", "on the replaced manager: iwx-standby rejoin\nor choose a node: iwx-node edit NAME --standby"
	case find(f.Witness) < 0 || f.Witness == saved.Node:
		d.Reason, d.Hint = "the witness has left, or is the standby now", "choose another: iwx-standby failover arm"
	case wait.Left(f.PausedUntil, failover.MaxPause, r.Now()) > 0:
		d.State, d.Reason = failover.Paused, "until "+f.PausedUntil.UTC().Format(time.RFC3339)
	case rows[i].QueueState() == cluster.StateUnreachable:
		d.Reason, d.Hint = "the standby is unreachable", "on "+rows[i].Name+": iwx-cluster-setup status"
	case rows[i].Status.Failover == nil || rows[i].Status.Failover.Decision.State == "":
		d.Reason, d.Hint = "the standby has not reported yet", "iwx-node show "+rows[i].Name
	default:
		if d = rows[i].Status.Failover.Decision; f.Broken && d.State == failover.Ready {
			d.Reason += "; it would also replace a broken manager"
		}
		d.Hint = condition.Condition{Hint: d.Hint}.ReportedBy(rows[i].Name).Here().Hint
	}
	r.addFailover(d)
	return nil
}

// reportStandby adds what only the standby can say: the state of automatic failover, and how to replace a silent manager.
func (r *inspection) reportStandby() {
	if atomicfile.IsMissing(r.StandbyKey) {
		return
	}
	for i := range r.Own {
		if c := &r.Own[i]; c.Kind == condition.KindManager && c.State == "does not answer" {
			c.Hint += "\nif the manager is lost, take over here: iwx-standby promote"
		}
	}
	if d := failover.ReadSaved(r.Run).Decision; d.State != "" && r.QueueDaemon().Runs() {
		r.addFailover(d)
	}
}
