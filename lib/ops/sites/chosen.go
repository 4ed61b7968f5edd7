package sites

import (
	"context"
	"maps"
	"slices"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// recordChosenPasswords sets ChosenHashes in the sites that are about to be deleted, so that restoring them brings back
// the passwords which only the database server knows. It only warns of errors, since a deletion does not depend on that
// server.
func (e *Editor) recordChosenPasswords(ctx context.Context, rows []state.SiteRow) {
	present := state.PresentSites(rows)
	logins := database.Accounts(site.AllDatabases(present))
	if len(logins) == 0 || e.Config.Database.Server == "" {
		return
	}
	const warning = "restoring the site will reset any database password that was set by SQL: %s"
	server, err := database.Open(ctx, e.Server)
	if err != nil {
		e.applier.warnf(warning, fault.Message(err))
		return
	}
	hashes, err := server.Hashes(ctx, slices.Collect(maps.Keys(logins)))
	if err != nil {
		e.applier.warnf(warning, fault.Message(err))
		return
	}
	for i := range rows {
		if !rows[i].Deleted {
			rows[i].ChosenHashes = chosenHashes(&rows[i].Site, hashes, server.Password)
		}
	}
}

// chosenHashes returns those of the server's hashes that differ from what the state has for the logins of a site.
func chosenHashes(s *site.Site, hashes map[string]string, password func(*site.Database) string) map[string]string {
	chosen := map[string]string{}
	for _, u := range s.DatabaseUsers {
		if hash := hashes[u.Name]; !u.WithHash(hash).SameLogin(u) {
			chosen[u.Name] = hash
		}
	}
	for _, of := range s.EachDatabase() {
		hash := hashes[of.Name]
		if hash != "" && s.DatabaseUser(of.Name) == nil && !site.MatchesDatabaseHash(hash, password(of)) {
			chosen[of.Name] = hash
		}
	}
	return chosen
}
