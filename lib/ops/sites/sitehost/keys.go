package sitehost

import (
	"context"
	"fmt"
	"path/filepath"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
)

// This file tells the status of SSH keys in the homes of sites, which sshd ignores. Their owners may expect them to work,
// or an intruder may have put them there.

const stateIgnoredKeys = "ignored keys"

// FindIgnoredKeys searches all homes, and sets a note on the daemon's board for each user that has such keys.
func FindIgnoredKeys(ctx context.Context, server *local.Server) error {
	return searchAll(ctx, server, "SSH keys", withIgnoredKeys)
}

// withIgnoredKeys returns the notes for the chosen sites, one for each user.
func withIgnoredKeys(ctx context.Context, server *local.Server, chosen func(item string) bool) ([]condition.Condition, error) {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return nil, err
	}
	return input.Wait(ctx, func() (list []condition.Condition, _ error) { // The share can hang.
		searched := map[string]bool{}
		for _, s := range state.PresentSites(rows) {
			if searched[s.User] || !chosen(s.Domain) {
				continue
			}
			searched[s.User] = true
			ignored := ignoredKeys(s, account.AuthorizedKeys(filepath.Join("/", server.Root, s.Home)))
			if len(ignored) == 0 {
				continue
			}
			list = append(list, condition.Condition{
				Kind: condition.KindSites, Item: s.Domain, State: stateIgnoredKeys, Advice: true,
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
