package mailserver

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/lists"
)

// MainCF returns the settings of main.cf that iwx manages, as postconf(1) prints them. The others are left alone.
// kind is the type of the tables.
func MainCF(p Places, s *Spec, kind string, srs bool) []string {
	table := func(name string) string { return kind + ":" + p.Table(name) }
	list := []string{
		"mydestination = " + table("here"),
		"mynetworks = " + networks(slices.Concat(s.Local, s.Nodes)),
		"recipient_delimiter = " + mail.Separator,
		"smtpd_sasl_type = dovecot",
		"smtpd_sasl_path = private/iwx-auth",
		"smtpd_sasl_authenticated_header = yes", // carries the login to the manager, see policy.lua
		"smtpd_sender_login_maps = " + table("owners"),
		"smtpd_tls_chain_files = " + p.Certificate(""),
		"smtpd_tls_cert_file =", // next to the chain, the distribution's would make each smtpd log a warning
		"smtpd_tls_key_file =",
		"tls_server_sni_maps = " + table(certificates),
		"smtpd_tls_security_level = may",
		"smtputf8_enable = no", // Dovecot's LMTP lacks it, so mail with raw UTF-8 in a header would bounce
		"virtual_alias_domains =",
		askUser + " = " + userPolicy,
		checkSender + " = check_client_access cidr:" + p.Table("local-clients"),
		fmt.Sprint("message_size_limit = ", s.messageSize()),
		"mailbox_size_limit = 0", // of the server's own users; it must not be smaller
		// The default also has relay_domains, which would claim the subdomains of every mail domain.
		"parent_domain_matches_subdomains = debug_peer_list,fast_flush_domains,mynetworks,permit_mx_backup_networks,qmqpd_authorized_clients,smtpd_access_maps",
	}
	if len(s.Listen) > 0 && !s.alike() {
		list = append(list, "inet_interfaces = "+lists.Join(s.Listen, " ", netip.Addr.String))
	} else {
		list = append(list, "inet_interfaces = all")
	}
	return append(list, roleCF(p, s, kind, srs)...)
}

// roleCF returns those settings of MainCF that depend on whether the server is the manager or a node.
func roleCF(p Places, s *Spec, kind string, srs bool) []string {
	table := func(name string) string { return kind + ":" + p.Table(name) }
	if s.HasMailboxes {
		return managerCF(p, s, table, srs)
	}
	return nodeCF(p, s, table)
}

func managerCF(p Places, s *Spec, table func(string) string, srs bool) []string {
	aliases := table("aliases")
	if srs {
		_, reverse := p.srsTables(s)
		aliases = fmt.Sprintf("pipemap:{regexp:%s,%s} %s", p.Table("srs"), reverse, aliases)
	}
	return []string{
		// Sites share their node's address, so only the node's certificate proves that its Postfix is the client. A node
		// that the manager does not know yet keeps its mail and tries again.
		"smtpd_relay_restrictions = check_client_access " + table("nodes") + ", permit_mynetworks, defer_unauth_destination, " +
			"check_recipient_access " + table("unlimited") + ", " + checkQuota,
		"smtpd_tls_ask_ccert = yes",
		"smtpd_tls_CAfile = " + p.clusterCertificate(),
		"smtpd_tls_CApath =",
		"tls_append_default_CA = no",
		"virtual_mailbox_domains = " + table("domains"),
		"virtual_mailbox_maps = " + table("addresses"),
		"virtual_alias_maps = " + aliases,
		"virtual_transport = lmtp:unix:private/iwx-lmtp",
		"expand_owner_alias = yes",
		"enable_original_recipient = no", // An address that a message reaches by two aliases gets it once.
		secondPass + "_destination_recipient_limit = 1",
	}
}

