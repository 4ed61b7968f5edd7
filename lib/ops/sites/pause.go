package sites

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// PauseDatabases makes the database server follow the suspensions of a site's user; s may be newer than the state.
// Databases that only suspended sites use are paused, and the others resumed: see database.Server.Pause. It only warns
// of an error, since a suspension must not depend on the database server.
func PauseDatabases(ctx context.Context, server *local.Server, s *site.Site) {
	list, err := OfUser(ctx, server, s)
	if err == nil {
		var pauses map[string]state.DatabasePause
		if pauses, err = server.Store.DatabasePauses(ctx); err == nil {
			err = pause(ctx, server, s.User, list, pauses[s.User])
		}
	}
	if err != nil {
		server.Warnf("the databases of %s were not fully suspended or resumed: %s; that is tried again every hour, or when you repeat this command", s.Domain, fault.Message(err))
	}
}

// PauseAllDatabases is PauseDatabases for all users, and returns the errors.
func PauseAllDatabases(ctx context.Context, server *local.Server) error {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return err
	}
	pauses, err := server.Store.DatabasePauses(ctx)
	if err != nil {
		return err
	}
	var failed fault.List
	byUser := map[string][]*site.Site{}
	for user := range pauses { // Its sites may be gone.
		byUser[user] = nil
	}
	for _, s := range state.PresentSites(rows) {
		byUser[s.User] = append(byUser[s.User], s)
	}
	for _, user := range slices.Sorted(maps.Keys(byUser)) {
		failed.Add(fault.Wrap(pause(ctx, server, user, byUser[user], pauses[user]), "user %s", user))
		if len(failed) > 0 && fault.CodeOf(failed[len(failed)-1]) == fault.Busy { // The server does not answer.
			break
		}
	}
	return failed.Join()
}

// pause pauses what only the suspended ones among a user's sites use, and resumes the rest of before.
func pause(ctx context.Context, server *local.Server, user string, list []*site.Site, before state.DatabasePause) error {
	suspended, all := countSuspended(list), site.AllDatabases(list)
	if (suspended == 0 || all == nil) && len(before.Accounts)+len(before.Events) == 0 {
		return nil
	}
	var idle []string
	if suspended == len(list) {
		idle = database.Names(all)
	} else if suspended > 0 {
		owners, err := ownership.Find(ctx, server.Root, list, "")
		if err != nil {
			return err
		}
		usedBy := map[bool][]string{}
		for _, s := range list {
			usedBy[s.Suspended] = append(usedBy[s.Suspended], database.Names(owners.Databases(s, ownership.Own, ownership.Shared))...)
		}
		idle = lists.Filter(usedBy[true], func(name string) bool { return !slices.Contains(usedBy[false], name) })
	}
	var users []string
	for name, of := range database.Accounts(all) {
		reaches := []string{name}
		if u := of.Site.DatabaseUser(name); u != nil {
			reaches = slices.Collect(maps.Keys(u.Grants))
		}
		if suspended == len(list) || reaches != nil && !slices.ContainsFunc(reaches, func(name string) bool { return !slices.Contains(idle, name) }) {
			users = append(users, name)
		}
	}
	if isBeingCleaned(server, user) {
		users = nil
	}
	databases, err := database.Open(ctx, server)
	if err != nil {
		return err
	}
	return databases.Pause(ctx, all, users, idle, before, func(p state.DatabasePause) error { return server.Store.SetDatabasePause(ctx, user, p) })
}

// updatePauses is PauseDatabases for the accounts that have gained or lost these sites, or databases.
func (e *Editor) updatePauses(ctx context.Context, specs []site.Spec) {
	pauses, err := e.Store.DatabasePauses(ctx)
	for _, spec := range site.OnePerUser(lists.Filter(specs, func(s site.Spec) bool {
		_, paused := pauses[s.User]
		return paused || s.Suspended || s.Deleted || err != nil
	})) {
		if s, _ := FindUser(ctx, e.Server, spec.User); s != nil { // After an error, the hourly dump catches up.
			PauseDatabases(ctx, e.Server, s)
		}
	}
}
