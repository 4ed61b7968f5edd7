package mailserver

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Table returns the source file of a Postfix table; postmap adds an extension to it.
func (p Places) Table(name string) string { return filepath.Join(p.Postfix, "iwx", name) }

// The tables that need special handling.
const (
	certificates = "certificates" // holds the content of files
	logins       = "logins"       // sendmail(1) reads it on behalf of any user
	loops        = "loops"        // see deferLoops
)

// tables collects the lines of Postfix's tables, by name.
type tables map[string]*strings.Builder

func (t tables) add(table, key string, value ...any) {
	fmt.Fprintln(t[table], append([]any{key}, value...)...)
}

// Tables returns Postfix's tables by name. Mail for the given host names goes to the server's own users. srs says
// whether postsrsd rewrites the senders of forwarded mail.
func (p Places) Tables(d *mail.Directory, s *Spec, names []string, srs bool) map[string]string {
	t := tables{}
	for _, name := range []string{"domains", "addresses", "owners", "aliases", "forwards", "transport", "senders", "here", "nodes", "unlimited", logins, certificates, smartHost} {
		t[name] = &strings.Builder{}
	}
	book := newAddressBook(d)
	t.addRoutes(book, s)
	t.addAddresses(book, srs)
	t.addSites(book, s)
	t.addSmartHost(d.SmartHost)

	// Mail for root and other users of the server, unless the name is a mail domain.
	names = append([]string{"localhost"}, names...)
	for _, name := range lists.Unique(names) {
		if !book.receives[name] {
			t.add("here", name, "OK")
		}
	}
	served := book.servedNames()
	for _, key := range slices.Sorted(maps.Keys(served)) {
		t.add(certificates, "#", fmt.Sprintf("%x", sha256.Sum256(d.Certificates[key])))
		for _, name := range served[key] {
			t.add(certificates, strings.TrimPrefix(name, "*"), p.Certificate(key))
		}
	}
	texts := map[string]string{}
	for name, text := range t {
		texts[name] = text.String()
	}
	return texts
}

// addressBook is a directory with indexes.
type addressBook struct {
	*mail.Directory
	receives  map[string]bool // by domain; false for a send-only one
	addresses map[string]*mail.Address
}

func newAddressBook(d *mail.Directory) *addressBook {
	b := &addressBook{d, map[string]bool{}, map[string]*mail.Address{}}
	for _, domain := range d.SendOnly {
		b.receives[domain] = false
	}
	for _, domain := range d.Domains {
		b.receives[domain] = true
	}
	for i := range d.Addresses {
		b.addresses[d.Addresses[i].Name] = &d.Addresses[i]
	}
	return b
}

// split separates the addresses whose mail arrives here from the others.
func (b *addressBook) split(list []string) (inside, outside []string) {
	for _, address := range list {
		if b.receives[mail.Domain(address)] {
			inside = append(inside, address)
		} else {
			outside = append(outside, address)
		}
	}
	return inside, outside
}

// targets splits the targets of an alias, or the forwards of an account. A suspended account forwards nothing.
func (b *addressBook) targets(a *mail.Address) (inside, outside []string) {
	if a.Suspended && !a.IsAlias() {
		return nil, nil
	}
	return b.split(a.Targets())
}

// enclosing returns the closest mail domain that is name or contains it, or else name.
func (b *addressBook) enclosing(name string) string {
	isMailDomain := func(domain string) bool { _, found := b.receives[domain]; return found }
	return cmp.Or(host.Closest(name, isMailDomain), name)
}

// behindPostmaster returns the addresses that get the mail of any postmaster@.
func (b *addressBook) behindPostmaster() map[string]bool {
	found := map[string]bool{}
	var visit func(string)
	visit = func(name string) {
		if a := b.addresses[name]; a != nil && !found[name] {
			found[name] = true
			for _, to := range a.Targets() {
				visit(to)
			}
		}
	}
	for _, domain := range b.Domains {
		visit("postmaster@" + domain)
	}
	return found
}

