package queuetool

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/local/held"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// entryName is an entry as given on the command line: its number in the log, EPOCH:SEQ, or h and a
// number for a held command.
type entryName struct {
	held  int64  // not 0: a held command
	seq   uint64 // else this record
	epoch uint64 // 0: any
}

// parseEntry reads the name of an entry: "42", "1:42" with its epoch, or "h1" for a held command.
func parseEntry(s string) (entryName, error) {
	if number, isHeld := strings.CutPrefix(s, "h"); isHeld {
		id, err := strconv.ParseInt(number, 10, 64)
		if err == nil && id > 0 {
			return entryName{held: id}, nil
		}
	} else if strings.Contains(s, ":") {
		op, err := queue.ParseOpID(s)
		return entryName{seq: op.Seq, epoch: op.Epoch}, err
	} else if seq, err := strconv.ParseUint(s, 10, 63); err == nil && seq > 0 {
		return entryName{seq: seq}, nil
	}
	return entryName{}, fault.Hint(fault.New(fault.Usage, "invalid entry %q: expected 42, 42-45, h1 (a held command) or 1:42 (with an epoch)", s), "iwx-queue list")
}

// parseRange reads an entry or a range: "42-45", "1:42-45" or "h1-h3". It returns the first and the last entry.
func parseRange(s string) (first, last entryName, err error) {
	from, to, isRange := strings.Cut(s, "-")
	if !isRange || from == "" || to == "" {
		first, err = parseEntry(s)
		return first, first, err
	}
	if first, err = parseEntry(from); err != nil {
		return first, last, err
	}
	if last, err = parseEntry(to); err != nil {
		return first, last, err
	}
	last.epoch = cmp.Or(last.epoch, first.epoch)
	switch {
	case (first.held == 0) != (last.held == 0) || last.seq < first.seq || last.held < first.held || last.epoch != first.epoch:
		err = fault.New(fault.Usage, "invalid range %q: expected the lower number first, as in 42-45, 1:42-45 or h1-h3", s)
	case last.seq-first.seq >= maxLines:
		err = fault.New(fault.Usage, "the range %s exceeds the limit of %d entries", s, maxLines)
	}
	return first, last, err
}

// findEntries returns the entries that an argument names, in order, and at least one. From a range it omits the records
// that are not commands, and the held commands that are gone.
func findEntries(c *cli.Context, server *local.Server, s string) (names []entryName, err error) {
	first, last, err := parseRange(s)
	if err != nil || first == last {
		return []entryName{first}, err
	}
	if first.held != 0 {
		var helds []state.Held
		helds, err = server.Store.HeldCommands(c)
		for _, h := range helds {
			if first.held <= h.ID && h.ID <= last.held {
				names = append(names, entryName{held: h.ID})
			}
		}
	} else if _, _, err = findRecord(c, server, last); err == nil {
		filter := state.EntryFilter{Kind: queue.KindCommand, After: first.seq - 1, Last: last.seq}
		err = server.Store.Entries(c, filter, func(r *queue.Record) error {
			names = append(names, entryName{seq: r.Seq, epoch: first.epoch})
			return nil
		})
	}
	if err == nil && names == nil {
		err = fault.Hint(fault.New(fault.Failed, "there are no entries in the range %s", s), "iwx-queue list --all")
	}
	return names, err
}

// forEntries calls do for each entry that an argument names, until that fails.
func forEntries(c *cli.Context, server *local.Server, s string, do func(entryName) error) error {
	names, err := findEntries(c, server, s)
	for i := 0; err == nil && i < len(names); i++ {
		err = do(names[i])
	}
	return err
}

func heldName(id int64) string { return fmt.Sprintf("h%d", id) }

// findHeld returns the held command of that number.
func findHeld(c *cli.Context, server *local.Server, id int64) (*state.Held, error) {
	helds, err := server.Store.HeldCommands(c)
	if err != nil {
		return nil, err
	}
	if h := lists.Find(helds, func(h state.Held) bool { return h.ID == id }); h != nil {
		return h, nil
	}
	return nil, fault.Hint(fault.New(fault.Failed, "there is no held command %s", heldName(id)), "iwx-queue list")
}

