package lbtool

import (
	"fmt"
	"slices"
	"time"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/ops/balancer"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/sys/fault"
)

type statusVerb struct {
	cli.Output
	Services []string `arg:"" name:"service" optional:"" complete:"policy" help:"Only these services, or groups: web or mail."`
	VIP      string   `name:"vip" placeholder:"IP" complete:"vip" help:"Only this virtual IP."`
	Watch    bool     `help:"Show it anew every second, until interrupted."`
}

// watchEvery is how often --watch shows the page anew.
const watchEvery = time.Second

// Run shows the state of load balancing. The exit code is 3 if a pool lacks servers,
// or if the daemon does not run.
func (v *statusVerb) Run(c *cli.Context, b *balancing) error {
	if v.Watch {
		return c.Redraw(watchEvery, func() error { return v.page(c, b) })
	}
	return v.page(c, b)
}

// page prints the page once: a summary first, and a next step last. If something needs
// attention, it returns a silent error with exit code 3.
func (v *statusVerb) page(c *cli.Context, b *balancing) error {
	if err := b.Refresh(c); err != nil {
		return err
	}
	report, daemonOff, err := b.report(c)
	if err != nil {
		return err
	}

	// Keep only the services and the virtual IP that were named.
	services, err := servicesOf(v.Services)
	if err != nil {
		return err
	}
	only, err := parseOnly(v.VIP)
	if err != nil {
		return err
	}
	report.Services = slices.DeleteFunc(report.Services, func(s lb.ServiceReport) bool {
		named := slices.ContainsFunc(services, func(t lb.Service) bool { return t.Port == s.Policy.Port })
		return len(services) > 0 && !named || only.IsValid() && s.Policy.VIP != only
	})
	if len(report.Services) == 0 && (len(services) > 0 || only.IsValid()) {
		return fault.Hint(fault.New(fault.Failed, "there is no such policy"), "see those there are: iwx-lb list")
	}

	list := memberRows(&report, b.Setup.Drains)
	pools := pools(&report)
	if v.Human() {
		if text := notInForce(&report); text != "" {
			c.Printf("%s\n", cli.Mark{Level: cli.Warn, Text: text})
		}
		level := cli.Plain
		if worst := cli.NeedingAttention(pools); len(worst) > 0 {
			level = worst[0].Mark().Level
		}
		c.Printf("%s\n", cli.Mark{Text: verdict(&report), Level: level})
	}
	if len(list) > 0 || !v.Human() {
		if err := memberTable(c.Now()).Write(c, v.Output, list); err != nil {
			return err
		}
	}
	if daemonOff && len(b.Setup.Policies) > 0 { // without policies there is nothing to run for
		b.Balancer().WarnIfDown(c, "the states above are those when it ended; the engine keeps its configuration")
		return cli.Exit(fault.Unhealthy)
	}
	return c.FinishStatus(v.Output, slices.Concat(engine(&report), pools, servers(list)))
}

// engine returns the condition of the engine if that differs from the configuration.
func engine(report *lb.Report) []cli.Condition {
	if report.Error == "" {
		return nil
	}
	return []cli.Condition{{Kind: "engine", Item: report.Engine, State: "differs", Severity: cli.Failed, Detail: report.Error}}
}

// servers returns the conditions of the servers of policies.
func servers(list []memberRow) (conditions []cli.Condition) {
	for _, l := range list {
		conditions = append(conditions, l.condition())
	}
	return conditions
}

// Conditions returns the conditions of load balancing on this manager, for alerts: those of the engine and of
// each server. A policy has one of its own only if no server is left for it.
func Conditions(c *cli.Context, server *local.Server) ([]cli.Condition, error) {
	b := &balancing{&client.Balancing{Server: server}}
	if err := b.Refresh(c); err != nil || len(b.Setup.Policies) == 0 || b.Setup.Stopped {
		return nil, err
	}
	report, daemonOff, err := b.report(c)
	if err != nil {
		return nil, err
	}
	if daemonOff {
		return []cli.Condition{{Kind: "engine", State: "not controlled", Severity: cli.Failed, Detail: "iwx-lb daemon is not running", Hint: b.Balancer().Hint()}}, nil
	}
	empty := slices.DeleteFunc(pools(&report), func(p cli.Condition) bool { return p.Severity != cli.Failed })
	for i := range empty {
		empty[i].Detail, empty[i].Hint = "no server is left for it", "iwx-lb status"
	}
	return slices.Concat(engine(&report), empty, servers(memberRows(&report, b.Setup.Drains))), nil
}

