// Package pathtest finds out whether the network drops the packets of direct routing, as many providers'
// networks do: clients then get no answer, although every check of the services passes. The packets are those
// from the virtual address, with which a node answers clients, and those to the virtual address in frames for a
// node, which the manager forwards.
//
// It has both ends: Ask is the manager's, for all nodes at once, and Answer a node's. Package vip makes
// the packets, and Judge evaluates the result. The nodes also connect to the balanced ports, as visitors would.
// The test changes no address, route or filter.
package pathtest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb/health"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Each packet is sent several times: some may be lost by chance.
const (
	sendEvery   = 100 * time.Millisecond
	sendsEnough = 10

	// proofEnough ordinary packets must arrive before a missing one counts as filtered. Two would do, but a packet is
	// seen on each interface that it passes: a port, its bond, a VLAN and a bridge.
	proofEnough = 5
)

// arrivals counts the test packets that have arrived, by the address that they test.
type arrivals map[netip.Addr]int

// complete reports whether a packet has arrived for each virtual IP.
func (a arrivals) complete(paths []cluster.TestedPath) bool {
	return !slices.ContainsFunc(paths, func(p cluster.TestedPath) bool { return a[p.VIP] == 0 })
}

// evidence returns the addresses to judge by. An ordinary address beside a missing virtual IP means that the network
// filters, so it takes several packets: a busy server may start or stop between the packets of one round.
func (a arrivals) evidence(paths []cluster.TestedPath) (addrs []netip.Addr) {
	for addr, n := range a {
		virtual := slices.ContainsFunc(paths, func(p cluster.TestedPath) bool { return p.VIP == addr })
		if virtual || n >= proofEnough || a.complete(paths) {
			addrs = append(addrs, addr)
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs
}

// Answer is a node's end of a path test. It fills in the report, at the latest when ctx ends.
func Answer(ctx context.Context, pathTest *cluster.PathTest, report *cluster.PathTestReport) (err error) {
	outcomes, admits := make([]health.Outcome, len(pathTest.Ports)), firewall.UFW("/")
	var visits sync.WaitGroup
	for i, at := range pathTest.Ports {
		visits.Go(func() { _ = panics.Catch(func() error { outcomes[i] = visit(ctx, at); return nil }) })
		if admits != nil && !admits(fmt.Sprint(at.Port(), "/tcp"), netip.Addr{}) {
			report.Filtered = append(report.Filtered, at.Port())
		}
	}
	if len(pathTest.Paths) > 0 {
		report.Gateways = lists.Map(host.Internet(), func(far netip.Addr) netip.Addr { return vip.Gateway(ctx, far) })
		report.Came, err = exchange(ctx, pathTest)
		report.Strict = strictInterface(context.WithoutCancel(ctx), pathTest.Paths, report.Came)
	}
	visits.Wait()
	report.Ports = map[netip.AddrPort]health.Outcome{}
	for i, outcome := range outcomes {
		if outcome != "" {
			report.Ports[pathTest.Ports[i]] = outcome
		}
	}
	return err
}

// client returns the address of a visitor, which is nobody's (RFC 5737, RFC 3849).
func client(virtual netip.Addr) netip.Addr {
	if virtual.Is6() {
		return netip.MustParseAddr("2001:db8:ffff::1")
	}
	return netip.AddrFrom4([4]byte{198, 51, 100, 1})
}

// strictInterface returns the interface on which the manager's packets came, if the kernel drops those of visitors there:
// the test's socket gets them before that. Only virtual IPs that this server holds count, since holding one loosens the
// filter.
func strictInterface(ctx context.Context, paths []cluster.TestedPath, came []netip.Addr) string {
	here, _ := host.Addresses() // Without them, nothing is known.
	facts := host.Facts{Addresses: here}
	for _, addr := range came {
		own, found := facts.Find(addr)
		if !found || slices.ContainsFunc(paths, func(p cluster.TestedPath) bool { return p.VIP == addr }) {
			continue
		}
		for _, p := range paths {
			if _, held := facts.Find(p.VIP); held && p.VIP.Is4() && addr.Is4() && vip.Rejects(ctx, own.Interface, client(p.VIP), p.VIP) {
				return own.Interface
			}
		}
	}
	return ""
}

// visit connects to a port of another server. It returns "" if no route leads there.
func visit(ctx context.Context, at netip.AddrPort) health.Outcome {
	if source := host.SourceTo(at.Addr()); !source.IsGlobalUnicast() || source == at.Addr() {
		return ""
	}
	err := sockets.TryDial(ctx, "tcp", at.String(), 0)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return health.Refused
	} else if err != nil {
		return health.TimedOut
	}
	return health.OK
}

// exchange sends packets to the manager until ctx ends, or until it has received all of the manager's and has sent
// enough. It returns the addresses to which it received packets.
func exchange(ctx context.Context, pathTest *cluster.PathTest) ([]netip.Addr, error) {
	receiver, err := vip.Listen()
	if err != nil {
		return nil, err
	}
	defer receiver.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	// A round has a packet like a reply to a client for each path, and one from each of this server's own addresses.
	var round []vip.Packet
	for _, p := range pathTest.Paths {
		for _, from := range []netip.Addr{host.SourceTo(p.Manager), p.VIP} {
			round = lists.AppendNew(round, vip.Packet{From: from, To: p.Manager, Text: pathTest.Nonce})
		}
	}
	sent := panics.Start(func() error {
		return unlessOver(wait.Until(ctx, wait.Every(sendEvery), func() (bool, error) {
			for _, packet := range round {
				_ = vip.SendRouted(ctx, packet) // One that cannot be sent counts as lost.
			}
			return false, nil
		}))
	})
	// Collect the manager's packets. Once all have arrived, send a little longer, so that the manager gets
	// ours.
	received := arrivals{}
	for {
		p, err := receiver.Next(ctx)
		if err != nil {
			return received.evidence(pathTest.Paths), errors.Join(<-sent, unlessOver(err))
		}
		if p.Text == pathTest.Nonce {
			if received[p.To]++; received[p.To] == 1 && received.complete(pathTest.Paths) {
				time.AfterFunc(sendsEnough*sendEvery, stop)
			}
		}
	}
}

// unlessOver returns the error, or nil if it is only the end of the test.
func unlessOver(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// Paths returns the paths to test for virtual addresses on this server, the manager. It fails if an
// address is in none of the server's networks.
func Paths(here []host.Address, vips []netip.Addr) ([]cluster.TestedPath, error) {
	var list []cluster.TestedPath
	for _, addr := range vips {
		network, err := vip.Network(here, addr)
		if err != nil {
			return nil, err
		}
		list = append(list, cluster.TestedPath{VIP: addr, Manager: network.Addr()})
	}
	return list, nil
}

// Peer is a node for Ask, with the paths of one IP version.
type Peer struct {
	Addr     netip.Addr // its own
	PathTest *cluster.PathTest
}

// Ask is the manager's end of a path test. It sends packets to all nodes until ctx ends. By the nonce of each
// node, it returns the source addresses of the packets that arrived.
func Ask(ctx context.Context, here []host.Address, peers []Peer) (received map[string][]netip.Addr, err error) {
	receiver, err := vip.Listen()
	if err != nil {
		return nil, err
	}
	defer receiver.Close()
	var senders sync.WaitGroup
	defer senders.Wait()
	counts := map[string]arrivals{}
	for _, p := range peers {
		counts[p.PathTest.Nonce] = arrivals{}
		senders.Go(func() { _ = panics.Catch(func() error { return p.ask(ctx, here) }) }) // the node reports that nothing came
	}
	for {
		p, err := receiver.Next(ctx)
		if err != nil {
			received = map[string][]netip.Addr{}
			for _, peer := range peers {
				received[peer.PathTest.Nonce] = counts[peer.PathTest.Nonce].evidence(peer.PathTest.Paths)
			}
			return received, unlessOver(err)
		}
		if count, ours := counts[p.Text]; ours {
			count[p.From]++
		}
	}
}

// ask sends packets like those of a client to one node, and others to the node's own address.
func (p *Peer) ask(ctx context.Context, here []host.Address) error {
	link, err := vip.Network(here, p.Addr)
	if err != nil || len(p.PathTest.Paths) == 0 {
		return err
	}
	mac, err := host.ProbeAddress(ctx, link.Interface, p.Addr)
	if mac == nil {
		return err
	}
	return wait.Until(ctx, wait.Every(sendEvery), func() (bool, error) {
		for _, path := range p.PathTest.Paths {
			if path.VIP.Is4() != p.Addr.Is4() {
				continue
			}
			if err := vip.Send(link.Interface, mac, vip.Packet{From: client(path.VIP), To: path.VIP, Text: p.PathTest.Nonce}); err != nil {
				return false, err
			}
		}
		return false, vip.Send(link.Interface, mac, vip.Packet{From: link.Addr(), To: p.Addr, Text: p.PathTest.Nonce})
	})
}
