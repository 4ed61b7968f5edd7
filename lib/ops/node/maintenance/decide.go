package maintenance

import (
	"fmt"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/human"
)

// This file has the decisions of a manager that shuts down. They are pure functions.

const turnOff = "iwx-cluster-setup config set standby.on_shutdown=none"

func handsOver(config *conf.Config) bool { return config.Standby.OnShutdown == "switchover" }

// shutdownFacts is what the manager knows when its shutdown begins.
type shutdownFacts struct {
	Problem   string // why logind would not wait long enough
	Switching bool   // a switchover is under way
	Plan      *Plan  // that of iwx-node reboot or upgrade, if there is one

	Standby *nodestatus.Row // nil if there is none
	Drained bool            // an administrator has drained the standby
}

type shutdownAction string

const (
	goDown     shutdownAction = "go down"
	switchOver shutdownAction = "switch over"
	letFinish  shutdownAction = "let the switchover finish"
)

// decideShutdown returns what a manager with standby.on_shutdown = "switchover" does, and for goDown the reason.
func decideShutdown(f shutdownFacts) (action shutdownAction, reason string) {
	running := f.Plan.Current() != ""
	switch {
	case f.Switching, running && f.Plan.Successor != "":
		return letFinish, ""
	case running:
		return goDown, fmt.Sprintf("iwx-node %s is running, and continues after the boot", f.Plan.verb())
	case f.Problem != "":
		return goDown, f.Problem
	case f.Standby == nil:
		return goDown, "there is no standby"
	}
	if why := whyNotReady(f.Standby, f.Drained); why != "" {
		return goDown, fmt.Sprintf("the standby %s %s", f.Standby.Name, why)
	}
	return switchOver, ""
}

// whyNotReady returns why a standby is not worth waiting for, or "". The state of other servers does not count, since
// the alternative is an outage. iwx-standby promote makes the thorough checks.
func whyNotReady(standby *nodestatus.Row, drained bool) string {
	status := &standby.Status
	switch {
	case status.Reboot != nil && status.Reboot.Stopping:
		return "is shutting down too"
	case drained:
		return "is drained"
	}
	for _, c := range standby.Conditions {
		if preventsHandover(c) {
			return fmt.Sprintf("is not ready (%s: %s)", c.Kind, c.State)
		}
	}
	if status.Reboot == nil || status.Mirror == nil {
		return "has not reported its copies yet"
	}
	return ""
}

func preventsHandover(c condition.Condition) bool {
	switch c.Kind {
	case condition.KindQueue:
		return c.State == cluster.StateUnreachable || c.State == cluster.StateHalted || c.State == cluster.StatePaused
	case condition.KindMirror, condition.KindReplica:
		return c.Severity != condition.OK || c.Temporary
	}
	return isLack(c)
}

// Times after which the manager stops waiting for the standby.
const (
	acceptLimit  = 30 * time.Second // for it to begin
	silenceLimit = 15 * time.Second // for a server that has stopped answering packets
)

// progress is what the manager knows while it waits for the standby to take over.
type progress struct {
	Report    cluster.RebootStatus // the standby's
	Accepted  bool                 // the report is from after the standby has got the plan
	Switching bool                 // this manager has stopped serving
	Waited    time.Duration
	Silent    time.Duration // since the standby's kernel last answered; 0 if it never has
}

// whyGiveUp returns why the shutdown should not wait for the standby any longer, or "".
func whyGiveUp(p progress) string {
	switch {
	case p.Silent > silenceLimit:
		return "has stopped responding"
	case p.Switching: // Its daemon is stopped now, so its report is out of date.
		return ""
	case p.Report.Stopping:
		return "is shutting down too"
	case p.Accepted && p.Report.Failed != "":
		return "has given up: " + p.Report.Failed
	case p.Waited > acceptLimit && !(p.Accepted && p.Report.Promoting):
		return "has not begun within " + human.Duration(acceptLimit)
	}
	return ""
}
