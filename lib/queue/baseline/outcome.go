package baseline

import (
	"crypto/sha256"
	"math"
	"slices"
	"strings"

	"iwx/lib/queue"
)

// Outcome is what the pushes of the baseline leave on a new node, and where each file comes from. It gets the entries
// newest first. In place of a file's content it keeps the SHA-256 of that.
type Outcome struct {
	Origins map[string]Origin // by path
	Newest  uint64            // the number of the last push or undo; 0 if there is none

	plan     *Plan
	commands []*Entry // those so far that are neither pushes nor iwx's own
}

// Origin says how a new node gets its version of a file.
type Origin struct {
	*Entry // the last push of the file

	// Editor is the number of a later command in the baseline that mentions the file, or 0. A new node runs it too, so
	// nobody can tell from the log what the file contains in the end.
	Editor uint64
}

// NewOutcome returns the outcome of an empty baseline.
func NewOutcome() *Outcome {
	return &Outcome{Origins: map[string]Origin{}, plan: NewPlan(math.MaxUint64)}
}

// Files returns the files, each with its digest as the content.
func (o *Outcome) Files() Files { return o.plan.Files() }

// Prepend adds the entry before those that the outcome has. It keeps the entry, and replaces the contents of its files.
func (o *Outcome) Prepend(e *Entry) {
	if e.Push == nil {
		o.plan.Prepend(e)
		if !e.IsSite {
			o.commands = append(o.commands, e)
		}
		return
	}
	o.Newest = max(o.Newest, e.Seq)
	for i, it := range e.Push.Items {
		if it.Kind == queue.ItemFile {
			digest := sha256.Sum256(it.Content)
			e.Push.Items[i].Content = digest[:]
		}
	}
	o.plan.Prepend(e)
	for _, it := range e.Push.Items {
		result, isInEffect := o.Files()[it.Path]
		_, hasOrigin := o.Origins[it.Path]
		if isInEffect && !hasOrigin && result.Kind != queue.ItemParent {
			o.Origins[it.Path] = Origin{Entry: e, Editor: o.lastMention(it.Path)}
		}
	}
}

// lastMention returns the number of the newest command that has the path in its arguments, or 0.
func (o *Outcome) lastMention(path string) uint64 {
	for _, command := range o.commands {
		if slices.ContainsFunc(command.Argv, func(arg string) bool { return mentions(arg, path) }) {
			return command.Seq
		}
	}
	return 0
}

// mentions reports whether an argument, which may be a shell script, contains the path as a word of its own.
func mentions(arg, path string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune(" \t\n'\"=;&|<>()`", r) }
	return arg == path || strings.Contains(arg, path) && slices.Contains(strings.FieldsFunc(arg, isSeparator), path)
}
