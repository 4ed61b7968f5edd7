package webconf

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/input"
)

// Bound is a virtual host for a single address. Apache and nginx give all requests to that address and port
// to the virtual hosts that name it. Those for all addresses get none of them.
type Bound struct {
	Host string // an IP address or a name, as written, without brackets
	Port string // "*" for any
	File string
}

// Bound returns the virtual hosts that are bound to a single address at port 80, 443 or any port. Each
// address appears once for each file.
func (s *Served) Bound() (list []Bound) {
	for i := range s.Websites {
		for _, b := range s.Websites[i].blocks {
			for _, listen := range b.listens {
				host, port := splitListen(listen)
				host = strings.Trim(host, "[]")
				if host == "" || host == "*" || host == "_default_" || host == "unix:" || port != "80" && port != "443" && port != "*" {
					continue
				}
				list = append(list, Bound{host, port, b.file})
			}
		}
	}
	return distinct(list, func(b Bound) string { return b.Host + " " + b.Port + " " + b.File })
}

// Shared returns the addresses of Bound at which sites can be served beside the virtual hosts there, sorted.
func (s *Served) Shared() []netip.AddrPort { return s.shared }

// sharedAddresses returns the single addresses, at port 80 or 443, to which virtual hosts are bound and at
// which sites can be served too. It leaves out those where sites would take requests from a virtual host:
// one without a name, or one that Apache has at any port. It also leaves out loopback, which is for status
// pages.
func sharedAddresses(syntax string, blocks []*block) (list []netip.AddrPort) {
	var excluded []netip.AddrPort
	for _, b := range blocks {
		hasName := slices.ContainsFunc(b.names, func(name string) bool { return name != "" && name != "_" })
		for _, listen := range b.listens {
			at := ParseListen(listen)
			switch addr, port := at.Addr(), at.Port(); {
			case !addr.IsValid() || addr.IsUnspecified() || addr == netip.IPv6Loopback() || addr.String() == "127.0.0.1":
			case port == 0 || syntax != "nginx" && !strings.HasSuffix(listen, ":"+strconv.Itoa(int(port))):
				excluded = append(excluded, netip.AddrPortFrom(addr, 80), netip.AddrPortFrom(addr, 443))
			case !hasName && !slices.Contains(b.defaults, listen):
				excluded = append(excluded, at)
			case port == 80 || port == 443 && b.tls:
				list = append(list, at)
			}
		}
	}
	slices.SortFunc(list, netip.AddrPort.Compare)
	return slices.DeleteFunc(slices.Compact(list), func(at netip.AddrPort) bool { return slices.Contains(excluded, at) })
}

// ParseListen reads an address of a virtual host. All addresses are 0.0.0.0, and any port is 0. The result
// is not valid for the name of a host or of a socket.
func ParseListen(listen string) netip.AddrPort {
	host, port := splitListen(listen)
	addr, _ := netip.ParseAddr(strings.Trim(host, "[]"))
	if host == "" || host == "*" || host == "_default_" {
		addr = netip.IPv4Unspecified()
	}
	number, _ := strconv.ParseUint(port, 10, 16)
	return netip.AddrPortFrom(addr, uint16(number))
}

// Address returns an IPv4 address to which the website is bound; it is not valid if there is none.
func (f *Website) Address() netip.Addr {
	for _, b := range f.blocks {
		for _, listen := range b.listens {
			if addr := ParseListen(listen).Addr(); addr.Is4() && !addr.IsUnspecified() {
				return addr
			}
		}
	}
	return netip.Addr{}
}

// Listens reads a configuration of nginx, and returns the addresses at which nginx opens sockets. A socket
// for all addresses also serves the single addresses at its port, so those are left out, unless they have
// socket options of their own.
func Listens(from Source) (list []netip.AddrPort, err error) {
	directives, err := newConfig(from).read(from.File, 0)
	hasOptions := map[netip.AddrPort]bool{} // has every address of a listen directive
	for _, server := range allServers(directives) {
		for _, d := range directivesNamed(server.body, "listen") {
			at := ParseListen(d.firstArg())
			hasOptions[at] = hasOptions[at] || slices.ContainsFunc(d.args, socketOption().MatchString)
		}
	}
	for at, ownSocket := range hasOptions {
		if _, hasWildcard := hasOptions[WildcardAddr(at)]; at.IsValid() && (ownSocket || !hasWildcard || at == WildcardAddr(at)) {
			list = append(list, at)
		}
	}
	return list, err
}

// socketOption matches the parameters of listen that imply bind.
var socketOption = input.Pattern(`^(bind|reuseport|deferred|(backlog|fastopen|so_keepalive|rcvbuf|sndbuf|ipv6only)=.*)$`)

// WildcardAddr returns the same port at all addresses of the same family.
func WildcardAddr(at netip.AddrPort) netip.AddrPort {
	if at.Addr().Is4() {
		return netip.AddrPortFrom(netip.IPv4Unspecified(), at.Port())
	}
	return netip.AddrPortFrom(netip.IPv6Unspecified(), at.Port())
}
