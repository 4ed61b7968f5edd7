package mailserver

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/mail"
)

// Table returns the file of a table of Postfix, without the ending that postmap adds.
func (p Places) Table(name string) string { return filepath.Join(p.Postfix, "iwx", name) }

// The names of tables with special files.
const (
	certificates = "certificates" // has the content of files
	logins       = "logins"       // sendmail(1) reads it for all users
)

// Tables returns the tables of Postfix, by name. names are those for which mail is for the server's own users.
func (p Places) Tables(d *mail.Directory, s *Spec, names []string) map[string]string {
	var domains, addresses, aliases, forwards, transport, senders, own, here, files strings.Builder
	route := "OK"
	if !s.HasMailboxes { // see MainCF
		route = fmt.Sprintf("FILTER relay:[%s]:25", s.Manager)
	}
	for _, domain := range d.Domains {
		fmt.Fprintf(&domains, "%s %s\n", domain, route)
		fmt.Fprintf(&transport, "%s :\n", domain) // as without any transport_maps
	}
	if !s.HasMailboxes {
		transport.Reset()
		_, outside := split(s.Alerts, d.Domains)
		for _, address := range outside {
			if strings.Contains(address, "@") { // else it is a user of this server
				fmt.Fprintf(&transport, "%s %s:\n", address, direct)
			}
		}
	}

	// Who may send as an address: the account itself, and those that get the mail of an alias. An alias
	// for others only is its own login, which nobody has.
	accounts := map[string]bool{}
	for i := range d.Addresses {
		accounts[d.Addresses[i].Name] = !d.Addresses[i].IsAlias()
	}
	for i := range d.Addresses {
		a := &d.Addresses[i]
		logins := slices.DeleteFunc(slices.Clone(a.To), func(to string) bool { return !accounts[to] })
		if len(logins) == 0 {
			logins = []string{a.Name}
		}
		fmt.Fprintf(&addresses, "%s %s\n", a.Name, strings.Join(logins, ","))
		if s.HasMailboxes {
			fmt.Fprintf(&transport, "%s :\n", a.Name)
		}
		if a.IsAlias() {
			// Mail that goes on to others leaves with a sender of this domain: theirs refuse that of the first one, whose
			// SPF record does not have this server. local(8) does so for an alias with an owner.
			inside, outside := split(a.To, d.Domains)
			if len(outside) > 0 {
				name := strings.Replace(a.Name, "@", "=", 1)
				inside = append(inside, name+"@localhost")
				if outside = slices.DeleteFunc(outside, func(to string) bool { return !mail.IsPlain(to) }); len(outside) > 0 {
					fmt.Fprintf(&forwards, "%s %s\nowner-%s postmaster@%s\n", name, strings.Join(outside, ","), name, mail.Domain(a.Name))
				}
			}
			fmt.Fprintf(&aliases, "%s %s\n", a.Name, strings.Join(inside, ","))
		} else if _, all := accounts["@"+mail.Domain(a.Name)]; all { // else that would get its mail
			fmt.Fprintf(&aliases, "%[1]s %[1]s\n", a.Name)
		}
	}

	// Mail for root and other users of the server, unless the name is a domain with mailboxes.
	names = append([]string{"localhost"}, names...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if !slices.Contains(d.Domains, name) {
			fmt.Fprintf(&here, "%s OK\n", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.Certificates)) {
		fmt.Fprintf(&files, "# %x\n%s %s\n", sha256.Sum256(d.Certificates[name]), name, p.Certificate(name))
	}

	// A site's programs send mail as its user at the server's name, to which nobody can answer, or with an address
	// of the site. The table cannot have patterns: a site that answers to all names of a domain can use any address.
	for _, user := range slices.Sorted(maps.Keys(d.Senders)) {
		names := d.Senders[user]
		if slices.Contains(d.Domains, names[0]) {
			fmt.Fprintf(&senders, "%s postmaster@%s\n", user, names[0])
		}
		if slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "*") }) {
			fmt.Fprintf(&own, "%s *\n", user)
		} else {
			fmt.Fprintf(&own, "%s %[1]s @%s\n", user, strings.Join(names, " @"))
		}
	}

	// RFC 5321 §4.5.1 and RFC 2142 §4 demand the first two addresses. The third gets the mail of cron on a
	// server whose mail has the name of the domain.
	for _, domain := range d.Domains {
		for _, name := range []string{"postmaster@" + domain, "abuse@" + domain, "root@" + domain} {
			if _, exists := accounts[name]; !exists {
				fmt.Fprintf(&addresses, "%[1]s %[1]s\n", name)
				fmt.Fprintf(&aliases, "%s root@localhost\n", name)
			}
		}
	}
	return map[string]string{
		"domains": domains.String(), "addresses": addresses.String(), "aliases": aliases.String(), "forwards": forwards.String(), "transport": transport.String(), "senders": senders.String(),
		logins: own.String(), "here": here.String(), certificates: files.String(),
	}
}

