package sitehost

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// This file tells the status of SSH keys in the homes of sites, which sshd ignores. Their owners may expect them to work,
// or an intruder may have put them there. As with WAL mode, the daemon searches all sites, and the status looks again at
// those that it has found.

// ignoredKeysFile has the domains of those sites, as JSON.
func ignoredKeysFile(server *local.Server) string {
	return filepath.Join(server.Run, "ignored-keys.json")
}

// FindIgnoredKeys searches all homes, and records the result for IgnoredKeyConditions.
func FindIgnoredKeys(ctx context.Context, server *local.Server) error {
	found, err := withIgnoredKeys(ctx, server, func(*site.Site) bool { return true })
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return atomicfile.Remove(ignoredKeysFile(server))
	}
	domains := lists.Map(found, func(c condition.Condition) string { return c.Item })
	return atomicfile.WriteJSON(ignoredKeysFile(server), domains)
}

// IgnoredKeyConditions returns a note for each user that FindIgnoredKeys has found, and that still has such keys.
func IgnoredKeyConditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	var domains []string
	if !server.IsManager() || atomicfile.ReadJSON(ignoredKeysFile(server), &domains) != nil || len(domains) == 0 {
		return nil, nil
	}
	return withIgnoredKeys(ctx, server, func(s *site.Site) bool { return slices.Contains(domains, s.Domain) })
}

// withIgnoredKeys returns the notes for the chosen sites, one for each user.
func withIgnoredKeys(ctx context.Context, server *local.Server, chosen func(*site.Site) bool) ([]condition.Condition, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	return input.Wait(ctx, func() (list []condition.Condition, _ error) { // The share can hang.
		searched := map[string]bool{}
		for _, s := range state.PresentSites(rows) {
			if searched[s.User] || !chosen(s) {
				continue
			}
			searched[s.User] = true
			ignored := ignoredKeys(s, account.AuthorizedKeys(filepath.Join("/", server.Root, s.Home)))
			if len(ignored) == 0 {
				continue
			}
			list = append(list, condition.Condition{
				Kind: condition.KindSites, Item: s.Domain, State: "ignored keys", Advice: true,
				Detail: fmt.Sprintf("sshd ignores %s in %s/.ssh; delete them, or if you trust them: iwx-site key add %s FILE",
					human.JoinAtMost(ignored, 5), s.Home, s.Domain),
			})
		}
		return list, nil
	})
}

// ignoredKeys describes the lines of authorized_keys(5) that are not among the keys of a site.
func ignoredKeys(s *site.Site, lines []string) (ignored []string) {
	own := map[string]bool{}
	for _, line := range s.Keys {
		key, _ := site.ParseKey(line) // It was checked when the site got it.
		own[key.Fingerprint] = true
	}
	for _, line := range lines[:min(len(lines), 2*site.MaxKeys)] {
		key, err := site.ParseKey(line)
		switch {
		case err != nil:
			ignored = append(ignored, fmt.Sprintf("%.30q", line))
		case !own[key.Fingerprint]:
			ignored = append(ignored, fmt.Sprintf("%s %q", key.Fingerprint, key.Comment))
		}
	}
	return ignored
}
