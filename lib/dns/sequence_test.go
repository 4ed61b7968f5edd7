package dns_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"iwx/lib/dns"
	"iwx/lib/sys/lists"
)

// world is a zone with the facts that it follows from.
type world struct {
	*testing.T
	zone    dns.Zone
	cluster *dns.Defaults
	refusal error // of the last command
}

func newWorld(t *testing.T, imported bool) *world {
	return &world{T: t, zone: dns.Zone{Name: "example.org", Imported: imported, IsSite: imported}, cluster: around()}
}

func (w *world) served() []string {
	sets, err := w.zone.Compose(w.cluster)
	if err != nil {
		w.Fatal(err)
	}
	return w.zone.Lines(sets)
}

func (w *world) findings() string {
	return fmt.Sprint(w.review())
}

func (w *world) review() []dns.Finding {
	zones := []dns.Zone{w.zone}
	return dns.NewResolver(zones, w.cluster).Review(&zones[0])
}

// run runs a command. One that is refused changes nothing, as with the tools.
func (w *world) run(line string) {
	f := append(strings.SplitN(line, " ", 4), "", "", "")
	zone, key := w.zone, dns.Key{Name: f[1], Type: f[2]}
	var err error
	switch f[0] {
	case "add":
		_, err = zone.Add(w.cluster, key, f[3], nil)
	case "edit":
		_, err = zone.Edit(w.cluster, key, f[3], nil)
	case "ttl":
		_, err = zone.Edit(w.cluster, key, "", new(uint32(60)))
	case "delete":
		_, err = zone.Delete(w.cluster, key, f[3])
	case "reset":
		before, _ := zone.Compose(w.cluster)
		if _, err = zone.Revert(w.cluster, key); err == nil {
			err = zone.Check(w.cluster, before)
		}
	case "all-ttl":
		_, err = zone.SetTTL(w.cluster, "", 60)
	case "reimport":
		err = zone.Replace(w.cluster, w.export().Sets)
	case "host":
		zone.Hosts = lists.Unique(append(slices.Clone(zone.Hosts), f[1]))
	case "mail-at":
		if name := zone.Absolute(f[1]); zone.MailDomain(name) == nil {
			zone.Mail = append(slices.Clone(zone.Mail), dns.MailDomain{Name: name, Selector: "iwx", DKIM: "v=DKIM1; p=AAAA"})
		}
	case "web":
		w.cluster.Web = addrs(strings.Split(f[1], ",")...)
	case "mail", "send-only":
		zone.Mail = []dns.MailDomain{{Name: zone.Name, SendOnly: f[0] != "mail", Selector: "iwx", DKIM: "v=DKIM1; p=AAAA"}}
		zone.FollowMail(w.cluster, zone.Mail[0])
	case "no-mail":
		zone.Mail = nil
	case "alias":
		zone.Hosts = []string{"shop"}
	case "relay":
		w.cluster.Relay = []string{"include:relay.example"}
	case "move":
		w.cluster.Web, w.cluster.Mail, w.cluster.Senders = addrs(f[1]), addrs(f[1]), []string{"ip4:" + f[1]}
	}
	if err == nil {
		w.zone = zone
	}
	w.refusal = err
}

// play runs commands that are separated by |, all of which must succeed.
func (w *world) play(commands string) {
	w.Helper()
	for line := range strings.SplitSeq(commands, "|") {
		w.run(line)
		if w.refusal != nil {
			w.Fatalf("%s: %v", line, w.refusal)
		}
	}
}

// zoneFile returns the zone as iwx-dns export prints it.
func (w *world) zoneFile() string {
	text, err := dns.Render(&w.zone, w.cluster)
	if err != nil {
		w.Fatal(err)
	}
	return text(1)
}

func (w *world) export() *dns.File { return w.parse(w.zoneFile()) }

func (w *world) parse(text string) *dns.File {
	file, err := dns.Read(dns.Source{Zone: w.zone.Name, Text: []byte(text)})
	if err != nil {
		w.Fatal(err)
	}
	return file
}