// memberTable returns the columns of a server in a pool.
func memberTable(now time.Time) cli.Table[memberRow] {
	return cli.Table[memberRow]{Singular: "server", Plural: "servers", Columns: []cli.Column[memberRow]{
		{Name: "service", Value: func(l memberRow) any { return l.service.Policy.Name() }},
		{Name: "vip", Value: func(l memberRow) any { return l.service.Policy.VIP.String() }},
		{Name: "server", Value: func(l memberRow) any { return l.Name }},
		{Name: "state", Value: func(l memberRow) any { return l.condition().Mark() }},
		{Name: "since", Value: func(l memberRow) any { return l.since() }},
		{Name: "weight", Value: func(l memberRow) any { return l.Weight }, OmitIfNarrow: true},
		{Name: "active", Value: func(l memberRow) any { return l.Active }},
		{Name: "checked", Value: func(l memberRow) any { return l.Verdict.Last.At }, OmitIfNarrow: true},
		{Name: "took", Value: func(l memberRow) any { return l.Verdict.Last.Took }, Detail: true},
		{Name: "error", Value: func(l memberRow) any { return l.trouble() }, Wrap: true, OmitIfEmpty: true},
		{Name: "closing", Value: func(l memberRow) any { return l.Other }, Detail: true},
		{Name: "in", Value: func(l memberRow) any { return l.In }, Detail: true},
		{Name: "address", Value: func(l memberRow) any { return l.Addr.String() }, Detail: true},
		{Name: "manager", Value: func(l memberRow) any { return l.Manager }, Detail: true},
		{Name: "standby", Value: func(l memberRow) any { return l.service.InForce }, Detail: true},
		{Name: "conditions", Value: func(l memberRow) any { return cli.Conditions([]cli.Condition{l.condition()}, now) }, Detail: true},
	}}
}

// report returns the daemon's report. If the daemon does not run, the report is made
// from its last verdicts.
func (b *balancing) report(c *cli.Context) (report lb.Report, daemonOff bool, err error) {
	report, err = b.Ask(c)
	if fault.CodeOf(err) != fault.Busy { // the daemon runs
		return report, false, err
	}
	servers, err := balancer.ReadServers(c, b.Server, c.Now)
	if err != nil {
		return report, true, err
	}
	verdicts, err := b.Store.Verdicts(c)
	view := lb.View{Setup: b.Setup, Servers: servers, Verdicts: verdicts, Now: c.Now()}
	report = lb.Report{Engine: b.Setup.Engine, External: b.Setup.External, Stopped: b.Setup.Stopped, At: c.Now(), EngineUnreadable: true}
	_, report.Services = view.Desired()
	return report, true, err
}

// pools returns the condition of each policy: unknown before any check, failed if no server gets new
// connections or the fallback is in force, a warning if one of its servers is not ok.
func pools(report *lb.Report) []cli.Condition {
	list := make([]cli.Condition, len(report.Services))
	for i := range report.Services {
		s := &report.Services[i]
		c := cli.Condition{Kind: kindPool, Item: s.Policy.Name()}
		if slices.ContainsFunc(report.Services, func(t lb.ServiceReport) bool {
			return t.Policy.Port == s.Policy.Port && t.Policy.VIP != s.Policy.VIP
		}) {
			c.Item += " on " + s.Policy.VIP.String()
		}
		isChecked := func(m lb.MemberReport) bool { return m.Verdict.State != health.Unknown }
		notOK := func(m lb.MemberReport) bool {
			return memberRow{MemberReport: m, service: s}.condition().Severity != cli.OK
		}
		serves := slices.ContainsFunc(s.Members, func(m lb.MemberReport) bool { return m.Weight > 0 })
		switch {
		case !slices.ContainsFunc(s.Members, isChecked):
			c.Severity = cli.Unknown
		case s.InForce != "" && !report.Stopped, !serves && !report.EngineUnreadable && !report.External && !report.Stopped:
			c.Severity = cli.Failed
		case slices.ContainsFunc(s.Members, notOK):
			c.Severity = cli.Warning
		}
		c.State = c.Severity.String()
		list[i] = c
	}
	return list
}

// verdict summarises the page in one line: "9 policies: 1 failed (pop3), 2 warning (http,
// imap), 6 ok; drained: web2".
func verdict(report *lb.Report) string {
	if len(report.Services) == 0 {
		return "no policies yet: iwx-lb add web"
	}
	text := cli.Tally(cli.Count(len(report.Services), "policy", "policies"), pools(report))
	var drained []string
	for _, s := range report.Services {
		for _, m := range s.Members {
			if m.Draining && !slices.Contains(drained, m.Name) {
				drained = append(drained, m.Name)
			}
		}
	}
	if drained == nil {
		return text
	}
	slices.Sort(drained)
	return text + "; drained: " + cli.JoinAtMost(drained, 5)
}

