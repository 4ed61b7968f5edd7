package lb

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// MaxPersistence is the longest that a client can stay with one server.
const MaxPersistence = 31 * 24 * time.Hour

// NewPolicy returns the policy of a service on a virtual address. WithDefaults adds the defaults.
func NewPolicy(service Service, vip netip.Addr) Policy {
	p := Policy{Service: service.Name, VIP: vip, Port: service.Port, Persistence: service.Persistence}
	p.Check.Kind = service.Kind // the other defaults of a check depend on what is set later
	return p
}

// WithDefaults returns the policy with the defaults in place of zero values, except for the
// forwarding: its default is the engine's, which can change. Repeating it changes nothing.
func (p Policy) WithDefaults() Policy {
	p.Scheduler = cmp.Or(p.Scheduler, "wlc")
	p.ServerPort = cmp.Or(p.ServerPort, p.Port)
	p.Fallback = cmp.Or(p.Fallback, ToManager)
	p.Check = p.Check.WithDefaults()
	p.Weights = maps.Clone(p.Weights)
	maps.DeleteFunc(p.Weights, func(_ string, w int) bool { return w == DefaultWeight })
	if len(p.Weights) == 0 {
		p.Weights = nil
	}
	p.Only = slices.Compact(slices.Sorted(slices.Values(p.Only)))
	return p
}

// Add returns the setup with one more policy. If an equal policy exists, it changes
// nothing, and changed is false. It fails if the policy is invalid, or if the virtual
// service has a policy with other values.
func (s Setup) Add(p Policy, servers []Server) (setup Setup, changed bool, err error) {
	p = p.WithDefaults()
	if err := s.Validate(&p, servers); err != nil {
		return s, false, err
	}
	if old := s.Policy(p.Key()); old != nil {
		if reflect.DeepEqual(*old, p) {
			return s, false, nil
		}
		return s, false, fault.Hint(fault.New(fault.Failed, "%s: a policy with different settings already exists", old),
			"to show it: iwx-lb show %[1]s --vip %[2]s\nto change it: iwx-lb edit %[1]s --vip %[2]s", old.Name(), old.VIP)
	}
	s.Policies = append(slices.Clone(s.Policies), p)
	slices.SortFunc(s.Policies, func(a, b Policy) int { return a.Key().Compare(b.Key()) })
	return s, true, nil
}

// Edit returns the setup with the policy in place of that of the same virtual service,
// which must exist. changed is false if the two are equal.
func (s Setup) Edit(p Policy, servers []Server) (setup Setup, changed bool, err error) {
	p = p.WithDefaults()
	old := s.Policy(p.Key())
	if old == nil {
		return s, false, fault.Hint(fault.New(fault.Failed, "%s: no such policy", &p),
			"list the policies: iwx-lb list\nadd it: iwx-lb add %s --vip %s", p.Name(), p.VIP)
	}
	if err := s.Validate(&p, servers); err != nil {
		return s, false, err
	}
	if reflect.DeepEqual(*old, p) {
		return s, false, nil
	}
	s.Policies = slices.Clone(s.Policies)
	*s.Policy(p.Key()) = p
	return s, true, nil
}

// Delete returns the setup without the policy of a virtual service.
func (s Setup) Delete(key netip.AddrPort) Setup {
	s.Policies = slices.DeleteFunc(slices.Clone(s.Policies), func(p Policy) bool { return p.Key() == key })
	return s
}

// UseEngine returns the setup with another engine. The error names each policy that the
// engine does not support.
func (s Setup) UseEngine(name string) (setup Setup, changed bool, err error) {
	ability, err := AbilityOf(name)
	if err != nil {
		return s, false, err
	}
	var faults []error
	for i := range s.Policies {
		p := &s.Policies[i]
		faults = append(faults, ability.validate(p, s.editCommand(p), "then: iwx-lb engine "+name))
	}
	if err := errors.Join(faults...); err != nil {
		return s, false, err
	}
	changed = s.Engine != name
	s.Engine = name
	return s, changed, nil
}

