package dns

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/queue"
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
	Broken    = "broken"       // a zone cannot be built, a mail or name server cannot be found, or signatures cannot be verified
	MailRoute = "mail route"   // the MX records disagree with where the cluster delivers
	StaleMail = "mail records" // they are missing, or differ from the generated ones

	DoubtfulAddress = "doubtful address" // a virtual IP that nobody has chosen decides the address of the sites or mail
	Hidden          = "hidden record"    // a delegation covers it
	Certificate     = "caa"              // CAA records exclude the authority of automatic certificates

	// These say where a name leads. A name has at most one of them.
	Pinned        = "pinned address" // its own addresses replace the generated ones, and none is the cluster's
	Elsewhere     = "elsewhere"      // a CNAME or a delegation leads away from the cluster
	PartlyHere    = "partly here"    // only some of its addresses are the cluster's
	Nowhere       = "no address"
	FormerAddress = "former address" // the cluster has given up one of its addresses
)

// Review returns the findings for one of the zones. It follows names into the others, but asks no name server.
func (r *Resolver) Review(z *Zone) []Finding {
	decidesAnswers := func(s Set) bool {
		return leadsSomewhere(s.Type) || slices.Contains([]string{"MX", "NS", "DNAME", "CAA"}, s.Type) ||
			slices.ContainsFunc(s.Data, IsSPF)
	}
	if z.Mail == nil && z.Cuts == nil && !slices.ContainsFunc(z.Sets, decidesAnswers) && r.delegation(z, z.Name) == "" {
		return nil
	}
	view := r.view(z)
	if view == nil { // Render says why.
		return nil
	}
	found := slices.Concat(r.reviewServers(z), r.reviewNames(z), z.reviewSenders(r.cluster), r.reviewHidden(z), r.reviewCAA(z))
	for _, d := range z.Mail {
		found = slices.Concat(found, r.reviewRoute(z, d), z.reviewMail(r.cluster, d, view.served))
	}
	return found
}

