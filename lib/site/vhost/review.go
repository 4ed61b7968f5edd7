package vhost

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Front describes the proxy in front of a server.
type Front struct {
	Name      string         // for messages: "the manager"
	Balancers []netip.Prefix // its addresses
	Server    netip.Addr     // the address to which it connects
	HTTP      bool           // it forwards HTTP, and the server has the file of Forwarded
	HTTPFails bool           // it forwards HTTP, but the file of Forwarded could not be installed
	HTTPS     netip.AddrPort // where it wants to forward HTTPS with the PROXY protocol; zero if it does not
}

// The states of a site.BlockFault, besides that of visitors who appear as the proxy.
const (
	stateUnchecked = "cannot be checked"
	stateConflict  = "conflicts with iwx"
	stateWrongHost = "visitors reach the wrong one"
	stateWrongPort = "sees the wrong port"
)

// Review is the result of comparing what visitors get through a proxy with what they get directly.
type Review struct {
	Faults   []site.BlockFault
	Rejected bool     // the server rejects its configuration
	Sources  []string // Unless Rejected is set, only a change of these files and directories can change the result.
}

// Review finds the virtual hosts that behave differently behind a proxy. It changes nothing. If IsChanging is true
// before or afterwards, the result may describe files that the server never loads.
func (s *Server) Review(ctx context.Context, front Front) Review {
	l, err := s.readLayout(ctx, front.HTTPS)
	rejection := err
	if s.Syntax == "nginx" { // Apache has tested its configuration for the layout.
		rejection = cmp.Or(s.TestConfig(ctx), err)
	}
	r := &reviewer{Server: s, layout: l, front: front}
	if rejection != nil {
		r.addRejection(rejection)
	}
	// The blocks may explain a rejection: for one without a certificate, nginx names only the file that it includes.
	if err == nil {
		r.reviewHeaders()
	}
	if err == nil && front.HTTP {
		r.reviewHTTP()
	}
	if err == nil && front.HTTPS.IsValid() {
		r.reviewHTTPS()
	}
	return Review{Faults: r.faults, Rejected: rejection != nil, Sources: l.sources}
}

// IsChanging reports whether a Put is running, or was killed.
func (s *Server) IsChanging() bool { return atomicfile.Exists(s.undo) }

// reviewer collects the faults of a Review.
type reviewer struct {
	*Server
	layout *layout
	front  Front
	faults []site.BlockFault
}

func (r *reviewer) add(h *webconf.VirtualHost, state, detail, change string) {
	r.faults = append(r.faults, site.BlockFault{Block: blockName(h), State: state, Detail: detail, Change: change})
}

// addRejection adds the fault of a configuration that the server rejects, or that iwx cannot read.
func (r *reviewer) addRejection(err error) {
	r.faults = append(r.faults, site.BlockFault{
		Block:  "configuration of " + r.Name,
		State:  stateUnchecked,
		Detail: strings.Join(strings.Fields(fault.Message(err)), " "),
		Change: "correct it, and reload " + r.Name,
	})
}

// addHidden adds the fault that the visitors of a block have the proxy's address.
func (r *reviewer) addHidden(block, scheme, why, change string) {
	hidden := site.BlockFault{
		Block:  block,
		State:  fmt.Sprintf("%s visitors appear as %s", scheme, r.front.Name),
		Detail: why + "; " + site.AdmitsVisitors(r.front.Name),
		Change: change,
	}
	r.faults = lists.AppendNew(r.faults, hidden)
}

// reviewHeaders finds the real_ip_header directives that keep nginx from accepting iwx's: it allows only one in a block.
func (r *reviewer) reviewHeaders() {
	for _, h := range r.layout.hosts {
		needsListen := r.front.HTTPS.IsValid() && listensOn(h, 443) &&
			(h.Includes(r.File(proxiedFile)) || stopsProxied(h, r.front.HTTPS.Port()))
		for _, header := range h.Headers {
			block, conflicts := blockName(h), needsListen
			if header.Inherited {
				block, conflicts = "configuration of "+r.Name, r.front.HTTPFails
			}
			if !conflicts || header.File == r.File(forwardedFile) || header.File == r.File(proxiedFile) {
				continue
			}
			r.faults = lists.AppendNew(r.faults, site.BlockFault{
				Block:  block,
				State:  stateConflict,
				Detail: "nginx does not accept iwx's real_ip_header next to " + header.Text,
				Change: removeHeader(header),
			})
		}
	}
}

