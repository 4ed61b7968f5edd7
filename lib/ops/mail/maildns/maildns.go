// Package maildns looks up where the public DNS sends a domain's mail, and finishes the moves that wait for it.
package maildns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/dns"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// Resolver is the part of net.Resolver that finds mail servers.
type Resolver interface {
	LookupMX(ctx context.Context, name string) ([]*net.MX, error)
	LookupIPAddr(ctx context.Context, host string) ([]net.IPAddr, error)
}

// NewResolver returns the server's DNS resolver. With --root, it uses the first name server in etc/resolv.conf
// below that directory.
func NewResolver(server *local.Server) *net.Resolver {
	if !server.Sandboxed() {
		return net.DefaultResolver
	}
	file := filepath.Join(server.Root, "etc/resolv.conf")
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		text, err := atomicfile.ReadText(file)
		if err != nil {
			return nil, err
		}
		fields := strings.Fields(text)
		if len(fields) < 2 || fields[0] != "nameserver" {
			return nil, fault.Errorf("%s lists no name servers", file)
		}
		return (&net.Dialer{}).DialContext(ctx, network, net.JoinHostPort(fields[1], "53"))
	}}
}

// LookUp calls the DNS lookup find for a name, with a time limit. A name without such records gives nil and
// no error.
func LookUp[T any](ctx context.Context, name string, find func(ctx context.Context, name string) ([]T, error)) ([]T, error) {
	limited, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := find(limited, name)
	if missing := (*net.DNSError)(nil); errors.As(err, &missing) && missing.IsNotFound {
		return nil, nil
	}
	return list, err
}

// Addresses returns the IP addresses of a name.
func Addresses(ctx context.Context, r Resolver, name string) (list []netip.Addr, err error) {
	found, err := LookUp(ctx, name+".", r.LookupIPAddr)
	for _, ip := range found {
		addr, _ := netip.AddrFromSlice(ip.IP)
		list = append(list, addr.Unmap())
	}
	return list, err
}

// PreferredMX returns those mail servers of a domain that others try first.
func PreferredMX(ctx context.Context, r Resolver, domain string) (names []string, err error) {
	list, err := LookUp(ctx, domain+".", r.LookupMX) // They are sorted by preference.
	for _, mx := range list {
		name := strings.TrimSuffix(strings.ToLower(mx.Host), ".")
		if mx.Pref == list[0].Pref && name != "" { // An empty name says that the domain accepts no mail (RFC 7505).
			names = append(names, name)
		}
	}
	return names, err
}

// OwnAddresses returns the addresses at which other servers reach the cluster's mail servers.
func OwnAddresses(cluster *dns.Defaults) []netip.Addr {
	own := slices.Clone(cluster.Mail)
	for _, server := range cluster.Servers {
		own = append(own, server.Addrs...)
	}
	return own
}

// HasOwnAddress reports whether one of some addresses is among OwnAddresses.
func HasOwnAddress(addrs []netip.Addr, cluster *dns.Defaults) bool {
	own := OwnAddresses(cluster)
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return slices.Contains(own, a) })
}

// AnyIsCluster reports whether one of some hosts has an address of the cluster.
func AnyIsCluster(ctx context.Context, r Resolver, hosts []string, cluster *dns.Defaults) (bool, error) {
	for _, host := range hosts {
		addrs, err := Addresses(ctx, r, host)
		if err != nil {
			return false, err
		}
		if HasOwnAddress(addrs, cluster) {
			return true, nil
		}
	}
	return false, nil
}