// nodeCF has a node pass all mail to the manager, and keep it while the manager is down.
func nodeCF(p Places, s *Spec, table func(string) string) []string {
	return []string{
		"relayhost = " + s.relayhost(),
		"queue_run_delay = 30s", // by default, mail would arrive up to 70 minutes after the manager is back
		"minimal_backoff_time = 30s",
		"maximal_backoff_time = 30s",
		"smtp_helo_timeout = 60s", // by default, a manager that hangs would hold a message for five minutes
		"smtp_tls_security_level = encrypt",
		"smtp_tls_chain_files = " + p.clusterCertificate(),
		"relay_transport = relay",
		"default_transport = relay",
		"sender_dependent_default_transport_maps =", // It would take mail past the manager, unsigned.
		// The table of domains sends inbound mail to port 25, whatever relayhost says. A node cannot verify an SRS
		// address, so it accepts one only from the null sender, to whom a refusal causes no backscatter.
		// Mail for any other domain is deferred, as on the manager. That domain may be moving: its sender then looks up the
		// MX record again, or finds that this node has learned of the domain.
		"smtpd_relay_restrictions = permit_mynetworks, check_recipient_access " + table("domains") + ", defer_unauth_destination, " +
			"check_recipient_access " + table("unlimited") + ", check_policy_service { unix:" + nodeQuota + ", default_action=DUNNO, try_limit=1, timeout=10s }, " +
			"check_sender_access inline:{<>=OK}, check_recipient_access regexp:" + p.Table("srs-bounces"),
		"relay_domains = " + table("domains"),
		"relay_recipient_maps = " + table("addresses") + " regexp:" + p.Table("srs"),
		"smtp_tls_wrappermode = no",
		"transport_maps = " + table("transport"), // other maps, and the next two, would win over relay_domains
		"virtual_mailbox_domains =",
		"virtual_alias_maps =",
	}
}

// relayhost returns where a node sends its own mail.
func (s *Spec) relayhost() string {
	return fmt.Sprintf("[%s]:25", s.Manager)
}

// messageSize returns the size limit of a message in bytes.
func (s *Spec) messageSize() int64 { return int64(cmp.Or(s.MessageMiB, 50)) << 20 }

// replacement is a setting that iwx changes only while it has a certain value. Any other is the administrator's choice.
type replacement struct{ name, is, by string }

func (s *server) replacements() []replacement {
	list := []replacement{
		{"default_process_limit", "100", fmt.Sprint(s.dovecot.SMTP())},
		{"smtpd_forbid_bare_newline", "no", "yes"},                              // SMTP smuggling; versions that lack it have no value
		{"notify_classes", "resource, software", "resource, software, 2bounce"}, // or undeliverable bounces are discarded
	}
	if !s.spec.HasMailboxes {
		return list
	}
	return append(list, []replacement{
		{"default_transport", "error", "smtp"}, // Debian's "Local only"
		{"relay_transport", "error", "relay"},
		{"smtp_tls_security_level", "", "may"},
		{"delay_warning_time", "0h", "4h"},
		{"disable_mime_output_conversion", "no", "yes"}, // Converting 8-bit text would break its signature.
		{"minimal_backoff_time", "300s", "60s"},         // or a delivery that a reload of Dovecot interrupts waits up to ten minutes
		{"queue_run_delay", "300s", "60s"},
	}...)
}

// networks returns a list for mynetworks, which has IPv6 addresses in brackets.
func networks(list []netip.Prefix) string {
	return lists.Join(list, " ", func(p netip.Prefix) string {
		if p.Addr().Is6() {
			return fmt.Sprintf("[%s]/%d", p.Addr(), p.Bits())
		}
		return p.String()
	})
}

// alike reports whether the server is one of several on this machine, at loopback addresses. In
// inet_interfaces, Postfix takes only addresses that an interface has.
func (s *Spec) alike() bool {
	return len(s.Listen) > 0 && s.Listen[0].IsLoopback()
}

// internalHop are the options of a transport within the cluster, to which the settings for a smart host do not apply.
const internalHop = " -o smtp_sasl_auth_enable=no -o smtp_tls_policy_maps= -o smtp_fallback_relay="

