package client

import (
	"context"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/lb/pulse"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/control"
	"iwx/lib/sys/lists"
)

// SelfTests returns the conditions of the self-tests: those of all servers on the manager, and its own on a node. The
// manager has none while iwx-lb daemon does not answer, which is a condition of its own.
func SelfTests(ctx context.Context, server *local.Server) []condition.Condition {
	if server.IsManager() {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // It asks the engine too, which is slow while the pools change.
		defer cancel()
		report, _ := control.Status(ctx, server.Balance)
		return Findings(report.Findings)
	}
	if own := pulse.SavedSelfTest(server.Paths); own != nil {
		return Findings(lb.Findings([]lb.Tested{{Name: server.Identity.Name, SelfTest: own}}))
	}
	return nil
}

// SelfTestsOf returns those of the conditions of SelfTests that are about one node.
func SelfTestsOf(list []condition.Condition, node string) []condition.Condition {
	return lists.Filter(list, func(c condition.Condition) bool { return c.Node == node || c.Node == "" })
}

// Findings returns the conditions for what the self-tests show. One that all servers have names no node.
func Findings(findings []lb.Finding) (list []condition.Condition) {
	for _, f := range findings {
		c := condition.Condition{Kind: condition.KindSelfTest, Item: f.Item, Node: f.Server, Detail: f.Detail}
		switch f.Kind {
		case lb.FindFailure:
			c.State, c.Severity, c.Hint = "failed", condition.Failed, "fix the cause on {nodes}; the self-test runs again every few seconds"
			if f.Server == "" {
				c.Hint = "no server has left the pools for this; look for the cause on the manager"
			}
		case lb.FindExcused:
			c.State, c.Severity, c.Hint = "impaired", condition.Warning, "look for a site that takes too much: iwx-site top"
		case lb.FindErrors:
			c.Kind, c.State, c.Severity = condition.KindSiteErrors, "uneven", condition.Warning
			c.Hint = "see what fails there: iwx-site log " + f.Item + "\nto keep visitors away meanwhile: iwx-lb drain {node}"
		case lb.FindExtensions:
			c.Kind, c.State, c.Advice = "extensions", "differ", true
		}
		if f.Server == "" {
			c.State += " on all servers"
		}
		list = append(list, c)
	}
	return list
}
