package backup

import (
	"slices"
	"testing"
	"time"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/state"
)

func day(n int) time.Time { return time.Date(2026, 3, n, 0, 0, 0, 0, time.UTC) }

func siteOf(user string, created int) *site.Site {
	return &site.Site{Account: site.Account{User: user}, CreatedAt: day(created)}
}

// In this history, shop.example passes from ann to bob and on to cleo, and is renamed in between. old.example is deleted,
// and then added for dora, who also takes the name of its database.
func sampleHistory() history {
	event := func(at int, domain, user string, created int, databases ...string) state.SiteEvent {
		return state.SiteEvent{At: day(at), Domain: domain, User: user, Dir: "/home/" + user, Created: day(created), Databases: databases}
	}
	deleted := func(e state.SiteEvent) state.SiteEvent {
		e.Deleted = true
		return e
	}
	return history{
		event(1, "ann.example", "ann", 1),
		event(2, "shop.example", "ann", 2),
		event(3, "old.example", "ann", 3, "data"),
		event(10, "shop.example", "bob", 10),
		event(11, "store.example", "bob", 10),
		deleted(event(11, "shop.example", "bob", 10)),
		deleted(event(12, "old.example", "ann", 3, "data")),
		event(14, "old.example", "dora", 14, "data"),
		event(20, "store.example", "cleo", 20),
	}
}

func TestChooseTenure(t *testing.T) {
	tests := []struct {
		name      string
		site      *site.Site
		user      string
		snapshots []int
		want      string // "" for the present account, or all of the one that was named
	}{
		{"after the last split", siteOf("cleo", 20), "", []int{21, 15, 5}, ""},
		{"between two splits", siteOf("cleo", 20), "", []int{15, 5}, "bob"},
		{"before both, and a rename", siteOf("cleo", 20), "", []int{5}, "ann"},
		{"before the site existed", siteOf("cleo", 20), "", []int{1}, ""},
		{"a former account is named", siteOf("cleo", 20), "ann", []int{21, 15, 5}, "ann"},
		{"it is named for a time without the site", siteOf("cleo", 20), "ann", []int{1}, "ann"},
		{"a stranger is named", siteOf("cleo", 20), "dora", []int{21}, ""},
		{"the domain was used again", siteOf("dora", 14), "", []int{5}, ""},
		{"the user name was used again", siteOf("bob", 25), "", []int{5}, ""},
	}
	for _, test := range tests {
		var snapshots []snapshot.Snapshot
		for _, n := range test.snapshots {
			snapshots = append(snapshots, snapshot.Snapshot{Time: day(n)})
		}
		got := ""
		if chosen := chooseTenure(sampleHistory().tenures(identityOf(test.site)), origin{since: test.site.CreatedAt}, test.user, snapshots); chosen != nil {
			got = chosen.user
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestDepartures(t *testing.T) {
	for at, want := range map[int][]identity{1: nil, 5: {identityOf(siteOf("ann", 2))}, 10: nil, 13: nil} {
		if got := sampleHistory().departures("ann", day(at)); !slices.Equal(got, want) {
			t.Errorf("day %d: got %v, want %v", at, got, want)
		}
	}
}

func TestHolderOf(t *testing.T) {
	for at, want := range map[int]string{2: "", 5: "ann", 13: "", 15: "dora"} {
		got := ""
		if holder := sampleHistory().holderOf("data", day(at)); holder != nil {
			got = holder.User
		}
		if got != want {
			t.Errorf("day %d: got %q, want %q", at, got, want)
		}
	}
}

func TestHasLostMail(t *testing.T) {
	tests := []struct {
		name, domain string
		now          *site.Site
		key          string
		want         bool
	}{
		{"the same account", "ann.example", siteOf("ann", 1), "new", false},
		{"it has only other sites by now", "ann.example", siteOf("ann", 25), "old", false},
		{"its user name was used again", "ann.example", siteOf("ann", 25), "new", true},
		{"the mail has moved with its site", "shop.example", siteOf("cleo", 20), "old", false},
		{"so has that of a subdomain", "lists.shop.example", siteOf("cleo", 20), "old", false},
		{"it was assigned to the buyer of another site", "ann.example", siteOf("cleo", 20), "old", true},
		{"the domain was used again", "old.example", siteOf("dora", 14), "new", true},
	}
	for _, test := range tests {
		then := &archive.Account{User: "ann", MailDomains: []archive.MailDomain{{Name: test.domain, Key: "old"}}, Sites: []archive.Site{
			{Domain: "ann.example", Created: day(1)}, {Domain: "shop.example", Created: day(2)}, {Domain: "old.example", Created: day(3)},
		}}
		now := &archive.Account{User: test.now.User, MailDomains: []archive.MailDomain{{Name: test.domain, Key: test.key}}}
		if got := sampleHistory().hasLostMail(then, now, []*site.Site{test.now}, test.domain); got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}

func TestInherits(t *testing.T) {
	tests := []struct {
		name        string
		now         site.Account
		withAccount bool
		want        bool
	}{
		{"the site was added again", site.Account{User: "ann", UID: 1}, false, true},
		{"it was purged and added again", site.Account{User: "ann", UID: 2}, false, true},
		{"the account was restored", site.Account{User: "ann", UID: 1}, true, true},
		{"the account was purged, and its names were used again", site.Account{User: "ann", UID: 2}, true, false},
		{"another user", site.Account{User: "bob", UID: 2}, false, false},
	}
	for _, test := range tests {
		former := &state.FormerSite{Site: site.Site{Account: site.Account{User: "ann", UID: 1}}, WithAccount: test.withAccount}
		if got := inherits(&site.Site{Account: test.now}, former); got != test.want {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}
