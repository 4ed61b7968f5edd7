package queue

import (
	"fmt"
	"slices"
)

// RevisionKind says what has queued a Revision.
type RevisionKind string

// The kinds of revision.
const (
	RevisionPush     RevisionKind = "push"
	RevisionUndo     RevisionKind = "undo"
	RevisionUntrack  RevisionKind = "untrack"
	RevisionRun      RevisionKind = "run"      // it says what the next command has changed on the manager
	RevisionArrival  RevisionKind = "arrival"  // a new node's first own entry, which runs all checks and reloads
	RevisionAdoption RevisionKind = "adoption" // it turns the pushes of earlier releases into revisions
)

// Revision is one change of the tracked files. It has no content: nodes fetch that by its digest. Package baseline
// derives the state of the files from the revisions in the log.
type Revision struct {
	Kind       RevisionKind
	Line       string // the command as it was typed
	ScriptLine string // the same for scripts; see Command.ScriptLine
	Manager    string // the ID of the server that has queued it
	IsOneOff   bool   // it reaches only the nodes of its entry, and changes nothing that is tracked
	Changes    bool   // a node that has not run it lacks some files
	HasSecrets bool   // the output of its commands may quote a secret

	// Rules has the rules whose commands run. Those of a tracked push and of an untrack replace the earlier ones.
	Rules []Rule
	// Files has the versions that have changed, and the directories above them, sorted by path.
	Files []Item
	// Expected has the versions that a command has made on the manager. On a node, they are neither drift nor a conflict.
	Expected []Item

	Overwrite         []string // the manager's files replace whatever a node has at and below these paths
	Sweep             []string // a node deletes what only it has below these directories
	IgnoresExceptions bool     // the very paths in Overwrite also reach a node for which they are excepted

	Untracked  []string // all rules, exceptions and files at and below these paths are forgotten first
	Exceptions []Exception

	Undoes OpID // the push that an undo withdraws
	// Corrects has the failed pushes whose files this one changes. For an undo, it has those that it withdraws too.
	Corrects []uint64
	// Cancels is set for an undo if no node has got past its push, so that new nodes leave that out too.
	Cancels bool

	// These are for an adoption.
	Earlier   []Revision // the pushes of earlier releases, in order
	Adopted   OpID       // in one of those: its entry
	Generated []string   // the files that their reloads have written
}

// revisionCommand is what a node runs for a revision, which is its standard input.
func revisionCommand() []string { return []string{"iwx-queue", "sync"} }

// revisionParts has the encoded lists of a revision.
type revisionParts struct {
	rules, exceptions, earlier [][]byte
	files, expected            []byte
}

func (r *Revision) fields(parts *revisionParts) []field {
	return []field{
		{1, (*string)(&r.Kind)}, {2, &r.Line}, {3, &r.ScriptLine}, {4, &r.Manager}, {5, &r.IsOneOff}, {6, &r.Changes},
		{7, &r.HasSecrets}, {8, &parts.rules}, {9, &parts.files}, {10, &parts.expected}, {11, &r.Overwrite}, {12, &r.Sweep},
		{13, &r.IgnoresExceptions}, {14, &r.Untracked}, {15, &parts.exceptions}, {16, &r.Undoes.Epoch}, {17, &r.Undoes.Seq},
		{18, &r.Corrects}, {19, &parts.earlier}, {20, &r.Adopted.Epoch}, {21, &r.Adopted.Seq}, {22, &r.Generated},
		{23, &r.Cancels},
	}
}

func (r *Revision) encode() []byte {
	parts := &revisionParts{files: encodeVersions(r.Files), expected: encodeVersions(r.Expected)}
	for _, rule := range r.Rules {
		parts.rules = append(parts.rules, encode(rule.fields()))
	}
	for _, exception := range r.Exceptions {
		parts.exceptions = append(parts.exceptions, encode(exception.fields()))
	}
	for _, earlier := range r.Earlier {
		parts.earlier = append(parts.earlier, earlier.encode())
	}
	return encode(r.fields(parts))
}

// Command returns the command of the revision's entry, without its time limit and its author. It is safe to repeat.
func (r *Revision) Command() *Command {
	return &Command{Argv: revisionCommand(), Dir: "/", Umask: 0o022, Stdin: r.encode(), Rerun: true}
}

// DecodeRevision reads the standard input of a revision's command.
func DecodeRevision(data []byte) (*Revision, error) {
	revision, parts := &Revision{}, &revisionParts{}
	err := decode("a push", data, revision.fields(parts))
	if err == nil {
		err = revision.decodeParts(parts)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the push: %w", err)
	}
	return revision, nil
}

func (r *Revision) decodeParts(parts *revisionParts) (err error) {
	if r.Files, err = decodeVersions(parts.files); err != nil {
		return err
	}
	if r.Expected, err = decodeVersions(parts.expected); err != nil {
		return err
	}
	r.Rules = make([]Rule, len(parts.rules))
	for i, data := range parts.rules {
		if err := decode("a rule", data, r.Rules[i].fields()); err != nil {
			return err
		}
	}
	r.Exceptions = make([]Exception, len(parts.exceptions))
	for i, data := range parts.exceptions {
		if err := decode("an exception", data, r.Exceptions[i].fields()); err != nil {
			return err
		}
	}
	for _, data := range parts.earlier {
		earlier, err := DecodeRevision(data)
		if err != nil {
			return err
		}
		r.Earlier = append(r.Earlier, *earlier)
	}
	return nil
}

// RevisionSummary returns the command's revision without its rules, files and exceptions, or nil if it has none.
func (c *Command) RevisionSummary() *Revision {
	if !slices.Equal(c.Argv, revisionCommand()) {
		return nil
	}
	revision := &Revision{}
	if decode("a push", c.Stdin, revision.fields(&revisionParts{})) != nil {
		return nil // What cannot be read is an ordinary command.
	}
	return revision
}

// IsPush reports whether the command is a revision, or a push of an earlier release.
func (c *Command) IsPush() bool { return c.RevisionSummary() != nil || c.Push() != nil }

// IsUndo reports whether iwx-queue undo has queued the command.
func (c *Command) IsUndo() bool {
	if revision := c.RevisionSummary(); revision != nil {
		return revision.Kind == RevisionUndo
	}
	push := c.Push()
	return push != nil && push.IsUndo()
}

// IsPush is Command.IsPush for a record. It is false for one that is erased.
func (r *Record) IsPush() bool {
	command, err := DecodeCommand(r.Body)
	return err == nil && command.IsPush()
}

// IsUndoable reports whether the record is a push that iwx-queue undo can revert.
func (r *Record) IsUndoable() bool {
	command, err := DecodeCommand(r.Body)
	if err != nil || command.Sensitive {
		return false
	}
	if revision := command.RevisionSummary(); revision != nil {
		return revision.Kind == RevisionPush
	}
	push := command.Push()
	return push != nil && !push.IsUndo()
}
