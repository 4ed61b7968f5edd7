package converge_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/converge"
)

var errCrash = errors.New("power cut")

// world is a server and its disk. Things have a value, and a mark if Apply has made them, as files
// of iwx have.
type world struct {
	mu      sync.Mutex // for things and broken, in tests with a running keeper
	things  map[string]thing
	saved   converge.Saved
	broken  map[string]bool // items that cannot be applied or removed
	breath  int             // operations until the power cut; negative: none
	applied []string        // calls of Apply and Remove, in order
	now     time.Time
}

type thing struct {
	value string
	ours  bool
}

func newWorld() *world {
	return &world{things: map[string]thing{}, broken: map[string]bool{}, breath: -1, now: time.UnixMilli(1000)}
}

// set changes the server without the converger.
func (w *world) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

// has reports whether the thing is there.
func (w *world) has(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, there := w.things[name]
	return there
}

// step is one operation. The power may be cut before it.
func (w *world) step() error {
	if w.breath == 0 {
		return errCrash
	}
	w.breath--
	return nil
}

func (w *world) converger() *converge.Converger {
	return &converge.Converger{
		Appliers: map[string]converge.Applier{"mount": w, "export": w},
		Journal:  (*disk)(w), Limits: map[string]time.Duration{"mount": time.Minute, "export": time.Minute},
		Now: func() time.Time { return w.now },
		Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
}

func (w *world) Check(_ context.Context, item converge.Item) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.step(); err != nil {
		return "", err
	}
	if w.things[item.String()].value == string(item.Spec) {
		return "", nil
	}
	return "make " + item.String(), nil
}

func (w *world) Apply(_ context.Context, item converge.Item) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applied = append(w.applied, "apply "+item.String())
	was, there := w.things[item.String()]
	if w.broken[item.String()] || there && !was.ours {
		return fmt.Errorf("%s is broken\nand more", item)
	}
	// Write half of the value first: the power may be cut in between.
	for _, value := range []string{"half", string(item.Spec)} {
		if err := w.step(); err != nil {
			return err
		}
		w.things[item.String()] = thing{value, true}
	}
	return nil
}

func (w *world) Remove(_ context.Context, item converge.Item) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applied = append(w.applied, "remove "+item.String())
	if w.broken[item.String()] {
		return fmt.Errorf("%s is busy", item)
	}
	if err := w.step(); err != nil {
		return err
	}
	if w.things[item.String()].ours {
		delete(w.things, item.String())
	}
	return nil
}

// disk is the world's journal.
type disk world

func (d *disk) Load(context.Context) (*converge.Saved, error) {
	saved := d.saved
	saved.Begun = slices.Clone(saved.Begun)
	return &saved, (*world)(d).step()
}

func (d *disk) Receive(_ context.Context, rev converge.Revision) error {
	err := (*world)(d).step()
	if err == nil {
		d.saved.Desired = rev
	}
	return err
}

func (d *disk) find(item converge.Item) int {
	return slices.IndexFunc(d.saved.Begun, func(i converge.Item) bool { return i.String() == item.String() })
}

func (d *disk) Begin(_ context.Context, item converge.Item) error {
	if err := (*world)(d).step(); err != nil {
		return err
	}
	if i := d.find(item); i >= 0 {
		d.saved.Begun[i] = item
	} else {
		d.saved.Begun = append(d.saved.Begun, item)
	}
	return nil
}

func (d *disk) End(_ context.Context, item converge.Item) error {
	if err := (*world)(d).step(); err != nil {
		return err
	}
	if i := d.find(item); i >= 0 {
		d.saved.Begun = slices.Delete(d.saved.Begun, i, i+1)
	}
	return nil
}

func (d *disk) Report(_ context.Context, s converge.Status) error {
	err := (*world)(d).step()
	if err == nil {
		d.saved.Status = s
	}
	return err
}

// document returns one of items "mount /a=1".
func document(items ...string) converge.Document {
	var doc converge.Document
	for _, text := range items {
		kind, rest, _ := strings.Cut(text, " ")
		name, value, _ := strings.Cut(rest, "=")
		spec, _ := json.Marshal(value)
		doc.Items = append(doc.Items, converge.Item{Kind: kind, Name: name, Spec: spec})
	}
	return doc
}

// page returns a status as text, without times.
func page(s converge.Status) string {
	var lines []string
	for _, r := range s.Items {
		line := r.String() + ": " + r.State
		if r.Removal {
			line = "undo " + line
		}
		if r.Error != "" {
			line += ": " + r.Error
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}
