package lbtool

import (
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/lb"
	"iwx/lib/lb/health"
	"iwx/lib/ops/balancer"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

type addVerb struct {
	Services []string `arg:"" name:"service" complete:"service" help:"Service name or port, or a group: web or mail."`
	VIP      string   `name:"vip" placeholder:"IP" complete:"vip" help:"Virtual IP (default: the only one in each address family)."`
	policyFlags
}

// Run adds a policy for each service at each virtual IP, all or none. An equal policy that exists already is
// no error.
func (v *addVerb) Run(c *cli.Context, b *balancing) error {
	policies, err := v.policies(c, b)
	if err != nil {
		return err
	}
	policies, models, err := v.extendToOtherFamily(b, policies)
	if err != nil {
		return err
	}
	if err := v.followDelivery(c, b, policies); err != nil {
		return err
	}
	var added, same []lb.Policy
	if err := b.Change(c, func(setup *lb.Setup) error {
		added, same = nil, nil
		for _, p := range policies {
			next, changed, err := setup.Add(p, slices.Concat(b.Servers, b.Replaced))
			if err != nil {
				return err
			}
			*setup = next
			if changed {
				added = append(added, p)
			} else {
				same = append(same, p)
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if same != nil {
		c.Notef("%s: already added; nothing changed", policyNames(same))
	}
	if added == nil {
		return nil
	}
	c.Notef("added %s", policyNames(added))
	if models != nil {
		c.Notef("copied the settings from %s, which did not change", policyNames(models))
	}
	if err := b.noteWithheldPolicies(c, added); err != nil {
		return err
	}
	v.warnUnusedHTTPFlags(c, added)
	v.explainDefaults(c, added)
	v.warnPersistence(c, added)
	b.warnSplitClients(c, added)
	if slices.ContainsFunc(added, func(p lb.Policy) bool { return p.Check.Kind.Web() }) {
		balancer.WarnOfBlocks(c, b.Server)
	}
	b.warnIdle(c)
	balancer.AwaitMembers(c, b.Balancing, added)
	return nil
}

// explainDefaults says which of the new policies limit the choice of servers although no flag has asked for it, and how
// to lift that limit.
func (v *addVerb) explainDefaults(c *cli.Context, added []lb.Policy) {
	var persistent, single []string
	for _, p := range added {
		if p.Check.Kind.Web() && p.Persistence > 0 && !v.hasSessionFlag() {
			persistent = lists.AppendNew(persistent, p.Name())
		}
		if p.OneServerByDefault && len(p.Only) != 1 {
			single = lists.AppendNew(single, p.Name())
		}
	}
	if persistent != nil {
		if slices.Contains(v.Services, "web") {
			persistent = []string{"web"}
		}
		c.Notef("visitors stay on one server, because sessions may not be shared: see SESSIONS in iwx-balancing(7)")
		c.Hint("if sessions are shared: " + v.editCommand(persistent) + " --persistence 0")
	}
	if single != nil {
		c.Notef("mail clients use one server at a time, because two can corrupt a mailbox: see MAIL in iwx-balancing(7)")
		c.Hint("if your mail servers prevent that: " + v.editCommand(single) + " --one-server off")
	}
}

// editCommand returns the command that changes these services at the verb's virtual IP, without its flags.
func (v *addVerb) editCommand(services []string) string {
	command := "iwx-lb edit " + strings.Join(services, " ")
	if v.VIP != "" {
		command += " --vip " + v.VIP
	}
	return command
}

// hasSessionFlag reports whether a flag decides which server gets the sessions of a client.
func (v *addVerb) hasSessionFlag() bool {
	return v.Persistence != nil || v.OneServer != "" || len(v.Only) == 1 && !strings.ContainsAny(v.Only[0], ",*?[!")
}

// policies builds the policies to add from the arguments and flags: one for each service at each virtual IP.
func (v *addVerb) policies(c *cli.Context, b *balancing) ([]lb.Policy, error) {
	services, err := servicesOf(v.Services)
	if err != nil {
		return nil, err
	}
	domains, err := b.Store.MailDomains(c)
	if err != nil {
		return nil, err
	}
	if !slices.Contains(v.Services, "4190") && (len(domains) == 0 || !host.HasSieve(c)) {
		services = slices.DeleteFunc(services, func(s lb.Service) bool { return s == manageSieve() })
	}

	// The virtual IP that was named, or the only one of each family.
	var vips []netip.Addr
	if v.VIP != "" {
		addr, err := parseVIP(v.VIP)
		if err != nil {
			return nil, err
		}
		if !b.Setup.HasVIP(addr) {
			return nil, fault.Hint(fault.New(fault.Failed, "no such virtual IP %s", addr), "iwx-lb vip add %[1]s", addr)
		}
		vips = []netip.Addr{addr}
	} else {
		vips = b.Setup.Addrs()
		if vips == nil {
			return nil, fault.Hint(fault.New(fault.Failed, "no virtual IPs yet"), "iwx-lb vip add IP")
		}
		if vips, err = b.preferPublishable(c, vips, services); err != nil {
			return nil, err
		}
		if err := checkOnePerFamily(vips, "virtual IP"); err != nil {
			return nil, err
		}
	}

	// Web policies need no persistence if the servers share the PHP sessions. Without a site that runs PHP,
	// assume that they do not.
	sites, err := b.Store.Sites(c)
	if err != nil {
		return nil, err
	}
	shared := b.Config.PHP.Sessions != "sticky" && slices.ContainsFunc(sites, func(s state.SiteRow) bool { return s.PHP != "" && !s.Deleted })
	var list []lb.Policy
	for _, vip := range vips {
		for _, s := range services {
			p := lb.NewPolicy(s, vip)
			if err := v.apply(b, &p); err != nil {
				return nil, err
			}

			existing := b.Setup.Policy(p.Key())
			switch s.Kind {
			case health.HTTP, health.HTTPS:
				v.webDefaults(&p, existing, shared, host.FamilyOf(b.Root))
			case health.POP3, health.POP3S, health.IMAP, health.IMAPS:
				v.mailboxDefaults(&p, existing, len(domains) > 0)
			case health.TCP:
				v.portDefaults(&p, existing, len(domains) > 0)
			}
			list = append(list, p)
		}
	}
	return list, nil
}

// extendToOtherFamily handles the services that are balanced in only one of the two address families of wanted. Their
// new policy is a copy of the existing one, with the flags applied. It returns the policies to add, and the copied ones.
func (v *addVerb) extendToOtherFamily(b *balancing, wanted []lb.Policy) (policies, models []lb.Policy, err error) {
	for _, p := range wanted {
		other := lists.Find(wanted, func(other lb.Policy) bool { return other.Port == p.Port && other.VIP != p.VIP })
		if other == nil {
			policies = append(policies, p)
			continue
		}
		existing, model := b.Setup.Policy(p.Key()), b.Setup.Policy(other.Key())
		switch {
		case existing != nil && model == nil:
			models = append(models, *existing)
		case existing == nil && model != nil:
			copied := *model
			copied.VIP = p.VIP
			if err := v.apply(b, &copied); err != nil {
				return nil, nil, err
			}
			policies = append(policies, copied)
		default:
			policies = append(policies, p)
		}
	}
	return policies, models, nil
}

// webDefaults sets the persistence and the accepted statuses of an HTTP or HTTPS policy p, where no flag has
// set them. If the policy exists already (existing is not nil), p gets its values, so that adding it again
// changes nothing.
func (v *addVerb) webDefaults(p, existing *lb.Policy, sharedSessions bool, family *host.Family) {
	switch {
	case v.hasSessionFlag():
	case existing != nil:
		p.Persistence = existing.Persistence
	case !sharedSessions:
		p.Persistence = lb.WebPersistence
	}

	// Until there are sites, the check gets the distribution's welcome page. Accept its status too.
	welcome, check := family.Web[0].Welcome, &p.Check
	switch {
	case welcome == "" || check.Level == health.Connect || check.Host+check.Path+check.Status != "":
	case existing != nil:
		check.Status = existing.Check.Status
	default:
		check.Status = health.GoodStatuses + "," + welcome
	}
}

// mailboxDefaults makes a POP3 or IMAP policy use one server at a time, unless a flag decides or iwx-mail serves the
// mailboxes. existing is as for webDefaults.
func (v *addVerb) mailboxDefaults(p, existing *lb.Policy, hostsMail bool) {
	switch {
	case existing != nil && (v.OneServer == "" || p.OneServer == existing.OneServer):
		p.OneServer, p.OneServerByDefault = existing.OneServer, existing.OneServerByDefault
	case v.OneServer == "" && !hostsMail:
		p.OneServer, p.OneServerByDefault = true, true
	}
}

// portDefaults sets the fallback of a policy for a port without a name, if no flag has. A manager that is not a member
// may run something else on that port, so it does not stand in. existing is as for webDefaults.
func (v *addVerb) portDefaults(p, existing *lb.Policy, hostsMail bool) {
	servedByManager := p.HasMember(lb.ManagerID) || hostsMail && p.Port == lb.ManageSieve().Port
	switch {
	case v.Fallback != "":
	case existing != nil:
		p.Fallback = existing.Fallback
	case !servedByManager:
		p.Fallback = lb.ToNone
	}
}
