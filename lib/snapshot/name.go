package snapshot

import (
	"context"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// nameTag begins the tags that hold the names of a snapshot.
const nameTag = "keep:"

var (
	validName = input.Pattern(`^[A-Za-z][\w.-]{0,63}$`)
	validID   = input.Pattern(`^[0-9a-f]{8,64}$`)
)

// Names returns the names under which the snapshot is kept. It does not expire while it has one.
func (s Snapshot) Names() []string { return lists.CutPrefix(s.Tags, nameTag) }

// CheckName fails unless a snapshot can get the name. others are the remaining snapshots.
func CheckName(name string, others []Snapshot, now time.Time) error {
	if _, err := input.Time(name, now); err == nil || !validName().MatchString(name) || validID().MatchString(name) {
		return fault.Hint(fault.New(fault.Usage, "%.100q cannot be the name of a snapshot", name),
			"use a letter and up to 63 letters, digits and . _ - that are neither a time nor an ID, such as before-upgrade")
	}
	if slices.ContainsFunc(others, func(s Snapshot) bool { return slices.Contains(s.Names(), name) }) {
		return fault.Hint(fault.New(fault.Failed, "another snapshot is already kept as %s", name),
			"choose another name, or let that one expire: iwx-backup release %s", name)
	}
	return nil
}

// Parse reads the value of a flag: a time, or the ID or name of one of the snapshots, which it then returns too. It lists
// them only if it has to. The time is zero for "".
func Parse(flag, text string, now time.Time, snapshots func() ([]Snapshot, error)) (time.Time, *Snapshot, error) {
	if text == "" {
		return time.Time{}, nil, nil
	}
	at, notTime := input.Time(text, now.Local())
	isID := validID().MatchString(text)
	if isID || notTime != nil && validName().MatchString(text) {
		list, err := snapshots()
		if err != nil {
			return at, nil, err
		}
		for _, s := range list {
			if slices.Contains(s.Names(), text) || isID && (strings.HasPrefix(s.ID, text) || strings.HasPrefix(s.Original, text)) {
				return s.Time, &s, nil
			}
		}
	}
	if notTime != nil {
		return at, nil, fault.Hint(fault.New(fault.Usage, "%s: %w", flag, notTime), "no snapshot has that ID or name either: iwx-backup list")
	}
	return at, nil, nil
}

// SetName gives a snapshot a name, or takes it away. restic replaces the snapshot by one with another ID.
func (r *Repository) SetName(ctx context.Context, s Snapshot, name string, keep bool) error {
	switch {
	case r.settings.AppendOnly:
		return fault.Hint(fault.New(fault.Failed, "the snapshots in an append-only repository cannot be changed"),
			"to name a new one: iwx-backup create --keep NAME")
	case keep:
		return r.command(ctx, "tag", "--add", nameTag+name, s.ID)
	}
	return r.command(ctx, "tag", "--remove", nameTag+name, s.ID)
}
