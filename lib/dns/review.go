package dns

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Finding is a difference between a valid zone and what the cluster does.
type Finding struct {
	Kind   string
	Domain string
	Detail string
	Hint   string
}

// The kinds of findings. All but Broken may be intended.
const (
	Broken    = "broken"         // a mail or name server cannot be found, or signatures cannot be verified
	MailRoute = "mail route"     // the MX records disagree with where the cluster delivers
	StaleMail = "mail records"   // they are missing, or differ from the generated ones
	Pinned    = "pinned address" // it replaces a generated one, and is not the cluster's
)

// Review returns the findings for one of the zones. It follows names into the others, but asks no name server.
func (x Index) Review(z *Zone, cluster *Defaults) (found []Finding) {
	if z.Mail == nil && !slices.ContainsFunc(z.Sets, func(s Set) bool { return s.Type == "MX" || s.Type == "NS" || isAddress(s.Type) }) {
		return nil
	}
	generated, err := z.defaults(cluster)
	if err != nil { // Whoever serves the zone reports that.
		return nil
	}
	served := z.compose(cluster, generated)
	cluster.Managers.follow(z.Name, served)
	known := map[*Zone]*contents{z: contentsOf(z.Name, served)}
	arrives := map[string]bool{} // by the data of MX records, whether they lead to the cluster
	for _, set := range lists.Filter(served, func(s Set) bool { return s.Type == "MX" || s.Type == "NS" }) {
		for _, data := range set.Data {
			other, domain := x.Of(Target(data)), fullName(set.Name, z.Name)
			if other == nil {
				continue
			}
			if known[other] == nil {
				list, _ := other.Compose(cluster)
				known[other] = contentsOf(other.Name, list)
			}
			host := other.Relative(Target(data))
			arrives[data] = slices.ContainsFunc(known[other].addresses(host), cluster.has)
			prefix := fmt.Sprintf("%s %s points to %s., which", domain, set.Type, Target(data))
			if _, err := known[other].checkServerName(&set, host, prefix, ""); err != nil {
				hint := fault.HintOf(err)
				if alias := known[other].find(host)["CNAME"]; alias != nil {
					hint += fmt.Sprintf(": iwx-dns edit %s %s %s %s", z.Name, set.Name, set.Type, data[:strings.LastIndexByte(data, ' ')+1]+alias.Data[0])
				}
				found = append(found, Finding{Broken, domain, err.Error(), hint})
			} else if !x.reaches(Target(data), map[string]bool{}) {
				found = append(found, Finding{Broken, domain, prefix + " can only be found through name servers that depend on each other",
					fmt.Sprintf("iwx-dns add %s %s A ADDRESS", other.Name, host)})
			}
		}
	}
	sites := lists.Set(z.SiteNames())
	for _, own := range z.Sets {
		if isAddress(own.Type) && !own.Follows && (z.Imported && sites[own.Name] || !z.Imported && lookupSet(generated, own.Key()) != nil) {
			if others := slices.DeleteFunc(slices.Clone(findSet(served, own.Key()).Data), cluster.has); len(others) > 0 {
				name := fullName(own.Name, z.Name)
				detail := fmt.Sprintf("%s is pinned to %s, which the cluster does not have", name, strings.Join(others, " "))
				found = append(found, Finding{Pinned, name, detail, z.resetHint(own.Key())})
			}
		}
	}
	for _, d := range z.Mail {
		found = slices.Concat(found, z.reviewRoute(cluster, d, served, arrives), z.reviewMail(cluster, d, served))
	}
	return found
}

// reaches reports whether resolvers can look up a host without going round in circles through delegations that lack glue.
func (x Index) reaches(host string, seen map[string]bool) bool {
	z := x.Of(host)
	if z == nil || seen[host] {
		return z == nil
	}
	seen[host] = true
	name := z.Relative(host)
	cut := lists.Find(z.Sets, func(s Set) bool { return s.Type == "NS" && s.Name != Apex && !s.Follows && Within(name, s.Name) })
	return cut == nil || slices.ContainsFunc(z.Sets, func(s Set) bool { return s.Name == name && isAddress(s.Type) }) ||
		slices.ContainsFunc(cut.Data, func(data string) bool { return x.reaches(Target(data), seen) })
}

func (z *Zone) resetHint(key Key) string {
	if z.Imported && isAddress(key.Type) { // The site may still be at its former host, along with its mail.
		return fmt.Sprintf("when the site is ready here: iwx-dns point %s %s", z.Name, key.Name)
	}
	return fmt.Sprintf("to follow the cluster again: iwx-dns reset %s %s %s", z.Name, key.Name, key.Type)
}