// managerTimeouts limit how long a node waits for a manager that has greeted it and then hangs. A few such connections
// occupy the transport, so the defaults would stop the node's mail for five to ten minutes, even after a failover.
const managerTimeouts = " -o smtp_starttls_timeout=60s -o smtp_mail_timeout=60s -o smtp_rcpt_timeout=60s" +
	" -o smtp_data_init_timeout=60s -o smtp_data_xfer_timeout=60s -o smtp_data_done_timeout=120s"

// MasterCF returns the entries of master.cf that iwx manages, by name. filter says whether rspamd is installed.
func MasterCF(p Places, s *Spec, kind string, srs, filter bool) map[string]string {
	entries := submissionEntries(p, s)
	maps.Copy(entries, smartHostEntries(kind+":"+p.Table(smartHost)))
	entries[userService+"/unix"] = userService + " unix - n n - 0 spawn -o command_time_limit=30d user=nobody argv=/bin/sh " + p.userScript()
	quoteNames := " -o header_checks=regexp:" + p.Table("names")
	const noOtherChecks = " -o mime_header_checks= -o nested_header_checks= -o body_checks="
	if !s.HasMailboxes {
		// Postfix bounces mail if the server at port 25 has its own name, and often all servers have the same one.
		const rename = " -o myhostname=node.iwx.invalid"
		entries["relay/unix"] = "relay unix - - n - - smtp -o syslog_name=postfix/relay -o smtp_header_checks=regexp:" + p.Table("requeued") +
			rename + internalHop + managerTimeouts

		entries["pickup/unix"] = "pickup unix n - n 60 1 pickup -o cleanup_service_name=iwx-cleanup"
		entries["iwx-cleanup/unix"] = "iwx-cleanup unix n - n - 0 cleanup" + quoteNames + noOtherChecks

		// If this server may not connect to others, the manager can still send the message.
		entries[direct+"/unix"] = direct + " unix - - n - - smtp -o smtp_tls_security_level=may -o smtp_helo_name=" + p.Hostname + rename + " -o smtp_fallback_relay=" + s.relayhost()
		return entries
	}

	// What programs on the manager send reaches the filter like that of the nodes' programs: with its final sender
	// and a line that names the user, and it waits in the queue if the filter defers it. Everything else happens
	// afterwards, once: copies, aliases and the settings for outgoing mail.
	at := s.loopback().String()
	const noCopies = " -o always_bcc= -o sender_bcc_maps= -o recipient_bcc_maps="
	entries["pickup/unix"] = "pickup unix n - n 60 1 pickup -o cleanup_service_name=iwx-cleanup -o content_filter=" + s.rootRoute() +
		" -o receive_override_options=no_milters"
	entries["iwx-cleanup/unix"] = "iwx-cleanup unix n - n - 0 cleanup -o virtual_alias_maps=" + noCopies +
		quoteNames + ",regexp:" + p.Table("programs") + noOtherChecks
	maps.Copy(entries, programEntries(p, s))
	maps.Copy(entries, fallbackEntries(s))
	hop := " unix - - n - - smtp -o syslog_name=" + ownHop + " -o smtp_bind_address=" + at +
		" -o smtp_tls_wrappermode=no -o smtp_generic_maps= -o smtp_header_checks=" + internalHop

	// While the filter defers mail, programPort also defers STARTTLS. It would refuse an attempt without TLS for good.
	entries["iwx/unix"] = "iwx" + hop + " -o smtp_tls_security_level=encrypt"
	entries[secondPass+"/unix"] = secondPass + hop + " -o smtp_tls_security_level=may -o smtp_helo_name=" + forwardDomain

	// Without rspamd, the second pass has only what Postfix and postsrsd can do. With it, a forward waits rather than
	// leave with a sender that fails SPF.
	listener, milters, checks, rewrite := fmt.Sprint(at, ":", forwardPort), "", "", ""
	switch {
	case filter:
		milters = "unix:" + milterSocket + " -o milter_macro_daemon_name=" + secondPass + " -o milter_default_action=" + map[bool]string{true: "tempfail", false: "accept"}[srs]
		checks = " -o milter_header_checks=regexp:" + p.Table("filtered") + ",regexp:" + p.Table("marked")
	case srs:
		rewrite, _ = p.srsTables(s)
		fallthrough
	default:
		checks = "regexp:" + p.Table("spam")
	}
	entries[listener+"/inet"] = listener + " inet n - n - - smtpd -o syslog_name=postfix/forward -o cleanup_service_name=iwx-forward -o smtpd_tls_security_level=none" +
		" -o mail_name=" + secondPassName +
		" -o smtpd_milters=" + milters + " -o content_filter= -o message_size_limit=0 -o local_header_rewrite_clients=" +
		" -o smtpd_client_restrictions= -o smtpd_helo_restrictions= -o smtpd_sender_restrictions= -o smtpd_recipient_restrictions="
	entries["iwx-forward/unix"] = "iwx-forward unix n - n - 0 cleanup -o virtual_alias_maps=regexp:" + p.Table("forwarded") + " -o message_size_limit=0 -o header_checks=" + checks +
		" -o mime_header_checks= -o nested_header_checks= -o sender_canonical_classes=envelope_sender -o sender_canonical_maps=" + rewrite + noCopies
	return entries
}

