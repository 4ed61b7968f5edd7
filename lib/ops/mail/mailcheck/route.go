package mailcheck

import (
	"context"
	"fmt"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/ops/mail/maildns"
)

// NoRanges says what is missing while the address ranges of a domain's filter are unknown, and how to give them.
func NoRanges(domain string) (detail, hint string) {
	return "the filter's address ranges are unknown, so it is taken for the sender, and genuine mail fails SPF and DMARC",
		"give the ranges that its provider publishes: iwx-mail domain add " + domain + " --filter-from RANGE"
}

// Unresolved says that the name of a domain's filter or provider has no address, and how to correct it.
func Unresolved(domain, host string, sendOnly bool) (detail, hint string) {
	command := "iwx-mail domain add " + domain
	if sendOnly {
		command += " --send-only"
	}
	return fmt.Sprintf("%s has no address, so mail for %s cannot reach it", host, domain),
		"correct the name: " + command + " --mx HOST"
}

// checkFilter checks that the MX records of a domain lead to an outside filter, and that its ranges are known.
func (d *domainChecker) checkFilter(ctx context.Context) {
	detail, hint := "", ""
	if len(d.route().FilterFrom) == 0 {
		detail, hint = NoRanges(d.domain)
	}
	d.addDNSResult("filter ranges", nil, condition.Warning, detail, hint)

	hosts, err := maildns.PreferredMX(ctx, d.resolver, d.domain)
	hint = "iwx-mail domain add " + d.domain + " --mx FILTER\nif it has no filter any more: iwx-mail domain add " +
		d.domain + " --local-mx"
	if err != nil || len(hosts) == 0 {
		d.addDNSResult("MX", err, condition.Failed, d.domain+" has no MX record", hint)
		return
	}
	for _, host := range hosts {
		addrs, err := d.resolver.addresses(ctx, host)
		if err != nil || len(addrs) == 0 {
			detail, hint := Unresolved(d.domain, host, false)
			d.addDNSResult("MX", err, condition.Failed, detail, hint)
			return
		}
		if maildns.HasOwnAddress(addrs, d.defaults) {
			d.addDNSResult("MX", nil, condition.Warning, "mail bypasses the filter: the MX record "+host+" leads to this cluster", hint)
			return
		}
	}
	d.addDNSResult("MX", nil, condition.OK, "", "")
}

// checkElsewhere checks that the MX records of a send-only domain do not lead to the cluster.
func (d *domainChecker) checkElsewhere(ctx context.Context) {
	hosts, err := maildns.PreferredMX(ctx, d.resolver, d.domain)
	here := false
	if err == nil {
		here, err = maildns.AnyIsCluster(ctx, d.resolver, hosts, d.defaults)
	}
	hint := "name its provider: iwx-mail domain add " + d.domain + " --send-only --mx HOST\n" +
		"or move its mail here: iwx-mail domain add " + d.domain
	detail := "the MX record of " + d.domain + " points to this cluster (" + strings.Join(hosts, ", ") + "), "
	switch {
	case !here:
		d.addDNSResult("MX", err, condition.OK, "", "")
	case d.directory.IsLeaving(d.domain):
		d.addDNSResult("MX", nil, condition.Warning, detail+"so its mail is still delivered here", hint)
	default:
		d.addDNSResult("MX", nil, condition.Failed, detail+"which defers its mail", hint)
	}
}
