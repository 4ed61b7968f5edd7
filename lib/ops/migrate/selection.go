package migrate

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// selectParts divides the files and databases of a user between the new owner of its first site and the rest.
func selectParts(ctx context.Context, server *local.Server, list []*site.Site, choice ownership.Choice) (*ownership.Selection, error) {
	s := list[0]
	paths, err := resolvePaths(ownership.Live(server.Root, s), choice.Paths)
	if err != nil {
		return nil, err
	}
	choice.Paths = paths
	for _, name := range choice.Databases {
		if _, err := sites.FindDatabase(ctx, server, s, name); err != nil {
			return nil, err
		}
	}
	former, err := server.Store.SitesLost(ctx, s.User, list, server.Now())
	if err != nil {
		return nil, err
	}
	var owners *ownership.Map
	if choice.Unassigned {
		owners, err = ownership.Find(ctx, server.Root, list, "", former...)
	} else {
		owners, err = ownership.FindForNewOwner(ctx, server.Root, list, former...)
	}
	if err != nil {
		return nil, err
	}
	return owners.Select(s, choice), nil
}

// partsOf returns the databases and paths with a relation that a selection takes or leaves, for people to read.
func partsOf(selection *ownership.Selection, relation ownership.Relation, taken bool) (list []string) {
	for _, part := range selection.Databases {
		if part.Relation == relation && part.Taken == taken {
			list = append(list, "database "+part.Name)
		}
	}
	for _, part := range selection.Paths {
		if part.Relation == relation && part.Taken == taken {
			list = append(list, part.Name)
		}
	}
	return list
}

// resolvePaths returns the paths that the administrator has named, relative to the user's directory, and the symbolic
// links that lead to them.
func resolvePaths(tree ownership.Tree, names []string) (paths []string, err error) {
	for _, name := range names {
		resolved, links := tree.Resolve(name)
		if !ownership.IsContent(resolved) || !tree.Has(resolved) {
			return nil, fault.Hint(fault.New(fault.Usage, "user %s has no file or directory %.200q", tree.Site.User, name),
				"give a path that begins with %s, %s or %s, as in the list of --dry-run", site.HomeName, site.RootName, site.SitesName)
		}
		paths = slices.Concat(paths, links, []string{resolved})
	}
	return paths, nil
}
