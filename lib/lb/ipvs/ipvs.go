// Package ipvs balances with the kernel's IP virtual server, ipvsadm(8).
//
// It configures virtual services and real servers, and the kernel's settings for them. The
// virtual addresses, and the ARP settings that direct routing needs, belong to other
// packages. It reads and changes only TCP services on iwx's virtual addresses, and their common pools. The
// configuration stays when the program ends, and Observe finds it again.
package ipvs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	kernel "github.com/cloudflare/ipvs"
	"github.com/cloudflare/ipvs/netmask"
	"golang.org/x/sys/unix"

	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/sys/fault"
)

// Engine is the kernel's virtual server, as an lb.Engine. It is safe for concurrent use.
// It needs CAP_NET_ADMIN, and End needs CAP_NET_RAW.
type Engine struct {
	vips     func(context.Context) ([]netip.Addr, error)
	dial     func() (kernel.Client, error)
	settings string // directory of the kernel's settings for IPVS
	table    string // the kernel's list of connections
	rules    ruleset
	canMark  func() bool // whether rules can be changed

	mu     sync.Mutex
	ours   map[netip.Addr]bool              // virtual addresses that are ours, or were
	method map[netip.AddrPort]lb.Forwarding // last given to a virtual service
	left   map[netip.AddrPort][]connection  // those that were open when a real server was deleted
}

var _ lb.Engine = (*Engine)(nil)

// New returns the engine. vips returns the virtual addresses of iwx. An address that
// disappears from them counts as long as the Engine lives, so that the services that are
// left on it can be removed.
func New(vips func(context.Context) ([]netip.Addr, error)) *Engine {
	return &Engine{
		vips:     vips,
		dial:     kernel.New,
		settings: "/proc/sys/net/ipv4/vs",
		table:    "/proc/net/ip_vs_conn",
		rules:    firewall.Marked,
		canMark:  firewall.Installed,
		ours:     map[netip.Addr]bool{},
		method:   map[netip.AddrPort]lb.Forwarding{},
		left:     map[netip.AddrPort][]connection{},
	}
}

// Available returns an error unless the kernel has IPVS and this process may use it. The kernel loads the
// module ip_vs for that, if it is allowed to.
func Available(ctx context.Context) error {
	return New(nil).use(func(k kernel.Client) error {
		if _, err := k.Info(); err != nil {
			return fmt.Errorf("ask the kernel for ipvs: %w", err)
		}
		return ctx.Err()
	})
}

// use calls f with a new connection to the kernel. That takes some 50 µs, and a connection
// that is kept would break when the module is loaded again.
func (e *Engine) use(f func(kernel.Client) error) error {
	k, err := e.dial()
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fault.Hint(errors.New("this kernel does not support ipvs"), "load the module: modprobe ip_vs; or switch the engine: iwx-lb engine haproxy")
	case err != nil:
		return fmt.Errorf("ask the kernel for ipvs: %w", err)
	}
	defer k.(io.Closer).Close()
	if err = f(k); errors.Is(err, os.ErrPermission) {
		err = fault.Hint(err, "run as root")
	}
	return err
}

// Observe returns the virtual services of iwx with their real servers. The kernel knows no
// names, and Local is false.
//
// The forwarding of a service is that of its real servers, or "" if they differ, so that it
// is set again. Without a real server, it is the value that this Engine has set last.
func (e *Engine) Observe(ctx context.Context) (lb.Table, error) {
	table := lb.Table{}
	var shared []netip.Addr
	err := e.each(ctx, func(key netip.AddrPort, s kernel.Service, servers []kernel.DestinationExtended) {
		if key.Port() == commonPort {
			if takesClients(servers) {
				shared = append(shared, key.Addr())
			}
			return
		}
		v := lb.Virtual{Scheduler: s.Scheduler, Servers: make(map[netip.AddrPort]lb.Real, len(servers))}
		if s.Flags&kernel.ServicePersistent != 0 {
			v.Persistence = time.Duration(s.Timeout) * time.Second
		}
		if len(servers) == 0 {
			e.mu.Lock()
			v.Forwarding = e.method[key]
			e.mu.Unlock()
		}
		for i, d := range servers {
			var forwarding lb.Forwarding
			for f, method := range methods() {
				if method == d.FwdMethod {
					forwarding = f
				}
			}
			if i == 0 {
				v.Forwarding = forwarding
			} else if v.Forwarding != forwarding {
				v.Forwarding = ""
			}
			v.Servers[netip.AddrPortFrom(d.Address, d.Port)] = lb.Real{Weight: int(d.Weight) * weightStep(s.Scheduler)}
		}
		table[key] = v
	})
	e.reportCommonPools(table, shared)
	return table, err
}

