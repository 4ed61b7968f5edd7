package view

import (
	"net/netip"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Nodes prints the status of the nodes, for people with a summary first and the next steps last. If a node or this
// server's daemon needs attention, it returns a silent error with exit code 3.
func Nodes(c *cli.Context, server *local.Server, o cli.Output, rows []nodestatus.Row) error {
	daemonOff := server.WarnIfDown("the states below may be out of date")
	if o.Human() {
		text := nodestatus.Verdict(rows)
		if daemonOff {
			text = "last known: " + text
		}
		if err := c.Printf("%s\n", text); err != nil {
			return err
		}
		NoteSilences(c, server)
	}
	if len(rows) > 0 || !o.Human() {
		if err := nodeTable(c.Now()).Write(c, o, rows); err != nil {
			return err
		}
	}
	if err := c.FinishStatus(o, nodestatus.All(rows)); err != nil || !daemonOff {
		return err
	}
	return cli.Exit(fault.Unhealthy)
}

// NoteSilences names the servers whose alerts are silenced.
func NoteSilences(c *cli.Context, server *local.Server) {
	silences, _ := server.Store.Silences(c, c.Now()) // The page is of use without them.
	for _, s := range silences {
		c.Notef("note: %s", s.Condition().Describe(c.Now()))
	}
}

// nodeTable returns the columns of the page.
func nodeTable(now time.Time) cli.Table[nodestatus.Row] {
	// The column of a kind shows only states that need attention, or will pass.
	notable := func(kind string) func(nodestatus.Row) any {
		return func(r nodestatus.Row) any {
			if mark, is := condition.StateOf(r.Conditions, kind).(human.Mark); is && mark.Level != human.Good {
				return mark
			}
			return nil
		}
	}
	blocked := func(value func(*cluster.Blocked) any) func(nodestatus.Row) any {
		return func(r nodestatus.Row) any { return UnlessNil(r.Status.Blocked, value) }
	}
	return cli.Table[nodestatus.Row]{Singular: "node", Plural: "nodes", Columns: []cli.Column[nodestatus.Row]{
		{Name: "node", Value: func(r nodestatus.Row) any { return r.Name }},
		{Name: "state", Value: func(r nodestatus.Row) any { return r.Conditions[0].Mark() }},
		{Name: "position", Value: func(r nodestatus.Row) any { return cli.Fraction{Done: min(r.Status.Done, r.Last), Total: r.Last} }},
		{Name: "lag", Value: func(r nodestatus.Row) any { return r.Lag }, OmitIfNarrow: true},
		{Name: "baseline", Value: func(r nodestatus.Row) any { return Baseline(&r.Node) }, OmitIfEmpty: true},
		{Name: "entry", Value: blocked(func(b *cluster.Blocked) any { return cli.ID(b.Seq) }), OmitIfEmpty: true},
		{Name: "attempts", Value: blocked(func(b *cluster.Blocked) any { return b.Attempts }), OmitIfEmpty: true},
		{Name: "next_retry", Value: blocked(func(b *cluster.Blocked) any { return cluster.TimeFromMillis(b.RetryAt) }), OmitIfEmpty: true},
		{Name: "since", Value: func(r nodestatus.Row) any { return r.Conditions[0].Since }, OmitIfEmpty: true},
		{Name: "running", Value: func(r nodestatus.Row) any { return UnlessZero(cli.ID(r.Status.Running)) }, OmitIfEmpty: true},
		{Name: "running_since", Value: func(r nodestatus.Row) any { return cluster.TimeFromMillis(r.Status.RunningSince) }, OmitIfEmpty: true},
		{Name: "profile", Value: notable(condition.KindProfile), OmitIfEmpty: true},
		{Name: "storage", Value: notable(condition.KindStorage), OmitIfEmpty: true},
		{Name: "sites", Value: notable(condition.KindSites), OmitIfEmpty: true},
		{Name: "last_seen", Value: func(r nodestatus.Row) any { return r.LastSeen }},
		{Name: "version", Value: func(r nodestatus.Row) any { return r.Status.Version }, OmitIfNarrow: true},
		{Name: "error", Value: func(r nodestatus.Row) any { return r.Trouble(now) }, Wrap: true, OmitIfEmpty: true},
		{Name: "not_fetched", Value: func(r nodestatus.Row) any { return NotFetched(&r.Node) }, Detail: true},
		{Name: "address", Value: func(r nodestatus.Row) any { return Address(r.Address) }, Detail: true},
		{Name: "connects_from", Value: func(r nodestatus.Row) any { return Address(r.SourceAddr) }, Detail: true},
		{Name: "paused", Value: func(r nodestatus.Row) any { return r.Paused }, Detail: true},
		{Name: "exit", Value: blocked(func(b *cluster.Blocked) any { return b.Code }), Detail: true},
		{Name: "will_not_heal", Value: blocked(func(b *cluster.Blocked) any { return b.WillNotHeal }), Detail: true},
		{Name: "refused", Value: func(r nodestatus.Row) any { return r.Refused }, Detail: true},
		{Name: "profile_desired", Value: func(r nodestatus.Row) any { return r.Profile().Desired }, Detail: true},
		{Name: "profile_reached", Value: func(r nodestatus.Row) any { return r.Profile().LastApplied }, Detail: true},
		{Name: "conditions", Value: func(r nodestatus.Row) any { return cli.Conditions(r.Conditions, now) }, Detail: true},
	}}
}

// Baseline returns the progress of a new node with the baseline, "3/12"; nil for others.
func Baseline(n *cluster.Node) any {
	if n.Baseline == nil {
		return nil
	}
	return cli.Fraction{Done: uint64(n.Baseline.Done), Total: uint64(n.Baseline.Total)}
}

// UnlessZero returns a value for a column, nil if it is zero.
func UnlessZero[T comparable](value T) any {
	var zero T
	if value == zero {
		return nil
	}
	return value
}

// UnlessNil returns the value of a column about v, which is empty if v is nil.
func UnlessNil[T any](v *T, value func(*T) any) any {
	if v == nil {
		return nil
	}
	return value(v)
}

// NotFetched returns the first entry that a node has not fetched, or nil.
func NotFetched(n *cluster.Node) any {
	if n.Fetch == nil {
		return nil
	}
	return cli.ID(n.Fetch.Seq)
}

// Address returns an address for a column, nil if it is unknown.
func Address(a netip.Addr) any {
	if !a.IsValid() {
		return nil
	}
	return a.String()
}
