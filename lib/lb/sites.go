package lb

import (
	"context"
	"hash/crc32"
	"net/netip"
	"slices"
)

// BySite is the scheduler that keeps each site's visitors on one server. The engine hashes the site's domain, so it
// follows changes of the pool by itself, and only needs the Routes.
const BySite = "site"

// Sites is what BySite knows about the cluster's sites. It is replaced, never modified.
type Sites struct {
	Domains map[string]string // by each name of a site, including wildcards such as *.example.org
	Spread  []string          // domains of the sites that always use all servers
}

// Routes has the sites, and the current exceptions to their hash.
type Routes struct {
	Sites *Sites

	// Avoid has an entry for each site that is spread, by domain: the names of the servers on which its workers are
	// all busy, if any.
	Avoid map[string][]string
}

// Router is an Engine that supports BySite.
type Router interface {
	// Route replaces the routes for the services of a table, which the engine need not have yet.
	Route(ctx context.Context, routes Routes, table Table) error
}

// RoutesBySite reports whether any policy uses BySite.
func (s *Setup) RoutesBySite() bool {
	return slices.ContainsFunc(s.Policies, func(p Policy) bool { return p.Scheduler == BySite })
}

// Route gives an engine the routes that the desired table needs, if any.
func (v *View) Route(ctx context.Context, engine Engine, desired Table) error {
	router, able := engine.(Router)
	if !able || v.Sites == nil || len(desired) == 0 {
		return nil
	}
	avoid := map[string][]string{}
	for _, domain := range v.Sites.Spread {
		avoid[domain] = nil
	}
	for i := range v.Servers {
		for domain, still := range v.Servers[i].Busy {
			servers := avoid[domain]
			if still {
				servers = append(servers, v.Servers[i].Name)
			}
			if _, known := v.Sites.Domains[domain]; known {
				avoid[domain] = servers
			}
		}
	}
	return router.Route(ctx, Routes{v.Sites, avoid}, desired)
}

// SharedClients returns the virtual service that remembers the clients of both HTTP and HTTPS, if p is one of those and
// both have persistence: the one that remembers them longer. Otherwise the result is invalid. Policies with different
// members share nothing, because each would keep moving the other's clients.
func (s *Setup) SharedClients(p *Policy) netip.AddrPort {
	plain, secure := s.Policy(netip.AddrPortFrom(p.VIP, 80)), s.Policy(netip.AddrPortFrom(p.VIP, 443))
	switch {
	case p.Port != 80 && p.Port != 443, plain == nil, secure == nil, plain.Persistence == 0, secure.Persistence == 0,
		plain.OneServer, secure.OneServer, !slices.Equal(plain.Only, secure.Only):
		return netip.AddrPort{}
	case plain.Persistence > secure.Persistence:
		return plain.Key()
	}
	return secure.Key()
}

// NeedsCommonPool reports whether IPVS should keep a policy's clients on one server for HTTP and HTTPS. It remembers
// clients for each pool, so that takes one pool for both ports.
func (s *Setup) NeedsCommonPool(p Policy) bool {
	return s.Engine == "ipvs" && !s.External && len(p.Only) != 1 && s.SharedClients(&p).IsValid()
}

// limitCommonPools clears Virtual.Clients where IPVS cannot use one pool for HTTP and HTTPS now. That pool has only the
// servers that serve both, so a port that works on few servers, or on none, must not take the others from the second port.
func (s *Setup) limitCommonPools(table Table, reports []ServiceReport) {
	if s.Engine != "ipvs" {
		return
	}
	for _, report := range reports {
		p := report.Policy
		if !table[p.Key()].Clients.IsValid() {
			continue
		}
		keys := WebKeys(p.VIP)
		plain, secure := table[keys[0]], table[keys[1]]
		forwardsAlike := p.ServerPort == p.Port && plain.Forwarding == secure.Forwarding
		if s.NeedsCommonPool(p) && forwardsAlike && report.InForce == "" && halfServeBoth(plain, secure) {
			continue
		}
		plain.Clients, secure.Clients = netip.AddrPort{}, netip.AddrPort{}
		table[keys[0]], table[keys[1]] = plain, secure
	}
}

// WebKeys returns the virtual services of HTTP and HTTPS at a virtual IP.
func WebKeys(vip netip.Addr) [2]netip.AddrPort {
	return [2]netip.AddrPort{netip.AddrPortFrom(vip, 80), netip.AddrPortFrom(vip, 443)}
}

// halfServeBoth reports whether at least half of the servers that get new connections of either service get both.
func halfServeBoth(a, b Virtual) bool {
	services := map[netip.Addr]int{}
	for _, virtual := range []Virtual{a, b} {
		for addr, real := range virtual.Servers {
			if real.Weight > 0 {
				services[addr.Addr()]++
			}
		}
	}
	both := 0
	for _, count := range services {
		if count == 2 {
			both++
		}
	}
	return both > 0 && 2*both >= len(services)
}

// ServerIDs hands out HAProxy's IDs for the servers of one pool. An ID decides which sites a server gets, and identifies
// it in a shared table of clients, so it must be the same in every pool and on every manager.
type ServerIDs map[int]bool

// Take returns the ID for a server's name, or the next free one.
func (taken ServerIDs) Take(name string) int {
	const limit = 1_000_000 // HAProxy multiplies an ID by 4,096, in 32 bits.
	id := 1 + int(crc32.ChecksumIEEE([]byte(name))%limit)
	for taken[id] {
		id++
	}
	taken[id] = true
	return id
}
