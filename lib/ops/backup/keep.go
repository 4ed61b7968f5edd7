package backup

import (
	"cmp"
	"slices"

	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Select applies the value of --at. With an ID or a name, no other snapshot is used, even if that one lacks something.
func (r *Recovery) Select(text string) error {
	at, only, err := snapshot.Parse("--at", text, r.Now(), r.Snapshots)
	if r.At = at; only != nil {
		r.snapshots = []snapshot.Snapshot{*only}
	}
	return err
}

// Keep names the newest snapshot up to the value of --at, so that it does not expire. Repeating it is safe.
func (r *Recovery) Keep(name, at string) error {
	all, err := r.Snapshots()
	if err == nil {
		err = r.Select(at)
	}
	if err == nil {
		err = r.open()
	}
	if err != nil {
		return err
	}
	s := r.snapshots[0]
	if err := snapshot.CheckName(name, lists.Filter(all, func(o snapshot.Snapshot) bool { return o.ID != s.ID }), r.Now()); err != nil {
		return err
	}
	if err = r.repository.SetName(r.ctx, s, name, true); err == nil {
		r.Notef("the snapshot from %s is kept as %s", timeText(s.Time), name)
	}
	return err
}

// Release takes a name from its snapshot.
func (r *Recovery) Release(name string) error {
	all, err := r.Snapshots()
	i := slices.IndexFunc(all, func(s snapshot.Snapshot) bool { return slices.Contains(s.Names(), name) })
	if i < 0 {
		return cmp.Or(err, fault.Hint(fault.New(fault.Failed, "no snapshot is kept as %.100q", name), "iwx-backup list"))
	}
	if err = r.repository.SetName(r.ctx, all[i], name, false); err == nil {
		r.Notef("the snapshot from %s is no longer kept as %s", timeText(all[i].Time), name)
	}
	return err
}