// notInForce returns why the policies are not in force, or "" if they are.
func notInForce(report *lb.Report) string {
	switch {
	case report.Error != "":
		return fmt.Sprintf("%s does not match the configuration: %s", report.Engine, report.Error)
	case report.External:
		return "an external load balancer balances, with the configuration from iwx-lb export"
	case report.Stopped:
		return "stopped: the manager answers alone"
	}
	return ""
}

// The states of a server of a policy.
const (
	stateUp       = "up"
	stateStarting = "starting" // it is back, and gets more by and by
	stateDrained  = "drained"  // no connection is left
	stateDraining = "draining" // it gets no new ones
	stateSpare    = "standby"  // it takes over when the one server that has the service fails
	statePending  = "pending"  // its checks pass, and the engine does not have it yet
	stateFailing  = "failing"  // its checks fail, and it stays since too many others do
	stateFallback = "fallback" // no other server is left, so the manager answers even if its checks fail
	stateDown     = "down"
	stateUnready  = "unready" // its checks do not matter: it may not be added
	stateUnknown  = "unknown" // not checked yet
)

// memberRow is a server of a policy, as status shows it.
type memberRow struct {
	lb.MemberReport
	service *lb.ServiceReport
	drained time.Time // since when it gets no new connections; zero: it does
}

// memberRows returns a row for each server of each policy in the report, with the time at which its drain
// began.
func memberRows(report *lb.Report, drains []lb.Drain) (list []memberRow) {
	for i := range report.Services {
		s := &report.Services[i]
		for _, m := range s.Members {
			l := memberRow{MemberReport: m, service: s}
			for _, d := range drains { // of two drains the earlier one counts
				if d.Server == m.Server && (d.Service == "" || d.Service == s.Policy.Name()) && (l.drained.IsZero() || d.Since.Before(l.drained)) {
					l.drained = d.Since
				}
			}
			list = append(list, l)
		}
	}
	return list
}

// state returns the word for the STATE column of a server in a policy. The first case that applies counts: a
// drain or an unready server hides the result of the check.
func (l memberRow) state() string {
	switch {
	case l.Manager && l.In && l.service.InForce == string(lb.ToManager) && (l.Verdict.State == health.Down || l.Reason != ""):
		return stateFallback
	case l.Draining && l.Active > 0:
		return stateDraining
	case l.Draining:
		return stateDrained
	case l.Reason != "" && (!l.In || l.Broken && !l.KeptDespiteFailure):
		return stateUnready
	case l.KeptDespiteFailure:
		return stateFailing
	case l.Verdict.State == health.Down:
		return stateDown
	case l.Spare && l.Verdict.State != health.Unknown:
		return stateSpare
	case l.Pending && l.Verdict.State != health.Unknown:
		return statePending
	case l.Verdict.State == health.Starting:
		return stateStarting
	case l.Verdict.State == health.Up:
		return stateUp
	}
	return stateUnknown
}

// kindPool is the kind of the conditions of policies and of their servers.
const kindPool = "pool"

// condition returns the condition of one server in one policy. A server that an operator has drained is ok. If the
// server is not ready, its checks do not matter, and the hint is not about them.
func (l memberRow) condition() cli.Condition {
	c := cli.Condition{
		Kind: kindPool, Item: l.service.Policy.Name(), Node: l.Name, State: l.state(), Severity: cli.Failed,
		Since: l.since(), Detail: l.trouble(), Hint: "iwx-node show {node}",
	}
	switch {
	case l.Verdict.State == health.Down && c.State != stateUnready && l.Verdict.Last.Silent():
		c.Hint = nodestatus.SilentHint
	case l.Verdict.State == health.Down && c.State != stateUnready:
		c.Hint = "iwx-lb probe {nodes}"
	case l.Manager:
		c.Hint = "iwx-cluster-setup status"
	}
	switch c.State {
	case stateUp, stateSpare:
		c.Severity, c.Hint = cli.OK, ""
	case stateStarting, stateDraining, stateDrained:
		c.Severity, c.Temporary, c.Hint = cli.OK, true, ""
	case statePending:
		c.Severity, c.Hint = cli.Warning, ""
	case stateUnknown:
		c.Severity, c.Hint = cli.Unknown, ""
	}
	return c
}

// since returns when the server got its state, zero if that is unknown.
func (l memberRow) since() time.Time {
	switch l.state() {
	case stateDraining, stateDrained:
		return l.drained
	case stateUnready:
		return time.Time{} // its causes show their own times
	}
	return l.Verdict.Since
}

// trouble returns why the server gets no connections, or may soon get none; "" if all is well.
func (l memberRow) trouble() string {
	if state := l.state(); l.Reason != "" && state != stateUp && state != stateStarting {
		return l.Reason
	}
	return l.Verdict.Last.Reason
}
