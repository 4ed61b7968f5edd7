package lb

import "iwx/lib/lb/health"

// relayKey returns the Virtual.RelayKey of a pool. The manager has a relay for each service for which any server has one.
func (p *pool) relayKey() string {
	manager := p.manager()
	if manager == nil || !manager.used.relayed {
		return ""
	}
	return manager.Relay.Key
}

// blockedPort finds out whether a firewall keeps the manager from a member's relay. That is so if the check cannot
// connect, although the member has since reported that the relay listens.
func (p *pool) blockedPort(m *member) BlockedPort {
	if !m.used.relayed || m.Pulse == nil || !m.Pulse.ListensAt(m.used.addr) {
		return BlockedPort{}
	}
	cannotConnect := m.verdict.Last.Silent() || m.verdict.Last.Outcome == health.Refused
	if m.verdict.State != health.Down || !cannotConnect || !m.PulseAt.After(m.verdict.Since) {
		return BlockedPort{}
	}
	manager := p.manager()
	if manager == nil {
		return BlockedPort{}
	}
	return BlockedPort{Port: m.used.addr.Port(), From: manager.used.addr.Addr()}
}