// Validate checks a policy, whose defaults are filled in: its values, whether the engine supports them, and
// whether its virtual IP and its servers exist. The error joins all faults; the hint is for the first.
func (s *Setup) Validate(p *Policy, servers []Server) error {
	ability, err := AbilityOf(s.Engine)
	if err != nil {
		return err
	}
	var faults []error
	if !s.HasVIP(p.VIP) {
		faults = append(faults, fault.Hint(fault.New(fault.Usage, "%s: %s is not one of the virtual IPs", p, p.VIP), "iwx-lb vip add %s", p.VIP))
	}
	command := s.editCommand(p)
	switch {
	case p.Port == 0 || p.ServerPort == 0:
		faults = append(faults, fault.New(fault.Usage, "%s: port 0 is not valid", p))
	case p.Service != "tcp" && !slices.Contains(serviceNames(), p.Service):
		faults = append(faults, fault.New(fault.Usage, "%s: service %q has no standard port", p, p.Service))
	case p.Persistence < 0 || p.Persistence > MaxPersistence || p.Persistence%time.Second != 0:
		err := fault.New(fault.Usage, "%s: persistence %v is not a whole number of seconds from 0s to %v", p, p.Persistence, MaxPersistence)
		faults = append(faults, fault.Hint(err, "%s --persistence 300s", command))
	case p.Fallback != ToManager && p.Fallback != ToAll && p.Fallback != ToNone:
		faults = append(faults, fault.Hint(fault.New(fault.Usage, "%s: unknown fallback %q", p, p.Fallback), "%s --fallback manager, all or reject", command))
	}
	faults = append(faults, ability.validate(p, command, "or switch the engine: iwx-lb engine haproxy"))
	byID := lists.ByKey(servers, func(s Server) string { return s.ID })
	// Report only the first wrong weight, and the first unknown server.
	for _, id := range slices.Sorted(maps.Keys(p.Weights)) {
		weight := p.Weights[id]
		server, exists := byID[id]
		var wrong error
		switch {
		case !exists:
			wrong = noServer(p, id, "--weight", servers)
		case weight < 0 || weight > MaxWeight:
			wrong = fault.Hint(fault.New(fault.Usage, "%s: weight %d of %s is out of range 0..%d", p, weight, server.Name, MaxWeight),
				"%s --weight %s=%d", command, server.Name, DefaultWeight)
		case !p.HasMember(id):
			wrong = fault.Hint(fault.New(fault.Usage, "%s: %s has a weight but is not one of the policy's servers", p, server.Name),
				"%s --weight %s=%d", command, server.Name, DefaultWeight)
		}
		if wrong != nil {
			faults = append(faults, wrong)
			break
		}
	}
	for _, id := range p.Only {
		if _, exists := byID[id]; !exists {
			faults = append(faults, noServer(p, id, "--only", servers))
			break
		}
	}
	if err := p.Check.Validate(); err != nil {
		faults = append(faults, fault.New(fault.Usage, "%s: %w", p, err))
	}
	return errors.Join(faults...)
}

// editCommand returns the command that changes the policy, without its flags.
func (s *Setup) editCommand(p *Policy) string {
	verb := "edit"
	if s.Policy(p.Key()) == nil {
		verb = "add"
	}
	return "iwx-lb " + verb + " " + p.Name() + " --vip " + p.VIP.String()
}

// validate fails if the engine does not support the scheduler, forwarding, server port or PROXY protocol of a
// policy. command is the iwx-lb command with which the hint begins, and next ends it if the policy needs HAProxy.
func (a *Ability) validate(p *Policy, command, next string) error {
	forwarding := a.forwarding(p)
	switch {
	case p.Scheduler == BySite && !p.Check.Kind.Web():
		return fault.Hint(fault.New(fault.Usage, "%s: scheduler site works only for HTTP and HTTPS", p), "%s --scheduler wlc", command)
	case p.Scheduler == BySite && !slices.Contains(a.Schedulers, BySite):
		return fault.Hint(fault.New(fault.Usage, "%s: %s does not support scheduler site, because it cannot read host names", p, a.Engine),
			"%s --scheduler wlc\n%s", command, next)
	case !slices.Contains(a.Schedulers, p.Scheduler):
		return fault.Hint(fault.New(fault.Usage, "%[1]s: %[3]s does not support scheduler %[2]q, only %[4]s", p, p.Scheduler, a.Engine, joinWithAnd(a.Schedulers)),
			"%s --scheduler %s", command, a.Schedulers[0])
	case !slices.Contains(a.Forwardings, forwarding):
		return fault.Hint(fault.New(fault.Usage, "%[1]s: %[3]s does not support forwarding %[2]q, only %[4]s", p, p.Forwarding, a.Engine, joinWithAnd(a.Forwardings)),
			"%s --forwarding %s", command, a.Forwardings[0])
	case p.ServerPort != p.Port && forwarding.keepsVIP():
		return fault.Hint(fault.New(fault.Usage, "%s: server port %d differs from %d, which forwarding %s does not support", p, p.ServerPort, p.Port, forwarding),
			"%s --server-port %d", command, p.Port)
	case p.Check.Proxy && forwarding != Proxy:
		return fault.Hint(fault.New(fault.Usage, "%s: forwarding %s cannot send a PROXY header, but the health check is set to send one", p, forwarding),
			"%s --proxy-protocol off\n%s", command, next)
	}
	return nil
}

func noServer(p *Policy, id, flag string, servers []Server) error {
	names := lists.Map(servers, func(s Server) string { return s.Name })
	return fault.Hint(fault.New(fault.Usage, "%s: %s %s is not a server in this cluster", p, flag, id), "the servers are %s", joinWithAnd(names))
}
