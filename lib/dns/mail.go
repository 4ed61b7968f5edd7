package dns

import (
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// MailDomain is a domain whose mail the cluster signs, and unless it is send-only also receives.
type MailDomain struct {
	Name     string
	SendOnly bool
	Filtered bool   // its mail reaches the mailboxes here through an outside filter
	Moved    bool   // it is send-only now, but senders may remember its former MX records, so their hosts keep an address
	Selector string // of its DKIM key
	DKIM     string // the text of that key's record; "" if it has no key

	// Copied is set for a domain from version 0.1, which stored the mail records among the administrator's.
	// None are generated for it, so that an upgrade changes no zone.
	Copied bool
}

// MX returns the data of the domain's MX record that leads to the cluster.
func (d MailDomain) MX() string { return "10 mail." + d.Name + "." }

// BackupHost returns the name of a backup MX, relative to each domain.
func BackupHost(node string) string {
	return "mx-" + strings.ToLower(strings.ReplaceAll(node, ".", "-"))
}

// MailDomain returns the zone's mail domain of that name, or nil.
func (z *Zone) MailDomain(name string) *MailDomain {
	return lists.Find(z.Mail, func(d MailDomain) bool { return d.Name == name })
}

// MailRecords returns the records that a domain in the zone needs for its mail.
func (z *Zone) MailRecords(cluster *Defaults, d MailDomain) []Set {
	var l sets
	name := func(prefix string) string { return z.Relative(prefix + d.Name) }
	add := func(prefix, kind string, data ...string) {
		l.add(Set{Name: name(prefix), Type: kind, TTL: DefaultTTL, Data: data})
	}
	receives := !d.SendOnly && len(cluster.Mail) > 0
	if receives || d.Moved {
		l.addAddresses(name("mail."), cluster.Mail)
		servers := []string{d.MX()}
		for _, node := range cluster.Backups {
			l.addAddresses(name(BackupHost(node.Name)+"."), node.Addrs[:1])
			servers = append(servers, "20 "+BackupHost(node.Name)+"."+d.Name+".")
		}
		if receives {
			add("", "MX", servers...)
		}
	}
	add("", "TXT", Quote(strings.Join(slices.Concat([]string{spf, "mx"}, cluster.Senders, cluster.Relay, []string{"~all"}), " ")))
	if d.DKIM != "" {
		add(d.Selector+"._domainkey.", "TXT", Quote(d.DKIM))
	}
	// Google and Yahoo require a policy. A subdomain inherits the administrator's, which one of its own would weaken.
	if d.Name == z.Name || !slices.ContainsFunc(z.Sets, func(s Set) bool { return s.Name == "_dmarc" && len(s.Data) > 0 }) {
		add("_dmarc.", "TXT", `"v=DMARC1; p=none"`)
	}
	if receives {
		add("_imaps._tcp.", "SRV", "0 1 993 mail."+d.Name+".")       // RFC 6186
		add("_submissions._tcp.", "SRV", "0 1 465 mail."+d.Name+".") // RFC 8314
	}
	return l.list
}

// addMail adds the records of the zone's mail domains to those of the template, which take precedence.
func (z *Zone) addMail(l *sets, cluster *Defaults) {
	if d := z.MailDomain(z.Name); d == nil && z.Kept || d != nil && d.SendOnly && !d.Copied {
		if mx := l.find(Key{Apex, "MX"}); mx != nil {
			mx.Data = without(mx.Data, MailDomain{Name: z.Name}.MX())
		}
	}
	for _, d := range lists.Filter(z.Mail, func(d MailDomain) bool { return !d.Copied }) {
		// An MX record may name the domain itself, as cPanel's do. It then needs an address even without a site.
		name := z.Relative(d.Name)
		isItself := func(data string) bool { return Target(data) == d.Name }
		setsAddress := func(s Set) bool { return s.Name == name && isAddress(s.Type) && !s.Follows }
		if !d.SendOnly && slices.ContainsFunc(findSet(z.Sets, Key{name, "MX"}).Data, isItself) &&
			!slices.ContainsFunc(slices.Concat(l.list, z.Sets), setsAddress) {
			l.addAddresses(name, cluster.Mail)
		}
		z.addSpareHost(l, cluster, d)
		// Nothing may refer to the mail server's name while that leads to another host.
		if z.ForeignMailHost(cluster, d) != nil {
			d.SendOnly, d.Moved = true, false
		}
		for _, set := range z.MailRecords(cluster, d) {
			switch present := l.find(set.Key()); {
			case l.has(Key{set.Name, "CNAME"}) || z.delegates(set.Name):
			case present == nil:
				l.add(set)
			case set.Type == "TXT" || set.Type == "MX" && slices.Contains(present.Data, d.MX()):
				present.Data = append(present.Data, without(set.Data, present.Data...)...)
			}
		}
	}
}

// spareHost is the mail server's name, relative to each domain, if the usual one is a CNAME. An MX record must not name a
// CNAME (RFC 2181 §10.3), and its target may be anything, such as a provider's webmail.
const spareHost = "mx-iwx"

// needsSpareHost reports whether the administrator has made the mail server's name a CNAME, but left the MX records to iwx.
func (z *Zone) needsSpareHost(d MailDomain) bool {
	if d.SendOnly || d.Copied || len(findSet(z.Sets, Key{z.Relative("mail." + d.Name), "CNAME"}).Data) == 0 {
		return false
	}
	own := z.Stored(Key{z.Relative(d.Name), "MX"})
	return own == nil || own.Follows
}

// addSpareHost puts spareHost in the place of the domain's usual mail server, if that is needed.
func (z *Zone) addSpareHost(l *sets, cluster *Defaults, d MailDomain) {
	name := z.Relative(d.Name)
	if !z.needsSpareHost(d) || len(cluster.Mail) == 0 || l.has(Key{name, "CNAME"}) || z.delegates(name) {
		return
	}
	mx := l.get(Key{name, "MX"})
	if len(mx.Data) > 0 && !slices.Contains(mx.Data, d.MX()) { // The template sends mail another way.
		return
	}
	host := spareHost + "." + d.Name
	mx.Data = append(without(mx.Data, d.MX()), "10 "+host+".")
	l.add(mx)
	l.addAddresses(z.Relative(host), cluster.Mail)
}

// ForeignMailHost returns the administrator's records that keep the name of a domain's mail server from the cluster.
func (z *Zone) ForeignMailHost(cluster *Defaults, d MailDomain) []Set {
	return lists.Filter(z.Sets, func(s Set) bool {
		return s.Name == z.Relative("mail."+d.Name) && !s.Follows && (isAddress(s.Type) || s.Type == "CNAME") &&
			slices.ContainsFunc(s.Data, func(data string) bool { return !cluster.has(data) })
	})
}

// ResetMailHost removes the records that ForeignMailHost finds.
func (z *Zone) ResetMailHost(cluster *Defaults, d MailDomain) {
	for _, set := range z.ForeignMailHost(cluster, d) {
		z.Reset(set.Name, set.Type)
	}
}

// SetMX replaces the MX records of a name, with the generated ones if data is nil. The TTL stays.
func (z *Zone) SetMX(name string, data []string) {
	z.store(Set{Name: name, Type: "MX", TTL: findSet(z.Sets, Key{name, "MX"}).TTL, Data: data, Follows: data == nil}, Set{TTL: DefaultTTL})
}

// FollowMail makes the zone generate what a mail domain needs: deleted records return, and a DKIM record for another key
// goes. So do the copies of a Copied domain, and the MX records that lead a send-only domain to the cluster.
func (z *Zone) FollowMail(cluster *Defaults, d MailDomain) {
	hosted := d
	hosted.Moved = false
	hosted.SendOnly = z.ForeignMailHost(cluster, d) != nil
	for _, set := range z.MailRecords(cluster, hosted) {
		own := z.Stored(set.Key())
		switch {
		case own == nil:
		case !own.Follows && len(own.Data) == 0, identity(set.Data[0]) == dkim && len(own.Data) > 0:
			z.Reset(set.Name, set.Type)
		default:
			own.Except = nil
			if d.Copied && !(d.SendOnly && isAddress(set.Type)) || d.SendOnly && set.Type == "MX" {
				z.DropCopies(set)
			}
		}
	}
}

// DropCopies removes those of the administrator's records that are in a generated set, which takes their place.
func (z *Zone) DropCopies(generated Set) {
	own := findSet(z.Sets, generated.Key())
	if rest := lists.Filter(own.Data, func(data string) bool { return !slices.Contains(generated.Data, data) }); len(rest) < len(own.Data) {
		own.Data, own.Follows = rest, true
		z.store(own, generated)
	}
}

// SPFTerms returns the mechanisms that an SPF record needs to allow the cluster's mail.
func (d *Defaults) SPFTerms() []string {
	if d.Relay != nil {
		return d.Relay
	}
	return d.Senders
}

// AllowCluster adds SPFTerms to the administrator's SPF record for a domain, removes the former terms, and reports
// whether that has changed the record.
func (z *Zone) AllowCluster(cluster *Defaults, domain string, former []string) bool {
	own := findSet(z.Sets, Key{z.Relative(domain), "TXT"})
	i := slices.IndexFunc(own.Data, IsSPF)
	if i < 0 {
		return false
	}
	before := strings.Fields(Unquote(own.Data[i]))
	terms := without(before, without(former, cluster.SPFTerms()...)...)
	end := slices.IndexFunc(append(terms, "all"), func(term string) bool { return strings.EqualFold(strings.TrimLeft(term, "+-~?"), "all") })
	if terms = slices.Insert(terms, end, cluster.missingTerms(own.Data[i])...); slices.Equal(terms, before) {
		return false
	}
	own.Data = slices.Replace(slices.Clone(own.Data), i, i+1, Quote(strings.Join(terms, " ")))
	z.store(own, Set{})
	return true
}

// AllowsCluster reports whether the zone has an SPF record for a domain with all of SPFTerms.
func (z *Zone) AllowsCluster(cluster *Defaults, domain string) bool {
	served, _ := z.Compose(cluster) // A zone that cannot be composed allows nothing.
	return slices.ContainsFunc(findSet(served, Key{z.Relative(domain), "TXT"}).Data, func(data string) bool {
		return IsSPF(data) && len(cluster.missingTerms(data)) == 0
	})
}

// missingTerms returns those of SPFTerms that the data of an SPF record lack.
func (d *Defaults) missingTerms(data string) []string {
	terms := strings.Fields(strings.ToLower(strings.ReplaceAll(Unquote(data), " +", " ")))
	return lists.Filter(d.SPFTerms(), func(term string) bool { return !slices.Contains(terms, strings.ToLower(term)) })
}

// These begin the TXT records of which a name may have only one: RFC 7208 §4.5, RFC 6376 §3.6.2.2, RFC 7489 §6.6.3.
const (
	spf   = `v=spf1`
	dkim  = `v=dkim1`
	dmarc = `v=dmarc1`
)

// identity returns what tells a record from the others in its set: one of the constants above, or else all its data.
func identity(data string) string {
	if strings.HasPrefix(data, `"`) {
		text := Unquote(data) + " "
		if tag := strings.ToLower(text[:strings.IndexAny(text, " ;")]); tag == spf || tag == dkim || tag == dmarc {
			return tag
		}
	}
	return data
}

// IsSPF reports whether the data of a TXT record are an SPF record.
func IsSPF(data string) bool { return identity(data) == spf }

// Quote returns the data of a TXT record with some text.
func Quote(text string) string {
	return lists.Join(chunks(text), " ", func(part string) string { return `"` + escape(part) + `"` })
}

// Unquote undoes Quote for text that needs no escapes.
func Unquote(data string) string { return strings.Trim(strings.ReplaceAll(data, `" "`, ""), `"`) }
