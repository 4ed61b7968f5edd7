package mailserver

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// While rspamd does not answer, nothing checks who sends as whom, so customers' mail has to wait. Incoming mail and
// alerts do not. Postfix must choose between the two when a client connects:
//
//   - The submission ports defer everyone, and so does programPort.
//   - Port 25 defers the cluster's own servers, and accepts all others.
//   - fallbackPort accepts what those two have deferred, from the cluster's Postfixes. The nodes try it for incoming
//     mail and alerts, and the manager for root's mail.
const fallbackPort = 2485

// milter is rspamd's entry in a list of milters. While rspamd does not answer, mail passes unchecked.
const milter = "{ unix:" + milterSocket + ", default_action=accept }"

// strictMilter defers mail instead. After a takeover it applies to all mail; see justPromoted.
const strictMilter = "{ unix:" + milterSocket + ", default_action=tempfail }"

// formerMilter returns the entry that earlier versions made.
func (s *Spec) formerMilter() string {
	return "{ inet:" + netip.AddrPortFrom(s.loopback(), 11332).String() + ", default_action=accept }"
}

// milter returns this server's entry in the lists of milters.
func (s *server) milter() string {
	if s.justPromoted() {
		return strictMilter
	}
	return milter
}

// The tables for smtpd_milter_maps that give clients strictMilter.
const (
	strictForServers = "milters-servers"
	strictForAll     = "milters-all"
)

// milterTables returns those tables by name. Their entries replace smtpd_milters, so they repeat the administrator's
// milters. They are empty without rspamd.
func (s *server) milterTables(ctx context.Context) (map[string]string, error) {
	if !s.filter {
		return map[string]string{strictForServers: "", strictForAll: ""}, nil
	}
	values, err := s.values(ctx, "smtpd_milters")
	if err != nil {
		return nil, err
	}
	others := s.othersIn(values["smtpd_milters"], sharedSetting{own: milter})
	milters := strings.TrimSpace(others + " " + strictMilter)
	var servers strings.Builder
	for _, network := range slices.Concat(s.spec.Local, s.spec.Nodes) {
		fmt.Fprintln(&servers, network, milters)
	}
	return map[string]string{
		strictForServers: servers.String(),
		strictForAll:     "0.0.0.0/0 " + milters + "\n::/0 " + milters + "\n",
	}, nil
}

// miltersChanged reports whether the tables are outdated, as they are after the administrator has added a milter.
func (s *server) miltersChanged(ctx context.Context) (bool, error) {
	tables, err := s.milterTables(ctx)
	if err != nil {
		return false, err
	}
	for name, text := range tables {
		if !hasContent(s.Table(name), text) {
			return true, nil
		}
	}
	return false, nil
}

func (s *server) writeMilters(ctx context.Context) error {
	tables, err := s.milterTables(ctx)
	if err != nil {
		return err
	}
	for name, text := range tables {
		if err := writeIfChanged(s.Table(name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// inboundRoute returns the route by which a node passes on mail that does not wait for rspamd.
func (s *Spec) inboundRoute() string {
	return fmt.Sprintf("relay:[%s]:25,[%[1]s]:%d", s.Manager, fallbackPort)
}

// programPort is where the manager's Postfix passes mail from sendmail(1) to the filter. The submission ports cannot
// serve for that, because they drop every connection while Dovecot, which checks their logins, is down.
const programPort = 11326

// programRoute returns the route from sendmail(1) to the filter, on the manager.
func (s *Spec) programRoute() string { return fmt.Sprintf("iwx:[%s]:%d", s.loopback(), programPort) }

// programEntries returns the entry of master.cf for programPort. It treats Postfix as port 587 treats a local program,
// but offers no login, and smtp-user.sh turns all other programs away.
func programEntries(p Places, s *Spec) map[string]string {
	name := fmt.Sprint(s.loopback(), ":", programPort)
	entry := name + " inet n - n - - smtpd -o syslog_name=postfix/iwx-programs -o mail_name=" + submissionName +
		" -o smtpd_tls_security_level=encrypt -o smtpd_tls_ask_ccert=no -o smtpd_sasl_auth_enable=no" +
		" -o smtpd_milter_maps=cidr:" + p.Table(strictForAll) + s.localPrograms() +
		" -o local_header_rewrite_clients=permit_inet_interfaces -o " + checkSender + "=" + askTwice +
		" -o smtpd_client_restrictions= -o smtpd_helo_restrictions= -o smtpd_sender_restrictions=" +
		" -o smtpd_recipient_restrictions= -o smtpd_relay_restrictions=permit_mynetworks,defer"
	return map[string]string{name + "/inet": entry}
}

// localPrograms returns the options with which a listener trusts only this server, whose mail the filter then sees
// under the login "node".
func (s *Spec) localPrograms() string {
	return " -o milter_macro_defaults=auth_authen=node -o mynetworks=" + strings.ReplaceAll(networks(s.Local), " ", ",")
}

// rootRoute is programRoute for root, who sends the alerts.
func (s *Spec) rootRoute() string {
	return fmt.Sprintf("%s,[%s]:%d", s.programRoute(), s.loopback(), fallbackPort)
}

// fallbackEntries returns the entries of master.cf for fallbackPort. They have the relay restrictions of port 25, and
// smtp-user.sh turns local programs away.
func fallbackEntries(s *Spec) map[string]string {
	entries := map[string]string{}
	for _, at := range s.listenPrefixes() {
		name := fmt.Sprint(at, fallbackPort)
		entries[name+"/inet"] = name + " inet n - n - - smtpd -o syslog_name=" + fallbackName +
			" -o smtpd_milter_maps= -o smtpd_sasl_auth_enable=no -o smtpd_client_restrictions=permit_mynetworks,defer"
	}
	return entries
}

// fallbackName is the name of those entries in the log.
const fallbackName = "postfix/iwx-fallback"
