package ipvs

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"net/netip"
	"slices"

	kernel "github.com/cloudflare/ipvs"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
)

// The kernel remembers clients for each virtual service. To keep a visitor on one server for HTTP and HTTPS, a virtual IP
// gets a third service, its common pool, which the kernel selects by a firewall mark on the packets of both ports. The
// services of the two ports stay complete: the common pool is derived from them, and they balance whatever has no mark.

// commonPort is the port of a common pool and of its real servers. It makes the kernel keep each connection's own port.
const commonPort = 0

// ruleset is the table of nftables that sets the marks; see firewall.Table.
type ruleset interface {
	Has(chains string) bool
	Put(ctx context.Context, chains string) error
}

// markOf returns the firewall mark of a virtual IP's common pool.
func markOf(vip netip.Addr) uint32 {
	const prefix = 0x69 << 24 // It keeps clear of the small numbers that administrators choose.
	return prefix | crc32.ChecksumIEEE(vip.AsSlice())>>8
}

// markingChains returns the chains that send HTTP and HTTPS at these virtual IPs to their common pools. IPVS takes
// packets at priority 99 of the input hook, and sends them on through the output hook. A packet has the mark only in
// between, so neither routing nor other programs' filters see it.
func markingChains(vips []netip.Addr) string {
	if len(vips) == 0 {
		return ""
	}
	var mark, unmark string
	for _, vip := range slices.SortedFunc(slices.Values(vips), netip.Addr.Compare) {
		for _, key := range lb.WebKeys(vip) {
			mark += fmt.Sprintf("%s meta mark set %#x\n", firewall.To(key), markOf(vip))
		}
		unmark += fmt.Sprintf("meta mark %#x meta mark set 0\n", markOf(vip))
	}
	return firewall.Chain("filter", "input", 95, mark) + firewall.Chain("filter", "output", -400, unmark)
}

// takesClients reports whether one of the real servers gets new connections.
func takesClients(servers []kernel.DestinationExtended) bool {
	return slices.ContainsFunc(servers, func(d kernel.DestinationExtended) bool { return d.Weight > 0 })
}

// reportCommonPools sets Virtual.Clients for the virtual IPs whose common pool takes clients. If something has flushed the
// marks, it sets none, so that the next Apply restores them.
func (e *Engine) reportCommonPools(table lb.Table, vips []netip.Addr) {
	if len(vips) == 0 || e.canMark() && !e.rules.Has(markingChains(vips)) {
		return
	}
	for _, vip := range vips {
		keys := lb.WebKeys(vip)
		owner := keys[1]
		if table[keys[0]].Persistence > table[keys[1]].Persistence {
			owner = keys[0]
		}
		for _, key := range keys {
			if virtual, exists := table[key]; exists {
				virtual.Clients = owner
				table[key] = virtual
			}
		}
	}
}

// pool is a virtual service as the kernel has it. The zero value stands for one that does not exist.
type pool struct {
	exists  bool
	service kernel.Service
	servers map[netip.Addr]kernel.Destination
	active  bool // a server gets new connections
}

// updateCommonPools derives the common pools from the services of HTTP and HTTPS, and sets the marks for those in use.
// The operations say which virtual IPs should use one from now on; the others stay as they are.
func (e *Engine) updateCommonPools(ctx context.Context, ops []lb.Operation) error {
	pools := map[netip.AddrPort]pool{}
	wanted := map[netip.Addr]bool{}
	err := e.each(ctx, func(key netip.AddrPort, s kernel.Service, servers []kernel.DestinationExtended) {
		found := pool{exists: true, service: s, servers: map[netip.Addr]kernel.Destination{}, active: takesClients(servers)}
		for _, d := range servers {
			found.servers[d.Address] = d.Destination
		}
		pools[key] = found
		if key.Port() == commonPort {
			wanted[key.Addr()] = found.active
		}
	})
	if err != nil {
		return err
	}
	for _, op := range ops {
		if keys := lb.WebKeys(op.Key.Addr()); slices.Contains(keys[:], op.Key) {
			wanted[op.Key.Addr()] = op.Verb != lb.DeleteService && op.Virtual.Clients.IsValid()
		}
	}

	// Marked packets must always find a server, so a pool gets its servers before its mark, and loses them afterwards.
	var inUse []netip.Addr
	unused := map[netip.Addr]pool{}
	for vip := range wanted {
		keys := lb.WebKeys(vip)
		plain, secure, present := pools[keys[0]], pools[keys[1]], pools[netip.AddrPortFrom(vip, commonPort)]
		common := commonPool(vip, plain, secure)
		if !wanted[vip] || !common.active {
			unused[vip] = idlePool(present, plain, secure)
			continue
		}
		if err := e.replacePool(present, common); err != nil {
			return fmt.Errorf("update the common pool of HTTP and HTTPS on %s: %w", vip, err)
		}
		inUse = append(inUse, vip)
	}
	if e.canMark() {
		if err := e.rules.Put(ctx, markingChains(inUse)); err != nil {
			return err
		}
	}
	for vip, idle := range unused {
		if err := e.replacePool(pools[netip.AddrPortFrom(vip, commonPort)], idle); err != nil {
			return fmt.Errorf("stop using the common pool of HTTP and HTTPS on %s: %w", vip, err)
		}
	}
	return nil
}

