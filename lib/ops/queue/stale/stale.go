// Package stale finds the files of which a new node would get another version than the servers have.
//
// A command, a sensitive push, a push to some nodes, an undo or an editor can all change a file behind the baseline's
// back. Instead of following each of those, the package compares what the baseline would install with the files on the
// manager and the nodes. It stores nothing, so it also works after a takeover and for the logs of earlier versions. It
// changes nothing either: only the administrator knows whether an edit is meant for every server.
package stale

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// cause is the reason for which a file is reported. It is the state of the condition.
type cause string

const (
	outdated       cause = "outdated"             // no server has the baseline's version
	edited         cause = "edited"               // likewise, but a later command in the baseline may repeat the change
	notPushed      cause = "not pushed"           // the manager has another version than the baseline
	changedOnNodes cause = "changed on the nodes" // only the manager still has the baseline's version
)

// finding is a file that differs from the baseline.
type finding struct {
	path   string
	cause  cause
	origin baseline.Origin
	isGone bool // the manager does not have it
}

// Conditions compares the baseline with this manager and its nodes, and returns conditions that name the files and the
// command that updates them. They are warnings if no server has the baseline's version, and otherwise only advice. A
// node that has not answered within limit does not count.
func Conditions(ctx context.Context, server *local.Server, limit time.Duration) []condition.Condition {
	findings, err := find(ctx, server, limit)
	if err != nil {
		return []condition.Condition{{
			Kind: condition.KindBaseline, State: "unknown", Advice: true,
			Detail: "cannot compare its files with those of the manager: " + fault.Message(err),
		}}
	}
	return describe(server.Root, findings)
}

// find returns the files that differ from the baseline, sorted by path.
func find(ctx context.Context, server *local.Server, limit time.Duration) ([]finding, error) {
	outcome := baseline.NewOutcome()
	err := server.Store.Commands(ctx, state.EntryFilter{Baseline: true, Newest: true}, func(e *baseline.Entry, _ []state.Void) bool {
		outcome.Prepend(e)
		return true
	})
	if err != nil || len(outcome.Origins) == 0 {
		return nil, err
	}
	// The files of a manager that has missed entries are no model for the nodes.
	overdue, err := server.Store.Overdue(ctx)
	if err != nil {
		return nil, err
	}
	if len(overdue) > 0 {
		return nil, errors.New("it has missed entries; run them first: iwx-queue catch-up")
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	own, err := surveyManager(ctx, server, outcome.Files())
	if err != nil {
		return nil, err
	}
	nodes, err := surveyNodes(ctx, server, outcome, limit/3)
	if err != nil {
		return nil, err
	}

	var findings []finding
	for path, origin := range outcome.Origins {
		why := judge(own.differences[path], nodes.verdictOn(path))
		if why == outdated && origin.Editor != 0 {
			why = edited
		}
		if why != "" {
			findings = append(findings, finding{path, why, origin, own.differences[path] == install.Missing})
		}
	}
	for _, path := range own.additions {
		origin, isDeleted := outcome.Origins[path]
		if !isDeleted {
			origin = outcome.Origins[filepath.Dir(path)]
		}
		if origin.Entry != nil {
			findings = append(findings, finding{path: path, cause: notPushed, origin: origin})
		}
	}
	slices.SortFunc(findings, func(a, b finding) int { return strings.Compare(a.path, b.path) })
	return findings, nil
}

// judge returns why a file has to be reported, or "". The manager's mode and owner only count if the nodes differ too,
// since --mode and --owner let them differ on purpose.
func judge(manager install.Difference, nodes verdict) cause {
	hasOtherContent := manager == install.OtherContent || manager == install.Missing
	switch {
	case nodes == allDiffer && manager == 0:
		return changedOnNodes
	case nodes == allDiffer, nodes == noNodes && hasOtherContent:
		return outdated
	case hasOtherContent:
		return notPushed
	}
	return ""
}
