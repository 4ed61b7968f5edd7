package reconcile

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/archive"
	"iwx/lib/archive/document"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// TestSequences takes accounts through random operations. It judges each plan by comparing flat lists of values, which
// shares no logic with the planner.
func TestSequences(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(2000) {
		h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, seed: seed, seen: seen}
		for _, user := range []string{"ann", "bob", "eve"} {
			h.customer = &customer{live: archive.Describe(user, nil), staging: archive.Describe(user+"copy", nil)}
			h.addSite(h.live)
			h.live = h.edited(h.live)
			h.customers = append(h.customers, h.customer)
		}
		for range 6 {
			if h.IntN(3) == 0 { // Staying with one customer for a while gives longer histories.
				h.customer = pick(h, h.customers)
			}
			others := h.others()
			h.past = append(h.past, h.live)
			h.live = h.edited(h.live)
			pick(h, []func(){h.rollBack, h.rollBack, h.refresh, h.move, h.clone, h.deleteAndRestore, h.apply})()
			h.checkOthers(others)
		}
	}
	for _, c := range []struct {
		op           Op
		action, kind string
	}{
		{Rollback, Create, Database}, {Rollback, Create, DatabaseUser}, {Rollback, Change, DatabaseUser}, {Rollback, Change, Site},
		{Rollback, Omit, Site}, {Import, Keep, Mailbox}, {Clone, Change, Site}, {Restore, Create, Database}, {Apply, Delete, Site}, {Apply, Change, Records},
		{Rollback, Create, Program}, {Restore, Create, Program}, {Apply, Delete, Program},
	} {
		if seen[fmt.Sprint(c.op, c.action, c.kind)] == 0 {
			t.Errorf("no sequence had %v", c)
		}
	}
}

type history struct {
	*rand.Rand
	t         *testing.T
	seed      uint64
	seen      map[string]int
	count     int
	customers []*customer
	*customer // the one whose turn it is
	last      *Plan
}

type customer struct {
	live, staging *archive.Account
	past          []*archive.Account
}

// others returns the values of every account except the current customer's live one.
func (h *history) others() map[*archive.Account]values {
	all := map[*archive.Account]values{}
	for _, c := range h.customers {
		if all[c.staging] = flatten(c.staging); c != h.customer {
			all[c.live] = flatten(c.live)
		}
	}
	return all
}

// checkOthers fails if a step has changed another account through shared memory, or has taken one of its parts.
func (h *history) checkOthers(before map[*archive.Account]values) {
	result := flatten(h.last.After)
	for a, then := range before {
		changed := differences(then, flatten(a))
		h.require(changed == nil, "account "+a.User+" has changed", changed)
		for at := range then {
			h.require(a.User == h.last.After.User || result[at] == nil, "taken from account "+a.User, at)
		}
	}
}

func pick[T any](h *history, list []T) T { return list[h.IntN(len(list))] }

func (h *history) require(holds bool, what string, about any) {
	if !holds {
		h.t.Helper()
		h.t.Fatalf("seed %d: %s: %v\noperation %d, steps %#v\nfrom and to:\n%s", h.seed, what, about, h.last.Op, h.last.Steps,
			document.Format([]*archive.Account{h.last.Have, h.last.Want}, document.Style{List: true}))
	}
}

func (h *history) name(format string) string {
	h.count++
	return fmt.Sprintf(format, h.count)
}

func (h *history) addDatabase(a *archive.Account) string {
	a.Databases = append(a.Databases, site.Database{Name: h.name(a.User + "_%d"), Password: h.name("secret%d")})
	return a.Databases[len(a.Databases)-1].Name
}

func (h *history) addSite(a *archive.Account) {
	s := archive.Site{Domain: h.name("s%d.example"), Created: time.Unix(int64(h.count), 0).UTC()}
	if h.IntN(2) == 0 {
		s.Database = h.addDatabase(a)
	}
	a.Sites = append(a.Sites, s)
}

func deleteDatabase(a *archive.Account, name string) {
	a.Databases = lists.Filter(a.Databases, func(d site.Database) bool { return d.Name != name })
	if s := a.SiteWith(name); s != nil {
		s.Database = ""
	}
	for _, u := range a.DatabaseUsers {
		delete(u.Grants, name)
	}
}

func deleteSite(a *archive.Account, i int) {
	deleteDatabase(a, a.Sites[i].Database)
	a.Sites = slices.Delete(a.Sites, i, i+1)
}

