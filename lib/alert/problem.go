package alert

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/condition"
	"iwx/lib/sys/lists"
)

// Situation is what one server knows about the cluster at one moment.
type Situation struct {
	Conditions []condition.Condition // also those that are OK; one without a node is the manager's
	Manager    string                // its name
	Standby    string                // its name; "" if there is none, or this server does not know it
	Drained    []string              // the nodes that are drained for all services
	Database   Database

	ReplacesBroken bool          // automatic failover is armed for a broken manager too
	Hold           time.Duration // another server reports these problems, so this one waits for so long
}

// Database says what it means that the database server is not writable.
type Database struct {
	Used       bool // by a site
	Down       bool // it does not answer queries either
	Restarting bool // iwx is trying to start it
}

// Problem describes a fault of one kind of thing on one server.
type Problem struct {
	Server   string
	Kind     string        // of its conditions
	Service  string        // its name, if that is the kind: each service is a problem of its own
	Verdict  string        // a few words that stay the same while it lasts: "unreachable", "storage hung"
	Headline string        // for a subject, with the placeholders of fill; "": the server and the verdict
	Since    time.Time     // zero: unknown
	Text     []string      // the details, a line each
	Hints    []string      // the next commands, a line each
	Silent   bool          // the server does not answer, so its other problems are unknown
	Wait     time.Duration // it is normal for this long

	conditions []condition.Condition // the most severe first
}

// planned is the time for which a drained server may be unreachable: it reboots.
const planned = 15 * time.Minute

// rearming is the time for which automatic failover may not be ready: after a takeover, the old manager has to rejoin.
const rearming = 5 * time.Minute

// nextRound is the time for which a duty may still count as failing after its cause has ended, such as an outage of the manager.
const nextRound = 6 * time.Minute

// problems groups the conditions by server and kind, the most severe first. It leaves out warnings about sites, and
// all other conditions of an unreachable server.
func (s *Situation) problems() (problems []*Problem) {
	silent := func(node string) bool {
		return slices.ContainsFunc(s.Conditions, func(c condition.Condition) bool {
			return condition.UnreachableNode.Matches(c) && cmp.Or(c.Node, s.Manager) == node
		})
	}
	for _, c := range condition.NeedingAttention(s.Conditions) {
		server := cmp.Or(c.Node, s.Manager)
		if c.Kind != condition.KindQueue && silent(server) || c.Kind == condition.KindSites && c.Severity == condition.Warning {
			continue // advice for single sites is not urgent
		}
		service := ""
		if c.Kind == condition.KindService {
			service = c.Item
		}
		at := slices.IndexFunc(problems, func(p *Problem) bool { return p.Server == server && p.Kind == c.Kind && p.Service == service })
		if at < 0 {
			at = len(problems)
			p := &Problem{Server: server, Kind: c.Kind, Verdict: c.Kind + " " + c.State, Headline: headline(c), Wait: s.Hold}
			if service != "" {
				p.Service, p.Verdict = service, service+" "+c.State
			}
			if c.Kind == condition.KindQueue {
				p.Verdict, p.Silent = c.State, silent(server)
			}
			if p.Silent && slices.Contains(s.Drained, server) {
				p.Wait = planned
			}
			if c.Kind == condition.KindFailover && c.State == string(failover.NotReady) {
				p.Wait = rearming
			}
			if c.Kind == condition.KindDuty {
				p.Wait = nextRound
			}
			problems = append(problems, p)
		}
		problems[at].add(c)
	}
	return problems
}

// key returns the name under which the problem is remembered.
func (p *Problem) key() string { return strings.TrimSpace(p.Server + " " + p.Kind + " " + p.Service) }

// add adds the text and the hints of a condition, without duplicates, and keeps the earliest Since.
func (p *Problem) add(c condition.Condition) {
	p.conditions = append(p.conditions, c)
	text := c.Detail
	if c.Item != "" {
		text = c.Item + ": " + cmp.Or(c.Detail, c.State)
	}
	if text != "" && !slices.Contains(p.Text, text) {
		p.Text = append(p.Text, text)
	}
	p.Hints = lists.AppendNew(p.Hints, hintsOf(c)...)
	if !c.Since.IsZero() && (p.Since.IsZero() || c.Since.Before(p.Since)) {
		p.Since = c.Since
	}
}

// hintsOf returns the lines of a condition's hint.
func hintsOf(c condition.Condition) (hints []string) {
	for hint := range strings.Lines(c.Here().Hint) {
		hints = append(hints, strings.TrimSuffix(hint, "\n"))
	}
	return hints
}

// has reports whether any of the problem's conditions matches the pattern.
func (p *Problem) has(pattern condition.Pattern) bool {
	return slices.ContainsFunc(p.conditions, pattern.Matches)
}

// isFailoverStep reports whether the problem is a stage of a failover. Those follow each other quickly by design.
func (p *Problem) isFailoverStep() bool {
	return p.Kind == condition.KindFailover && p.conditions[0].State != string(failover.NotReady)
}

// headline returns a condition as the cause in a subject, or "" if its kind and state say it well enough.
func headline(c condition.Condition) string {
	switch {
	case c.Headline != "":
		return c.Headline
	case condition.UnreachableNode.Matches(c):
		return "{} {is} unreachable"
	case isBooting(c):
		return "{} has booted, but is not serving yet"
	case condition.FullDisk.Matches(c):
		return "the disk of {} is full"
	case condition.BrokenMount.Matches(c) && c.State == "hung":
		return c.Item + " hangs on {}"
	case condition.BrokenMount.Matches(c):
		return c.Item + " is not mounted on {}"
	case condition.StoppedNFS.Matches(c):
		return "the NFS server on {} is not running"
	case c.Kind == condition.KindService:
		return c.Item + " is down on {}"
	case c.Kind == condition.KindCheck:
		return "the status check \"" + c.Item + "\" fails on {}"
	case c.Kind == condition.KindDuty:
		return "iwx-queued's duty \"" + c.Item + "\" fails on {}"
	case condition.SilentWebServer.Matches(c):
		return "the web server on {} does not answer"
	case condition.FailedSelfTest.Matches(c):
		return "the self-test (" + c.Item + ") fails on {}"
	case condition.FailedSelfTests.Matches(c):
		return "the self-test (" + c.Item + ") fails on all servers"
	case condition.EmptyWebPool.Matches(c):
		return "no healthy web server is left"
	case condition.WebPool.Matches(c) && c.Severity == condition.Failed:
		return "{} {is} " + c.State + " in the web pools"
	}
	return ""
}

// isBooting reports whether c is about a manager that waits for permission to serve.
func isBooting(c condition.Condition) bool {
	return c.Kind == condition.KindManager && c.State == string(failover.Waiting)
}
