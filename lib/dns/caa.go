package dns

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Authority describes the certificate authority of the sites with automatic certificates.
type Authority struct {
	Host  string   // of its ACME directory
	Names []string // for which it issues certificates, including wildcards
}

// isNamedBy reports whether the issuer in a CAA record is this authority. Only the authority itself knows for sure, but
// its directory is nearly always in the issuer's domain.
func (a *Authority) isNamedBy(issuer string) bool {
	return issuer != "" && Within(a.Host, issuer) || issuer == "sectigo.com" && Within(a.Host, "zerossl.com")
}

// mayIssue reports whether the data of CAA records allow the authority a certificate for a name, RFC 8659 §4.2 and §4.3.
func (a *Authority) mayIssue(records []string, name string) bool {
	issuers := map[string][]string{} // by tag
	for _, data := range records {
		fields := strings.SplitN(strings.ToLower(data), " ", 3)
		if len(fields) == 3 {
			issuer, _, _ := strings.Cut(strings.Trim(fields[2], `"`), ";")
			issuers[fields[1]] = append(issuers[fields[1]], strings.TrimSpace(issuer))
		}
	}
	allowed := issuers["issue"]
	if strings.HasPrefix(name, "*.") && issuers["issuewild"] != nil {
		allowed = issuers["issuewild"]
	}
	return allowed == nil || slices.ContainsFunc(allowed, a.isNamedBy)
}

// HasCAA reports whether the administrator has added CAA records to the zone.
func (z *Zone) HasCAA() bool {
	return slices.ContainsFunc(z.Sets, func(s Set) bool { return s.Type == "CAA" && len(s.Data) > 0 })
}

// reviewCAA finds the CAA records in a zone that keep the authority from issuing the certificates of sites.
func (r *Resolver) reviewCAA(z *Zone) (found []Finding) {
	authority := &r.cluster.Authority
	for _, set := range r.view(z).served {
		if set.Type != "CAA" {
			continue
		}
		owner := z.Absolute(set.Name)
		refused := lists.Filter(authority.Names, func(name string) bool {
			return Within(name, z.Name) && !authority.mayIssue(set.Data, name) && r.caaOwner(name) == owner
		})
		if refused == nil {
			continue
		}
		detail := fmt.Sprintf("the CAA records of %s do not name the certificate authority at %s, which --tls auto uses for %s",
			owner, authority.Host, human.JoinAtMost(refused, 3))
		found = append(found, Finding{Certificate, owner, detail, authority.allowHint(z, set, refused[0])})
	}
	return found
}

// allowHint returns the command that adds the authority to a CAA set that refuses a name.
func (a *Authority) allowHint(z *Zone, set Set, refused string) string {
	tag, issuer := "issue", "CA-DOMAIN"
	isForWildcards := func(data string) bool { return strings.Contains(strings.ToLower(data), " issuewild ") }
	if strings.HasPrefix(refused, "*.") && slices.ContainsFunc(set.Data, isForWildcards) {
		tag = "issuewild"
	}
	if a.isNamedBy("letsencrypt.org") {
		issuer = "letsencrypt.org"
	}
	return fmt.Sprintf("iwx-dns add %s %s CAA 0 %s %s", z.Name, quoteName(set.Name), tag, issuer)
}

// caaOwner returns the name whose CAA records apply to a name in a certificate: the closest that has any, RFC 8659 §3.
// It returns "" if there is none, or if other name servers decide.
func (r *Resolver) caaOwner(name string) string {
	for name = strings.TrimPrefix(name, "*."); name != ""; name = parentName(name) {
		answer := r.Resolve(name)
		if answer.Outside || answer.Loops {
			return ""
		}
		zone := r.zones.Of(answer.End)
		if set := r.view(zone).find(zone.Relative(answer.End))["CAA"]; set != nil {
			return zone.Absolute(set.Name)
		}
	}
	return ""
}