// Sessions counts the connections of each real server: Active and Other are ipvsadm's
// ActiveConn and InActConn. The kernel does not count by port in a common pool, so its connections count for both ports.
func (e *Engine) Sessions(ctx context.Context) (list []lb.Sessions, err error) {
	common := map[[2]netip.Addr]lb.Sessions{} // by virtual IP and server
	err = e.each(ctx, func(key netip.AddrPort, _ kernel.Service, servers []kernel.DestinationExtended) {
		for _, d := range servers {
			addr := netip.AddrPortFrom(d.Address, d.Port)
			count := lb.Sessions{Key: key, Addr: addr, Active: int(d.ActiveConnections), Other: int(d.InactiveConnections), Total: d.Stats64.Connections}
			if key.Port() == commonPort {
				common[[2]netip.Addr{key.Addr(), d.Address}] = count
				continue
			}
			list = append(list, count)
		}
	})
	for i := range list {
		count := &list[i]
		if keys := lb.WebKeys(count.Key.Addr()); slices.Contains(keys[:], count.Key) {
			more := common[[2]netip.Addr{count.Key.Addr(), count.Addr.Addr()}]
			count.Active += more.Active
			count.Other += more.Other
			count.Total += more.Total
		}
	}
	return list, err
}

// each calls f for every virtual service of iwx, with its real servers. The key of a common pool has commonPort.
func (e *Engine) each(ctx context.Context, f func(netip.AddrPort, kernel.Service, []kernel.DestinationExtended)) error {
	vips, err := e.vips(ctx)
	if err != nil {
		return err
	}
	e.mu.Lock()
	for _, vip := range vips {
		e.ours[vip] = true
	}
	ours := maps.Clone(e.ours) // also former addresses, whose services are still to be removed
	e.mu.Unlock()
	marks := map[uint32]netip.Addr{}
	for vip := range ours {
		marks[markOf(vip)] = vip
	}

	return e.use(func(k kernel.Client) error {
		services, err := k.Services()
		if err != nil && !errors.Is(err, os.ErrNotExist) { // there is none
			return fmt.Errorf("list the virtual services: %w", err)
		}
		for _, s := range services {
			key := netip.AddrPortFrom(s.Address, s.Port)
			if vip, isCommon := marks[s.FWMark]; isCommon {
				key = netip.AddrPortFrom(vip, commonPort)
			} else if s.Protocol != kernel.TCP || s.FWMark != 0 || !ours[s.Address] {
				continue
			}
			servers, err := k.Destinations(s.Service)
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("list the real servers of %s: %w", key, err)
			}
			f(key, s.Service, servers)
		}
		return ctx.Err()
	})
}

// Apply makes the changes, in order, and writes the kernel's settings that balancing needs.
//
// The kernel has no transactions. A new service is without real servers for some tens of
// microseconds, in which it refuses connections. When a real server is deleted, the kernel
// forgets its connections, and the manager itself resets them at the client's next packet.
// A client that is still connecting gets another server when it tries again, after a second.
func (e *Engine) Apply(ctx context.Context, ops []lb.Operation) error {
	err := e.use(func(k kernel.Client) error {
		saved := false
		for i, op := range ops {
			if op.Verb == lb.DeleteServer && !saved {
				saved = true
				e.saveConnections(k, ops[i:])
			}
			err := ctx.Err()
			if err == nil {
				err = e.do(k, op)
			}
			if err != nil {
				return operationError(op, err)
			}
		}

		// The kernel forgets connections that are idle for 15 minutes, and resets them at their next packet.
		limits, err := k.Config()
		if err == nil && limits.TCPTimeout < uint32(lb.IdleLimit.Seconds()) {
			err = k.SetConfig(kernel.Config{TCPTimeout: uint32(lb.IdleLimit.Seconds())}) // 0 keeps the others
		}
		if err != nil {
			return fault.Hint(fmt.Errorf("set the ipvs timeout for idle connections: %w", err), "ipvsadm --set %.0f 0 0", lb.IdleLimit.Seconds())
		}
		return nil
	})
	// The common pools follow whatever has changed, even if an operation has failed.
	poolErr := e.updateCommonPools(ctx, ops)
	if err != nil {
		return err
	}
	// Write the settings that differ. Their directory exists while the module is loaded.
	for _, s := range Settings() {
		name := filepath.Join(e.settings, s.Name)
		text, err := os.ReadFile(name)
		if err == nil && strings.TrimSpace(string(text)) == s.Value {
			continue
		}
		if err == nil {
			err = os.WriteFile(name, []byte(s.Value+"\n"), 0o644)
		}
		if err != nil {
			err = fmt.Errorf("set net.ipv4.vs.%s to %s: %w", s.Name, s.Value, err)
			return fault.Hint(err, "sysctl -w net.ipv4.vs.%s=%s", s.Name, s.Value)
		}
	}
	return poolErr
}