// split returns the addresses in the domains, and the others.
func split(list, domains []string) (inside, outside []string) {
	for _, address := range list {
		if slices.Contains(domains, mail.Domain(address)) {
			inside = append(inside, address)
		} else {
			outside = append(outside, address)
		}
	}
	return inside, outside
}

// MainCF returns the settings of main.cf that iwx makes, as postconf(1) prints them. The others stay.
// kind is the type of the tables.
func MainCF(p Places, s *Spec, kind string) []string {
	table := func(name string) string { return kind + ":" + p.Table(name) }
	list := []string{
		"mydestination = " + table("here"),
		"mynetworks = " + networks(slices.Concat(s.Local, s.Nodes)),
		"recipient_delimiter = " + mail.Separator,
		"smtpd_sasl_type = dovecot",
		"smtpd_sasl_path = private/iwx-auth",
		"smtpd_sender_login_maps = " + table("addresses"),
		"smtpd_tls_chain_files = " + p.Certificate(""),
		"smtpd_tls_cert_file =", // beside the chain, each smtpd would warn of the distribution's own
		"smtpd_tls_key_file =",
		"tls_server_sni_maps = " + table(certificates),
		"smtpd_tls_security_level = may",
		"virtual_alias_domains =",
		"message_size_limit = 52428800",
		"mailbox_size_limit = 0", // of the server's own users; it must not be less
	}
	if len(s.Listen) > 0 && !s.alike() {
		list = append(list, "inet_interfaces = "+join(s.Listen))
	} else {
		list = append(list, "inet_interfaces = all")
	}
	if s.HasMailboxes {
		return append(list,
			// A node whose address the manager does not know yet keeps its mail, and tries again.
			"smtpd_relay_restrictions = permit_mynetworks, defer_unauth_destination",
			"virtual_mailbox_domains = "+table("domains"),
			"virtual_mailbox_maps = "+table("addresses"),
			"virtual_alias_maps = "+table("aliases"),
			"virtual_transport = lmtp:unix:private/iwx-lmtp",
			"expand_owner_alias = yes",
		)
	}
	return append(list,
		// All mail goes through the manager, and waits here while that is down. It gets signed there if it arrives at
		// the port for users, so mail from others goes to the port for servers: the table of domains says so.
		fmt.Sprintf("relayhost = [%s]:587", s.Manager),
		"queue_run_delay = 30s", // by default, it would arrive up to 70 minutes after the manager is back
		"minimal_backoff_time = 30s",
		"maximal_backoff_time = 30s",
		"smtp_tls_security_level = encrypt",
		"relay_transport = relay",
		"default_transport = smtp",
		"smtpd_relay_restrictions = permit_mynetworks, check_recipient_access "+table("domains")+", reject_unauth_destination",
		"relay_domains = "+table("domains"),
		"relay_recipient_maps = "+table("addresses"),
		"smtp_tls_wrappermode = no",
		"transport_maps = "+table("transport"), // others, and the next two, would win over relay_domains
		"virtual_mailbox_domains =",
		"virtual_alias_maps =",
	)
}

// Milter returns the value for smtpd_milters that has Postfix ask rspamd. While that does not answer, mail
// passes unsigned: Check finds that, and has it started again.
func Milter(s *Spec) string {
	return "{ inet:" + s.milter() + ", default_action=accept }"
}

// replaced has settings of the manager that change only if they have a certain value. Others are the administrator's,
// such as those for a smart host.
var replaced = []struct{ name, is, by string }{
	{"default_transport", "error", "smtp"}, // Debian's "Local only"
	{"relay_transport", "error", "relay"},
	{"smtp_tls_security_level", "", "may"},
}

// networks returns a list for mynetworks, which has IPv6 addresses in brackets.
func networks(list []netip.Prefix) string {
	var text []string
	for _, p := range list {
		if p.Addr().Is6() {
			text = append(text, fmt.Sprintf("[%s]/%d", p.Addr(), p.Bits()))
		} else {
			text = append(text, p.String())
		}
	}
	return strings.Join(text, " ")
}

func join[T fmt.Stringer](list []T) string {
	var text []string
	for _, v := range list {
		text = append(text, v.String())
	}
	return strings.Join(text, " ")
}

// alike reports whether the server is one of several on this machine, at loopback addresses. In
// inet_interfaces, Postfix takes only addresses that an interface has.
func (s *Spec) alike() bool {
	return len(s.Listen) > 0 && s.Listen[0].IsLoopback()
}

