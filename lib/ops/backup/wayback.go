package backup

import (
	"path"
	"slices"

	"iwx/lib/database"
	"iwx/lib/queue"
	"iwx/lib/site"
)

// This file collects the commands that undo a rollback.

// WayBack returns the commands that bring back the files and databases that have been replaced, or nil if there are none.
// list has the sites of their user.
func (r *Recovery) WayBack(list []*site.Site) []string {
	commands := slices.Clone(r.undo)
	slices.Reverse(commands)
	for _, s := range list {
		if len(r.undo) == 0 || !r.Exchanged(s) || s.Suspended {
			continue
		}
		if s.PHP != "" || len(s.Programs) > 0 {
			commands = append(commands, "iwx-site restart "+s.Domain)
		}
		if s.HasCache() {
			commands = append(commands, "iwx-site purge "+s.Domain)
		}
	}
	return commands
}

// rememberDump notes how to undo the replacement of a database. kept has all of its tables, even if only some were replaced.
func (r *Recovery) rememberDump(of *site.Database, kept string, tables []string) {
	command := "iwx-backup restore " + database.Selector(of) + " --dump " + queue.Quote(kept) + " --replace"
	for _, table := range tables {
		command += " --table " + queue.Quote(table)
	}
	r.undo = append(r.undo, command)
}

// exchange swaps files of a site with their counterparts in the directory aside, and notes how to swap them back.
func (r *Recovery) exchange(s *site.Site, aside string, names []string) error {
	if err := r.homes.Exchange(s, aside, names); err != nil {
		return err
	}
	for _, name := range r.withJournals(s, aside, names) {
		live, previous := r.onDisk(s.Dir, name), r.onDisk(s.Dir, aside, name)
		move := "mv -T "
		if onlyRoot(path.Dir(live)) != nil || onlyRoot(path.Dir(previous)) != nil { // Root must not follow a customer's link.
			move = "iwx-site run " + s.Domain + " -- " + move
		}
		live, previous, parked := queue.Quote(live), queue.Quote(previous), queue.Quote(previous+parkedSuffix)
		switch hasLive, hasPrevious := r.exists(s.Dir, name), r.exists(s.Dir, aside, name); {
		case hasLive && hasPrevious:
			moveAside := move + "--backup=simple -S " + parkedSuffix + " " + live + " " + previous
			r.undo = append(r.undo, moveAside+" && "+move+parked+" "+live)
		case hasLive:
			r.undo = append(r.undo, move+live+" "+previous)
		case hasPrevious:
			r.undo = append(r.undo, move+previous+" "+live)
		}
	}
	return nil
}

// parkedSuffix is added to the name of a previous file while the live one takes its place.
const parkedSuffix = ".iwx-previous"