// reviewServers finds the MX and NS records whose hosts are in one of the zones, but cannot be found there.
func (r *Resolver) reviewServers(z *Zone) (found []Finding) {
	for _, set := range r.view(z).served {
		if set.Type != "MX" && set.Type != "NS" {
			continue
		}
		for _, data := range set.Data {
			other, domain := r.zones.Of(Target(data)), fullName(set.Name, z.Name)
			if other == nil || r.view(other) == nil {
				continue
			}
			view, host := r.view(other), other.Relative(Target(data))
			prefix := fmt.Sprintf("%s %s points to %s., which", domain, set.Type, Target(data))
			if _, err := view.checkServerName(&set, host, prefix, ""); err != nil {
				hint := fault.HintOf(err)
				if alias := view.find(host)["CNAME"]; alias != nil {
					hint += fmt.Sprintf(": iwx-dns edit %s %s %s %s", z.Name, set.Name, set.Type, data[:strings.LastIndexByte(data, ' ')+1]+alias.Data[0])
				}
				found = append(found, Finding{Broken, domain, err.Error(), hint})
			} else if !r.zones.reaches(Target(data), map[string]bool{}) {
				found = append(found, Finding{Broken, domain, prefix + " can only be found through name servers that depend on each other",
					fmt.Sprintf("iwx-dns add %s %s A ADDRESS", other.Name, host)})
			}
		}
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

// reviewRoute compares the MX records of a domain with where the cluster delivers its mail.
func (r *Resolver) reviewRoute(z *Zone, d MailDomain) []Finding {
	cluster, served := r.cluster, r.view(z).served
	if cut := r.delegation(z, d.Name); cut != "" && !z.delegates(z.Relative(d.Name)) {
		detail := fmt.Sprintf("the mail records of %s are not served, because %s is delegated to other name servers", d.Name, cut)
		return []Finding{{MailRoute, d.Name, detail, r.undelegateHint(cut)}}
	}
	mx := findSet(served, Key{z.Relative(d.Name), "MX"}).Data
	here := lists.Filter(mx, func(data string) bool { return slices.ContainsFunc(r.Resolve(Target(data)).Addresses, cluster.has) })
	preferred := lists.Filter(without(mx, here...), func(data string) bool { // An outside backup is no difference.
		return !slices.ContainsFunc(here, func(own string) bool { return Preference(own) < Preference(data) })
	})
	add := "iwx-mail domain add " + d.Name
	f := Finding{Kind: MailRoute, Domain: d.Name, Hint: "name its provider: " + add + " --send-only --mx HOST"}
	switch foreign := z.ForeignMailHost(cluster, d); {
	case d.SendOnly && len(here) > 0:
		f.Detail = "the MX record of " + d.Name + " points to this cluster, although its mailboxes are elsewhere"
	case d.SendOnly && len(mx) == 0:
		f.Detail = d.Name + " has no MX record, so it receives no mail"
	case d.SendOnly:
		return nil
	case foreign != nil && len(without(preferred, d.MX())) == 0 && len(here) == 0:
		f.Detail = "these records still point elsewhere: " + strings.Join(z.Lines(foreign), ", ")
		f.Hint = "when the mailboxes are ready: iwx-dns point " + z.Name + " --mail"
	case len(mx) == 0 && lookupSet(served, Key{z.Relative(d.Name), "CNAME"}) != nil:
		f.Detail = d.Name + " has mailboxes here, but as a CNAME it gets its mail wherever its target does"
		f.Hint = r.resetHint(z, z.Relative(d.Name))
	case len(mx) == 0:
		f.Detail, f.Hint = d.Name+" has mailboxes here, but no MX record", add
	case len(preferred) > 0 && !d.Filtered:
		f.Detail = fmt.Sprintf("the MX record of %s points elsewhere, to %s, but this cluster delivers its own mail for that domain here", d.Name, strings.Join(preferred, ", "))
		f.Hint = "if its mailboxes are there: iwx-mail domain add --send-only " + d.Name + "\nif that is a filter in front of them: " + add + " --filter-from RANGE" +
			"\nif they are here, and that is not a filter: " + add + " --local-mx"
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
		case kind == spf && !d.Copied && len(cluster.givenUpTerms(has[0])) > 0: // reviewSenders reports that.
		case kind == spf && len(cluster.missingTerms(has[0])) > 0:
			detail := fmt.Sprintf("the SPF record of %s may not allow this cluster: add %s to it", name, strings.Join(cluster.missingTerms(has[0]), " "))
			replace := fmt.Sprintf("iwx-dns delete %s %s TXT %s", z.Name, want.Name, queue.Quote(has[0]))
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

// reviewSenders finds the administrator's SPF records that allow an address that the cluster has given up.
func (z *Zone) reviewSenders(cluster *Defaults) (found []Finding) {
	for _, set := range z.Sets {
		for _, data := range lists.Filter(set.Data, IsSPF) {
			former := cluster.givenUpTerms(data)
			if len(former) == 0 {
				continue
			}
			terms := strings.Fields(Unquote(data))
			present := without(lists.Map(cluster.Managers.Present, SPFTerm), terms...)
			terms = slices.Insert(terms, slices.Index(terms, former[0]), present...)
			corrected := Quote(strings.Join(without(terms, former...), " "))

			name := z.Absolute(set.Name)
			detail := fmt.Sprintf("the SPF record of %s has %s, which the cluster has given up", name, strings.Join(former, " "))
			hint := fmt.Sprintf("iwx-dns edit %s %s TXT %s", z.Name, quoteName(set.Name), queue.Quote(corrected))
			found = append(found, Finding{StaleMail, name, detail, hint})
		}
	}
	return found
}

// givenUpTerms returns the mechanisms in the data of an SPF record that allow an address that the cluster has given up.
func (d *Defaults) givenUpTerms(data string) []string {
	isGivenUp := lists.Set(lists.Map(d.GivenUp, SPFTerm))
	return lists.Filter(strings.Fields(Unquote(data)), func(term string) bool {
		return isGivenUp[strings.ToLower(strings.TrimPrefix(term, "+"))]
	})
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
