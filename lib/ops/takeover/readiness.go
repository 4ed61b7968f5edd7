package takeover

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/status"
	"iwx/lib/sys/fault"
)

// Readiness returns the standby's name and the conditions that decide whether it could take over. The manager goes by
// the standby's last report, and the standby by its own copies. Other nodes cannot tell.
func Readiness(ctx context.Context, server *local.Server) (name string, list []condition.Condition, err error) {
	status, err := status.Inspect(ctx, server)
	if err != nil {
		return "", nil, err
	}
	if server.IsManager() {
		name, list, err = reportedCopies(ctx, server, status.Nodes)
	} else {
		name, list, err = ownCopies(ctx, server)
	}
	for _, c := range status.Own {
		relevant := slices.Contains([]string{condition.KindDaemon, condition.KindManager, condition.KindQueue}, c.Kind)
		if c.Kind == condition.KindFailover || relevant && c.Severity != condition.OK {
			list = append(list, c)
		}
	}
	for i := range list {
		if c := &list[i]; c.Temporary && (c.Kind == condition.KindMirror || c.Kind == condition.KindReplica) {
			c.Severity = max(c.Severity, condition.Warning) // An unfinished copy is not a fault, but it is of no use yet.
		}
	}
	return name, list, err
}

func reportedCopies(ctx context.Context, server *local.Server, nodes []nodestatus.Row) (string, []condition.Condition, error) {
	chosen, err := server.Store.Standby(ctx)
	i := slices.IndexFunc(nodes, func(r nodestatus.Row) bool { return r.ID == chosen.Node })
	if i < 0 {
		none := condition.Condition{Kind: condition.KindStandby, State: "none", Severity: condition.Warning, Hint: "iwx-node edit NAME --standby"}
		return "", []condition.Condition{none}, err
	}
	list := slices.DeleteFunc(nodes[i].Conditions, func(c condition.Condition) bool {
		return c.Severity == condition.OK && c.Kind != condition.KindMirror && c.Kind != condition.KindReplica
	})
	if nodes[i].Status.Mirror == nil {
		list = append(list, condition.Condition{Kind: condition.KindMirror, Node: nodes[i].Name, State: "starting", Temporary: true})
	}
	return nodes[i].Name, list, err
}

func ownCopies(ctx context.Context, server *local.Server) (string, []condition.Condition, error) {
	saved, err := server.Store.Profile().Load(ctx)
	if err != nil {
		return "", nil, err
	}
	spec := standby.Of(saved.Desired.Items)
	if spec == nil {
		return "", nil, server.CheckManager("only the manager and the standby know the standby's state")
	}
	mirror, err := standby.ReadState(filepath.Join("/", server.Root, spec.Directory))
	if err != nil {
		return "", nil, err
	}
	now := server.Now()
	status := &cluster.MirrorStatus{
		LastFullCopy: max(0, mirror.AsOf().UnixMilli()), Interval: mirror.Interval(spec.Interval).Milliseconds(), Lacks: mirror.Lacks,
		Continuous: mirror.Continuous(),
	}
	for _, share := range spec.Shares {
		status.Missed = cmp.Or(status.Missed, mirror.Shares[share].Missed)
	}
	if mirror.Databases {
		status.Replica = &cluster.ReplicaStatus{Current: max(0, mirror.Replica.UnixMilli())}
		if err := CheckReplicaFit(ctx, server, *spec, true, now, now); err != nil {
			status.Replica.Error, status.Replica.Hint = fault.Message(err), fault.HintOf(err)
		}
	}
	list := nodestatus.Standby(status, now)
	for i := range list {
		list[i].Node = server.Identity.Name
	}
	return server.Identity.Name, list, nil
}