// edited returns a copy of an account after a few of the changes that the other tools make.
func (h *history) edited(a *archive.Account) *archive.Account {
	a = a.Copy()
	for range 3 {
		switch n := h.IntN(16); {
		case n == 0:
			h.addSite(a)
		case n == 1 && len(a.Sites) > 1:
			deleteSite(a, h.IntN(len(a.Sites)))
		case n == 2:
			a.Sites[h.IntN(len(a.Sites))].Domain = h.name("renamed%d.example")
		case n == 3:
			h.addDatabase(a)
		case n == 4 && len(a.Databases) > 0:
			deleteDatabase(a, pick(h, a.Databases).Name)
		case n == 5 && len(a.Databases) > 0:
			grants := map[string]string{pick(h, a.Databases).Name: "ALL", pick(h, a.Databases).Name: "SELECT"}
			a.DatabaseUsers = append(a.DatabaseUsers, site.DatabaseUser{Name: h.name("u%d"), Hash: h.name("*%d"), Grants: grants})
		case n == 6 && len(a.DatabaseUsers) > 0:
			a.DatabaseUsers = a.DatabaseUsers[1:]
		case n == 7 && len(a.Zones) > 0:
			a.KeepDomains(func(string) bool { return false })
		case n == 7:
			name := h.name("m%d.example")
			a.Zones = []dns.Zone{{Name: name, Imported: true, Sets: []dns.Set{{Name: "www", Type: "TXT"}}}}
			a.MailDomains = []archive.MailDomain{{Name: name, Key: "key"}}
			a.Addresses = []mail.Address{{Name: "ann@" + name, Hash: "hash"}}
		case n == 8:
			s := &a.Sites[h.IntN(len(a.Sites))]
			s.Programs = append(s.Programs, site.Program{Name: h.name("p%d"), Command: []string{"sleep", h.name("%d")}})
		case n == 9 && len(a.Sites[0].Programs) > 0:
			a.Sites[0].Programs = a.Sites[0].Programs[1:]
		default:
			h.editField(reflect.ValueOf(a).Elem())
		}
	}
	return a
}

// editField changes any setting, including those that are added to descriptions later.
func (h *history) editField(part reflect.Value) {
	f := pick(h, archive.Fields(part.Type()))
	v, text := part.FieldByIndex(f.Index), h.name("\"\\%d\n\x1b é'''")
	switch refers := " version user name domain type database grants to send_as certificate dkim_key "; {
	case f.IsInternal() || strings.Contains(refers, " "+f.Key+" ") || f.ID == "site.Database.Password" || f.IsParts && v.Len() == 0:
		if part.Type() == reflect.TypeFor[archive.Account]() {
			h.editField(part)
		}
	case f.IsParts:
		h.editField(v.Index(h.IntN(v.Len())))
	case v.Kind() == reflect.Struct:
		h.editField(v)
	case v.Kind() == reflect.Bool:
		v.SetBool(!v.Bool())
	case v.Kind() == reflect.String:
		v.SetString(text)
	case v.Kind() == reflect.Slice:
		v.Set(reflect.ValueOf([]string{text}))
	default:
		v.Set(reflect.ValueOf(h.count).Convert(v.Type()))
	}
}

// A place is a field of a part, or with "" the part itself.
type place struct{ kind, name, field string }

type values map[place]any

func flatten(a *archive.Account) values {
	all := values{}
	var add func(kind, name string, part reflect.Value)
	add = func(kind, name string, part reflect.Value) {
		all[place{kind, name, ""}] = true
		for _, f := range archive.Fields(part.Type()) {
			if v := part.FieldByIndex(f.Index); f.IsParts {
				for i := range v.Len() {
					innerKind, innerName := identify(v.Index(i), name)
					add(innerKind, innerName, v.Index(i))
				}
			} else if !archive.IsEmpty(v) && !f.IsInternal() {
				all[place{kind, name, f.Key}] = fmt.Sprint(v)
			}
		}
	}
	add(User, a.User, reflect.ValueOf(a).Elem())
	return all
}

func differences(a, b values) (list []place) {
	for at := range a {
		if a[at] != b[at] {
			list = append(list, at)
		}
	}
	for at := range b {
		if a[at] == nil {
			list = append(list, at)
		}
	}
	return list
}

