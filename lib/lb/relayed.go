package lb

import (
	"slices"

	"iwx/lib/lb/health"
)

// relayKey returns the Virtual.RelayKey of a pool. The manager has a relay for each service for which any server has one.
func (p *pool) relayKey() string {
	manager := p.manager()
	if manager == nil || !slices.ContainsFunc(manager.destinations(p.policy, p.forwarding), destination.isRelayed) {
		return ""
	}
	return manager.Relay.Key
}

func (d destination) isRelayed() bool { return d.relayed }

// blockedPort finds out whether a firewall keeps the manager from a member's relay. That is so if the check cannot
// connect, although the member has since reported that the relay listens.
func (p *pool) blockedPort(m *member) BlockedPort {
	for _, d := range append([]destination{m.used}, m.others...) {
		if !d.relayed || m.Pulse == nil || !m.Pulse.ListensAt(d.addr) {
			continue
		}
		verdict := p.view.verdict(p.policy, m.Server, d)
		cannotConnect := verdict.Last.Silent() || verdict.Last.Outcome == health.Refused
		if verdict.State != health.Down || !cannotConnect || !m.PulseAt.After(verdict.Since) {
			continue
		}
		if manager := p.manager(); manager != nil {
			return BlockedPort{Port: d.addr.Port(), From: manager.used.addr.Addr()}
		}
	}
	return BlockedPort{}
}
