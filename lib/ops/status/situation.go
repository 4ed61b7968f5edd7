package status

import (
	"context"
	"slices"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/ops/node/maintenance"
)

// clusterWatch inspects the cluster for the manager's alerts, and remembers what it needs from one round to the next.
type clusterWatch struct {
	server  *local.Server
	members func() []cluster.Registration

	database replication.Watch
	problems map[string][]condition.Condition // what each check found when it last worked, by its name
}

// situation returns the conditions that the manager sends alerts for, and the facts that give them their meaning.
// Those only choose the words, so one that cannot be read holds nothing up.
func (w *clusterWatch) situation(ctx context.Context) (*alert.Situation, error) {
	s := w.server
	status, err := inspect(ctx, s.Latest(), &w.database)
	if err != nil {
		return nil, err
	}
	situation := &alert.Situation{Manager: s.Identity.Name}
	situation.Conditions = slices.DeleteFunc(w.withUnchecked(status), maintenance.Read(s.Paths).Explains)
	if outage := status.outage; outage != nil {
		sites, err := database.Sites(ctx, s.Store)
		situation.Database = alert.Database{Used: len(sites) > 0 || err != nil, Down: outage.Down, Restarting: outage.Restarting}
	}

	balancing, _ := s.Store.Balancing(ctx)
	standby, _ := s.Store.Standby(ctx)
	armed, _ := s.Store.Failover(ctx)
	situation.ReplacesBroken = armed.Broken
	for _, n := range w.members() {
		if slices.ContainsFunc(balancing.Drains, func(d lb.Drain) bool { return d.Server == n.ID && d.Service == "" }) {
			situation.Drained = append(situation.Drained, n.Name)
		}
		if n.ID == standby.Node {
			situation.Standby = n.Name
		}
	}
	return situation, nil
}

// withUnchecked returns the conditions of a status, and the problems that its failed checks found before. Nobody knows
// that those are over, so no alert may say so.
func (w *clusterWatch) withUnchecked(status *Status) []condition.Condition {
	if w.problems == nil {
		w.problems = map[string][]condition.Condition{}
	}
	list := status.All()
	for name, found := range status.found {
		if !slices.Contains(status.failedChecks, name) {
			w.problems[name] = condition.NeedingAttention(found)
		}
	}
	for _, name := range status.failedChecks {
		for _, earlier := range w.problems[name] {
			isSame := func(c condition.Condition) bool {
				return c.Kind == earlier.Kind && c.Item == earlier.Item && c.Node == earlier.Node
			}
			if !slices.ContainsFunc(status.found[name], isSame) {
				list = append(list, earlier)
			}
		}
	}
	return list
}
