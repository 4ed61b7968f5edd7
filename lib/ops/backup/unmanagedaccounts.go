package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/snapshot"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file saves and restores the database accounts that iwx did not create, whichever databases they use.

// owners identifies the customer of each database; see identity.
func (m managed) owners() map[string]string {
	owners := map[string]string{}
	for name, of := range m.databases {
		owners[name] = fmt.Sprintf("%s %d", of.Site.User, of.Site.CreatedAt.UnixMilli())
	}
	return owners
}

// changedHands returns the databases that a customer has received or given up since the accounts were saved.
func (m managed) changedHands(saved snapshot.Accounts) (names []string) {
	if saved.Owners == nil { // Earlier versions have not recorded them.
		return nil
	}
	owners := m.owners()
	for name, owner := range owners {
		if saved.Owners[name] != owner {
			names = append(names, name)
		}
	}
	for name := range saved.Owners {
		if owners[name] == "" {
			names = append(names, name)
		}
	}
	return names
}

// readAccounts returns the accounts on a server that belong to no site.
func readAccounts(ctx context.Context, server *database.Server, content *database.Content, owned managed) (
	accounts snapshot.Accounts, err error) {
	others := &database.Content{Accounts: maps.Clone(content.Accounts)}
	for user := range owned.users {
		delete(others.Accounts, user)
	}
	accounts.List, err = server.Grantees(ctx, others)
	if err != nil {
		return accounts, err
	}
	accounts.Public, err = server.PublicGrants(ctx, content)
	if err != nil || accounts.IsEmpty() {
		return accounts, err
	}
	accounts.Owners = owned.owners()
	accounts.Instance, err = server.Instance(ctx)
	return accounts, err
}

// awaitsRestore reports whether the server still lacks an unmanaged database, or that of a site which one of the previous
// accounts has used. Until then, a missing account counts as lost, and not as dropped.
func awaitsRestore(current snapshot.Databases, previous snapshot.Accounts, content *database.Content, owned managed) bool {
	if previous.IsEmpty() {
		return false
	}
	for _, d := range current.List {
		if isMissing(d, content) {
			return true
		}
	}
	missing := slices.DeleteFunc(slices.Collect(maps.Keys(owned.databases)), content.Exists)
	for _, g := range previous.List {
		if g.GrantsOn(missing...) != nil {
			return true
		}
	}
	return database.Public(previous.Public).GrantsOn(missing...) != nil
}

// withLostAccounts adds to the present accounts those that were lost with another server.
func withLostAccounts(present, previous snapshot.Accounts, content *database.Content) snapshot.Accounts {
	if present.Instance == previous.Instance {
		return present
	}
	lost := slices.DeleteFunc(slices.Clone(previous.List), content.HasGrantee)
	previous.List = slices.Concat(present.List, lost)
	previous.Public = lists.Unique(slices.Concat(present.Public, previous.Public))
	return previous
}

// withoutGrantsOn returns the accounts without their privileges on the named databases, and those privileges.
func withoutGrantsOn(list []database.Grantee, names []string) (rest []database.Grantee, removed []string) {
	for _, g := range list {
		grants := g.GrantsOn(names...)
		g.Grants = slices.DeleteFunc(slices.Clone(g.Grants), func(grant string) bool { return slices.Contains(grants, grant) })
		rest = append(rest, g)
		removed = append(removed, grants...)
	}
	return rest, removed
}

// lostAccounts returns the saved accounts that the server lacks, and PUBLIC if that has lost privileges. On the same server,
// a privilege of PUBLIC counts as revoked, unless its database was lost too.
func (r *Recovery) lostAccounts(saved snapshot.Accounts, server *database.Server, content *database.Content, owned managed) (
	lost []database.Grantee, err error) {
	for _, g := range saved.List {
		if !content.HasGrantee(g) && !owned.users[g.User] {
			lost = append(lost, g)
		}
	}
	instance, err := server.Instance(r.ctx)
	if err != nil {
		return nil, err
	}
	present, err := server.PublicGrants(r.ctx, content)
	if err != nil {
		return nil, err
	}
	grants := slices.DeleteFunc(slices.Clone(saved.Public), func(grant string) bool { return slices.Contains(present, grant) })
	if instance == saved.Instance {
		grants = database.Public(grants).GrantsOn(database.Names(r.replaced)...)
	}
	if len(grants) > 0 {
		lost = append(lost, database.Public(grants))
	}
	return lost, nil
}

// restoreLostAccounts creates the saved accounts that the server lacks, and returns their number. later has the grants
// that must wait for their tables.
func (r *Recovery) restoreLostAccounts(saved snapshot.Accounts, server *database.Server, content *database.Content, owned managed) (
	count int, later []string, err error) {
	if saved.IsEmpty() {
		return 0, nil, nil
	}
	lost, err := r.lostAccounts(saved, server, content, owned)
	if err != nil || len(lost) == 0 {
		return 0, nil, err
	}
	if r.DryRun {
		names := lists.Map(lost, database.Grantee.String)
		return len(lost), nil, r.Printf("would restore database accounts: %s\n", human.JoinAtMost(names, 20))
	}
	lost, _ = withoutGrantsOn(lost, owned.changedHands(saved)) // reportMissingGrants names them.
	created, later, warnings, err := server.RestoreGrantees(r.ctx, lost)
	r.WarnAll(warnings)
	if created != nil {
		r.Notef("restored database accounts: %s", human.JoinAtMost(created, 20))
	}
	return len(lost), later, err
}

// reportMissingGrants names the saved privileges that the server lacks after a restore.
func (r *Recovery) reportMissingGrants(saved snapshot.Accounts, server *database.Server, owned managed) error {
	if saved.IsEmpty() {
		return nil
	}
	content, err := server.Read(r.ctx, "mysql")
	if err != nil {
		return err
	}
	present, err := readAccounts(r.ctx, server, content, owned)
	if err != nil {
		return err
	}
	granted := allGrants(present)
	unsafe := database.Grantee{Grants: allGrants(saved)}.GrantsOn(owned.changedHands(saved)...)
	for _, grant := range allGrants(saved) {
		switch {
		case slices.Contains(granted, grant):
		case slices.Contains(unsafe, grant):
			r.warnOfNewOwner(grant)
		default:
			r.Warnf("this privilege of the snapshot was not restored: %s", grant)
		}
	}
	return nil
}

func (r *Recovery) warnOfNewOwner(grant string) {
	r.Warnf("this privilege was not restored, because its database no longer has the same owner: %s", grant)
}

// allGrants returns the grants of all accounts, without their password hashes.
func allGrants(accounts snapshot.Accounts) []string {
	grants := slices.Clone(accounts.Public)
	for _, g := range accounts.List {
		for _, grant := range g.Grants {
			grant, _, _ = strings.Cut(grant, " IDENTIFIED ")
			grants = append(grants, grant)
		}
	}
	return lists.Unique(grants)
}
