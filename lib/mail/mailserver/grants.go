package mailserver

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// A site may send as the domains of its account, and as those that the administrator has granted to it: with
// iwx-account grant, or in Postfix's local_login_sender_maps. policy.lua enforces that.

// listEntry matches an entry of a list in main.cf, where braces protect commas and spaces.
var listEntry = input.Pattern(`(?:[^\s,{}]|\{(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*\})+`)

// noUser is a name that no user can have. What a table grants to it is a rule for everybody.
const noUser = "-"

// grantees returns the users to look up in main.cf, separated by spaces. Not every kind of table can be listed.
func grantees(d *mail.Directory) string {
	users := slices.AppendSeq([]string{noUser}, maps.Keys(d.Senders))
	users = slices.AppendSeq(users, maps.Values(d.FormerUsers))
	return strings.Join(lists.Unique(users), " ")
}

// readGrants returns mail.Directory.PostfixGrants for users, which are separated by spaces, and a record for grantsChanged.
func (s *server) readGrants(ctx context.Context, users string) (grants map[string][]string, record string) {
	grants = map[string][]string{}
	for _, table := range listEntry().FindAllString(s.senderMaps, -1) {
		if table == anySender || strings.HasSuffix(table, s.Table(logins)) {
			continue
		}
		// postmap also fails if it finds nothing. A broken table grants nothing, and the status names who needs it.
		out, _ := command.Filter(ctx, strings.ReplaceAll(users, " ", "\n")+"\n", "postmap", "-c", s.Postfix, "-q", "-", table)
		for line := range strings.Lines(strings.ToLower(out)) {
			if words := listEntry().FindAllString(line, -1); len(words) > 1 && grants[words[0]] == nil {
				grants[words[0]] = lists.Map(words[1:], mail.Domain)
			}
		}
	}
	return grants, fmt.Sprint(users, "\n", grants, "\n")
}

// GrantedInPostfix returns the domains that main.cf grants to a user by name. There are none without Postfix.
func GrantedInPostfix(ctx context.Context, root, user string) ([]string, error) {
	s := &server{Places: PlacesAt(root)}
	if !hasPostfix() || !atomicfile.Exists(filepath.Join(s.Postfix, "main.cf")) {
		return nil, nil
	}
	values, err := s.values(ctx, "local_login_sender_maps")
	if err != nil {
		return nil, err
	}
	s.senderMaps = values["local_login_sender_maps"]
	grants, _ := s.readGrants(ctx, noUser+" "+user)
	if slices.Equal(grants[user], grants[noUser]) {
		return nil, nil
	}
	return grants[user], nil
}

// grantsChanged reports whether the administrator's tables have changed since they were applied.
func (s *server) grantsChanged(ctx context.Context) bool {
	applied, _ := atomicfile.ReadText(s.Table("grants"))
	users, _, _ := strings.Cut(applied, "\n")
	_, record := s.readGrants(ctx, users)
	return record != applied
}

// isStale reports whether main.cf has a grant for a user whose account is gone. It has only the name, so it stays stale
// when another customer gets that.
func (b *addressBook) isStale(user string) bool {
	if b.PostfixGrants[user] == nil || slices.Equal(b.PostfixGrants[user], b.PostfixGrants[noUser]) {
		return false
	}
	return b.Senders[user] == nil || slices.Contains(b.ReusedUsers, user)
}

// granted returns the domains that a user may send as besides its own; "*" stands for all.
func (b *addressBook) granted(user string) []string {
	if b.isStale(user) {
		return b.Grants[user]
	}
	return slices.Concat(b.Grants[user], b.PostfixGrants[user])
}

func (b *addressBook) mayUse(user, domain string) bool {
	granted := b.granted(user)
	return b.Owners[domain] == user || slices.Contains(granted, domain) || slices.Contains(granted, "*")
}

// addSiteRights adds the lines for from_site in policy.lua. A site's line ends with the default senders of its user.
func (b *addressBook) addSiteRights(line func(...any), hourly int) {
	for _, name := range slices.Sorted(maps.Keys(b.Owners)) {
		line("owner", name, b.Owners[name])
	}
	for _, uid := range slices.Sorted(maps.Keys(b.FormerUsers)) {
		line("former", uid, b.FormerUsers[uid])
	}
	users := map[string]string{}
	for user, names := range b.Senders {
		users[names[0]] = user
	}
	for _, site := range b.Sites {
		user := users[site.Domain]
		senders := lists.Join(append([]string{site.Domain}, site.Others...), " ", func(name string) string {
			if domain := b.enclosing(name); b.Owners[domain] == "" || b.mayUse(user, domain) {
				name = domain
			}
			return "postmaster@" + name
		})
		line("site", site.UID, site.Domain, max(cmp.Or(site.Hourly, hourly), 0), user, senders)
		if site.Suspended {
			line("suspended", site.UID)
		}
		if site.Since != 0 {
			line("since", site.UID, site.Since)
		}
		for _, domain := range b.granted(user) {
			line("grant", user+"/"+domain)
		}
	}
}

// ungranted returns a line for each user with a site name in a mail domain that it may not send as.
func (b *addressBook) ungranted() string {
	var text strings.Builder
	for _, user := range slices.Sorted(maps.Keys(b.Senders)) {
		seen := map[string]bool{}
		for _, name := range b.Senders[user] {
			if domain := b.enclosing(name); b.Keys[domain] != "" && !b.mayUse(user, domain) && !seen[domain] {
				seen[domain] = true
				fmt.Fprintf(&text, "%s (user %s) for %s\n", name, user, domain)
			}
		}
	}
	return text.String()
}

// staleGrants returns a line for each grant in main.cf that isStale.
func (b *addressBook) staleGrants() string {
	var text strings.Builder
	for _, user := range slices.Sorted(maps.Keys(b.PostfixGrants)) {
		if !b.isStale(user) {
			continue
		}
		reason := "deleted"
		if b.Senders[user] != nil {
			reason = "now another account"
		}
		domains := lists.Filter(b.PostfixGrants[user], func(domain string) bool { return domain != user })
		fmt.Fprintf(&text, "user %s (%s) for %s\n", user, reason, strings.Join(domains, " "))
	}
	return text.String()
}

func (p Places) ungranted() string { return filepath.Join(p.Rspamd, "iwx/ungranted") }

func (p Places) staleGrants() string { return p.Table("stale-grants") }

// Ungranted describes the sites that would need a grant to be signed for the mail domain that they are in.
func Ungranted(root string) []string { return readLines(PlacesAt(root).ungranted()) }

// StaleGrants describes the grants in main.cf whose user is gone. They grant nothing.
func StaleGrants(root string) []string { return readLines(PlacesAt(root).staleGrants()) }

func readLines(path string) []string {
	text, _ := atomicfile.ReadText(path)
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}
