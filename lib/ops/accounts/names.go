package accounts

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A claim says what has a name.
type claim struct {
	what string
	state.Owner
	isMail bool
}

// claims returns the names of all sites, zones, mail domains and servers.
func (x *Executor) claims(owners state.Owners) (map[string]claim, error) {
	holdings, err := x.Store.Holdings(x.ctx)
	nodes, nodesErr := x.Store.Members(x.ctx)
	names, namesErr := x.Store.SiteDomains(x.ctx)
	taken := map[string]claim{}
	for _, held := range holdings {
		if held.Part.Name == inventory.Mail {
			taken[held.Domain] = claim{"the mail domain " + held.Domain, held.Owner, true}
		} else if held.Part.Name == inventory.Zone && !taken[held.Domain].isMail {
			taken[held.Domain] = claim{"the zone " + held.Domain, held.Owner, false}
		}
	}
	for name, domain := range names {
		taken[strings.TrimPrefix(name, site.Wildcard)] = claim{what: "site " + domain, Owner: owners[name]}
	}
	hostname, _ := os.Hostname() // Without it, one name less is reserved.
	servers := append(strings.Fields(x.Config.DNS.Nameservers), hostname, x.Identity.Name)
	for i := range nodes {
		servers = append(servers, nodes[i].Name)
	}
	for _, name := range servers {
		if name = strings.TrimSuffix(strings.ToLower(name), "."); strings.Contains(name, ".") {
			taken[name] = claim{what: "the server " + name}
		}
	}
	return taken, errors.Join(err, nodesErr, namesErr)
}

// checkNames fails if an archive or a file claims a name that is reserved, or that is at, above or below one of another
// customer's. Otherwise the account could get that customer's mail, or answer for its names. planned is false if the
// sites could not be planned, which has then reported the names that other sites have.
func (x *Executor) checkNames(planned bool) error {
	owners, err := x.Store.Owners(x.ctx)
	taken, claimsErr := x.claims(owners)
	if err = cmp.Or(err, claimsErr); err != nil {
		return err
	}
	var wrong fault.List
	after := maps.Clone(owners)
	for _, a := range x.accounts {
		had := lists.Set(a.Have.SiteNames())
		for _, s := range a.After.Sites {
			var err error
			for _, name := range lists.Filter(s.Names(), func(name string) bool { return !had[name] }) {
				if after[name] = (state.Owner{User: a.After.User, Site: s.Domain}); !planned && owners[name].Site != "" {
					break
				}
				if err == nil {
					err = a.At(plan.FieldOf(s.Domain, name), x.checkOverlap(a, strings.TrimPrefix(name, site.Wildcard), taken))
				}
			}
			wrong.Add(err)
		}
	}
	for _, a := range x.accounts {
		if len(wrong) == 0 && planned {
			wrong.Add(x.checkOwners(a, owners, after, taken))
		}
	}
	return wrong.Join()
}

func (x *Executor) checkOverlap(a *plan.Account, name string, taken map[string]claim) error {
	if a.Op != reconcile.Import && a.Op != reconcile.Apply { // The administrator has typed the name.
		return nil
	}
	if suffix, icann := publicsuffix.PublicSuffix(name); icann && suffix == name || dns.Within(name, "localhost") || dns.Within(name, "arpa") {
		return fault.New(fault.Usage, "the domain %s is reserved", name)
	}
	for other, c := range taken {
		// An archive chooses its user's name, so that name alone gives it nothing.
		own := c.User == a.After.User && (a.Op == reconcile.Apply || !a.IsNew() && c.Site != "")
		if own || !dns.Within(name, other) && !dns.Within(other, name) {
			continue
		}
		share := other
		if !dns.Within(other, name) {
			share = site.Wildcard + other
		}
		if slices.Contains(x.Share, share) || slices.Contains(x.Share, other) {
			continue
		}
		whose, hint := "belongs to someone else", "if that is intended"
		if c.isMail && c.Site == "" {
			whose, hint = "has no site; it may be left from a deleted one", "to give it to this account, with any mailboxes"
		}
		return fault.Hint(fault.New(fault.Failed, "the domain %s overlaps with %s, which %s", name, c.what, whose), "%s: --share '%s'", hint, share)
	}
	return nil
}

// checkOwners fails if one of the described zones or mail domains would not belong to the account. It records the
// owner of those that change hands, or that no site covers.
func (x *Executor) checkOwners(a *plan.Account, before, after state.Owners, taken map[string]claim) error {
	user, ch := a.After.User, x.Sites.Change
	if a.Op == reconcile.Rollback || user == "" {
		return nil
	}
	ofSites := a.Want.CoveredBySites()
	for i, name := range a.Want.Domains() {
		// This comes first, because an archive that merely has the owner's user name must not get the domain.
		if a.Op == reconcile.Import && !ofSites(name) && (a.IsNew() || before.Of(name).User != user) {
			if err := x.checkOverlap(a, name, taken); err != nil {
				return err
			}
		}
		switch then, owner := before.Of(name), after.Of(name); {
		case owner.User == user && (then.User == user || then.User == "" || then.Site != ""):
			continue
		case owner.User == user, owner.Site == "" && slices.Contains(x.Share, name):
		case a.Op == reconcile.Import && (owner.User != "" || !slices.Contains(a.Want.OtherDomains, name)):
			return fault.New(fault.Failed, "the archive has DNS records or mail for %s, which is not a domain of this account here", name)
		case owner.User != "":
			return a.At(domainField(a.Want, i), notOwn(name, owner.User, user))
		default:
			if err := x.checkOverlap(a, name, taken); err != nil {
				return a.At(domainField(a.Want, i), err)
			}
		}
		ch.Assigned[name], after[name] = user, state.Owner{User: user}
	}
	return nil
}

// domainField returns the field that has an element of a.Domains.
func domainField(a *archive.Account, i int) string {
	if i < len(a.Zones) {
		return "zones[" + a.Zones[i].Name + "].name"
	}
	return "mail_domains[" + a.MailDomains[i-len(a.Zones)].Name + "].name"
}

func notOwn(domain, owner, user string) error {
	if owner == "" {
		return fault.Hint(fault.New(fault.Failed, "%s already exists, and belongs to no account", domain), "once the account exists: iwx-account assign %s %s", user, domain)
	}
	return fault.Hint(fault.New(fault.Failed, "%s belongs to account %s", domain, owner), "iwx-account show %s", owner)
}
