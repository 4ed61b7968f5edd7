package lifecycle

import (
	"context"
	"path"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// This file finds what the remaining sites of an account need of those that are deleted.

// neededDatabases returns the databases that stay in use when some sites of a user go. If the database server cannot
// be asked, it returns those that the files show, with the error.
func neededDatabases(ctx context.Context, server *local.Server, owners *ownership.Map, going, remaining []*site.Site) ([]string, error) {
	needed := database.Names(site.AllDatabases(remaining))
	var others []string
	for _, s := range going {
		runsItsCode := func(other *site.Site) bool { return other.AppDatabases == nil && owners.RunsCodeOf(other, s) }
		switch {
		case s.Database == "":
		case owners.NeededBy(s.Database, remaining) != nil, slices.ContainsFunc(remaining, runsItsCode):
			needed = append(needed, s.Database)
		default:
			others = append(others, s.Database)
		}
	}
	if others == nil || len(needed) == 0 {
		return needed, nil
	}
	dependencies, err := database.Dependencies(ctx, server, slices.Concat(needed, others))
	for i := 0; i < len(needed); i++ { // The list grows, since a kept database may need yet another.
		for _, dependency := range dependencies {
			if dependency.Database == needed[i] {
				needed = lists.AppendNew(needed, dependency.Needs)
			}
		}
	}
	return needed, err
}

// checkPurge fails if purging the document root of a site would delete files that a remaining site uses.
func checkPurge(server *local.Server, owners *ownership.Map, s *site.Site, remaining []*site.Site) error {
	root := s.RelativeRoot()
	spared, isShared := site.Spared(root, account.Homes{Root: server.Root}.Roots(remaining))
	if _, links := ownership.Live(server.Root, s).Resolve(root); isShared || links != nil {
		return nil
	}
	for _, other := range remaining {
		var lost, toKeep []string
		for _, use := range owners.Uses(other) {
			isSpared := func(entry string) bool { return ownership.Within(use.Path, path.Join(root, entry)) }
			if !ownership.Within(use.Path, root) || slices.ContainsFunc(spared, isSpared) {
				continue
			}
			lost = lists.AppendNew(lost, use.Path)
			if use.IsCode {
				toKeep = lists.AppendNew(toKeep, root)
			} else {
				toKeep = lists.AppendNew(toKeep, use.Path)
			}
		}
		if lost != nil {
			return refusePurge(s, other, lost, toKeep)
		}
	}
	return nil
}

// refusePurge says which paths another site would lose with s, and how to declare those in toKeep as its own.
func refusePurge(s, other *site.Site, lost, toKeep []string) error {
	var flags []string
	for _, dir := range slices.Concat(other.AppDirs, toKeep) {
		flags = append(flags, "--app-dir "+queue.Quote(dir))
	}
	err := fault.New(fault.Failed, "purging %s would delete what site %s uses: %s", s.Domain, other.Domain, human.JoinAtMost(lost, 10))
	return fault.Hint(err, "to keep that, first run: iwx-site edit %s %s\nor omit --purge to keep all files",
		other.Domain, strings.Join(flags, " "))
}