// submissionEntries returns the entries of master.cf for mail clients, which log in.
func submissionEntries(p Places, s *Spec) map[string]string {
	milters := ""
	if s.HasMailboxes {
		milters = " -o smtpd_milter_maps=cidr:" + p.Table(strictForAll)
	}
	entries := map[string]string{}
	for name, tls := range map[string]string{"submission": "smtpd_tls_security_level=encrypt", "submissions": "smtpd_tls_wrappermode=yes"} {
		trusted, others := "", "reject"
		if s.HasMailboxes && name == "submission" {
			// The manager's own programs need no login. Mail that an earlier version has queued also arrives here.
			trusted = "permit_mynetworks,"
			others = "defer" + s.localPrograms()
		}
		for _, at := range s.listenPrefixes() {
			entries[at+name+"/inet"] = at + name + " inet n - n - - smtpd -o syslog_name=postfix/" + name + " -o " + tls + " -o smtpd_tls_ask_ccert=no -o smtpd_sasl_auth_enable=yes" +
				" -o mail_name=" + submissionName + milters +
				" -o local_header_rewrite_clients=permit_inet_interfaces,permit_sasl_authenticated" + // adds a missing Message-ID and Date
				" -o smtpd_delay_reject=no -o smtpd_client_restrictions=" + askUser + " -o " + checkSender + "=" + askTwice + // see smtp-user.sh
				" -o smtpd_helo_restrictions= -o smtpd_sender_restrictions= -o smtpd_recipient_restrictions=" +
				" -o smtpd_relay_restrictions=" + trusted + "reject_sender_login_mismatch,permit_sasl_authenticated," + others
		}
	}
	return entries
}

// listenPrefixes returns what precedes the port in the names of the entries of master.cf that listen at one.
func (s *Spec) listenPrefixes() []string {
	if !s.alike() {
		return []string{""}
	}
	return lists.Map(s.Listen, func(addr netip.Addr) string { return addr.String() + ":" })
}

// submissionName marks the Received lines that have a mail client's address and login, which recipients do not get.
const submissionName = "Postfix/iwx"

// secondPassName marks the Received lines of the second pass, which a site could imitate by its HELO name alone.
const secondPassName = "Postfix/" + secondPass

// userService is the service that identifies the sender of a message; see smtp-user.sh.
const userService = "iwx-user"

// userPolicy asks that service. If it fails, mail passes without a limit.
const userPolicy = "check_policy_service { unix:private/" + userService + ", default_action=DUNNO }"

// Restriction classes. Mail from other servers skips userService, which costs four processes for each smtpd.
const (
	askUser     = "iwx_ask_user"
	askTwice    = askUser + "," + askUser // a milter does not get the first line of a message
	checkSender = "iwx_check_sender"      // asks about local programs and, at the submission ports, about everyone
)

// direct is the transport with which a node bypasses the manager, for the alert that the manager is down.
const direct = "iwx-direct"

// ownHop is the name in the log for mail that the manager's Postfix passes to itself.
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
