// Package sitecheck implements iwx-site check. It asks all servers about their sites, and compares the answers with
// what they should have. It changes nothing.
package sitecheck

import (
	"context"
	"fmt"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Answer is a server's report about its sites.
type Answer struct {
	Server          string
	Node            *cluster.Node         // nil for this server
	Report          *site.Report          // nil if there is no present one
	Warnings        []condition.Condition // that came with the report
	ServerCondition *condition.Condition  // of the whole server; nil if that is ok

	settings []condition.Condition // of what only the manager knows, see AddSettings
}

// stateBehind is the state of a node that has not yet run the last entry about sites.
const stateBehind = "behind"

// Conditions returns the conditions of the server's sites, and first that of the whole server if it is not
// ok. If the node is behind in the queue, its faults get the state "behind" too: they may go away by
// themselves.
func (a *Answer) Conditions(onManager bool) []condition.Condition {
	list := nodestatus.Sites(a.Report, onManager)
	if warnings := condition.NeedingAttention(a.Warnings); len(warnings) > 0 {
		list = slices.DeleteFunc(list, func(c condition.Condition) bool { return c.Severity == condition.OK })
		list = append(list, warnings...)
	}
	if a.ServerCondition != nil {
		list = slices.DeleteFunc(list, func(c condition.Condition) bool { return c.Severity == condition.OK })
		for i := range list {
			if a.ServerCondition.State == stateBehind {
				list[i].State, list[i].Severity, list[i].Hint = stateBehind, a.ServerCondition.Severity, a.ServerCondition.Hint
			}
		}
		list = slices.Insert(list, 0, *a.ServerCondition)
	}
	list = append(list, a.settings...)
	if list == nil {
		list = []condition.Condition{{Kind: condition.KindSites, State: "ok"}}
	}
	for i := range list {
		list[i].Node = a.Server
	}
	return list
}

// WhyOutdated says why the server does not have these sites as the manager has stored them, or returns "". skipped is true if
// it has passed over an entry about them; only a report that matches the manager's then shows that it was repaired.
func (a *Answer) WhyOutdated(domains map[string]bool, skipped bool) string {
	switch r := a.Report; {
	case skipped && (a.ServerCondition != nil || r.Error != ""):
		return "it has not run the last change"
	case r == nil: // It has run the change, which is all that it can say now.
	case r.ReloadFailed:
		return "its web server could not be reloaded"
	default:
		if d := lists.Find(r.Drifts, func(d site.Drift) bool { return domains[d.Domain] && !d.NotFixedBySync }); d != nil {
			return d.Domain + ": " + d.Description
		}
	}
	return ""
}

// Servers are servers to ask: nodes, and the manager itself.
type Servers struct {
	Manager bool
	Nodes   []cluster.Node
}

// IDs returns the ids of the nodes.
func (s *Servers) IDs() []string {
	return lists.Map(s.Nodes, func(n cluster.Node) string { return n.ID })
}

// Named returns the manager and the nodes that have these names; without names, all. It fails for an unknown
// name.
func Named(ctx context.Context, m *local.Server, names []string) (*Servers, error) {
	nodes, err := m.Store.Statuses(ctx)
	if err != nil || len(names) == 0 {
		return &Servers{Manager: true, Nodes: nodes}, err
	}
	known := []string{m.Identity.Name}
	for i := range nodes {
		known = append(known, nodes[i].Name)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			const most = 12
			return nil, fault.Hint(fault.New(fault.Usage, "no such server %q", name), "servers: %s", human.JoinAtMost(known, most))
		}
	}
	nodes = slices.DeleteFunc(nodes, func(n cluster.Node) bool { return !slices.Contains(names, n.Name) })
	return &Servers{Manager: slices.Contains(names, m.Identity.Name), Nodes: nodes}, nil
}

// survey has the values with which the reports of nodes are compared.
type survey struct {
	number  uint64 // of the request to check
	last    uint64 // the last entry of the queue about sites
	digest  string // of the sites that a node should have; "" while they are being changed
	access  string // their site.AccessDigest; "" if it makes no difference
	timeout time.Duration
	now     time.Time
}

// expected returns the last entry of the queue about the sites, and the digests of what nodes that
// have run it should have.
func expected(rows []state.SiteRow) (last uint64, digest, access string) {
	specs := make([]site.Spec, len(rows))
	for i := range rows {
		specs[i], last = rows[i].Spec, max(last, rows[i].Seq)
	}
	return last, site.Digest(specs), site.AccessDigest(specs)
}

