package sitehost

import (
	"context"
	"errors"
	"path"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/input"
)

// Homes returns the users' directories, with the group of the manager's web server if it has one.
func Homes(server *local.Server) (account.Homes, error) {
	name := server.LatestConfig().Site.WebServer
	for _, web := range vhost.Find(server.Root) {
		if name == "" || name == web.Name {
			_, gid, err := web.Group()
			return account.Homes{Root: server.Root, GID: gid}, err
		}
	}
	return account.Homes{Root: server.Root}, nil
}

// CloseHomes restricts the directories of all users. A new one is restricted from the start, but an upgrade, a restore or
// a copy to other storage can bring directories without an access control list. It returns a warning if the storage
// cannot keep users apart.
func CloseHomes(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	homes, err := Homes(server)
	if err != nil {
		return nil, err
	}
	parents := map[string]bool{}
	for i := range rows {
		parents[path.Dir(rows[i].Dir)] = true
	}
	first, last := server.Config.Site.UIDs()
	ids := site.UIDs{First: first, Last: last}
	open, err := input.Wait(ctx, func() (string, error) { return closeParents(homes, parents, ids) }) // The share can hang.
	if err != nil || open == "" {
		return nil, err
	}
	return []condition.Condition{{
		Kind: condition.KindStorage, Item: open, State: "unsafe", Severity: condition.Warning,
		Detail: "it has no access control lists, so only their own file modes protect customers from each other's cron jobs and shells",
		Hint:   "turn on ACLs for this file system, see iwx-storage(7); then run: systemctl restart iwx-queued",
	}}, nil
}

// closeParents restricts the homes in some directories. It returns one of these in which several users stay exposed to
// each other, or "".
func closeParents(homes account.Homes, parents map[string]bool, ids site.UIDs) (open string, err error) {
	var failures []error
	for parent := range parents {
		count, err := homes.CloseAll(parent, ids)
		if !errors.Is(err, account.ErrNoACL) {
			failures = append(failures, err)
		} else if count > 1 {
			open = parent
		}
	}
	return open, errors.Join(failures...)
}
