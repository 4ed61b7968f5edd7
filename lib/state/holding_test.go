package state_test

import (
	"errors"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/site/certorder"
	"iwx/lib/site/weblog"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

func TestHoldingsFollowTheirAccount(t *testing.T) {
	t.Parallel()
	s, ctx := newManager(t), t.Context()
	step := func(name string, change state.SiteChange, want string) {
		t.Helper()
		change.Drafts = order()
		_, err := s.ChangeSites(ctx, &change)
		list, readErr := s.Holdings(ctx)
		got := lists.Join(list, " ", func(h state.Holding) string { return h.Part.Tables[0] + ":" + h.User })
		if err := errors.Join(err, readErr); err != nil || got != want {
			t.Fatalf("%s: got %q, want %q: %v", name, got, want, err)
		}
	}
	put := func(specs ...site.Spec) state.SiteChange { return state.SiteChange{Specs: specs} }
	end := state.SiteChange{Ended: []string{"a.org"}}
	ann, namesake := aSite("a.org", "ann", 20000), aSite("a.org", "ann", 20000)
	namesake.CreatedAt = time.Unix(1, 0)
	revive := state.SiteChange{Specs: []site.Spec{ann}, Revived: map[string]bool{"a.org": true}}

	step("add", put(ann), "")
	if err := errors.Join(s.AddMailDomain(ctx, "a.org", "key", mail.Route{}), s.SetDNSProviders(ctx, []string{"a.org"}, map[string]certorder.Provider{"a.org": {Name: "ann's"}}),
		s.SetZoneKey(ctx, state.ZoneKey{Zone: "a.org", Active: true}),
		s.SaveTraffic(ctx, "", time.Unix(1, 0), &cluster.TrafficRequest{Traffic: []weblog.Traffic{{Domain: "a.org", Day: "2026-12-01", Requests: 1}}}),
	); err != nil {
		t.Fatal(err)
	}
	const everything = "mail_domain:ann zone_key:ann dns_provider:ann"
	step("edit", put(ann), everything)
	step("delete the site", end, "mail_domain:ann")
	step("a new site with the same user", put(namesake), "mail_domain:ann")
	step("delete that", end, "mail_domain:ann")
	step("a new owner", put(aSite("a.org", "bob", 20001)), "mail_domain:ann")
	if list, err := s.Traffic(ctx, "", "", false); len(list) != 1 || list[0].Domain != "a.org/ann" {
		t.Errorf("traffic after a change of owner: %v, %v", list, err)
	}
	step("delete the new owner", state.SiteChange{Ended: end.Ended, DeletedAccounts: []string{"bob"}}, "mail_domain:ann")
	step("restore", revive, everything)
	step("delete the account", state.SiteChange{Ended: end.Ended, DeletedAccounts: []string{"ann"}}, "")
	step("restore again", revive, everything)
	providers, _ := s.DNSProviders(ctx)
	keys, _ := s.ZoneKeys(ctx)
	if traffic, _ := s.Traffic(ctx, "a.org", "", false); providers["a.org"].Name != "ann's" || !keys["a.org"].Active || len(traffic) != 1 {
		t.Errorf("restored %v, %v and %v", providers, keys, traffic)
	}
	step("another customer below", put(aSite("shop.a.org", "bob", 20001)), everything)
	step("who needs the provider", end, "mail_domain:ann dns_provider:ann")
}
