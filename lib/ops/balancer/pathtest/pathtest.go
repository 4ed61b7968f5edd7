// Package pathtest finds out whether the network drops the packets of direct routing, as many providers'
// networks do: clients then get no answer, although every check of the services passes. The packets are those
// from the virtual address, with which a node answers clients, and those to the virtual address in frames for a
// node, which the manager forwards.
//
// It has both ends: Ask is the manager's, for all nodes at once, and Answer a node's. Package vip makes
// the packets, and package preflight evaluates the result. The test changes no address, route or filter.
package pathtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/lb/vip"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Each packet is sent several times: some may be lost by chance.
const (
	sendEvery   = 100 * time.Millisecond
	sendsEnough = 10
)

// route is the way to another server on a link of this one.
type route struct {
	link string
	own  netip.Addr // this server's address there
	to   net.HardwareAddr
}

// find returns the interface, this server's address on it, and the hardware address by which to reach the
// address to. It fails if that address is on no link of this server, or does not answer there.
func find(ctx context.Context, here []host.Address, to netip.Addr) (route, error) {
	network, err := vip.Network(here, to)
	if err != nil {
		return route{}, fmt.Errorf("%s is not on any network that this server is attached to", to)
	}
	mac, err := host.ProbeAddress(ctx, network.Interface, to)
	if err == nil && mac == nil {
		err = fmt.Errorf("no server answers for %s on %s", to, network.Interface)
	}
	return route{network.Interface, network.Addr(), mac}, err
}

// Answer is a node's end of a path test. It sends packets to the manager until ctx ends, or until it has
// received all of the manager's and has sent enough. It returns the addresses to which it received
// packets.
func Answer(ctx context.Context, here []host.Address, pathTest *cluster.PathTest) ([]netip.Addr, error) {
	receiver, err := vip.Listen()
	if err != nil {
		return nil, err
	}
	defer receiver.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var routes []route
	for _, p := range pathTest.Paths {
		r, err := find(ctx, here, p.Manager)
		if err != nil {
			return nil, err
		}
		routes = append(routes, r)
	}
	sent := make(chan error, 1)
	go func() {
		// Send packets like answers to a client, and others from this server's own address.
		sent <- panics.Catch(func() error {
			return repeat(ctx, func() error {
				for i, p := range pathTest.Paths {
					for _, from := range []netip.Addr{p.VIP, routes[i].own} {
						if err := vip.Send(routes[i].link, routes[i].to, vip.Packet{From: from, To: p.Manager, Text: pathTest.Nonce}); err != nil {
							return err
						}
					}
				}
				return nil
			})
		})
	}()
	// Collect the manager's packets. Once all have arrived, send a little longer, so that the manager gets
	// ours.
	var received []netip.Addr
	for {
		p, err := receiver.Next(ctx)
		if err != nil {
			return received, errors.Join(<-sent, unlessOver(err))
		}
		if p.Text == pathTest.Nonce && !slices.Contains(received, p.To) {
			received = append(received, p.To)
			if len(received) == len(pathTest.Paths)+1 { // the virtual addresses and its own
				time.AfterFunc(sendsEnough*sendEvery, stop)
			}
		}
	}
}

// repeat calls send again and again until ctx ends.
func repeat(ctx context.Context, send func() error) error {
	for {
		if err := send(); err != nil {
			return err
		}
		if wait.Sleep(ctx, sendEvery) != nil {
			return nil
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

// Peer is a node for Ask.
type Peer struct {
	Addr     netip.Addr // its own
	PathTest *cluster.PathTest
}

// Ask is the manager's end of a path test. It sends packets to all nodes until ctx ends. By the nonce of each
// node, it returns the source addresses of the packets that arrived, and the error if it could not send.
func Ask(ctx context.Context, here []host.Address, peers []Peer) (received map[string][]netip.Addr, sendErrs map[string]error, err error) {
	receiver, err := vip.Listen()
	if err != nil {
		return nil, nil, err
	}
	defer receiver.Close()
	received, sendErrs = map[string][]netip.Addr{}, map[string]error{}
	type end struct {
		nonce string
		err   error
	}
	ends := make(chan end, len(peers))
	for _, p := range peers {
		received[p.PathTest.Nonce] = nil
		go func() { ends <- end{p.PathTest.Nonce, panics.Catch(func() error { return p.ask(ctx, here) })} }()
	}
	for {
		p, receiveErr := receiver.Next(ctx)
		if receiveErr != nil {
			err = unlessOver(receiveErr)
			break
		}
		if list, ours := received[p.Text]; ours && !slices.Contains(list, p.From) {
			received[p.Text] = append(list, p.From)
		}
	}
	for range peers {
		e := <-ends
		sendErrs[e.nonce] = e.err
	}
	return received, sendErrs, err
}

// ask sends packets like those of a client to one node, and others to the node's own address.
func (p *Peer) ask(ctx context.Context, here []host.Address) error {
	r, err := find(ctx, here, p.Addr)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return fault.Hint(err, "direct routing requires all servers to be on the same network segment; use a tunnel instead: iwx-lb edit SERVICE --forwarding tun")
	}
	return repeat(ctx, func() error {
		for _, path := range p.PathTest.Paths {
			// A client's address, which is nobody's (RFC 5737, RFC 3849).
			client := netip.AddrFrom4([4]byte{198, 51, 100, 1})
			if path.VIP.Is6() {
				client = netip.MustParseAddr("2001:db8:ffff::1")
			}
			if err := vip.Send(r.link, r.to, vip.Packet{From: client, To: path.VIP, Text: p.PathTest.Nonce}); err != nil {
				return err
			}
		}
		return vip.Send(r.link, r.to, vip.Packet{From: r.own, To: p.Addr, Text: p.PathTest.Nonce})
	})
}
