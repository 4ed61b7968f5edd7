package lifecycle

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// checkSteps compares steps with lines of an action, a kind and a name. A warning ends in "!".
func checkSteps(t *testing.T, steps plan.Steps, want ...string) {
	t.Helper()
	got := lists.Map(steps, func(step plan.Step) string {
		line := step.Action + " " + step.Kind + " " + step.Name
		if step.Warning {
			line += "!"
		}
		return line
	})
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestHandoverOfAddresses(t *testing.T) {
	before := state.Owners{"sold.example": {User: "ann"}, "ann.example": {User: "ann"}, "bob.example": {User: "bob"}, "carl.example": {User: "carl"}}
	after := maps.Clone(before)
	after["sold.example"], after["free.example"] = state.Owner{User: "bob"}, state.Owner{User: "bob"}
	for _, c := range []struct {
		name    string
		address mail.Address
		want    []string
	}{
		{"the seller sends as the domain", mail.Address{Name: "a@ann.example", SendAs: []string{"@sold.example"}}, []string{"revoke mailbox a@ann.example!"}},
		{"the buyer sends as the seller", mail.Address{Name: "a@sold.example", SendAs: []string{"b@ann.example"}}, []string{"revoke mailbox a@sold.example!"}},
		{"a subdomain", mail.Address{Name: "a@ann.example", SendAs: []string{"@shop.sold.example"}}, []string{"revoke mailbox a@ann.example!"}},
		{"a third account", mail.Address{Name: "a@carl.example", SendAs: []string{"@sold.example"}}, []string{"keep mailbox a@carl.example!"}},
		{"the buyer's other mailbox", mail.Address{Name: "a@bob.example", SendAs: []string{"@sold.example"}}, nil},
		{"within the domain", mail.Address{Name: "a@sold.example", SendAs: []string{"b@sold.example"}, Forward: []string{"b@sold.example"}}, nil},
		{"an alias for the seller", mail.Address{Name: "a@sold.example", To: []string{"a@ann.example"}}, []string{"delete mail alias a@sold.example!"}},
		{"a forward out of the cluster", mail.Address{Name: "a@sold.example", Forward: []string{"a@far.example"}}, []string{"keep mailbox a@sold.example!"}},
		{"a forward to the buyer", mail.Address{Name: "a@ann.example", Forward: []string{"a@sold.example"}}, []string{"revoke mailbox a@ann.example!"}},
		{"other domains", mail.Address{Name: "a@ann.example", SendAs: []string{"@carl.example"}, Forward: []string{"a@far.example"}}, nil},
		{"a domain without an owner", mail.Address{Name: "a@free.example", Forward: []string{"a@far.example"}}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHandover(before, after, nil, []mail.Address{c.address})
			checkSteps(t, h.Steps, c.want...)
			revokes := len(c.want) > 0 && strings.HasPrefix(c.want[0], "revoke")
			if slices.Equal(h.revoked[c.address.Name], c.address.SendAs) != revokes && c.address.SendAs != nil {
				t.Errorf("it revokes %v", h.revoked)
			}
		})
	}
}

// TestHandoverEndsForwards: no mail passes between seller and buyer afterwards, and none is accepted and then lost.
func TestHandoverEndsForwards(t *testing.T) {
	before := state.Owners{"sold.example": {User: "ann"}, "ann.example": {User: "ann"}}
	after := state.Owners{"sold.example": {User: "bob"}, "ann.example": {User: "ann"}}
	addresses := []mail.Address{
		{Name: "@sold.example", To: []string{"ann@ann.example"}},
		{Name: "chain@sold.example", To: []string{"info@sold.example"}},
		{Name: "copy@sold.example", Forward: []string{"ann@ann.example", "x@far.example"}, Discard: true},
		{Name: "info@sold.example", To: []string{"ann@ann.example"}},
		{Name: "noreply@sold.example", SendAs: []string{"ann@ann.example"}, Discard: true},
		{Name: "pass@sold.example", Forward: []string{"ann@ann.example"}, Discard: true},
		{Name: "team@sold.example", To: []string{"ann@ann.example", "chain@sold.example", "copy@sold.example"}},
	}
	var change state.SiteChange
	newHandover(before, after, nil, addresses).changeAddresses(addresses, &change)
	if want := []string{"@sold.example", "chain@sold.example", "info@sold.example"}; !slices.Equal(change.DeletedMail, want) {
		t.Errorf("deleted %v, want %v", change.DeletedMail, want)
	}
	want := []mail.Address{
		{Name: "copy@sold.example", Forward: []string{"x@far.example"}, Discard: true},
		{Name: "noreply@sold.example", Discard: true},
		{Name: "pass@sold.example"},
		{Name: "team@sold.example", To: []string{"copy@sold.example"}},
	}
	if !reflect.DeepEqual(change.ChangedAddresses, want) {
		t.Errorf("changed %+v, want %+v", change.ChangedAddresses, want)
	}
}

