package entries

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// This file checks that the nodes have the files which a command of iwx-queue run finds on the manager.

// maxInputs limits the files of one command that the nodes are asked for.
const maxInputs = 8

// neededFile is a file that a command needs.
type neededFile struct {
	name string // as the command has it: an absolute path, or the name of a program
	path string // on this server
}

// hasInput is true on a server that has the input with the name in $0.
const hasInput = `case $0 in /*) test -e "$0" ;; *) command -v "$0" || exit 1 ;; esac`

// MissingInputs returns a finding for the first file that the command needs, and that this server has but a node lacks.
// Where a node may still get it, or only a future node would lack it, it warns instead.
func (b *Batch) MissingInputs(ctx context.Context, command *queue.Command) ([]lint.Finding, error) {
	inputs := inputsHere(command)
	for _, file := range inputs[:min(len(inputs), maxInputs)] {
		answers, err := b.askCurrent(ctx, "sh", "-c", hasInput, file.name)
		if err != nil {
			return nil, err
		}
		if nodes := deniedBy(answers); nodes != "" {
			return []lint.Finding{b.missingOn(file.path, nodes)}, nil
		}
		if err := b.warnOfInput(ctx, file, answers); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// inputsHere returns the inputs of a command that this server has. Of the programs with a bare name, it only returns
// those below /usr/local, since the others come from packages.
func inputsHere(command *queue.Command) []neededFile {
	var inputs []neededFile
	for _, name := range lint.Inputs(command) {
		if filepath.IsAbs(name) {
			if atomicfile.Exists(name) {
				inputs = append(inputs, neededFile{name: name, path: name})
			}
			continue
		}
		path := queue.LookPath(name, queue.Environment("", command.Env))
		if strings.HasPrefix(path, "/usr/local/") {
			inputs = append(inputs, neededFile{name: name, path: path})
		}
	}
	return inputs
}

// warnOfInput warns if a node that is behind, or one that joins later, would lack a file. asked are the other nodes.
func (b *Batch) warnOfInput(ctx context.Context, file neededFile, asked []adhoc.Answer) error {
	history, err := b.Server.Store.Revisions(ctx)
	if err != nil {
		return err
	}
	if rows := history.RowsOf(func(path string) bool { return path == file.path }); len(rows) > 0 {
		if b.Targets.Scope == queue.ScopeBaseline && !history.State(baseline.End, nil).Has(file.path) {
			b.Server.Warnf("%s was pushed without --baseline, so a new node would lack it, and halt", queue.Quote(file.path))
			b.Server.Hint("cancel this entry, and repeat it after: " + b.pushCommand(file.path))
		}
		return nil
	}
	behind := lists.Filter(b.Nodes, func(n cluster.Node) bool {
		return !slices.ContainsFunc(asked, func(a adhoc.Answer) bool { return a.Server == n.Name })
	})
	if len(behind) == 0 {
		return nil
	}
	answers, err := adhoc.Ask(ctx, b.Server, behind, lookLimit, nil, "sh", "-c", hasInput, file.name)
	if err != nil {
		return err
	}
	if nodes := deniedBy(answers); nodes != "" {
		b.Server.Warnf("%s is missing on %s; the command will fail there unless an earlier entry creates it", queue.Quote(file.path), nodes)
		b.Server.Hint("if it does fail, cancel it, and repeat it after: " + b.pushCommand(file.path))
	}
	return nil
}

// missingOn returns the finding for a file that the named nodes lack.
func (b *Batch) missingOn(path, nodes string) lint.Finding {
	return lint.Finding{
		Name:   "cwd",
		Detail: fmt.Sprintf("%s is missing on %s, where the command would probably fail", queue.Quote(path), nodes),
		Remedy: "to copy it first: " + b.pushCommand(path),
	}
}

// pushCommand returns the command that gives a file to the nodes, and also to future ones if the batch is for them.
func (b *Batch) pushCommand(path string) string {
	if b.Targets.Scope == queue.ScopeBaseline {
		return "iwx-queue push --baseline " + queue.Quote(path)
	}
	return "iwx-queue push " + queue.Quote(path)
}
