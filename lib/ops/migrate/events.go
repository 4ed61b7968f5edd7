package migrate

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// This file holds the database events of an imported account, as site.Site.HoldJobs does with its cron jobs.
// It also keeps the state of the events in a site that a clone replaces.

// holdEvents chooses the events that the import disables, and returns all that the account then has waiting. before has
// its present sites.
func (r *run) holdEvents(before []*site.Site) ([]site.Event, error) {
	var held []site.Event
	if len(before) > 0 {
		held = slices.Clone(before[0].HeldEvents)
	}
	for _, d := range r.Databases {
		events, found := r.events[d.Name]
		if !found {
			continue
		}
		if len(before) > 0 && len(events) > 0 {
			var err error
			events, err = r.withoutRunning(d.Name, events)
			if err != nil {
				return nil, err
			}
			r.events[d.Name] = events
		}
		held = slices.DeleteFunc(held, func(event site.Event) bool { return event.Database == d.Name })
		for _, event := range events {
			held = append(held, site.Event{Database: d.Name, Name: event.Name})
		}
	}
	return held, nil
}

// findEvents notes the enabled events of each staged dump.
func (r *run) findEvents() error {
	r.events = map[string][]sqldump.Event{}
	for _, d := range r.Databases {
		file, err := os.Open(r.staged(archive.DatabasesDir, d.Name+".sql"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		r.events[d.Name], err = sqldump.FindEvents(r.ctx, file)
		file.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutRunning omits the events that are already enabled here, since a repeated import stops no job.
func (r *run) withoutRunning(name string, events []sqldump.Event) ([]sqldump.Event, error) {
	server, err := database.Open(r.ctx, r.server)
	if err != nil {
		return nil, err
	}
	running, err := server.EnabledEvents(r.ctx, name)
	if err != nil {
		return nil, err
	}
	return lists.Filter(events, func(event sqldump.Event) bool { return !slices.Contains(running, event.Name) }), nil
}

// withEventsDisabled returns a nameless copy of a dump, in which the events are disabled. The caller closes it.
func (r *run) withEventsDisabled(ctx context.Context, dump *os.File, events []sqldump.Event) (*os.File, error) {
	copied, err := os.CreateTemp(r.staged(archive.DatabasesDir), "held-")
	if err != nil {
		return nil, err
	}
	err = os.Remove(copied.Name())
	if err == nil {
		err = sqldump.DisableEvents(ctx, copied, dump, events)
	}
	if err == nil {
		_, err = copied.Seek(0, io.SeekStart)
	}
	if err != nil {
		copied.Close()
		return nil, fault.Errorf("cannot disable the events in its dump: %w", err)
	}
	return copied, nil
}

// forgetPausedEvents keeps the end of a suspension from enabling the held events. The record of that suspension can even
// be from a deleted account with the same name.
func (r *run) forgetPausedEvents(ctx context.Context) error {
	held, user := r.planned.HeldEvents, r.result.User
	if len(held) == 0 {
		return nil
	}
	pauses, err := r.server.Store.DatabasePauses(ctx)
	if err != nil {
		return err
	}
	pause := pauses[user]
	pause.Events = slices.DeleteFunc(pause.Events, func(event [2]string) bool {
		return slices.Contains(held, site.Event{Database: event[0], Name: event[1]})
	})
	return r.server.Store.SetDatabasePause(ctx, user, pause)
}

// movedEvents returns the held events of the databases that a split copies. newNames has the names of the copies.
func movedEvents(held []site.Event, newNames map[string]string) (moved []site.Event) {
	for _, event := range held {
		if name := newNames[event.Database]; name != "" {
			moved = append(moved, site.Event{Database: name, Name: event.Name})
		}
	}
	return moved
}

// keepEventStates changes the staged dumps, so that the events which the target already has stay enabled or disabled.
func (r *run) keepEventStates(t *target) error {
	for ofSource, name := range t.databases {
		objects, err := t.Export.databases.Objects(r.ctx, name)
		if err != nil {
			return err
		}
		events := database.NamesOf(objects, "EVENT")
		if len(events) == 0 {
			continue
		}
		enabled, err := t.Export.databases.EnabledEvents(r.ctx, name)
		if err != nil {
			return err
		}
		disabled := lists.Filter(events, func(event string) bool { return !slices.Contains(enabled, event) })
		if err := setEventStates(r.staged(archive.DatabasesDir, ofSource+".sql"), enabled, disabled); err != nil {
			return fault.Errorf("cannot keep the state of the events in database %s: %w", name, err)
		}
	}
	return nil
}

// setEventStates enables and disables events in an uncompressed dump that iwx has written.
func setEventStates(file string, enabled, disabled []string) error {
	dump, err := os.Open(file)
	if err != nil {
		return err
	}
	defer dump.Close()
	changed, err := atomicfile.Create(file+".events", 0o600)
	if err != nil {
		return err
	}
	defer changed.Close()
	to := database.WithEventStatus(database.WithEventStatus(changed, enabled, "ENABLE"), disabled, "DISABLE")
	if _, err := io.Copy(to, dump); err != nil {
		return err
	}
	if err := changed.Commit(); err != nil {
		return err
	}
	return os.Rename(file+".events", file)
}
