package mailtool

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// mxRecords returns where the flags want the MX records to lead. Hosts without a preference get 10, 20 and so on.
func (v *domainAddVerb) mxRecords(domain string) (dnsops.MailRoute, error) {
	records := dnsops.MailRoute{Local: v.LocalMX}
	if v.LocalMX && (v.SendOnly || v.MX != nil || v.FilterFrom != nil) {
		err := fault.New(fault.Usage, "--local-mx cannot be combined with --send-only, --mx or --filter-from")
		return records, fault.Hint(err, "iwx-mail domain add --help")
	}
	for i, text := range v.MX {
		words := strings.Fields(text)
		if len(words) == 1 {
			words = []string{fmt.Sprint(10 * (i + 1)), words[0]}
		}
		data, err := dns.ParseData(domain, "MX", words)
		if err != nil {
			return records, err
		}
		records.MX = append(records.MX, data)
	}
	return records, nil
}

// route returns the route that the flags give a domain. A filter stays until they name another way for the mail.
// outside says that --mx leads to another server first.
func (v *domainAddVerb) route(before mail.Route, outside bool) (mail.Route, error) {
	route := mail.Route{SendOnly: v.SendOnly, Filtered: v.FilterFrom != nil, FilterFrom: v.FilterFrom}
	if !v.SendOnly && !v.LocalMX {
		route.Filtered = route.Filtered || outside || v.MX == nil && before.Filtered
	}
	if route.Filtered && v.FilterFrom == nil {
		route.FilterFrom = before.FilterFrom
	}
	err := route.Check()
	return route, err
}

// unresolvedHost is a mail server for which no address was found.
type unresolvedHost struct {
	name string
	err  error // nil if the name is known to have no address
}

func (h unresolvedHost) warn(c *cli.Context, domain string, sendOnly bool) {
	if h.err != nil {
		c.Warnf("cannot look up %s, so mail for %s may not reach it: %s", h.name, domain, fault.Message(h.err))
		c.Hint("check the name, then: iwx-mail check " + domain)
		return
	}
	detail, hint := mailcheck.Unresolved(domain, h.name, sendOnly)
	c.Warnf("%s", detail)
	c.Hint(hint)
}

// lookUpMX reports whether the most preferred of some MX records leads to another server, and returns the hosts for
// which it has found no address.
func lookUpMX(c *cli.Context, finder *maildns.Finder, domain string, mx []string) (outside bool, missing []unresolvedHost) {
	if len(mx) == 0 {
		return false, nil
	}
	first := slices.MinFunc(mx, func(a, b string) int { return dns.Preference(a) - dns.Preference(b) })
	for _, data := range mx {
		host := dns.Target(data)
		if host == mail.Host(domain) || host == "" { // The first gets its address now, and the second is a null MX.
			continue
		}
		exists, own, err := finder.Locate(c, host)
		if err != nil || !exists {
			missing = append(missing, unresolvedHost{name: host, err: err})
		}
		outside = outside || data == first && !own
	}
	return outside, missing
}

// confirmRoute asks before the mailboxes of a known domain change sides.
func (v *domainAddVerb) confirmRoute(c *cli.Context, domain string) error {
	if v.SendOnly {
		return c.Confirm(v.Yes.Yes, "stop delivering mail for %s here, as soon as its MX record leads elsewhere?", domain)
	}
	// Scripts have always made this switch without --yes.
	return c.Confirm(v.Yes.Yes || v.LocalMX || !c.CanAsk(), "%s is send-only; deliver its mail to the mailboxes here from now on?", domain)
}

// reportRoute says where the mail of a domain goes after a change.
func reportRoute(c *cli.Context, domain string, before, now mail.Route) {
	switch {
	case now.SendOnly: // reportMX reports it.
	case len(now.FilterFrom) > 0:
		c.Notef("mail for %s is now delivered here, behind a filter at %s", domain, strings.Join(now.FilterFrom, ", "))
	case now.Filtered:
		c.Notef("mail for %s is now delivered here, behind a filter", domain)
	default:
		c.Notef("mail for %s is now delivered here, without a filter", domain)
	}
	if before.SendOnly && !now.SendOnly {
		c.Notef("it was send-only; to undo this: iwx-mail domain add --send-only %s", domain)
	}
}

// followMX looks up the public MX record of a domain whose route has been set, so that a move ends at once if that record has
// changed already. mx has the data of the MX records that the administrator has named.
func (m *mailboxes) followMX(c *cli.Context, finder *maildns.Finder, domain string, mx []string) (*mail.Routing, error) {
	routing, err := maildns.RecordChange(c, m.Server, domain, finder.Find(c, domain), lists.Map(mx, dns.Target))
	if err != nil || !routing.Moved {
		return routing, err
	}
	return routing, mailops.ServeIfChanged(c, m.Server)
}

// reportMX says what happens to the mail of a domain, by its public MX record. ownZone says that the cluster's zone decides
// that record. The zone then has its own warnings, and resolvers may still have the former record.
func (m *mailboxes) reportMX(c *cli.Context, r *mail.Routing, ownZone bool) {
	if r.Leaving {
		c.Notef("mail for %s is delivered here until its public MX record leads elsewhere; iwx-mail domain list shows when", r.Domain)
		return
	}
	if r.SendOnly && slices.Contains(m.directory.Domains, r.Domain) {
		c.Notef("mail for %s now goes where its MX record leads, and is no longer delivered here", r.Domain)
	}
	if detail, hint := r.Disagreement(); detail != "" && !ownZone {
		c.Warnf("%s", detail)
		c.Hint(hint)
	}
}

// warnOfShadow warns if the mail that the cluster sends to a send-only domain follows its undelegated zone.
func warnOfShadow(c *cli.Context, finder *maildns.Finder, domain string) {
	if finder.IsShadowed(c, domain) {
		c.Warnf("this server's resolver answers from the cluster's zone, so mail from here to %s follows the MX records there", domain)
		c.Hint("give them the provider's hosts: iwx-mail domain add " + domain + " --send-only --mx HOST")
	}
}

// routeName returns the word for where a domain's mail goes at present.
func (m *mailboxes) routeName(domain string) string {
	switch route := m.directory.Routes[domain]; {
	case m.directory.IsLeaving(domain):
		return "leaving"
	case m.directory.IsArriving(domain):
		return "arriving"
	case route.SendOnly:
		return "elsewhere"
	case route.Filtered:
		return "filtered"
	}
	return "here"
}