func names(steps []Step, at place) bool {
	return slices.ContainsFunc(steps, func(s Step) bool {
		return s.Kind == at.kind && s.Name == at.name && (s.Fields == nil || slices.Contains(s.Fields, at.field)) ||
			s.Kind == Zone && s.Fields == nil && strings.HasSuffix(at.name, " in "+s.Name) ||
			s.Kind == Site && s.Fields == nil && at.kind == Program && strings.HasSuffix(at.name, " of "+s.Name)
	})
}

// run makes a plan, and checks what holds for every operation. It returns the result and the places that have changed.
func (h *history) run(r Request) (*archive.Account, []place) {
	have, want := flatten(r.Have), flatten(r.Want)
	p, err := Make(r)
	h.last = p
	h.require(err == nil, "refused", err)
	h.require(maps.Equal(have, flatten(r.Have)) && maps.Equal(want, flatten(r.Want)), "the request has changed", nil)
	after, changes, left := flatten(p.After), p.Changes(), p.Only(Keep, Omit)
	changed := differences(have, after)
	for _, at := range changed {
		h.require(names(changes, at), "changed silently", at)
		h.require(at.field != "" || after[at] != nil || r.Delete, "deleted without being asked", at)
	}
	for _, at := range differences(flatten(p.Want), after) {
		optional := r.Op == Clone || at.field == "data" && r.Op == Import
		h.require(names(left, at) || optional && want[at] == nil, "left silently", at)
	}
	for _, s := range p.Steps {
		h.seen[fmt.Sprint(r.Op, s.Action, s.Kind)]++
	}
	for _, u := range p.After.DatabaseUsers {
		for name := range u.Grants {
			h.require(p.After.Database(name) != nil, "a grant outside the account", name)
		}
	}

	// The executor stores the result in sites, from which the next operation describes it.
	stored := archive.Describe(p.After.User, lists.Map(p.After.Sites, func(described archive.Site) *site.Site {
		s := &site.Site{Domain: described.Domain, CreatedAt: described.Created}
		if s.CreatedAt.IsZero() {
			h.count++
			s.CreatedAt = time.Unix(int64(h.count), 0).UTC()
		}
		if p.After.Configure(s); described.AutoTLS {
			s.Challenges = "/challenges"
		}
		return s
	}))
	stored.Zones, stored.MailDomains, stored.Addresses = p.After.Zones, p.After.MailDomains, p.After.Addresses
	stored.MailGrants = p.After.MailGrants
	lost := differences(after, flatten(stored))
	h.require(lost == nil, "not stored", lost)
	r.Have = stored
	again, err := Make(r)
	h.require(err == nil && again.Changes() == nil, "a second run does more", again.Changes())
	return stored, changed
}

func (h *history) rollBack() {
	then, before := pick(h, h.past), flatten(h.live)
	after, changed := h.run(Request{Op: Rollback, Have: h.live, Want: then})
	for _, at := range changed {
		returns := (at.kind == Database || at.kind == DatabaseUser) && before[place{at.kind, at.name, ""}] == nil
		returns = returns || at.kind == Program && (at.field != "stopped" || before[place{at.kind, at.name, ""}] == nil)
		h.require(returns || at.field == "crontab" || at.field == "own_crontab" || at.field == "grants" || at.field == "database" && before[at] == nil, "rolled back", at)
	}
	h.require(after.Crontab == then.Crontab, "the crontab", after.Crontab)
	for _, d := range then.Databases {
		s := then.SiteWith(d.Name)
		if h.live.Database(d.Name) != nil || s != nil && !slices.ContainsFunc(h.live.Sites, func(o archive.Site) bool { return o.Created.Equal(s.Created) && o.Database == "" }) {
			continue
		}
		h.require(after.Database(d.Name) != nil && *after.Database(d.Name) == d, "not back", d.Name)
		for _, u := range then.DatabaseUsers {
			granted := func(o site.DatabaseUser) bool { return o.Name == u.Name && o.Grants[d.Name] == u.Grants[d.Name] }
			h.require(u.Grants[d.Name] == "" || slices.ContainsFunc(after.DatabaseUsers, granted), "locked out", u.Name)
		}
	}
	h.live = after
}