// MasterCF returns the entries of master.cf that iwx makes, by name: for mail programs, which log in, and for programs
// on the manager.
func MasterCF(p Places, s *Spec) map[string]string {
	at := []string{""}
	if s.alike() {
		at = nil
		for _, addr := range s.Listen {
			at = append(at, addr.String()+":")
		}
	}
	entries := map[string]string{userService + "/unix": userService + " unix - n n - 0 spawn user=nobody argv=/bin/sh " + p.userScript()}
	if !s.HasMailboxes {
		// Postfix returns mail to its sender if the server at port 25 has its own name. Often all servers have the same.
		entries["relay/unix"] = "relay unix - - n - - smtp -o syslog_name=postfix/relay -o myhostname=node.iwx.invalid"

		// If this server may not connect to others, the manager can still send the message.
		entries[direct+"/unix"] = direct + " unix - - n - - smtp -o smtp_tls_security_level=may -o smtp_fallback_relay=[" + s.Manager.String() + "]:587"
	}
	for name, tls := range map[string]string{"submission": "smtpd_tls_security_level=encrypt", "submissions": "smtpd_tls_wrappermode=yes"} {
		senders, others := "", "reject"
		if s.HasMailboxes && name == "submission" {
			// The nodes send their users' mail here. The filter takes it for that of a user who has logged in. A node
			// whose address the manager does not know yet tries again.
			senders, others = "permit_mynetworks,", "defer -o milter_macro_defaults=auth_authen=node"
		}
		for _, at := range at {
			entries[at+name+"/inet"] = at + name + " inet n - n - - smtpd -o syslog_name=postfix/" + name + " -o " + tls + " -o smtpd_sasl_auth_enable=yes" +
				" -o smtpd_client_restrictions= -o smtpd_sender_restrictions=" + senders + "reject_sender_login_mismatch" +
				" -o smtpd_recipient_restrictions= -o smtpd_relay_restrictions=" + senders + "permit_sasl_authenticated," + others
		}
	}
	if s.HasMailboxes {
		// What programs on this server send gets to the filter as that of the nodes' programs does: with its final
		// sender and a line that names the user, and if the filter is against it, it waits in the queue. The rest happens
		// after that, once: there are no copies before, nor the settings for mail that leaves.
		at := s.loopback().String()
		entries["pickup/unix"] = "pickup unix n - n 60 1 pickup -o cleanup_service_name=iwx-cleanup -o content_filter=iwx:[" + at + "]:587 -o receive_override_options=no_header_body_checks,no_milters"
		entries["iwx-cleanup/unix"] = "iwx-cleanup unix n - n - 0 cleanup -o virtual_alias_maps= -o always_bcc= -o sender_bcc_maps= -o recipient_bcc_maps="
		entries["iwx/unix"] = "iwx unix - - n - - smtp -o syslog_name=" + ownHop + " -o smtp_bind_address=" + at +
			" -o smtp_tls_security_level=may -o smtp_tls_wrappermode=no -o smtp_generic_maps= -o smtp_header_checks= -o smtp_fallback_relay="
	}
	return entries
}

// userService is the service that names the user whose program sends a message by SMTP.
const userService = "iwx-user"

// nameUser is the value for smtpd_data_restrictions that has Postfix ask it. Twice, since a milter does not get the
// first line of a message. If the service fails, mail passes without a limit.
const (
	nameUser = askUser + " " + askUser
	askUser  = "check_policy_service { unix:private/" + userService + ", default_action=DUNNO }"
)

// direct is the service with which a node sends mail past the manager: the message that this does not answer.
const direct = "iwx-direct"

// ownHop is the name in the log for mail on its way from programs on the manager to the filter.
const ownHop = "postfix/iwx"

// loopback returns the address at which programs of this server find its services.
func (s *Spec) loopback() netip.Addr {
	if s.alike() {
		return s.Listen[0]
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// rivals returns the names of the entries of master.cf, as postconf -M prints them, that listen at port 587 or 465 and are
// not among iwx's own. Postfix exits if two entries have the same port.
func rivals(entries string, own map[string]string) (names []string) {
	for line := range strings.Lines(entries) {
		words := strings.Fields(line)
		if len(words) < 2 || words[1] != "inet" {
			continue
		}
		name := words[0] + "/inet"
		switch words[0][strings.LastIndex(words[0], ":")+1:] {
		case "submission", "587", "submissions", "smtps", "465": // smtps is the name before RFC 8314
			if own[name] == "" {
				names = append(names, name)
			}
		}
	}
	return names
}
