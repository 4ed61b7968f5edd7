package local

import (
	"net"
	"net/netip"

	"iwx/lib/sys/host"
)

// MetricsUnit runs iwx-metrics(8).
const MetricsUnit = "iwx-metrics.service"

// MetricsAddresses returns metrics.listen, and the address at which any manager answers, which is that port of the
// quorum IP. If metrics.listen keeps the metrics on this machine, both are the same. Both are zero if it is unset, or
// a name that cannot be resolved.
func (s *Server) MetricsAddresses() (configured, lasting netip.AddrPort) {
	resolved, err := net.ResolveTCPAddr("tcp", s.Config.Metrics.Listen)
	if err != nil || resolved.IP == nil {
		return netip.AddrPort{}, netip.AddrPort{}
	}
	configured = netip.AddrPortFrom(resolved.AddrPort().Addr().Unmap(), resolved.AddrPort().Port())
	isServer := s.Sandboxed() && configured.Addr().Is4() && configured.Addr() != netip.AddrFrom4([4]byte{127, 0, 0, 1})
	if configured.Addr().IsLoopback() && !isServer {
		return configured, configured
	}
	return configured, netip.AddrPortFrom(s.Identity.Manager.Addr(), configured.Port())
}

// RelaysMetrics reports whether Prometheus may still look for the metrics on this server when it is not the manager.
func (s *Server) RelaysMetrics() bool {
	configured, lasting := s.MetricsAddresses()
	switch {
	case configured == lasting:
		return false
	case configured.Addr().IsUnspecified(), configured.Addr() == s.Identity.Address:
		return true
	}
	return !s.Sandboxed() && !host.LacksAddress(configured.Addr())
}
