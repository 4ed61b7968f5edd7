package entries

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Name is an entry as the operator writes it: its number in the log, EPOCH:SEQ, or h and a number for a held command.
type Name struct {
	Held  int64  // the number of a held command, or 0
	Seq   uint64 // the number in the log, unless it is held
	Epoch uint64 // 0 matches any epoch
}

// parseEntry reads the name of an entry: "42", "1:42" with its epoch, or "h1" for a held command.
func parseEntry(s string) (Name, error) {
	number, isHeld := strings.CutPrefix(s, "h")
	if !isHeld && strings.Contains(s, ":") {
		op, err := queue.ParseOpID(s)
		return Name{Seq: op.Seq, Epoch: op.Epoch}, err
	}
	value, err := strconv.ParseUint(number, 10, 63)
	if err != nil || value == 0 {
		const expected = "42, 42-45, h1 (a held command) or 1:42 (with an epoch)"
		return Name{}, fault.Hint(fault.New(fault.Usage, "invalid entry %q: expected %s", s, expected), "iwx-queue list")
	}
	if isHeld {
		return Name{Held: int64(value)}, nil
	}
	return Name{Seq: value}, nil
}

// ParseRange reads an entry or a range: "42-45", "1:42-45" or "h1-h3". It returns the first and the last entry.
func ParseRange(s string) (first, last Name, err error) {
	from, to, isRange := strings.Cut(s, "-")
	if !isRange || from == "" || to == "" {
		first, err = parseEntry(s)
		return first, first, err
	}
	first, err = parseEntry(from)
	if err != nil {
		return first, last, err
	}
	last, err = parseEntry(to)
	if err != nil {
		return first, last, err
	}
	last.Epoch = cmp.Or(last.Epoch, first.Epoch)
	isSameKind := (first.Held == 0) == (last.Held == 0) && last.Epoch == first.Epoch
	isAscending := first.Seq <= last.Seq && first.Held <= last.Held
	if !isSameKind || !isAscending {
		return first, last, fault.New(fault.Usage,
			"invalid range %q: expected the lower number first, as in 42-45, 1:42-45 or h1-h3", s)
	}
	if last.Seq-first.Seq >= MaxBatch {
		return first, last, fault.New(fault.Usage, "the range %s exceeds the limit of %d entries", s, MaxBatch)
	}
	return first, last, nil
}

// Find returns the entries that an argument names, in order, and at least one. From a range it omits the records
// that are not commands, and the held commands that are gone.
func Find(ctx context.Context, server *local.Server, s string) ([]Name, error) {
	first, last, err := ParseRange(s)
	if err != nil {
		return nil, err
	}
	if first == last {
		return []Name{first}, nil
	}
	inRange := commandsInRange
	if first.Held != 0 {
		inRange = heldInRange
	}
	names, err := inRange(ctx, server, first, last)
	if err != nil {
		return nil, err
	}
	if names == nil {
		return nil, fault.Hint(fault.New(fault.Failed, "there are no entries in the range %s", s), "iwx-queue list --all")
	}
	return names, nil
}

// heldInRange returns the held commands from first to last.
func heldInRange(ctx context.Context, server *local.Server, first, last Name) ([]Name, error) {
	commands, err := server.Store.HeldCommands(ctx)
	if err != nil {
		return nil, err
	}
	var names []Name
	for _, h := range commands {
		if first.Held <= h.ID && h.ID <= last.Held {
			names = append(names, Name{Held: h.ID})
		}
	}
	return names, nil
}

// commandsInRange returns the commands of the log from first to last. It fails if the log ends before last.
func commandsInRange(ctx context.Context, server *local.Server, first, last Name) ([]Name, error) {
	if _, _, err := FindRecord(ctx, server, last); err != nil {
		return nil, err
	}
	numbers, err := server.Store.EntryNumbers(ctx, state.EntryFilter{Kind: queue.KindCommand, After: first.Seq - 1, Last: last.Seq})
	var names []Name
	for _, seq := range numbers {
		names = append(names, Name{Seq: seq, Epoch: first.Epoch})
	}
	return names, err
}

// Each calls do for each entry that an argument names, until that fails.
func Each(ctx context.Context, server *local.Server, s string, do func(Name) error) error {
	names, err := Find(ctx, server, s)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := do(name); err != nil {
			return err
		}
	}
	return nil
}

// HeldName returns the name of a held command, such as "h1".
func HeldName(id int64) string { return fmt.Sprintf("h%d", id) }

// FindRecord returns the record and its targets.
func FindRecord(ctx context.Context, server *local.Server, name Name) (*queue.Record, queue.Targets, error) {
	r, err := server.Store.Record(ctx, name.Seq)
	if err != nil {
		return nil, queue.Targets{}, err
	}
	targets, err := recordTargets(r, name)
	return r, targets, err
}

// recordTargets returns the targets of a record. It fails if the name is that of an entry in another epoch.
func recordTargets(r *queue.Record, name Name) (queue.Targets, error) {
	if name.Epoch != 0 && name.Epoch != r.Epoch {
		return queue.Targets{}, fault.Hint(fault.New(fault.Failed, "entry %d belongs to epoch %d, not %d", r.Seq, r.Epoch, name.Epoch), "iwx-queue show %s", r.OpID)
	}
	return queue.DecodeTargets(r.Targets)
}

// FindCommand is FindRecord, and fails for a record that is not a command.
func FindCommand(ctx context.Context, server *local.Server, name Name) (*queue.Record, queue.Targets, error) {
	r, err := server.Store.Record(ctx, name.Seq)
	if err != nil {
		return nil, queue.Targets{}, err
	}
	targets, err := commandTargets(r, name)
	return r, targets, err
}

// commandTargets is recordTargets, and fails for a record that is not a command.
func commandTargets(r *queue.Record, name Name) (queue.Targets, error) {
	targets, err := recordTargets(r, name)
	if err == nil && (r.Kind != queue.KindCommand || r.IsChange()) {
		err = fault.Hint(fault.New(fault.Failed, "entry %d is not a command but an internal %s record", r.Seq, r.KindName()), "iwx-queue log")
	}
	return targets, err
}

// CommandLine returns the command in the body of a record on one line, or a remark in parentheses if it
// cannot be decoded. The body is nil for a command of another node, and for an erased one.
func CommandLine(body []byte) string {
	if body == nil {
		return "(not kept here)"
	}
	command, err := queue.DecodeCommand(body)
	if errors.Is(err, queue.ErrNewer) {
		return "(" + queue.ErrNewer.Error() + ")"
	}
	if err != nil {
		return "(" + err.Error() + ")"
	}
	return command.String()
}

// CommandLineFor is CommandLine for people, and otherwise shows a push in the form that scripts rely on.
func CommandLineFor(body []byte, people bool) string {
	command, err := queue.DecodeCommand(body)
	if people || err != nil {
		return CommandLine(body)
	}
	return command.ScriptLine()
}