// saveConnections keeps, for End, the connections to the real servers that the operations
// delete: the kernel does not list them afterwards. First it sets the servers' weight to 0,
// so that they take no more connections. It ignores errors, because the deletion and End
// report them.
func (e *Engine) saveConnections(k kernel.Client, ops []lb.Operation) {
	var deleted []netip.AddrPort
	for _, op := range ops {
		if op.Verb == lb.DeleteServer {
			op.Verb, op.Real.Weight = lb.EditServer, 0
			_ = e.do(k, op)
			deleted = append(deleted, op.Addr)
		}
	}
	e.saveOpen(deleted)
}

// saveOpen keeps the open connections of these real servers for End. If one has none, what was kept before stays.
func (e *Engine) saveOpen(servers []netip.AddrPort) {
	open := map[netip.AddrPort][]connection{}
	_ = readTable(e.table, func(c connection) {
		if c.isOpen() && slices.Contains(servers, c.server) {
			open[c.server] = append(open[c.server], c)
		}
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.Copy(e.left, open)
}

// do carries out one operation in the kernel. Adding what exists updates it, and deleting what is missing
// succeeds.
func (e *Engine) do(k kernel.Client, op lb.Operation) error {
	s := service(op.Key, op.Virtual)
	destination := func(addr netip.AddrPort, method kernel.ForwardType, real lb.Real) kernel.Destination {
		real.Weight /= weightStep(s.Scheduler)
		return destination(addr, method, real)
	}
	method, supported := methods()[cmp.Or(op.Virtual.Forwarding, lb.Direct)]
	if !supported {
		return fmt.Errorf("ipvs does not support forwarding %q", op.Virtual.Forwarding)
	}
	switch op.Verb {
	case lb.AddService:
		err := k.CreateService(s)
		if errors.Is(err, unix.EEXIST) {
			err = k.UpdateService(s)
		}
		if err != nil {
			return err
		}
		e.remember(op)
		for addr, real := range op.Virtual.Servers {
			if err := addServer(k, s, destination(addr, method, real)); err != nil {
				return err
			}
		}
		return nil
	case lb.EditService:
		if err := k.UpdateService(s); err != nil {
			return err
		}
		e.remember(op)
		// The kernel keeps the forwarding with the real servers. A weight whose step has changed is
		// corrected at the next pass.
		servers, err := k.Destinations(s)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		for _, d := range servers {
			if d.FwdMethod != method {
				d.FwdMethod = method
				if err := k.UpdateDestination(s, d.Destination); err != nil {
					return err
				}
			}
		}
		return nil
	case lb.DeleteService:
		return ignoreMissing(k.RemoveService(s))
	case lb.AddServer:
		e.mu.Lock()
		delete(e.left, op.Addr)
		e.mu.Unlock()
		return addServer(k, s, destination(op.Addr, method, op.Real))
	case lb.EditServer:
		return k.UpdateDestination(s, destination(op.Addr, method, op.Real))
	case lb.DeleteServer:
		return ignoreMissing(k.RemoveDestination(s, destination(op.Addr, method, op.Real)))
	}
	return errors.New("unknown operation")
}

// remember remembers the address and the forwarding of a service. The kernel stores the forwarding only with
// the real servers, so it cannot report it for a service without any.
func (e *Engine) remember(op lb.Operation) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.ours[op.Key.Addr()] = true
	e.method[op.Key] = op.Virtual.Forwarding
}

func addServer(k kernel.Client, s kernel.Service, d kernel.Destination) error {
	err := k.CreateDestination(s, d)
	if errors.Is(err, unix.EEXIST) {
		err = k.UpdateDestination(s, d)
	}
	return err
}

// ignoreMissing accepts that a deleted object did not exist.
func ignoreMissing(err error) error {
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

// operationError adds to an error which change failed, and what to do.
func operationError(op lb.Operation, err error) error {
	text := fmt.Sprintf("%s %s", op.Verb, op.Key)
	if op.Addr.IsValid() {
		text = fmt.Sprintf("%s %s of %s", op.Verb, op.Addr, op.Key)
	}
	switch scheduler := op.Virtual.Scheduler; {
	case errors.Is(err, unix.ENOENT) && (op.Verb == lb.AddService || op.Verb == lb.EditService):
		err = fault.New(fault.Failed, "%s: this kernel does not support scheduler %q", text, scheduler)
		return fault.Hint(err, "load the module: modprobe ip_vs_%s; or use another scheduler: iwx-lb edit --scheduler wlc", scheduler)
	case errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT):
		err = fault.New(fault.Busy, "%s: it no longer exists", text)
		return fault.Hint(err, "check with ipvsadm -L -n; iwx-lb daemon will correct this on its next pass")
	}
	return fmt.Errorf("%s: %w", text, err)
}

// methods returns the kernel's name of each forwarding.
func methods() map[lb.Forwarding]kernel.ForwardType {
	return map[lb.Forwarding]kernel.ForwardType{lb.Direct: kernel.DirectRoute, lb.NAT: kernel.Masquerade, lb.Tunnel: kernel.Tunnel}
}

// service returns a virtual service as the kernel has it.
func service(key netip.AddrPort, v lb.Virtual) kernel.Service {
	addr := key.Addr()
	s := kernel.Service{
		Address: addr, Port: key.Port(), Family: family(addr), Protocol: kernel.TCP, Scheduler: v.Scheduler,
		Netmask: netmask.MaskFrom(addr.BitLen(), addr.BitLen()), // persistence is for each client
	}
	if v.Persistence > 0 {
		s.Flags |= kernel.ServicePersistent
		s.Timeout = uint32(max(1, v.Persistence/time.Second))
	}
	if v.Scheduler == "sh" || v.Scheduler == "mh" {
		// The flag "fallback": if the hash of a client's address selects a server with weight 0,
		// the client gets the next one. Without it, a drained server's clients are refused.
		s.Flags |= kernel.ServiceSchedulerOpt1
	}
	return s
}

// weightStep returns how much of an lb.Real's weight is 1 in the kernel.
func weightStep(scheduler string) int {
	if scheduler == "sh" {
		return lb.HashStep
	}
	return 1
}

// destination returns a real server as the kernel has it.
func destination(addr netip.AddrPort, method kernel.ForwardType, real lb.Real) kernel.Destination {
	return kernel.Destination{
		Address: addr.Addr(), Port: addr.Port(), Family: family(addr.Addr()), FwdMethod: method, Weight: uint32(real.Weight),
	}
}

func family(addr netip.Addr) kernel.AddressFamily {
	if addr.Is4() {
		return kernel.INET
	}
	return kernel.INET6
}

// Setting is a kernel setting of net.ipv4.vs, and the value that balancing needs.
type Setting struct{ Name, Value string }

// Settings returns the settings that balancing needs. They apply to IPv6 too
// (Documentation/networking/ipvs-sysctl.rst of the kernel).
func Settings() []Setting {
	return []Setting{
		// Connections to a deleted server end at their next packet. Otherwise the kernel
		// drops their packets for 15 minutes.
		{"expire_nodest_conn", "1"},
		// Persistence does not send clients to a drained server.
		{"expire_quiescent_template", "1"},
		// A new connection from a port that was used before is scheduled anew. Otherwise it
		// goes to the server of the earlier one, which may be drained by now.
		{"conn_reuse_mode", "1"},
	}
}
