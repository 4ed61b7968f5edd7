package vhost

import (
	"fmt"
	"net/netip"
	"slices"

	"iwx/lib/sys/lists"
)

// lastAddress matches the entry of X-Forwarded-For that the nearest proxy has added. A visitor can write the others.
// Some CDNs append a port.
const lastAddress = `(?:^|[ ,])(?|((?:[0-9]+[.]){3}[0-9]+)(?::[0-9]+)?|[[]?((?:[0-9a-fA-F]*:){2,7}[0-9a-fA-F.]*)(?:](?::[0-9]+)?)?)$`

// BehindCDN is like Forwarded, but also takes the visitor's address and scheme from the headers of a CDN.
//
// Neither web server can change the scheme of a request. The file therefore sets variables, which the sites' virtual
// hosts pass on to their applications.
//
// A balancer is trusted with the scheme only if it is in both lists, since others pass on the visitor's own header.
func (s *Server) BehindCDN(balancers, cdn []netip.Prefix) Change {
	endsTLS := func(p netip.Prefix) bool { return slices.Contains(cdn, p) }
	if s.Syntax == "nginx" {
		balancers = slices.DeleteFunc(slices.Clone(balancers), endsTLS)
		c := s.Forwarded(slices.Concat(balancers, cdn))
		c.Text += fmt.Sprintf(`real_ip_recursive on;
map $http_x_forwarded_for $iwx_last { "~%s" $1; }
geo $iwx_remote { %s}
geo $iwx_last $iwx_hop { %[2]s}
geo $realip_remote_addr $iwx_peer { %[2]s%s}
map $iwx_remote:$iwx_last $iwx_visitor { "~^cdn:." $iwx_last; }
map $iwx_peer:$iwx_hop:$http_x_forwarded_proto $iwx_secure { "~^(?:cdn:[a-z]*|lb:cdn):https(?:, *https)*$" on; }
`, lastAddress, eachNetwork("%s cdn;\n", cdn), eachNetwork("%s lb;\n", balancers))
		return c
	}
	// HAProxy appends the CDN's own address to the header. mod_remoteip skips a private one only for an internal proxy.
	if len(balancers) == 0 {
		balancers = lists.Filter(cdn, func(p netip.Prefix) bool { return p.Addr().IsPrivate() || p.Addr().IsLoopback() })
	}
	// mod_remoteip notes the trusted proxies that a request has passed, but not the internal ones.
	return Change{Domain: forwardedFile, Text: clientsNotice + s.remoteIP() + "RemoteIPHeader X-Forwarded-For\n" +
		eachNetwork("RemoteIPInternalProxy %s\n", balancers) + eachNetwork("RemoteIPTrustedProxy %s\nSetEnvIfExpr \"-R '%[1]s'\" IWX_CDN\n", cdn) +
		eachNetwork(`SetEnvIfExpr "%%{CONN_REMOTE_ADDR} -ipmatch '%s' && req_novary('X-Forwarded-Proto') =~ /^https(, *https)*$/" IWX_SECURE`+"\n",
			lists.Filter(balancers, endsTLS)) +
		`SetEnvIfExpr "-n reqenv('IWX_CDN') && req_novary('X-Forwarded-For') =~ /` + lastAddress + `/" IWX_VISITOR=$1
SetEnvIfExpr "(-n reqenv('IWX_CDN') || -n note('remoteip-proxy-ip-list')) && req_novary('X-Forwarded-Proto') =~ /^https(, *https)*$/" IWX_SECURE
SetEnvIfExpr "-n reqenv('REDIRECT_IWX_SECURE')" IWX_SECURE
`}
}
