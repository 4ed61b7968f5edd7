package cpanel

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// addresses is a set of IP addresses.
type addresses map[netip.Addr]bool

func (a addresses) add(text string) {
	if addr, err := netip.ParseAddr(text); err == nil {
		a[addr] = true
	}
}

func (a addresses) has(text string) bool {
	addr, _ := netip.ParseAddr(strings.TrimSuffix(strings.TrimSuffix(text, "/32"), "/128"))
	return a[addr]
}

// A zone is a zone of the old server.
type zone struct {
	name    string
	sets    []dns.Set
	data    map[dns.Key][]string
	types   map[string]int  // how many each name has
	servers map[string]bool // the targets of MX records, with a final dot
}

// absolute returns the full name of a record.
func (z *zone) absolute(name string) string { return strings.TrimPrefix(name+"."+z.name, dns.Apex+".") }

var (
	serviceName   = input.Pattern(`^(cpanel|whm|webmail|webdisk|cpcalendars|cpcontacts|autoconfig|autodiscover)(\.|$)`)
	serviceRecord = input.Pattern(`^(_cpanel-dcv-test-record|_acme-challenge)(\.|$)|^_(caldav|carddav)s?\._tcp(\.|$)`)
	nameServer    = input.Pattern(`^d?ns[0-9]*$`)
)

// isService reports whether cPanel creates such a name for one of its own services.
func isService(name string) bool { return serviceName().MatchString(name) }

// owns reports whether a domain is one of the sites' names, or below one.
func (t *translator) owns(domain string) bool {
	return host.Closest(domain, func(name string) bool { return t.names[name] }) != ""
}

// readZones parses the zones, and learns from them which addresses the old server has.
func (t *translator) readZones() {
	records := 0
	for _, e := range t.list("dnszones") {
		file := "dnszones/" + e.Name()
		name, err := site.ParseDomain(strings.TrimSuffix(e.Name(), ".db"))
		if err != nil || !strings.HasSuffix(file, ".db") || !t.owns(name) {
			t.skip("%.300q is not the zone of one of the account's domains", file)
			continue
		}
		f, err := dns.Read(dns.Source{Name: file, Text: t.read(file), Zone: name})
		if err != nil {
			t.refuse("%w", err)
			return
		}
		z := zone{name, f.Sets, map[dns.Key][]string{}, map[string]int{}, map[string]bool{}}
		for _, set := range f.Sets {
			z.data[set.Key()] = set.Data
			z.types[set.Name]++
			records += len(set.Data)
			for _, data := range set.Data {
				if set.Type == "MX" {
					z.servers[target(data)] = true
				}
			}
		}
		if most := 200_000; records > most {
			t.refuse("%s: the zones have more than %d records", file, most)
			return
		}
		for _, left := range f.LeftOut {
			if list := slices.DeleteFunc(left.Records, func(r string) bool { return r == name+" SOA" || r == name+" NS" }); len(list) > 0 {
				t.skip("zone %s: left out (%s): %s", name, left.Why, strings.Join(list, ", "))
			}
		}
		t.zones = append(t.zones, z)
	}

	// Behind NAT, the account's files have a private address, and the zones the public one.
	public := false
	for addr := range t.old {
		public = public || addr.Is4() && !addr.IsPrivate()
	}
	for _, name := range []string{"cpanel", "webdisk", dns.Apex} {
		for _, z := range t.zones {
			if data := z.data[dns.Key{Name: name, Type: "A"}]; !public && len(data) == 1 && z.name == t.account.Sites[0].Domain {
				t.old.add(data[0])
				public = true
			}
		}
	}
	for _, z := range t.zones {
		for _, set := range z.sets {
			if set.Type == "AAAA" && len(set.Data) == 1 && t.names[z.absolute(set.Name)] && t.leadsToOld(z.absolute(set.Name)) {
				t.old.add(set.Data[0])
			}
		}
	}
}

// target returns the host name at the end of a record's data.
func target(data string) string { return strings.ToLower(data[strings.LastIndexByte(data, ' ')+1:]) }

// lookup returns the data of records in the old zones.
func (t *translator) lookup(name, kind string) []string {
	for i := range t.zones {
		z := &t.zones[i]
		relative, within := strings.CutSuffix(name, "."+z.name)
		if name == z.name {
			relative, within = dns.Apex, true
		}
		if data := z.data[dns.Key{Name: relative, Type: kind}]; within && data != nil {
			return data
		}
	}
	return nil
}

// leadsToOld reports whether the old zones resolve a name to the old server.
func (t *translator) leadsToOld(name string) bool {
	for range 8 {
		name = strings.TrimSuffix(name, ".")
		alias := t.lookup(name, "CNAME")
		if alias == nil {
			return slices.ContainsFunc(t.lookup(name, "A"), t.old.has)
		}
		name = target(alias[0])
	}
	return false
}