// resolve returns the addresses of a name in the zone.
func (w *world) resolve(name string) string {
	answer := dns.NewResolver([]dns.Zone{w.zone}, w.cluster).Resolve(w.zone.Absolute(name))
	if answer.Outside {
		return "outside"
	}
	return strings.Join(answer.Addresses, " ")
}

func independentCommands() []string {
	return []string{"mail", "alias", "relay", "move 198.51.100.200", "ttl @ A", `add @ TXT "token"`, `add _dmarc TXT "v=DMARC1; p=reject"`,
		"add @ A 203.0.113.1", "add @ NS ns.example.net.", "add office A 203.0.113.2"}
}

func TestAnyOrderGivesTheSameZone(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		commands := lists.Filter(independentCommands(), func(string) bool { return random.IntN(4) > 0 })
		var texts [2]string
		for i := range texts {
			w := newWorld(t, seed%2 == 0)
			for _, at := range random.Perm(len(commands)) {
				w.run(commands[at])
			}
			texts[i] = mustRender(t, &w.zone, w.cluster)
		}
		if texts[0] != texts[1] {
			t.Fatalf("seed %d gives both\n%s\nand\n%s", seed, texts[0], texts[1])
		}
	}
}

func TestSequencesKeepTheRules(t *testing.T) {
	commands := append(independentCommands(), "send-only", "no-mail", "ttl @ MX", "ttl @ TXT", "ttl mail A", "ttl shop A", "add shop AAAA 2001:db8::7",
		"edit @ MX 1 in.example.net.", "add @ MX 5 in.example.net.", "delete @ MX", "delete @ A 203.0.113.1", "delete @ TXT", `delete @ TXT "token"`,
		`add @ TXT "v=spf1 -all"`, `edit @ TXT "other"`, "edit mail A 203.0.113.3")
	for seed := range uint64(100) {
		random, w := rand.New(rand.NewPCG(seed, 0)), newWorld(t, seed%2 == 0)
		var played []string
		for step := range 25 {
			line := commands[random.IntN(len(commands))]
			played = append(played, line)
			own := w.zone.Lines(lists.Filter(w.zone.Sets, func(s dns.Set) bool {
				return !strings.HasPrefix(line, "edit "+s.Name+" "+s.Type) && !strings.HasPrefix(line, "delete "+s.Name+" "+s.Type)
			}))
			w.run(line)
			present := fmt.Sprint("198.51.100.", 100+step)
			w.run("move " + present)
			served := w.served()
			fail := func(rule string) {
				t.Fatalf("seed %d: %s after %q:\n%s", seed, rule, played, strings.Join(served, "\n"))
			}
			if slices.ContainsFunc(own, func(record string) bool { return !slices.Contains(served, record) }) {
				fail("a record was lost")
			}
			if strings.Contains(strings.ReplaceAll(fmt.Sprint(served), present, ""), "198.51.100.") {
				fail("a former address is served")
			}
			here := slices.Contains(served, "example.org MX 10 mail.example.org.") && slices.Contains(served, "mail.example.org A "+present)
			away := strings.Contains(fmt.Sprint(served), "in.example.net") || !here && strings.Contains(fmt.Sprint(served), " MX ")
			for _, d := range w.zone.Mail {
				if agrees := here != d.SendOnly && away == d.SendOnly; agrees == strings.Contains(w.findings(), dns.MailRoute) {
					fail("the findings are " + w.findings())
				}
			}
		}
	}
}