func TestHandoverOfHoldings(t *testing.T) {
	before := state.Owners{"a.example": {User: "ann"}, "own.a.example": {User: "carl"}}
	after := state.Owners{"a.example": {User: "bob"}, "own.a.example": {User: "carl"}}
	holdings := lists.Map([]string{"a.example", "lists.a.example", "own.a.example", "b.example"}, func(domain string) state.Holding {
		return state.Holding{Part: inventory.Part{Name: inventory.Mail}, Domain: domain}
	})
	checkSteps(t, newHandover(before, after, holdings, nil).Steps, "move mail a.example", "move mail lists.a.example")
}

func TestReferences(t *testing.T) {
	s := &site.Site{Domain: "a.example"}
	s.Crontab = "MAILTO=a@d.example\n@daily curl https://www.d.example/cron\n@hourly php shop/cron.php\n@weekly sh workshop/old.example\n"
	s.OwnCrontab = "@daily cd ../sites/d.example\n@daily true\n"
	s.Programs = []site.Program{{Name: "queue", Directory: "home/shop", Command: []string{"work"}}, {Name: "other", Command: []string{"work"}}}
	s.Proxy = "http://d.example/"
	checkSteps(t, References([]*site.Site{s}, "d.example", []string{"d.example", "shop"}),
		`keep job "@daily curl https://www.d.example/cron"!`,
		`keep job "@hourly php shop/cron.php"!`,
		`keep job "@weekly sh workshop/old.example"`,
		`keep job "@daily cd ../sites/d.example"!`,
		`keep program queue of a.example!`,
		`keep site a.example!`)
}

func TestDeletionSteps(t *testing.T) {
	first := site.Site{Domain: "a.example", Database: "ann"}
	first.User, first.Databases, first.DatabaseUsers = "ann", []site.Database{{Name: "ann_x"}}, []site.DatabaseUser{{Name: "ann_ro"}}
	first.SetDir("/ann")
	beside, same := first, first
	beside.Domain, beside.Database, beside.Docroot = "b.example", "", "sites/b"
	same.Domain, same.Database = "c.example", ""
	for _, c := range []struct {
		name      string
		remaining []*site.Site
		purge     bool
		want      []string
	}{
		{"the last site", nil, false, []string{"delete database ann_x", "delete database user ann_ro", "delete user ann", "keep path /ann"}},
		{"the last site, purged", nil, true, []string{"delete database ann_x", "delete database user ann_ro", "delete user ann", "delete path /ann"}},
		{"one of two", []*site.Site{&beside}, false, []string{"keep user ann", "keep path /ann/public_html"}},
		{"one of two, purged", []*site.Site{&beside}, true, []string{"keep user ann", "delete path /ann/public_html"}},
		{"a shared document root", []*site.Site{&same}, true, []string{"keep user ann", "keep path /ann/public_html"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			want := append([]string{"delete site a.example", "delete database ann"}, c.want...)
			checkSteps(t, deletionSteps([]*site.Site{&first}, c.remaining, c.purge), want...)
		})
	}
}

func TestRenamingSteps(t *testing.T) {
	old := &site.Site{Domain: "a.example", Aliases: []string{"other.example", "www.a.example"}, Certificate: "1", Account: site.Account{User: "ann"}}
	renamed := &site.Site{Domain: "b.example", Aliases: []string{"other.example", "www.b.example"}}
	checkSteps(t, renamingSteps(old, renamed),
		"rename site a.example", "delete alias www.a.example", "create alias www.b.example", "delete certificate a.example", "keep user ann")
}