// findRecord returns the record and its targets.
func findRecord(c *cli.Context, server *local.Server, name entryName) (*queue.Record, queue.Targets, error) {
	r, err := server.Store.Record(c, name.seq)
	if err != nil {
		return nil, queue.Targets{}, err
	}
	if name.epoch != 0 && name.epoch != r.Epoch {
		return nil, queue.Targets{}, fault.Hint(fault.New(fault.Failed, "entry %d belongs to epoch %d, not %d", r.Seq, r.Epoch, name.epoch), "iwx-queue show %s", r.OpID)
	}
	targets, err := queue.DecodeTargets(r.Targets)
	return r, targets, err
}

// findCommand is findRecord, and fails for a record that is not a command.
func findCommand(c *cli.Context, server *local.Server, name entryName) (*queue.Record, queue.Targets, error) {
	r, targets, err := findRecord(c, server, name)
	if err == nil && (r.Kind != queue.KindCommand || r.IsChange()) {
		err = fault.Hint(fault.New(fault.Failed, "entry %d is not a command but an internal %s record", r.Seq, r.KindName()), "iwx-queue log")
	}
	return r, targets, err
}

// commandLine returns the command in the body of a record on one line, or a remark in parentheses if it
// cannot be decoded. The body is nil for a command of another node, and for an erased one.
func commandLine(body []byte) string {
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

type releaseVerb struct {
	Held string `arg:"" complete:"held" help:"Held command, such as h1, or a range such as h1-h3."`
	waitFlags
}

// Run queues a held command for the nodes. A command is held, without a number in the log, while iwx-queue
// run runs it on the manager, and stays held if that is cut short.
func (v *releaseVerb) Run(c *cli.Context, server *local.Server) error {
	return forEntries(c, server, v.Held, func(name entryName) error { return v.release(c, server, name) })
}

func (v *releaseVerb) release(c *cli.Context, server *local.Server, name entryName) error {
	if name.held == 0 {
		return fault.Hint(fault.New(fault.Usage, "entry %s is not held: it is already queued for the nodes", v.Held), "iwx-queue show %s", v.Held)
	}
	h, err := idleHeld(c, server, name.held)
	if err != nil {
		return err
	}
	command, err := queue.DecodeCommand(h.Body)
	if err != nil {
		return err
	}
	op, err := server.Store.Release(c, h.ID, command.Sensitive)
	if err != nil {
		return err
	}
	server.Poke()
	c.Notef("released %s as %d: %s", heldName(h.ID), op.Seq, command)
	return v.waitRun(c, server, op.Seq, op.Seq, h.Targets)
}

// idleHeld returns the held command with that id. It fails while the command, or the iwx-queue run that
// started it, is still running.
func idleHeld(c *cli.Context, server *local.Server, id int64) (*state.Held, error) {
	h, err := findHeld(c, server, id)
	switch {
	case err != nil:
		return nil, err
	case held.IsSupervised(h):
		return nil, fault.Hint(fault.New(fault.Busy, "%s is still running here as process %d", heldName(id), cmp.Or(h.ChildPID, h.PID)),
			"it will be released or cancelled when it exits; to stop it: iwx-queue stop %s", heldName(id))
	case held.IsRunning(h):
		return nil, fault.Hint(fault.New(fault.Busy, "%s is still running here as process %d, but the iwx-queue that started it was killed", heldName(id), h.ChildPID),
			"once it has exited, %s", held.Hint(h))
	}
	return h, nil
}

// heldState returns the state of a held command.
func heldState(h *state.Held) human.Mark {
	if held.IsRunning(h) {
		return human.Mark{Text: "running here"}
	}
	return human.Mark{Text: "held", Level: human.Warn}
}

// heldHint returns the commands for a held command whose run was cut short.
func heldHint(h *state.Held) string {
	return heldName(h.ID) + " was interrupted here: " + held.Hint(h)
}
