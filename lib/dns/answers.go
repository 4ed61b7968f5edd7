package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// reviewNames resolves the names in a zone that ought to lead to the cluster, and returns at most one finding for each.
// A site's name must lead here. Other names may lead elsewhere, so fewer kinds of findings apply to them.
func (r *Resolver) reviewNames(z *Zone) (found []Finding) {
	view, reported := r.view(z), map[string]bool{}
	review := func(name string, kinds ...string) {
		if reported[name] {
			return
		}
		finding := r.judge(z, name)
		if slices.Contains(kinds, finding.Kind) {
			found = append(found, finding)
			reported[name] = true
		}
	}
	for _, name := range z.SiteNames() {
		review(name, Pinned, Elsewhere, PartlyHere, Nowhere, FormerAddress)
	}
	for _, shadowed := range view.shadowed {
		review(shadowed.name, Nowhere)
	}
	for _, d := range z.Mail {
		mx := view.at[z.Relative(d.Name)]["MX"]
		if mx == nil {
			continue
		}
		for _, data := range mx.Data {
			if r.zones.Of(Target(data)) == z {
				review(z.Relative(Target(data)), PartlyHere)
			}
		}
	}
	for _, set := range z.Sets {
		switch {
		case len(set.Data) == 0:
		case isAddress(set.Type) && view.base.hasAddress(set.Name):
			review(set.Name, Pinned, PartlyHere, FormerAddress)
		case isAddress(set.Type) && len(r.cluster.GivenUp) > 0:
			review(set.Name, FormerAddress)
		case set.Type == "CNAME" && r.Resolve(z.Absolute(set.Name)).Loops:
			review(set.Name, Nowhere)
		}
	}
	return found
}

// judge resolves a name in a zone, and says what keeps it from the cluster. The finding has no Kind if nothing does.
func (r *Resolver) judge(z *Zone, name string) Finding {
	full := z.Absolute(name)
	answer := r.Resolve(full)
	through := ""
	if answer.End != full {
		through = ", through its CNAME"
	}
	switch {
	case answer.Loops:
		return Finding{Nowhere, full, full + " leads nowhere: its CNAME records form a loop", r.repairHint(z, name)}
	case answer.Delegation != "":
		detail := fmt.Sprintf("%s is not answered here%s: %s is delegated to other name servers", full, through, answer.Delegation)
		return Finding{Elsewhere, full, detail, r.undelegateHint(answer.Delegation)}
	case answer.Outside && r.view(z).base.has(Key{name, "CNAME"}) && !r.view(z).own.has(Key{name, "CNAME"}):
		return Finding{} // The template has decided that.
	case answer.Outside:
		return Finding{Elsewhere, full, full + " leads to " + answer.End + ", outside the cluster's zones", r.repairHint(z, name)}
	case len(answer.Addresses) == 0:
		return r.withoutAddress(z, name, answer)
	}

	last := r.zones.Of(answer.End)
	endName := last.Relative(answer.End)
	others := lists.Filter(answer.Addresses, func(address string) bool { return !r.isHere(last, endName, address) })
	if len(others) == 0 && r.view(last).hasLostIPv4(endName) {
		detail := fmt.Sprintf("%s leads here only over IPv6%s: its IPv4 address was removed", full, through)
		return Finding{PartlyHere, full, detail, r.resetHint(last, endName)}
	}
	if len(others) == 0 {
		return Finding{}
	}
	hint := r.repairHint(z, name)
	if last == z && r.view(z).isSite[endName] { // A CNAME for another name of the site is fine, and can stay.
		hint = r.repairHint(z, endName)
	}
	givenUp := lists.Filter(others, func(address string) bool { return hasAddress(r.cluster.GivenUp, address) })
	switch {
	case len(givenUp) > 0:
		detail := fmt.Sprintf("%s leads to %s%s, an address that the cluster has given up", full, strings.Join(givenUp, " "), through)
		return Finding{FormerAddress, full, detail, r.formerAddressHint(last, endName, givenUp[0])}
	case len(others) < len(answer.Addresses):
		here := without(answer.Addresses, others...)
		detail := fmt.Sprintf("%s leads only partly here%s: to the cluster's %s, but also to %s",
			full, through, strings.Join(here, " "), strings.Join(others, " "))
		kind := typeOfAddress(others[0])
		owner := r.view(last).find(endName)[kind].Name // It may be a wildcard.
		hint += fmt.Sprintf("\nto use only the other host: iwx-dns edit %s %s %s %s", last.Name, quoteName(owner), kind, others[0])
		return Finding{PartlyHere, full, detail, hint}
	case through != "":
		detail := fmt.Sprintf("%s leads to %s, the address of %s, which the cluster does not have", full, strings.Join(others, " "), answer.End)
		return Finding{Elsewhere, full, detail, hint}
	}
	detail := fmt.Sprintf("%s is pinned to %s, which the cluster does not have", full, strings.Join(others, " "))
	return Finding{Pinned, full, detail, hint}
}

// hasLostIPv4 reports whether the administrator has removed the IPv4 addresses that the cluster generates for a name.
// Many visitors have no IPv6, while nearly all have IPv4, so the reverse is no finding.
func (v *view) hasLostIPv4(name string) bool {
	key := Key{name, "A"}
	return v.base.has(key) && isRemoval(v.own.find(key))
}

// isHere reports whether the address of a name in a zone is the cluster's, or one that the template has chosen for it.
func (r *Resolver) isHere(z *Zone, name, address string) bool {
	generated := r.view(z).base.get(Key{name, typeOfAddress(address)}).Data
	return r.cluster.has(address) || hasAddress(r.cluster.VIPs, address) || slices.Contains(generated, address)
}

