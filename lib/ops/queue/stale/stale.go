// Package stale finds the files of which a new node would get another version than the servers have.
//
// A command, a sensitive push, a push to some nodes, an undo or an editor can all change a file behind the baseline's
// back. Instead of following each of those, the package compares what the baseline would install with the files on the
// manager and the nodes. It only stores which of them the baseline's own commands have changed; see Watch. It changes no
// file: only the administrator knows whether an edit is meant for every server.
package stale

import (
	"context"
	"errors"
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
	edited         cause = "edited"               // likewise, but a command of the baseline changed it under an earlier manager
	notPushed      cause = "not pushed"           // the manager has another version than the baseline
	changedOnNodes cause = "changed on the nodes" // only the manager still has the baseline's version
)

// finding is a file that differs from the baseline.
type finding struct {
	path   string
	cause  cause
	origin *baseline.Entry // its last push
	isGone bool            // the manager does not have it

	editor    uint64 // for edited: the command that has changed it
	withdrawn uint64 // for notPushed: the withdrawn push whose version the manager has, or 0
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
	outcome, edits, err := readBaseline(ctx, server)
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
		if why != "" {
			isGone := own.differences[path] == install.Missing
			findings = append(findings, finding{path: path, cause: why, origin: origin, isGone: isGone})
		}
	}
	for _, path := range own.additions {
		if origin := outcome.OriginOf(path); origin != nil {
			findings = append(findings, finding{path: path, cause: notPushed, origin: origin})
		}
	}
	// A new node repeats what a command of the baseline has done.
	findings = slices.DeleteFunc(findings, func(f finding) bool {
		edit, isEdited := edits[f.path]
		return isEdited && edit.Fingerprint == own.fingerprints[f.path]
	})
	slices.SortFunc(findings, func(a, b finding) int { return strings.Compare(a.path, b.path) })
	if err := markEdited(ctx, server, findings, edits); err != nil {
		return nil, err
	}
	return findings, markWithdrawn(ctx, server, findings)
}

// markEdited lowers the findings about files that a command of the baseline has changed under another manager. The
// command may give each server its own result, so this server's file says nothing about later changes.
func markEdited(ctx context.Context, server *local.Server, findings []finding, edits map[string]state.BaselineEdit) error {
	terms, err := server.Store.Terms(ctx)
	if err != nil {
		return err
	}
	for i := range findings {
		edit, isEdited := edits[findings[i].path]
		if !isEdited || findings[i].cause != outdated {
			continue
		}
		position, err := server.Store.PositionAt(ctx, edit.Seq)
		if err != nil {
			return err
		}
		if terms.ManagerIn(position.Epoch) != server.Identity.NodeID || edit.Seq < server.Identity.Start {
			findings[i].cause, findings[i].editor = edited, edit.Seq
		}
	}
	return nil
}

// markWithdrawn notes the files of which the manager still has a version that was taken back on the nodes.
func markWithdrawn(ctx context.Context, server *local.Server, findings []finding) error {
	var paths []string
	for _, f := range findings {
		if f.cause == notPushed {
			paths = append(paths, f.path)
		}
	}
	if paths == nil {
		return nil
	}
	withdrawn, err := withdrawnPushes(ctx, server, paths)
	if err != nil {
		return err
	}
	for i := range findings {
		if findings[i].cause == notPushed {
			findings[i].withdrawn = withdrawn[findings[i].path]
		}
	}
	return nil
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
