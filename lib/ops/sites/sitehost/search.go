package sitehost

import (
	"context"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/local"
)

// Searching the files of all sites takes too long for the status, so the manager's daemon does that now and then. The
// status only looks again at the sites that it has found, so that a repair shows at once.

// search returns what it finds for the chosen items of conditions. Each is a site's domain.
type search func(ctx context.Context, server *local.Server, chosen func(item string) bool) ([]condition.Condition, error)

// searchAll sets the results for all sites on the board. It is not a watcher, because the board would take a search of
// many sites for one that hangs.
func searchAll(ctx context.Context, server *local.Server, name string, find search) error {
	found, err := find(ctx, server, func(string) bool { return true })
	if err != nil {
		return err
	}
	server.Board.Set(name, found)
	return nil
}

// SearchAgain brings the results of FindIgnoredKeys among the manager's conditions up to date. After an error,
// the earlier results stay.
func SearchAgain(ctx context.Context, server *local.Server, list []condition.Condition) ([]condition.Condition, error) {
	return replaceFindings(ctx, server, list, stateIgnoredKeys, withIgnoredKeys)
}

func replaceFindings(ctx context.Context, server *local.Server, list []condition.Condition, state string, find search) ([]condition.Condition, error) {
	isFinding := condition.Pattern{Kind: condition.KindSites, States: []string{state}}.Matches
	items := map[string]bool{}
	for _, c := range list {
		if isFinding(c) {
			items[c.Item] = true
		}
	}
	if len(items) == 0 {
		return list, nil
	}
	present, err := find(ctx, server, func(item string) bool { return items[item] })
	if err != nil {
		return list, err
	}
	return append(slices.DeleteFunc(list, isFinding), present...), nil
}
