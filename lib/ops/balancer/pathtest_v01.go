package balancer

import (
	"context"

	"iwx/lib/cluster"
	"iwx/lib/local"
)

// orderTestsV01 asks the nodes without Status.Checks through the state, and waits until those that are reachable have
// reported or ctx ends. It returns the reports by node ID.
func orderTestsV01(ctx context.Context, s *local.Server, nodes []cluster.Node, orders map[string]*cluster.PathTest) (map[string]*cluster.PathTestReport, error) {
	texts, reports := map[string]string{}, map[string]*cluster.PathTestReport{}
	for _, n := range nodes {
		if order := orders[n.ID]; order != nil && !n.Status.Checks {
			texts[n.ID] = order.String()
		}
	}
	if len(texts) == 0 {
		return reports, nil
	}
	defer s.Store.AskPathTest(context.WithoutCancel(ctx), nil) // if this fails, the orders expire
	if err := s.Store.AskPathTest(ctx, texts); err != nil {
		return reports, err
	}
	s.Poke()
	_ = s.Store.Follow(ctx, func() (bool, error) { // a report that is missing in the end is unknown, whatever the reason
		nodes, err := s.Store.Statuses(ctx)
		complete := err == nil
		for _, n := range nodes {
			if order, report := orders[n.ID], n.Status.PathTest; order != nil && report != nil && report.Nonce == order.Nonce {
				reports[n.ID] = report
			} else if texts[n.ID] != "" && n.SilentSince.IsZero() {
				complete = false
			}
		}
		return complete, nil
	})
	return reports, nil
}