// commonPool returns the pool of the servers that both services have, each with the lower of its weights. Its settings
// are those of the service that remembers clients longer.
func commonPool(vip netip.Addr, plain, secure pool) pool {
	owner := secure.service
	if plain.service.Timeout > owner.Timeout {
		owner = plain.service
	}
	common := pool{exists: true, servers: map[netip.Addr]kernel.Destination{}}
	common.service = service(netip.AddrPortFrom(vip, commonPort), lb.Virtual{Scheduler: owner.Scheduler})
	common.service.Flags |= kernel.ServicePersistent
	common.service.Timeout = owner.Timeout
	common.service.FWMark = markOf(vip)
	for addr, one := range plain.servers {
		other, servesBoth := secure.servers[addr]
		if !servesBoth {
			continue
		}
		weight := min(int(one.Weight)*weightStep(plain.service.Scheduler), int(other.Weight)*weightStep(secure.service.Scheduler))
		step := weightStep(owner.Scheduler)
		common.servers[addr] = destination(netip.AddrPortFrom(addr, commonPort), one.FwdMethod, lb.Real{Weight: (weight + step - 1) / step})
		common.active = common.active || weight > 0
	}
	return common
}

// idlePool returns what is left of a common pool that is not in use. Removing a server would reset its connections, so it
// stays with weight 0 while either service has it.
func idlePool(present, plain, secure pool) pool {
	if !present.exists || !plain.exists && !secure.exists {
		return pool{}
	}
	idle := pool{exists: true, service: present.service, servers: map[netip.Addr]kernel.Destination{}}
	for addr, d := range present.servers {
		_, servesPlain := plain.servers[addr]
		_, servesSecure := secure.servers[addr]
		if servesPlain || servesSecure {
			d.Weight = 0
			idle.servers[addr] = d
		}
	}
	return idle
}

// replacePool changes a common pool in the kernel from present to wanted. It raises weights before it lowers any.
func (e *Engine) replacePool(present, wanted pool) error {
	if !present.exists && !wanted.exists {
		return nil
	}
	return e.use(func(k kernel.Client) error {
		var err error
		switch {
		case !wanted.exists:
			return ignoreMissing(k.RemoveService(present.service))
		case !present.exists:
			err = k.CreateService(wanted.service)
		case present.service.Scheduler != wanted.service.Scheduler || present.service.Timeout != wanted.service.Timeout:
			err = k.UpdateService(wanted.service)
		}
		if err != nil {
			return err
		}
		heaviestFirst := func(a, b kernel.Destination) int { return int(b.Weight) - int(a.Weight) }
		for _, d := range slices.SortedFunc(maps.Values(wanted.servers), heaviestFirst) {
			old, exists := present.servers[d.Address]
			if !exists || old.Weight != d.Weight || old.FwdMethod != d.FwdMethod {
				err = errors.Join(err, addServer(k, wanted.service, d))
			}
		}
		for addr, d := range present.servers {
			if _, stays := wanted.servers[addr]; !stays {
				ports := lb.WebKeys(addr)
				e.saveOpen(ports[:])
				err = errors.Join(err, ignoreMissing(k.RemoveDestination(wanted.service, d)))
			}
		}
		return err
	})
}
