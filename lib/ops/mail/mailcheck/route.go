package mailcheck

import (
	"context"
	"fmt"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/dns"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/sys/fault"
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

// checkRanges checks that the address ranges of a domain's filter are known.
func (d *domainChecker) checkRanges() {
	detail, hint := "", ""
	if len(d.route().FilterFrom) == 0 {
		detail, hint = NoRanges(d.domain)
	}
	d.addDNSResult("filter ranges", nil, condition.Warning, detail, hint)
}

// checkMX compares the public MX record with the domain's route. addRecords is the hint for missing records.
func (d *domainChecker) checkMX(addRecords string) {
	answer, route := d.answer, d.route()
	detail, hint := d.routing.Disagreement()
	severity := condition.Failed
	switch {
	case answer.Err != nil:
		d.add("MX", "unknown", condition.Unknown, fault.Message(answer.Err), fault.HintOf(answer.Err))
		return
	case route.Filtered && answer.Unresolved != "":
		detail, hint = Unresolved(d.domain, answer.Unresolved, false)
	case answer.MX == nil && d.routing.Leaving:
		severity, detail = condition.Warning, answer.Missing+", so its mail is still delivered here"
		hint = "name its provider: iwx-mail domain add " + d.domain + " --send-only --mx HOST"
	case answer.MX == nil && route.SendOnly:
		detail = ""
	case answer.MX == nil && route.Filtered:
		detail, hint = answer.Missing, "iwx-mail domain add "+d.domain+" --mx FILTER"
	case answer.MX == nil:
		detail, hint = answer.Missing, addRecords
	case d.routing.Leaving, d.routing.Arriving, route.Filtered && answer.MX.Here: // The mail still arrives.
		severity = condition.Warning
	case !route.SendOnly && answer.MX.Others != nil: // Part of it does.
		severity = condition.Warning
	}
	d.addDNSResult("MX", nil, severity, detail, hint)
}

// checkBackups checks that an MX record leads to each server in mail.backup_mx.
func (d *domainChecker) checkBackups(ctx context.Context, hint string) {
	var err error
	if d.answer.Servers == nil {
		err = d.answer.Err
	}
	for _, node := range d.defaults.Backups {
		isNode := func(server maildns.Server) bool {
			addrs, _ := d.resolver.addresses(ctx, server.Host)
			isNamed := server.Host == dns.BackupHost(node.Name)+"."+d.domain
			return slices.Contains(addrs, node.Addrs[0]) || len(addrs) > 0 && node.Addrs[0].IsPrivate() && isNamed
		}
		detail := ""
		if !slices.ContainsFunc(d.answer.Servers, isNode) {
			detail = "no MX record of " + d.domain + " leads to " + node.Name
		}
		d.addDNSResult("backup MX "+node.Name, err, condition.Warning, detail, hint)
	}
}