// addRoutes adds the domains, and where their mail goes.
func (t tables) addRoutes(b *addressBook, s *Spec) {
	if !s.HasMailboxes {
		for _, domain := range b.Domains {
			t.add("domains", domain, "FILTER "+s.inboundRoute()) // see nodeCF
		}
		inside, outside := b.split(s.Alerts)
		for _, address := range inside {
			t.add("transport", address, s.inboundRoute())
		}
		route := direct + ":"
		if h := b.SmartHost; h != nil && h.User != "" { // Without a login, it may know only the manager's address.
			route = smartHostRoute(h)
		}
		for _, address := range outside {
			if strings.Contains(address, "@") { // otherwise it is a user of this server
				t.add("transport", address, route)
			}
		}
		return
	}
	t.add("transport", forwardDomain, s.forwardHop())
	for _, domain := range b.Domains {
		t.add("domains", domain, "OK")
		t.add("transport", domain, ":") // overrides the administrator's transport_maps
	}
	for i := range b.Addresses {
		switch a := &b.Addresses[i]; {
		case !b.receives[mail.Domain(a.Name)]:
		case a.Discards():
			t.add("transport", a.Name, "discard:the account discards its mail")
		default:
			t.add("transport", a.Name, ":")
		}
	}
	for _, node := range s.Nodes {
		t.add("nodes", node.Addr().String(), "permit_tls_all_clientcerts, defer_unauth_destination")
	}
}

// addAddresses adds the accounts, aliases and forwards.
func (t tables) addAddresses(b *addressBook, srs bool) {
	postmasters := b.behindPostmaster()
	for i := range b.Addresses {
		a := &b.Addresses[i]
		domain := mail.Domain(a.Name)
		t.add("addresses", a.Name, a.Name)
		if !b.receives[domain] {
			continue
		}
		inside, outside := b.targets(a)
		// Dovecot is not asked whether these have room. Forwards continue while the copy for a full mailbox waits.
		if (a.Quota == 0 || a.Discard || len(a.Targets()) > 0) && !strings.HasPrefix(a.Name, "@") {
			t.add("unlimited", a.Name, "OK")
		}
		if len(outside) > 0 {
			name := forwardName(a.Name)
			inside = append(inside, name+"@"+forwardDomain)
			if outside = slices.DeleteFunc(outside, func(to string) bool { return !mail.IsPlain(to) }); len(outside) > 0 {
				t.add("forwards", name, strings.Join(outside, ","))
			}
			// Without SRS, local(8) makes the alias's owner the sender, since the original one would fail SPF. The
			// owner gets the bounces, so it must not lead back to this alias.
			switch {
			case srs:
			case !postmasters[a.Name]:
				t.add("forwards", "owner-"+name, "postmaster@"+domain)
			case b.addresses["root@"+domain] == nil:
				t.add("forwards", "owner-"+name, "root@"+domain)
			}
		}
		if !a.IsAlias() && (len(inside) > 0 || b.addresses["@"+domain] != nil) { // or a catch-all would get its mail
			inside = append([]string{a.Name}, inside...)
		}
		if len(inside) > 0 {
			t.add("aliases", a.Name, strings.Join(inside, ","))
		}
	}

	for name, logins := range b.owners() {
		t.add("owners", name, logins)
	}
	for _, domain := range b.Domains {
		for _, name := range roles(domain) {
			if b.addresses[name] == nil {
				t.add("addresses", name, name)
				t.add("aliases", name, "root@localhost")
			}
		}
	}
}

// addSites adds the senders that each site may use, and redirects the bounces of its default senders: the bare user
// name for sendmail(1), and USER@DOMAIN for PHP.
func (t tables) addSites(b *addressBook, spec *Spec) {
	others := map[string][]string{}
	for _, s := range b.Sites {
		others[s.Domain] = s.Others
	}
	for _, user := range slices.Sorted(maps.Keys(b.Senders)) {
		names := b.Senders[user]
		domain := b.enclosing(names[0])
		if _, found := b.receives[domain]; found {
			t.add("senders", user, "postmaster@"+domain)
		}
		for _, name := range append([]string{names[0]}, others[names[0]]...) {
			if php := user + "@" + name; b.addresses[php] == nil && b.addresses["@"+name] == nil {
				t.add("senders", php, "postmaster@"+b.enclosing(name))
			}
		}
		allowed := slices.Concat(names, b.granted(user))
		switch {
		// Until the manager has replaced a sender, bounces go to it. That would be a way around mail.sendmail_only.
		case b.ReplacesSenders && spec.SendmailOnly == "":
			t.add(logins, user, "*")
		case b.PostfixGrants[user] != nil && b.Grants[user] == nil && !b.isStale(user): // The administrator's table decides.
		case hasWildcard(allowed): // the table cannot hold patterns
			t.add(logins, user, "*")
		default:
			t.add(logins, user, user, "@"+strings.Join(allowed, " @"))
		}
	}
}