func hasAddress(list []netip.Addr, text string) bool {
	address, err := netip.ParseAddr(text)
	return err == nil && slices.Contains(list, address)
}

func typeOfAddress(text string) string {
	if strings.Contains(text, ":") {
		return "AAAA"
	}
	return "A"
}

// withoutAddress returns the finding for a name that has no address, with the reason.
func (r *Resolver) withoutAddress(z *Zone, name string, answer Answer) Finding {
	full, view := z.Absolute(name), r.view(z)
	finding := Finding{Kind: Nowhere, Domain: full, Detail: full + " leads nowhere: ", Hint: r.repairHint(z, name)}
	wildcard := view.wildcardAbove(name)
	switch {
	case answer.End != full:
		finding.Detail += "it is a CNAME for " + answer.End + ", which has no address"
	case decidesAddresses(view.own, name):
		finding.Detail += "its address was removed"
	case wildcard != "" && view.at[wildcard]["CNAME"] != nil:
		finding.Detail += "it has other records, so the CNAME of " + z.Absolute(wildcard) + " does not apply to it"
		finding.Hint = giveAddresses(view.at[wildcard]["CNAME"].Data[0]) + "\n" + finding.Hint
	default:
		finding.Detail += "it has no address"
	}
	return finding
}

// repairHint returns the command that leads a name in a zone back to the cluster.
func (r *Resolver) repairHint(z *Zone, name string) string {
	view := r.view(z)
	if !decidesAddresses(view.own, name) && !view.own.hasAddress(name) {
		wildcard := view.wildcardAbove(name)
		if wildcard == "" || view.at[name] != nil && !leadsOn(view.at[name]) || !decidesAddresses(view.own, wildcard) {
			return fmt.Sprintf("iwx-dns add %s %s A ADDRESS", z.Name, quoteName(name))
		}
		name = wildcard
	}
	hasRecords := view.own.hasAddress(name) || len(view.own.get(Key{name, "CNAME"}).Data) > 0
	if hasRecords && view.isSite[name] { // The site may still be at its former host, along with its mail.
		return fmt.Sprintf("when the site is ready here: iwx-dns point %s %s", z.Name, quoteName(name))
	}
	return r.resetHint(z, name)
}

// resetHint returns the commands that undo what the administrator has decided about the address of a name.
func (r *Resolver) resetHint(z *Zone, name string) string {
	own := r.view(z).own
	var commands []string
	for _, kind := range []string{"A", "AAAA", "CNAME"} {
		set := own.find(Key{name, kind})
		returnsWithA := kind == "AAAA" && isRemoval(set) && isRemoval(own.find(Key{name, "A"}))
		if set != nil && (!set.Follows || len(set.Data) > 0) && !returnsWithA {
			commands = append(commands, fmt.Sprintf("iwx-dns reset %s %s %s", z.Name, quoteName(name), kind))
		}
	}
	return "to follow the cluster again: " + strings.Join(commands, " && ")
}

// formerAddressHint returns the command that takes an address that the cluster has given up from a name in a zone.
func (r *Resolver) formerAddressHint(z *Zone, name, address string) string {
	view, kind := r.view(z), typeOfAddress(address)
	if set := view.find(name)[kind]; set != nil { // It may be a wildcard's.
		name = set.Name
	}
	if view.base.hasAddress(name) || !view.own.hasAddress(name) {
		return r.repairHint(z, name)
	}
	replacement := lists.Find(r.cluster.Web, func(web netip.Addr) bool { return addressType(web) == kind })
	if replacement == nil || len(view.own.get(Key{name, kind}).Data) > 1 {
		return fmt.Sprintf("iwx-dns delete %s %s %s %s", z.Name, quoteName(name), kind, address)
	}
	return fmt.Sprintf("iwx-dns edit %s %s %s %s", z.Name, quoteName(name), kind, replacement)
}

// undelegateHint returns the command that ends the delegation of a full name.
func (r *Resolver) undelegateHint(cut string) string {
	z := r.zones.Of(parentName(cut))
	return fmt.Sprintf("add its records at those servers, or end the delegation: iwx-dns reset %s %s NS", z.Name, z.Relative(cut))
}

// quoteName protects a wildcard from the shell.
func quoteName(name string) string {
	if strings.ContainsAny(name, `*\`) {
		return "'" + name + "'"
	}
	return name
}

// IsAboutAddress reports whether the finding says where a name leads.
func (f Finding) IsAboutAddress() bool {
	return slices.Contains([]string{Pinned, Elsewhere, PartlyHere, Nowhere, FormerAddress}, f.Kind)
}

// IsAboutMail reports whether the finding can be about the mail of its domain.
func (f Finding) IsAboutMail() bool {
	return f.Kind == Broken || f.Kind == MailRoute || f.Kind == StaleMail
}

// Worse returns the findings after a change that are new, and no improvement on what was found before it.
func Worse(before, after []Finding) []Finding {
	known, formerKind := map[Finding]bool{}, map[string]string{}
	for _, f := range before {
		f.Hint = ""
		known[f] = true
		if f.IsAboutAddress() {
			formerKind[f.Domain] = f.Kind
		}
	}
	return lists.Filter(after, func(f Finding) bool {
		f.Hint = ""
		former := formerKind[f.Domain]
		switch {
		case known[f]:
			return false
		case f.Kind == Pinned || f.Kind == Elsewhere: // It is only worse if the name has reached the cluster before.
			return former == "" || former == PartlyHere
		}
		return !f.IsAboutAddress() || f.Kind != former
	})
}