// translateZones keeps the records that the cluster does not generate, without the old server's addresses.
func (t *translator) translateZones() {
	for i := range t.zones {
		z := &t.zones[i]
		kept := dns.Zone{Name: z.name}
		var services []string
		for _, set := range z.sets {
			name := z.absolute(set.Name)
			panels := isService(set.Name) && !t.names[name] && (set.Type == "A" || set.Type == "AAAA" || set.Type == "CNAME") && t.leadsToOld(name) ||
				serviceRecord().MatchString(set.Name) && (set.Type == "TXT" || set.Type == "SRV" && t.leadsToOld(target(set.Data[0]))) ||
				set.Type == "SRV" && strings.HasSuffix(set.Data[0], ".cpanel.net.")
			if panels {
				services = append(services, set.Name)
				continue
			}
			set.Data = slices.Clone(set.Data)
			if t.translateSet(z, &set); len(set.Data) > 0 {
				kept.Sets = append(kept.Sets, set)
			}
			if t.ctx.Err() != nil {
				return
			}
		}

		// cPanel's name server accepts more than BIND does here, such as an address for a name with an underscore.
		invalid := map[dns.Key]bool{}
		for _, p := range dns.Problems(z.name, kept.Sets) {
			if p.Severity >= dns.Wrong && p.Name != dns.Apex {
				invalid[p.Key] = true
				t.skip("zone %s: a record is left out: %v", z.name, p.Err)
			}
		}
		kept.Sets = slices.DeleteFunc(kept.Sets, func(set dns.Set) bool { return invalid[set.Key()] })

		// An empty set hides a record that the cluster would add.
		has := lists.Set(lists.Map(kept.Sets, func(set dns.Set) dns.Key { return set.Key() }))
		hide := func(name, kind string) {
			if !has[dns.Key{Name: name, Type: kind}] {
				kept.Sets = append(kept.Sets, dns.Set{Name: name, Type: kind})
			}
		}
		for _, set := range kept.Sets {
			if other := map[string]string{"A": "AAAA", "AAAA": "A"}[set.Type]; other != "" && t.isGenerated(z, set.Name) && !t.leadsToOld(z.absolute(set.Name)) {
				hide(set.Name, other)
			}
		}
		if t.remote[z.name] {
			hide(dns.Apex, "MX")
		}
		if len(services) > 0 {
			t.skip("zone %s: the records for cPanel's own services are left out: %s", z.name, site.Few(lists.Unique(services)))
		}
		if len(kept.Sets) > 0 {
			t.account.Zones = append(t.account.Zones, kept)
		}
	}
}

// isGenerated reports whether the cluster gives a name its own addresses.
func (t *translator) isGenerated(z *zone, name string) bool {
	domain, isMail := strings.CutPrefix(z.absolute(name), "mail.")
	remote, hasMail := t.remote[domain]
	return t.names[z.absolute(name)] || name == "mail" || isMail && hasMail && !remote
}

// translateSet changes a set, and leaves it empty if the cluster generates it or it must go.
func (t *translator) translateSet(z *zone, set *dns.Set) {
	name := z.absolute(set.Name)
	switch set.Type {
	case "A", "AAAA":
		before := len(set.Data)
		set.Data = slices.DeleteFunc(set.Data, t.old.has)
		v4, v6 := t.lookup(name, "A"), t.lookup(name, "AAAA")
		isOther := func(addr string) bool { return !t.old.has(addr) }
		onlyOld := z.types[set.Name] == min(1, len(v4))+min(1, len(v6)) && !slices.ContainsFunc(slices.Concat(v4, v6), isOther)
		switch {
		case len(set.Data) == before, len(set.Data) == 0 && t.isGenerated(z, set.Name):
		case onlyOld && t.leadsToOld(z.name) && !z.servers[name+"."] && !nameServer().MatchString(set.Name):
			if set.Type == "A" || v4 == nil { // an alias follows the cluster's addresses
				set.Type, set.Data = "CNAME", []string{z.name + "."}
			}
		default:
			t.skip("zone %s: the %s record of %s with the old server's address is left out", z.name, set.Type, name)
		}
	case "CNAME":
		if t.isGenerated(z, set.Name) && t.leadsToOld(name) {
			set.Data = nil
		}
	case "MX":
		remote, hasMail := t.remote[name]
		others := slices.DeleteFunc(slices.Clone(set.Data), func(data string) bool { return t.leadsToOld(target(data)) })
		switch {
		case remote || len(others) == len(set.Data):
			if hasMail && !remote {
				t.skip("zone %s: the MX record of %s is kept, and does not lead to this cluster, which has its mailboxes: %s", z.name, name, strings.Join(others, ", "))
			}
		case len(others) == 0:
			set.Data = nil
		default:
			first := set.Data[slices.IndexFunc(set.Data, func(data string) bool { return !slices.Contains(others, data) })]
			preference, _, _ := strings.Cut(first, " ")
			set.Data = append(others, preference+" "+mail.Host(z.name)+".")
		}
	case "TXT", "SPF":
		for i, data := range set.Data {
			set.Data[i] = t.translateSPF(z, name, data)
		}
		set.Data = slices.DeleteFunc(set.Data, func(data string) bool { return data == "" })
	}
}

// translateSPF removes the old server from an SPF record. It returns "" for cPanel's default record, since the
// cluster generates its own, and other text unchanged.
func (t *translator) translateSPF(z *zone, name, data string) string {
	terms := strings.Fields(strings.Trim(strings.ReplaceAll(data, `" "`, ""), `"`))
	if len(terms) == 0 || !strings.EqualFold(terms[0], "v=spf1") {
		return data
	}
	terms = slices.DeleteFunc(terms, func(term string) bool {
		kind, addr, _ := strings.Cut(strings.TrimPrefix(strings.ToLower(term), "+"), ":")
		return (kind == "ip4" || kind == "ip6") && t.old.has(addr)
	})
	isCustom := func(term string) bool {
		return !slices.Contains([]string{"a", "mx", "~all", "?all"}, strings.TrimPrefix(term, "+"))
	}
	if _, hasMail := t.remote[name]; hasMail && !slices.ContainsFunc(terms[1:], isCustom) {
		return ""
	}
	text, err := dns.ParseData(z.name, "TXT", []string{strings.Join(terms, " ")})
	if err != nil {
		return data
	}
	return text
}