func hasWildcard(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "*") })
}

// deferLoops returns the table that has the manager keep mail for send-only domains while their MX records lead back to it.
// Postfix would return that at once, although the records may be about to change. Leaving domains are included, for the
// deliveries that were under way when they became that.
func deferLoops(d *mail.Directory) string {
	domains := slices.Concat(d.SendOnly, lists.Filter(d.Domains, func(domain string) bool { return d.Routes[domain].SendOnly }))
	var table strings.Builder
	table.WriteString("if /^5\\.4\\.6 /\n")
	for _, domain := range domains {
		fmt.Fprintf(&table, "/^5(\\.4\\.6 mail for %s loops back to myself)/ 4$1\n", regexp.QuoteMeta(domain))
	}
	return table.String() + "endif\n"
}

// patterns returns Postfix's regexp and cidr tables by name. postfix is the UID of its user.
func (s *server) patterns(d *mail.Directory, postfix uint32) map[string]string {
	var local strings.Builder
	for _, network := range s.spec.Local {
		fmt.Fprintln(&local, network, askTwice)
	}
	// Recipients see neither where a mail client was nor the second pass, which the rule for duplicates does not expect.
	private := `/^Received: from .*\(Authenticated sender: [^)]*\)[[:space:]]+(by [^ ]+ \(` + strings.ReplaceAll(submissionName, "/", `\/`) + `\).*)/ REPLACE Received: $1` + "\n" +
		`/^Received: from ` + regexp.QuoteMeta(forwardDomain) + ` \([^ ]+ \[` + regexp.QuoteMeta(s.spec.loopback().String()) + `\]\)/ IGNORE` + "\n"
	return map[string]string{
		"filtered": "/^X-Iwx-Hold: (.*)/ HOLD $1\n/^X-Iwx-Refuse: (.*)/ REJECT $1\n/^X-Iwx-Discard:/ DISCARD\n/^X-Iwx-List: (.*)/ INFO $1\n" + // see policy.lua
			"/^X-Iwx-(By|Spam): (.*)/ INFO $2\n/^X-Iwx-Drop: (.*)/ DISCARD $1\n" +
			"/^X-Iwx-(For|Redirect|Sign):/ FILTER " + s.spec.forwardHop() + "\n",
		"outgoing": private + "/^X-Iwx-(Blocked|By|For|Hold|Inbox|List|Redirect|Sign|Spam):/ IGNORE\n/^X-Spam:[[:space:]]*Yes/ IGNORE\n",

		// Sieve sends no reply, rejection or notification for automatic mail (RFC 3834).
		"delivered": private + "/^X-Iwx-(By|List):/ IGNORE\n/^X-Spam:[[:space:]]*Yes/ PREPEND Auto-Submitted: auto-generated (spam)\n",

		"spam":          "/^X-Spam:[[:space:]]*Yes/ HOLD " + heldSpam + "\n",
		"marked":        "/^X-Spam: Yes/ HOLD " + heldSpam + "\n", // rspamd marks its test patterns thus, and runs no rules for them
		"forwarded":     `/^(.*)@` + strings.ReplaceAll(forwardDomain, ".", `\.`) + "$/ ${1}@localhost\n",
		"srs":           "/^(SRS[01]=.*)@/ ${1}@" + forwardDomain + "\n",
		"srs-bounces":   "/^SRS[01]=/ DEFER_IF_PERMIT Only the primary MX accepts this address\n",
		"local-clients": local.String(),
		loops:           deferLoops(d),

		// Web forms write "From: Doe, Ann <ann@example.org>". Postfix would take Doe for a user, and nobody would sign it.
		"names": `/^(From|Reply-To):[[:space:]]*([^"<>@()\\?]*,[^"<>@()\\?]*[^"<>@()\\?[:space:]])[[:space:]]*(<[^<>]*>)[[:space:]]*$/ REPLACE $1: "$2" $3` + "\n",

		// Only root's mail keeps rootRoute. A sender can add such lines, but cannot remove the one that Postfix writes.
		"programs": "/^Received: by .*from userid [1-9]/ FILTER " + s.spec.programRoute() + "\n",

		// postsuper -r adds this line. The manager would take the message for that of a daemon, and sign it.
		"requeued": fmt.Sprintf(`/^Received: by [^ ]+ \([^()]*, from userid %d\)/ IGNORE`+"\n", postfix),
	}
}