// refresh imports an archive into the existing account. Its author has added what no import may accept.
func (h *history) refresh() {
	want, before := h.edited(pick(h, h.past)), flatten(h.live)
	other := pick(h, lists.Filter(h.customers, func(c *customer) bool { return c != h.customer })).live
	grants := map[string]string{other.User: "ALL"}
	for _, d := range other.Databases {
		grants[d.Name] = "ALL"
	}
	want.DatabaseUsers = append(want.DatabaseUsers, site.DatabaseUser{Name: h.name("greedy%d"), Hash: "*", Grants: grants})
	for i := range want.Addresses {
		want.Addresses[i].SendAs, want.Zones[0].Key = []string{"@" + pick(h, append(other.Domains(), other.Sites[0].Domain))}, &dns.SigningKey{}
	}
	after, changed := h.run(Request{Op: Import, Have: h.live, Want: want})
	for _, at := range changed {
		h.require(at.field != "send_as" && (before[place{at.kind, at.name, ""}] == nil || at.kind == DatabaseUser), "taken from the archive", at)
	}
	h.require(!slices.ContainsFunc(after.Zones, func(z dns.Zone) bool { return z.Key != nil }), "a DNSSEC key was imported", nil)
	h.live = after
}

// move exports the account, deletes it, and imports it.
func (h *history) move() {
	after, _ := h.run(Request{Op: Import, Have: archive.Describe(h.live.User, nil), Want: h.live})
	expected := h.live.Copy()
	expected.MailGrants = nil // They never leave the cluster.
	lost := differences(flatten(expected), flatten(after))
	h.require(lost == nil, "lost in the move", lost)
	h.live = after
}

func (h *history) clone() {
	var replaced map[string]string
	if len(h.staging.Sites) > 0 {
		replaced = Counterparts(h.live, h.staging, true)
	}
	want := CopyOf(h.live, h.staging, h.staging.User+".example", replaced)
	for i, d := range want.Databases {
		if d.Password == "" {
			want.Databases[i].Password = h.name("copy%d")
		}
	}
	after, _ := h.run(Request{Op: Clone, Have: h.staging, Want: want})
	h.require(len(after.Databases) >= len(h.live.Databases) && after.Sites[0].Docroot == h.live.Sites[0].Docroot, "an incomplete copy", nil)
	h.require(after.Crontab == "" && len(after.SiteNames()) == 1 && len(after.Domains())+len(after.DatabaseUsers) == 0, "copied too much", nil)
	for _, d := range after.Databases {
		h.require(h.live.Database(d.Name) == nil && strings.HasPrefix(d.Password, "copy"), "shared with the original", d.Name)
	}
	h.staging = after
}

func (h *history) deleteAndRestore() {
	without := h.live.Copy()
	if deleteSite(without, h.IntN(len(without.Sites))); len(without.Sites) == 0 {
		without = archive.Describe(h.live.User, nil)
	}
	after, _ := h.run(Request{Op: Restore, Have: without, Want: h.live})
	expected := h.live.Copy()
	expected.MailGrants = without.MailGrants // They end with the last site.
	lost := differences(flatten(expected), flatten(after))
	h.require(lost == nil, "not restored", lost)
}

// apply applies the dump of an edited account, and then the earlier dump.
func (h *history) apply() {
	asJSON, remove := h.IntN(2) == 0, h.IntN(3) > 0
	for _, target := range []*archive.Account{h.edited(h.live), h.live} {
		documents, err := document.Parse("file", document.Format([]*archive.Account{target}, document.Style{JSON: asJSON}))
		if err != nil {
			h.t.Fatalf("seed %d: %v", h.seed, err)
		}
		want, err := documents[0].Over(h.live, func(*archive.Site, document.Table) {})
		if err != nil {
			h.t.Fatalf("seed %d: %v", h.seed, err)
		}
		r := Request{Op: Apply, Have: h.live, Want: want, Delete: remove}
		if remove && slices.ContainsFunc(h.live.Sites, func(s archive.Site) bool { return want.Site(s.Domain) == nil && want.Database(s.Database) != nil }) {
			h.last, err = Make(r) // A file cannot rename a site, and must not lose its database in the attempt.
			h.require(err != nil, "a described database is dropped", nil)
			return
		}
		h.live, _ = h.run(r)
		wanted := flatten(target)
		for _, at := range differences(wanted, flatten(h.live)) {
			omitted := wanted[at] == nil && slices.Contains([]string{"password", "sha2", "suspended", "account_suspended"}, at.field)
			h.require(omitted || !remove && (wanted[place{at.kind, at.name, ""}] == nil || at.field == "database"), "does not match the file", at)
		}
	}
}