// Ask has servers check their sites, all at once, and returns their answers, the manager's first.
// It waits no longer than the timeout for nodes that do not answer.
func Ask(ctx context.Context, server *local.Server, targets *Servers, timeout time.Duration) (list []Answer, err error) {
	s := survey{timeout: timeout}
	before, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	var nodes []cluster.Node
	nodes, s.number, err = await.Reports(ctx, server, targets.IDs(), timeout, func() {
		if targets.Manager {
			inspector := &drift.Inspector{Server: server, Now: server.Now, Wait: timeout}
			report, warnings := inspector.Inspect(ctx)
			list = append(list, Answer{Server: server.Identity.Name, Report: report, Warnings: warnings})
		}
	})
	if err != nil {
		return nil, err
	}

	// If the sites have changed meanwhile, the digests cannot be compared.
	after, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	_, digest, access := expected(before)
	if s.last, s.digest, s.access = expected(after); s.digest != digest || s.access != access {
		s.digest = ""
	}
	if server.Config.Database.Server == "" && !slices.ContainsFunc(after, func(row state.SiteRow) bool { return row.Password != "" }) {
		s.access = ""
	}
	s.now = server.Now()
	for i := range nodes {
		list = append(list, s.judge(&nodes[i]))
	}
	return list, nil
}

// judge returns the answer for a node from its last report. It sets ServerCondition if the node is unreachable,
// has not answered, is behind in the queue, or has other sites than the manager.
func (s *survey) judge(n *cluster.Node) Answer {
	a := Answer{Server: n.Name, Node: n}
	setWhole := func(state string, severity condition.Severity, hint, detail string, args ...any) {
		a.ServerCondition = &condition.Condition{Kind: condition.KindSites, State: state, Severity: severity, Detail: fmt.Sprintf(detail, args...), Hint: hint}
	}
	switch r := n.Status.Sites; {
	case n.QueueState() == cluster.StateUnreachable:
		setWhole(cluster.StateUnreachable, condition.Unknown, "iwx-node status", "")
		if silent := wait.Since(n.SilentSince, s.now); silent != wait.Long {
			a.ServerCondition.Detail = "it has not responded for " + human.Duration(silent)
		}
	case r == nil:
		setWhole("unknown", condition.Unknown, "iwx-node status", "it has not reported yet")
	case await.Reporting(n, s.number):
		setWhole("unknown", condition.Unknown, "iwx-site check --timeout 1m", "it did not respond within %s", human.Duration(s.timeout))
	default:
		a.Report = r
		a.Warnings = lists.Filter(nodestatus.Reported(n), condition.Pattern{Kind: condition.KindSites}.Matches)
		switch {
		case r.Error != "":
		case r.Done < s.last:
			setWhole(stateBehind, condition.Warning, "iwx-node status", "it is %s and has only finished entry %d of %d", n.QueueState(), r.Done, s.last)
		case s.digest != "" && r.Digest != s.digest:
			setWhole("drifted", condition.Failed, "iwx-site sync {nodes}", "its sites differ from the manager's: an entry was skipped or marked as done")
		case s.digest != "" && s.access != "" && r.Access != "" && r.Access != s.access:
			setWhole("drifted", condition.Failed, "iwx-site sync {nodes}", "its sites lack settings for localhost or passwords, as after an upgrade")
		}
	}
	return a
}

// Summarize returns the state of all servers in a line, "3 servers: 1 drifted (web2), 2 ok", and
// the conditions of the site of that domain, or of all sites for "".
func Summarize(answers []Answer, domain string, onManager bool) (verdict string, conditions []condition.Condition) {
	servers := make([]condition.Condition, len(answers))
	for i := range answers {
		list := slices.DeleteFunc(answers[i].Conditions(onManager), func(c condition.Condition) bool {
			return domain != "" && c.Item != "" && c.Item != domain
		})
		servers[i] = condition.Condition{Node: answers[i].Server, State: "ok"}
		if worst := condition.NeedingAttention(list); len(worst) > 0 {
			servers[i] = worst[0]
		}
		conditions = append(conditions, list...)
	}
	return condition.Tally(human.Count(len(answers), "server", "servers"), servers), conditions
}