func TestSPFRecords(t *testing.T) {
	for commands, want := range map[string]string{
		`add @ TXT "v=spf10"`:                                       `"v=spf1 mx ~all" "v=spf10"`,
		`add @ TXT "V=SPF1" " -all"`:                                `"V=SPF1" " -all"`,
		`add @ TXT "v=spf1 -all"|delete @ TXT "v=spf1 -all"`:        `"v=spf1 mx ~all"`,
		`add @ TXT "a"|delete @ TXT "a"|move 192.0.2.1`:             `"v=spf1 mx ip4:192.0.2.1 ~all"`,
		`add @ TXT "a"|delete @ TXT "v=spf1 mx ~all"|relay`:         `"a"`,
		`add @ TXT "a"|add @ TXT "v=spf1 a"|add @ TXT "v=spf1 mx"`:  `"a" "v=spf1 mx"`,
		`add @ TXT "a"|add @ TXT "v=spf1 a"|edit @ TXT "v=spf1 mx"`: `"a" "v=spf1 mx"`,
		`add @ TXT "a"|edit @ TXT "b"`:                              `"b"`,
		`delete @ TXT|add @ TXT "a"`:                                `"a"`,
		`edit @ TXT "a"|add @ TXT "v=spf1"|delete @ TXT "v=spf1"`:   `"v=spf1 mx ~all" "a"`,
		`delete @ TXT|add @ TXT "a"|mail`:                           `"v=spf1 mx ~all" "a"`,
	} {
		w := newWorld(t, false)
		for line := range strings.SplitSeq("mail|"+commands, "|") {
			w.run(line)
		}
		texts := lists.Filter(w.served(), func(line string) bool { return strings.HasPrefix(line, "example.org TXT ") })
		if got := strings.ReplaceAll(strings.Join(texts, " "), "example.org TXT ", ""); got != want {
			t.Errorf("%s: %s, want %s", commands, got, want)
		}
	}
}

// TestCopiedRecords checks that a domain from version 0.1 is served as before, and that its stale copies are found.
func TestCopiedRecords(t *testing.T) {
	w := newWorld(t, true)
	d := dns.MailDomain{Name: "example.org", Selector: "iwx", DKIM: "v=DKIM1; p=AAAA", Copied: true}
	w.zone.Sets = w.zone.MailRecords(w.cluster, d)[:4]
	before := w.served()
	if w.zone.Mail = []dns.MailDomain{d}; !slices.Equal(w.served(), before) {
		t.Errorf("%q became %q", before, w.served())
	}
	converted := w.zone
	if converted.FollowMail(w.cluster, d); len(converted.Sets) > 0 {
		t.Errorf("copies are left: %v", converted.Sets)
	}
	w.run("move 198.51.100.1")
	for _, want := range []string{"192.0.2.25 instead of 198.51.100.1", "add ip4:198.51.100.1", "missing: _dmarc.example.org TXT"} {
		if !strings.Contains(w.findings(), want) {
			t.Errorf("no %q in %s", want, w.findings())
		}
	}
}

func TestSubdomainInheritsTheAdministratorsDMARC(t *testing.T) {
	w := newWorld(t, false)
	w.zone.Mail = []dns.MailDomain{{Name: "news.example.org"}}
	const weak = `_dmarc.news.example.org TXT "v=DMARC1; p=none"`
	before := w.served()
	w.run(`add _dmarc TXT "v=DMARC1; p=reject"`)
	if !slices.Contains(before, weak) || slices.Contains(w.served(), weak) {
		t.Errorf("before: %q\nafter: %q", before, w.served())
	}
}

func TestDomainThatIsItsOwnMXKeepsAnAddress(t *testing.T) {
	w := newWorld(t, true)
	w.run("move 198.51.100.200")
	w.run("add @ MX 0 example.org.")
	w.run("mail")
	w.zone.IsSite = false
	if !slices.Contains(w.served(), "example.org A 198.51.100.200") || w.findings() != "[]" {
		t.Error(w.served(), w.findings())
	}
}

func TestImportedRecordsGoStale(t *testing.T) {
	w := newWorld(t, true)
	w.zone.Sets = []dns.Set{
		{Name: "@", Type: "A", Data: []string{"198.51.100.200"}},
		{Name: "@", Type: "TXT", Data: []string{`"v=spf1 ip4:198.51.100.200 ~all"`}},
	}
	w.run("move 198.51.100.200")
	if w.run("mail"); w.findings() != "[]" {
		t.Error(w.findings())
	}
	w.run("move 198.51.100.201")
	for _, want := range []string{"iwx-dns point example.org @", `iwx-dns delete example.org @ TXT '"v=spf1 ip4:198.51.100.200 ~all"'`} {
		if !strings.Contains(w.findings(), want) {
			t.Errorf("%s lacks %s", w.findings(), want)
		}
	}
}