// reviewRoute compares the MX records of a domain with where the cluster delivers its mail.
func (z *Zone) reviewRoute(cluster *Defaults, d MailDomain, served []Set, arrives map[string]bool) []Finding {
	mx := findSet(served, Key{z.Relative(d.Name), "MX"}).Data
	here := lists.Filter(mx, func(data string) bool { return arrives[data] })
	preferred := lists.Filter(without(mx, here...), func(data string) bool { // An outside backup is no difference.
		return !slices.ContainsFunc(here, func(own string) bool { return Preference(own) < Preference(data) })
	})
	add := "iwx-mail domain add " + d.Name
	f := Finding{Kind: MailRoute, Domain: d.Name, Hint: "name its provider: " + add + " --send-only --mx HOST"}
	switch foreign := z.ForeignMailHost(cluster, d); {
	case d.SendOnly && len(here) > 0:
		f.Detail = "the MX record of " + d.Name + " points to this cluster, which accepts no mail for it"
	case d.SendOnly && len(mx) == 0:
		f.Detail = d.Name + " has no MX record, so it receives no mail"
	case d.SendOnly:
		return nil
	case foreign != nil && len(without(preferred, d.MX())) == 0 && len(here) == 0:
		f.Detail = "these records still point elsewhere: " + strings.Join(z.Lines(foreign), ", ")
		f.Hint = "when the mailboxes are ready: iwx-dns point " + z.Name + " --mail"
	case len(mx) == 0 && lookupSet(served, Key{z.Relative(d.Name), "CNAME"}) != nil:
		f.Detail = d.Name + " has mailboxes here, but as a CNAME it gets its mail wherever its target does"
		f.Hint = z.resetHint(Key{z.Relative(d.Name), "CNAME"})
	case len(mx) == 0:
		f.Detail, f.Hint = d.Name+" has mailboxes here, but no MX record", add
	case len(preferred) > 0:
		f.Detail = fmt.Sprintf("the MX record of %s points elsewhere, to %s, but this cluster delivers its own mail for that domain here", d.Name, strings.Join(preferred, ", "))
		f.Hint = "if its mailboxes are there: iwx-mail domain add --send-only " + d.Name + "\nif they are here, and that is not a filter: " + add + " --local-mx"
	default:
		return nil
	}
	return []Finding{f}
}

// reviewMail compares the other records of a mail domain with the generated ones.
func (z *Zone) reviewMail(cluster *Defaults, d MailDomain, served []Set) (found []Finding) {
	add := "iwx-mail domain add " + d.Name
	if d.SendOnly {
		add += " --send-only"
	}
	var missing []string
	for _, want := range z.MailRecords(cluster, d) {
		name, kind := fullName(want.Name, z.Name), identity(want.Data[0])
		has := lists.Filter(findSet(served, want.Key()).Data, func(data string) bool { return kind != spf || IsSPF(data) })
		switch {
		case len(has) == 0:
			if d.Copied && lookupSet(served, Key{want.Name, "CNAME"}) == nil {
				missing = append(missing, name+" "+want.Type)
			}
		case kind == dkim && !strings.Contains(Unquote(has[0]), d.DKIM[strings.LastIndexByte(d.DKIM, ' ')+1:]):
			found = append(found, Finding{Broken, d.Name, name + " has another key than the one that signs the mail", add})
		case kind == spf && len(cluster.missingTerms(has[0])) > 0:
			detail := fmt.Sprintf("the SPF record of %s may not allow this cluster: add %s to it", name, strings.Join(cluster.missingTerms(has[0]), " "))
			replace := fmt.Sprintf("iwx-dns delete %s %s TXT '%s'", z.Name, want.Name, strings.ReplaceAll(has[0], "'", `'\''`))
			if d.Copied {
				replace = add + " && " + replace
			}
			found = append(found, Finding{StaleMail, d.Name, detail, "if nobody else sends for it, use the generated record: " + replace})
		case d.Copied && isAddress(want.Type) && len(without(has, want.Data...)) > 0:
			detail := fmt.Sprintf("%s has the address %s instead of %s", name, strings.Join(has, " "), strings.Join(want.Data, " "))
			found = append(found, Finding{StaleMail, d.Name, detail, add + " && iwx-dns reset " + z.Name + " " + want.Name + " " + want.Type})
		}
	}
	if missing != nil {
		found = append(found, Finding{StaleMail, d.Name, "these mail records are missing: " + strings.Join(missing, ", "), add})
	}
	return found
}

// Target returns the host that the data of an MX or NS record name, without the final dot.
func Target(data string) string {
	return strings.ToLower(strings.TrimSuffix(data[strings.LastIndexByte(data, ' ')+1:], "."))
}

// Preference returns the number in the data of an MX record.
func Preference(data string) (n int) {
	_, _ = fmt.Sscan(data, &n) // The data were parsed before.
	return n
}
