package relay

import (
	"bufio"
	"bytes"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/pires/go-proxyproto"

	"iwx/lib/lb/health"
)

// request is what a balancer asks for.
type request struct {
	client   netip.AddrPort
	asks     bool // whether the relay can reach the service; see health.AskField
	onlyAsks bool
	data     []byte // what has arrived after the header
}

// isBalancer reports whether a balancer has an address.
func (s *Spec) isBalancer(addr netip.Addr) bool {
	return contains(s.Proxies, addr) || contains(s.Managers, addr)
}

// admit parses what has first arrived from a balancer's address. It fails unless that is a header which really comes from
// the balancer, and names a possible visitor.
func (s *Spec) admit(peer netip.AddrPort, received []byte) (request, error) {
	unread := bytes.NewReader(received)
	const longestVersion1 = 107 // The library needs such a header in its buffer at once.
	reader := bufio.NewReaderSize(unread, longestVersion1)
	header, err := proxyproto.Read(reader)
	if err != nil {
		return request{}, err
	}
	fields, err := header.TLVs()
	if err != nil {
		return request{}, err
	}

	// A health check may name no client, and then stands for itself.
	asked := request{client: peer}
	if !header.Command.IsLocal() {
		asked.client = addressOf(header.SourceAddr)
	}
	hasKey := false
	for _, field := range fields {
		switch field.Type {
		case health.KeyField:
			hasKey = s.Key != "" && subtle.ConstantTimeCompare(field.Value, []byte(s.Key)) == 1
		case health.AskField:
			asked.asks, asked.onlyAsks = true, bytes.Equal(field.Value, []byte{1})
		}
	}
	if !hasKey && !contains(s.Proxies, peer.Addr()) {
		if header.Command.IsLocal() {
			return request{}, errKeylessCheck
		}
		return request{}, errors.New("its header lacks the cluster's key")
	}
	if !s.mayVisit(asked.client.Addr()) {
		return request{}, fmt.Errorf("its header claims the address %s", asked.client.Addr())
	}

	asked.data = received[len(received)-unread.Len()-reader.Buffered():]
	return asked, nil
}

// errKeylessCheck is the error for HAProxy's own checks, which cannot have the key. They only need the handshake.
var errKeylessCheck = errors.New("its header names no client")

// mayVisit reports whether a visitor can have an address.
func (s *Spec) mayVisit(addr netip.Addr) bool {
	return addr.IsGlobalUnicast() || s.OneMachine() && addr.IsLoopback()
}

// addressOf converts a TCP address. It returns the zero value for any other.
func addressOf(addr net.Addr) netip.AddrPort {
	tcp, isTCP := addr.(*net.TCPAddr)
	if !isTCP {
		return netip.AddrPort{}
	}
	at := tcp.AddrPort()
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

func contains(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(network netip.Prefix) bool { return network.Contains(addr) })
}