// removeHeader returns the change for a directive that names another source of the client's address.
func removeHeader(header webconf.Setting) string {
	return "remove " + header.Text + "; for a CDN, set lb.cdn instead"
}

// reviewHTTP checks that each virtual host at port 80 takes the client's address from X-Forwarded-For.
func (r *reviewer) reviewHTTP() {
	isListenFile := func(s webconf.Setting) bool {
		return s.File == r.File(proxiedFile) || s.File == r.File(passthroughFile)
	}
	for _, h := range r.layout.serving(r.front.Server, 80) {
		if h.File == "" { // Only Apache has read it.
			continue
		}
		readsHeader, trusts := h.Header.Is("X-Forwarded-For"), r.trustsBalancers(h)
		includesListen := isListenFile(h.Header) || slices.ContainsFunc(h.Trusted, isListenFile)
		switch {
		case readsHeader && trusts:
		case includesListen && listensOn(h, 443):
			r.addHidden(blockName(h), "HTTP", "it is one block for the ports 80 and 443",
				"give port 80 a block of its own, without the include of iwx's .listen files")
		case includesListen:
			r.addHidden(blockName(h), "HTTP", "it includes iwx's settings for HTTPS", "remove the include of iwx's .listen files")
		case !readsHeader && h.Header.Text != "":
			r.addOtherHeader(h)
		case !trusts:
			r.addHidden(blockName(h), "HTTP", "its own list of proxies replaces that of iwx", "add this: "+r.trustLines())
		}
	}
}

// addOtherHeader adds the fault of a virtual host that looks for the client's address in another header. A directive
// that many virtual hosts inherit is one fault.
func (r *reviewer) addOtherHeader(h *webconf.VirtualHost) {
	block := blockName(h)
	if h.Header.Inherited {
		block = "configuration of " + r.Name
	}
	r.addHidden(block, "HTTP", "it ignores X-Forwarded-For", removeHeader(h.Header))
}

// trustsBalancers reports whether a virtual host accepts a client's address from all balancers. A host name or a file
// in its list may stand for any of them.
func (r *reviewer) trustsBalancers(h *webconf.VirtualHost) bool {
	var trusted []netip.Prefix
	for _, setting := range h.Trusted {
		for _, arg := range setting.Args {
			network, err := netip.ParsePrefix(arg)
			if addr, notAddr := netip.ParseAddr(arg); notAddr == nil {
				network, err = addr.Prefix(addr.BitLen())
			}
			if err != nil {
				return true
			}
			trusted = append(trusted, network)
		}
	}
	for _, balancer := range r.front.Balancers {
		covers := func(network netip.Prefix) bool {
			return network.Bits() <= balancer.Bits() && network.Contains(balancer.Addr())
		}
		if !slices.ContainsFunc(trusted, covers) {
			return false
		}
	}
	return true
}

// trustLines returns the directives with which a virtual host trusts the balancers.
func (r *reviewer) trustLines() string {
	if r.Syntax == "nginx" {
		return strings.TrimSpace(eachNetwork("set_real_ip_from %s; ", r.front.Balancers))
	}
	return "RemoteIPInternalProxy " + strings.Join(Addresses(r.front.Balancers), " ")
}

