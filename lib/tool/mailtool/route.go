package mailtool

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/mail"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/mail/mailcheck"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/fault"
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
func (m *mailboxes) lookUpMX(c *cli.Context, domain string, mx []string, cluster *dns.Defaults) (outside bool, missing []unresolvedHost) {
	if len(mx) == 0 {
		return false, nil
	}
	first := slices.MinFunc(mx, func(a, b string) int { return dns.Preference(a) - dns.Preference(b) })
	for _, data := range mx {
		host := dns.Target(data)
		if host == mail.Host(domain) || host == "" { // The first gets its address now, and the second is a null MX.
			continue
		}
		exists, own, err := maildns.LookUpHost(c, m.Server, host, cluster)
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
	case now.SendOnly: // reportMove reports it.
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

// saveRoute saves a domain with its route. If it becomes send-only after its public MX record has changed, its move ends
// at once, without waiting for the daemon. mxHere reports whether that record is known to lead to the cluster.
func (m *mailboxes) saveRoute(c *cli.Context, d mail.HostedDomain, cluster *dns.Defaults) (mxHere bool, err error) {
	if err := m.Store.AddMailDomain(c, d.Name, d.Key, d.Route); err != nil || !d.SendOnly {
		return false, err
	}
	mxHere, lookupErr := maildns.MXLeadsHere(c, m.Server, d.Name, cluster)
	if mxHere || lookupErr != nil { // The daemon keeps asking.
		return mxHere, nil
	}
	return false, m.Store.FinishMailMove(c, d.Name)
}

// reportMove says what happens to the mail of a send-only domain. deferred says that its MX record remains here.
func (m *mailboxes) reportMove(c *cli.Context, domain string, deferred bool) error {
	leaving, err := m.Store.LeavingMailDomains(c)
	if err != nil {
		return err
	}
	if slices.Contains(leaving, domain) {
		c.Notef("mail for %s is delivered here until its public MX record leads elsewhere; iwx-mail domain list shows when", domain)
		return nil
	}
	if slices.Contains(m.directory.Domains, domain) {
		c.Notef("mail for %s now goes where its MX record leads, and is no longer delivered here", domain)
	}
	if deferred {
		c.Warnf("the public MX record of %s still leads here, so its mail is deferred until that changes", domain)
	}
	return nil
}

// routeName returns the word for where a domain's mail goes at present.
func (m *mailboxes) routeName(domain string) string {
	switch route := m.directory.Routes[domain]; {
	case m.directory.IsLeaving(domain):
		return "leaving"
	case route.SendOnly:
		return "elsewhere"
	case route.Filtered:
		return "filtered"
	}
	return "here"
}