// reviewHTTPS checks that the port for the PROXY protocol has the virtual hosts of port 443, and that they behave alike.
func (r *reviewer) reviewHTTPS() {
	at := r.front.HTTPS
	for _, h := range r.missingAt(r.layout, at) {
		if stopsProxied(h, at.Port()) {
			detail := "so no virtual host here can use the PROXY protocol"
			if r.believesHeader(h) {
				detail += ", and its HTTPS visitors " + site.ChooseAddress
			}
			r.add(h, fmt.Sprintf("lacks port %d", at.Port()), detail, r.addPortHint(at.Port()))
			continue
		}
		r.add(h, stateWrongHost, fmt.Sprintf("it does not listen on %s, so another one answers its HTTPS visitors", at), r.addPortHint(at.Port()))
	}

	var proper []*webconf.VirtualHost
	for _, h := range r.layout.serving(at.Addr(), at.Port()) {
		switch {
		case isIn(h, r.File(proxiedFile)): // It only turns the protocol on.
		case !listensOn(h, 443):
			r.addStray(h)
		default:
			proper = append(proper, h)
		}
	}
	if !r.HasProxied() {
		return
	}
	r.reviewDefault(proper)
	if r.Syntax == "nginx" {
		for _, h := range proper {
			r.reviewNginxTLS(h)
		}
	}
}

// believesHeader reports whether a virtual host takes the client's address from X-Forwarded-For if the proxy connects.
func (r *reviewer) believesHeader(h *webconf.VirtualHost) bool {
	return h.Header.Is("X-Forwarded-For") && r.trustsBalancers(h)
}

// addStray adds the fault of a virtual host that is at the port for the PROXY protocol, but not at port 443.
func (r *reviewer) addStray(h *webconf.VirtualHost) {
	port := r.front.HTTPS.Port()
	change := fmt.Sprintf("remove port %d from it", port)
	if h.Includes(r.File(proxiedFile)) {
		change = "remove the include of iwx's .listen files"
	}
	r.add(h, stateWrongHost, fmt.Sprintf("it gets HTTPS visitors on port %d, but none on port 443", port), change)
}

// reviewDefault checks that requests for unknown names get the same virtual host at both ports. proper has those at
// the port for the PROXY protocol.
func (r *reviewer) reviewDefault(proper []*webconf.VirtualHost) {
	direct := r.layout.serving(r.front.HTTPS.Addr(), 443)
	if len(direct) == 0 || !slices.Contains(proper, direct[0]) || proper[0] == direct[0] {
		return
	}
	detail := fmt.Sprintf("it is the default on port 443, but %s is the default on port %d", blockName(proper[0]), r.front.HTTPS.Port())
	change := fmt.Sprintf("move it before all other virtual hosts, for example to %s/00-default.conf", r.belowRoot(r.sites))
	r.add(direct[0], stateWrongHost, detail, change)
}

// reviewNginxTLS checks a server block that is at both ports.
func (r *reviewer) reviewNginxTLS(h *webconf.VirtualHost) {
	port := r.front.HTTPS.Port()
	if !h.Header.Is("proxy_protocol") || !r.trustsBalancers(h) {
		r.addHidden(blockName(h), "HTTPS", "it ignores the PROXY protocol",
			fmt.Sprintf("replace its listen directive for port %d with this: include conf.d/iwx-*.listen;", port))
	}
	if r.ours()(h.File) && !r.isSiteFile(h.File) { // These never redirect.
		return
	}
	if h.AbsoluteRedirect && h.PortInRedirect {
		r.add(h, stateWrongPort, fmt.Sprintf("its redirects, such as that from /dir to /dir/, lead to port %d", port),
			"add this to the server block: absolute_redirect off;")
		return
	}
	r.reviewPortUse(h)
}

// reviewPortUse adds the fault of a server block that depends on $server_port. A directive that blocks can share, as in
// fastcgi_params, is one fault. It may serve port 80 too, so the change cannot be the number 443.
func (r *reviewer) reviewPortUse(h *webconf.VirtualHost) {
	use, port := h.PortUse, r.front.HTTPS.Port()
	if use.Text == "" || use.Inherited && r.ours()(h.File) {
		return
	}
	block := blockName(h)
	if use.Inherited || use.File != h.File {
		block = "configuration of " + r.Name
	}
	r.faults = lists.AppendNew(r.faults, site.BlockFault{
		Block:  block,
		State:  stateWrongPort,
		Detail: fmt.Sprintf("$server_port is %d behind the balancer", port),
		Change: fmt.Sprintf("replace each $server_port with $public_port in %s, and add this to the http block: "+
			"map $server_port $public_port { %d 443; default $server_port; }", use.Text, port),
	})
}
