package desired_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/lb"
	"iwx/lib/lb/endpoint"
	"iwx/lib/lb/pulse"
	"iwx/lib/lb/relay"
	"iwx/lib/lb/vip"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/conf"
)

// shop returns a cluster of n nodes with the default settings.
func shop(t testing.TB, n int) *desired.Cluster {
	t.Helper()
	config, err := conf.Parse("iwx.toml", nil)
	if err != nil {
		t.Fatal(err)
	}
	c := &desired.Cluster{
		Identity: &cluster.Identity{Role: cluster.RoleManager, ClusterID: "aaaaaaaaaaaaaaaaaaaaaaaaaa", Manager: netip.MustParseAddrPort("192.0.2.10:2480")},
		Config:   config,
		Backup:   &statebackup.Copy{File: "iwx-shop-20261123T000000Z.backup", Size: 1, SHA256: fmt.Sprintf("%064d", 1), Keep: 7},
	}
	for i := range n {
		c.Members = append(c.Members, cluster.Registration{
			ID: fmt.Sprint("n", i), Name: fmt.Sprint("web", i), Membership: cluster.Member,
			Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(11 + i)}),
		})
	}
	return c
}

// policy returns an lb.Policy with a documentation address.
func policy(service string, port uint16, change func(*lb.Policy)) lb.Policy {
	p := lb.Policy{Service: service, VIP: netip.MustParseAddr("192.0.2.80"), Port: port, ServerPort: port}
	if known, err := lb.Lookup(service); err == nil {
		p.Check.Kind = known.Kind
	}
	if change != nil {
		change(&p)
	}
	return p
}

// TestWatch: a node watches the sockets of balanced services, and only of those.
func TestWatch(t *testing.T) {
	c := shop(t, 2)
	vip := netip.MustParseAddr("192.0.2.80")
	c.Balancing = lb.Setup{Engine: "ipvs", Policies: []lb.Policy{
		policy("https", 443, func(p *lb.Policy) { p.Forwarding = lb.NAT }),
		policy("http", 80, nil),
		policy("smtp", 25, func(p *lb.Policy) { p.Only, p.Forwarding = []string{"n1"}, lb.Tunnel }),
		policy("imap", 143, func(p *lb.Policy) { p.ServerPort, p.Forwarding = 10143, lb.Proxy }),
	}}
	want := map[string]pulse.Watch{
		"n0": {Ports: []uint16{80, 443, 10143}, VIPs: []netip.Addr{vip}},
		"n1": {Ports: []uint16{25, 80, 443, 10143}, VIPs: []netip.Addr{vip}},
	}
	documents, err := c.Documents()
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range want {
		if got, err := desired.Watched(documents[id]); err != nil || !slices.Equal(got.Ports, want.Ports) || !slices.Equal(got.VIPs, want.VIPs) {
			t.Errorf("%s: %v, %v; want %v", id, got, err, want)
		}
	}
	c.Balancing.Engine = "haproxy"
	if _, vips := c.Balancing.Watched("n0"); len(vips) > 0 {
		t.Errorf("with haproxy a node is to hold %v", vips)
	}
	if ports, vips := c.Balancing.Watched(lb.ManagerID); len(vips) > 0 || !slices.Equal(ports, []uint16{80, 443, 10080, 10143}) {
		t.Errorf("the manager looks at %v and %v", ports, vips)
	}
	c.Balancing.External = true
	c.Balancing.Engine = "ipvs"
	if documents, err = c.Documents(); err != nil {
		t.Fatal(err)
	}
	if got, err := desired.Watched(documents["n0"]); err != nil || len(got.Ports) == 0 || len(got.VIPs) > 0 {
		t.Errorf("with an external balancer: %v, %v", got, err)
	}
}

// TestEndpoint: with external balancing, every server reports its own services and drains at its
// endpoint; without, none does.
func TestEndpoint(t *testing.T) {
	c := shop(t, 2)
	c.Identity.Address = netip.MustParseAddr("192.0.2.9")
	c.Config.LB.EndpointAllow = "198.51.100.0/24"
	c.Balancing = lb.Setup{Engine: "haproxy", External: true,
		Policies: []lb.Policy{policy("http", 80, nil), policy("imap", 143, func(p *lb.Policy) { p.Only = []string{"n0"} })},
		Drains:   []lb.Drain{{Server: "n0", Service: "imap"}},
	}
	documents, err := c.Documents()
	if err != nil {
		t.Fatal(err)
	}
	own, err := c.Manager()
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		doc  converge.Document
		want string
	}{
		"n0":      {documents["n0"], "192.0.2.11:2481 [192.0.2.9/32 192.0.2.10/32 198.51.100.0/24] http 192.0.2.11:80 false imap 192.0.2.11:143 true"},
		"n1":      {documents["n1"], "192.0.2.12:2481 [192.0.2.9/32 192.0.2.10/32 198.51.100.0/24] http 192.0.2.12:80 false"},
		"manager": {own, "192.0.2.9:2481 [192.0.2.9/32 192.0.2.10/32 198.51.100.0/24] http 192.0.2.9:80 false"},
	} {
		i := slices.IndexFunc(tt.doc.Items, func(item converge.Item) bool { return item.Kind == endpoint.Kind })
		if i < 0 {
			t.Fatalf("%s has no endpoint: %v", name, kinds(tt.doc))
		}
		var spec endpoint.Spec
		if err := tt.doc.Items[i].Decode(&spec); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(spec.Listen, " ", spec.Allow)
		for _, s := range spec.Services {
			got += fmt.Sprint(" ", s.Name, " ", s.Addr, " ", s.Drained)
		}
		if got != tt.want {
			t.Errorf("%s: got  %s\nwant %s", name, got, tt.want)
		}
	}
	c.Balancing.External = false
	if documents, err = c.Documents(); err != nil || slices.Contains(kinds(documents["n0"]), "endpoint http") {
		t.Errorf("%v, %v", kinds(documents["n0"]), err)
	}
}

// TestClients: servers get a relay for the right services, and trust the right proxies.
func TestClients(t *testing.T) {
	const (
		manager = `["192.0.2.9/32","192.0.2.10/32"]`
		trust   = `client-address http {"balancers":` + manager + `}`
		proxies = `client-address http {"balancers":["198.51.100.0/24"]}`
	)
	const others = `,"probe_from":"192.0.2.9","cluster":["192.0.2.9/32","192.0.2.10/32","192.0.2.11/32","192.0.2.12/32"`
	relay := func(port string) string {
		return `relay clients {"addr":"192.0.2.11","ports":[` + port + `],"managers":` + manager + others + `]}`
	}
	web := policy("http", 80, nil)
	moved := policy("http", 80, func(p *lb.Policy) { p.ServerPort = 8080 })
	haproxy := func(policies ...lb.Policy) lb.Setup { return lb.Setup{Engine: "haproxy", Policies: policies} }
	hasProxies := func(c *desired.Cluster) { c.Config.LB.Proxies = "198.51.100.0/24" }
	tests := []struct {
		name   string
		setup  lb.Setup
		want   string
		change func(*desired.Cluster)
	}{
		{"the kernel balances", lb.Setup{Engine: "ipvs", Policies: []lb.Policy{web}}, "", nil},
		{"behind a proxy", lb.Setup{Engine: "ipvs", Policies: []lb.Policy{web}}, proxies, hasProxies},
		{"HAProxy does", haproxy(web), relay("80"), nil},
		{"not these servers", haproxy(policy("http", 80, func(p *lb.Policy) { p.Only = []string{lb.ManagerID} })), "", nil},
		{"another port", haproxy(moved), trust, nil},
		{"and TLS that is passed on", haproxy(moved, policy("tcp", 8443, func(p *lb.Policy) { p.ServerPort = 443 })), "", nil},
		{"somebody's own PROXY port", haproxy(policy("http", 80, func(p *lb.Policy) { p.Check.Proxy = true })), "", nil},
		{"a port without a name", haproxy(policy("tcp", 8080, nil)), "", nil},
		{"HTTPS", haproxy(policy("https", 443, nil)), relay("443"), nil},
		{"turned off", haproxy(web), "", func(c *desired.Cluster) { c.Config.LB.ClientAddress = false }},
		{"somebody else balances", lb.Setup{Engine: "haproxy", External: true, Policies: []lb.Policy{web}}, "", nil},
		{"and is believed", lb.Setup{Engine: "ipvs", External: true, Policies: []lb.Policy{web}},
			`relay clients {"addr":"192.0.2.11","ports":[80],"proxies":["198.51.100.0/24"]` + others + `,"198.51.100.0/24"]}` +
				"\n" + proxies, hasProxies},
		{"a node that is not upgraded yet", haproxy(web), `relay clients {"addr":"192.0.2.11","ports":[80],"managers":` + manager + `}`,
			func(c *desired.Cluster) { c.Members[0].Protocol = cluster.ProtocolRelay }},
	}
	for _, tt := range tests {
		c := shop(t, 2)
		c.Members[0].Protocol = cluster.Protocol
		c.Identity.Address = netip.MustParseAddr("192.0.2.9")
		c.Config.Storage.Enabled = false // TestSharedFiles has the item for that.
		c.Balancing = tt.setup
		if tt.change != nil {
			tt.change(c)
		}
		documents, err := c.Documents()
		if err != nil {
			t.Fatal(err)
		}
		if got := clientsOf(documents["n0"]); got != tt.want {
			t.Errorf("%s: a node has %s", tt.name, got)
		}
	}
}

// TestSitesCannotPoseAsTheBalancer: the relays believe any program that has the address of an external balancer.
func TestSitesCannotPoseAsTheBalancer(t *testing.T) {
	c := shop(t, 1)
	c.Identity.Address = netip.MustParseAddr("192.0.2.9")
	c.Config.LB.Proxies = "192.0.2.9"
	c.Balancing = lb.Setup{Engine: "haproxy", External: true, Policies: []lb.Policy{policy("smtp", 25, nil)}}
	own, err := c.Manager()
	spec := converge.SpecOf[relay.Spec](own.Items, relay.Kind)
	if err != nil || spec.SiteUIDs == "" || !slices.Contains(spec.Servers, c.Members[0].Address) {
		t.Errorf("%+v, %v", spec, err)
	}
}

func clientsOf(doc converge.Document) string {
	var list []string
	for _, item := range doc.Items {
		if item.Kind == siteitem.KindClientAddress || item.Kind == relay.Kind {
			list = append(list, item.String()+" "+string(item.Spec))
		}
	}
	return strings.Join(list, "\n")
}

func kinds(doc converge.Document) (list []string) {
	for _, item := range doc.Items {
		list = append(list, item.String())
	}
	return list
}

// BenchmarkDocuments measures the manager's work each time it reads the state.
func BenchmarkDocuments(b *testing.B) {
	c := shop(b, 200)
	for b.Loop() {
		documents, err := c.Documents()
		if err != nil {
			b.Fatal(err)
		}
		for _, doc := range documents {
			if doc.Check() != nil || doc.Version() == "" {
				b.Fatal(doc)
			}
		}
	}
}

// TestDocuments: each server gets items of the right kinds.
func TestDocuments(t *testing.T) {
	c := shop(t, 2)
	c.Members[1].Membership = cluster.Leaving
	documents, err := c.Documents()
	if err != nil {
		t.Fatal(err)
	}
	node := kinds(documents["n0"])
	if !slices.Contains(node, "mount /srv/iwx") || !slices.Contains(node, "backup daily") || slices.Contains(node, "export /srv/iwx") {
		t.Errorf("a node gets %q", node)
	}
	if doc, is := documents["n1"]; !is || len(doc.Items) > 0 {
		t.Errorf("a node that is leaving gets %q", kinds(doc))
	}
	own, err := c.Manager()
	if err != nil {
		t.Fatal(err)
	}
	if got := kinds(own); !slices.Contains(got, "export /srv/iwx") || slices.Contains(got, "mount /srv/iwx") {
		t.Errorf("the manager gets %q", got)
	}
	for name, doc := range map[string]converge.Document{"node": documents["n0"], "manager": own} {
		if err := doc.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestMirrored: the standby copies what only the manager's disk has. That is the mailboxes, also with an external
// server for the shares.
func TestMirrored(t *testing.T) {
	c := shop(t, 1)
	c.Standby.Node = "n0"
	for _, tt := range []struct{ server, mail, want string }{
		{"", "", "[/srv/iwx]"}, {"", "r1", "[/srv/iwx /srv/iwx-mail]"}, {"192.0.2.5", "r1", "[/srv/iwx-mail]"}, {"192.0.2.5", "", "[]"},
	} {
		c.Config.Storage.Server, c.Mail.Revision = tt.server, tt.mail
		documents, err := c.Documents()
		if err != nil {
			t.Fatal(err)
		}
		if spec := standby.Of(documents["n0"].Items); spec == nil || fmt.Sprint(spec.Shares) != tt.want {
			t.Errorf("%+v: %+v", tt, spec)
		}
	}
}

// TestReporters: the standby and another node report a silent manager.
func TestReporters(t *testing.T) {
	c := shop(t, 4)
	c.Standby.Node = "n3"
	for _, tt := range []struct {
		mail          []string
		witness, want string
	}{{nil, "", "[]"}, {[]string{"ops@example.org"}, "", "[n0 n3]"}, {[]string{"ops@example.org"}, "n2", "[n2 n3]"}} {
		c.Config.Alert.Mail, c.Failover.Witness = tt.mail, tt.witness
		documents, err := c.Documents()
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for id, doc := range documents {
			if spec := alert.Of(doc.Items); slices.Equal(spec.Mail, tt.mail) && tt.mail != nil {
				got = append(got, id)
			}
		}
		slices.Sort(got)
		if fmt.Sprint(got) != tt.want {
			t.Errorf("%q: %q, want %s", tt.mail, got, tt.want)
		}
	}
}

// TestDocumentsBelowARoot: with --root, no item changes the server itself.
func TestDocumentsBelowARoot(t *testing.T) {
	c := shop(t, 1)
	c.Sandboxed = true
	documents, err := c.Documents()
	if err != nil {
		t.Fatal(err)
	}
	own, err := c.Manager()
	if err != nil {
		t.Fatal(err)
	}
	for _, item := range append(documents["n0"].Items, own.Items...) {
		if item.Kind == "mount" || item.Kind == "export" {
			t.Errorf("%s", item)
		}
	}
}

// TestVIPs: each server gets the right virtual addresses, in the right way.
func TestVIPs(t *testing.T) {
	c := shop(t, 2)
	one, two := netip.MustParseAddr("192.0.2.80"), netip.MustParseAddr("2001:db8::80")
	vips := []lb.VIP{{Addr: one}, {Addr: two}}
	onTwo := func(f lb.Forwarding, only ...string) func(*lb.Policy) {
		return func(p *lb.Policy) { p.VIP, p.Forwarding, p.Only = two, f, only }
	}
	const direct, plain, silent = `{"role":"announced","direct":true}`, `{"role":"announced"}`, `{"role":"silent"}`
	tests := []struct {
		name            string
		setup           lb.Setup
		manager, n0, n1 []string
	}{
		{"no policies", lb.Setup{Engine: "ipvs", VIPs: vips}, []string{"192.0.2.80 " + plain, "2001:db8::80 " + plain}, nil, nil},
		{"direct routing", lb.Setup{Engine: "ipvs", VIPs: vips, Policies: []lb.Policy{policy("http", 80, nil), policy("https", 443, nil)}},
			[]string{"192.0.2.80 " + direct, "2001:db8::80 " + plain}, []string{"192.0.2.80 " + silent}, []string{"192.0.2.80 " + silent}},
		{"a tunnel to one", lb.Setup{Engine: "ipvs", VIPs: vips, Policies: []lb.Policy{policy("http", 80, onTwo(lb.Direct)), policy("smtp", 25, onTwo(lb.Tunnel, "n1"))}},
			[]string{"192.0.2.80 " + plain, "2001:db8::80 " + direct}, []string{"2001:db8::80 " + silent}, []string{`2001:db8::80 {"role":"silent","tunnel":true}`}},
		{"by address translation", lb.Setup{Engine: "ipvs", VIPs: vips, Policies: []lb.Policy{policy("http", 80, onTwo(lb.NAT))}},
			[]string{"192.0.2.80 " + plain, `2001:db8::80 {"role":"announced","pass":true}`}, nil, nil},
		{"a proxy", lb.Setup{Engine: "haproxy", VIPs: vips, Policies: []lb.Policy{policy("http", 80, nil)}},
			[]string{"192.0.2.80 " + plain, "2001:db8::80 " + plain}, nil, nil},
		{"somebody else's", lb.Setup{Engine: "ipvs", External: true, VIPs: vips, Policies: []lb.Policy{policy("http", 80, nil)}},
			nil, []string{"192.0.2.80 " + silent}, []string{"192.0.2.80 " + silent}},
	}
	for _, tt := range tests {
		c.Balancing = tt.setup
		own, err := c.Manager()
		if err != nil {
			t.Fatal(err)
		}
		documents, err := c.Documents()
		if err != nil {
			t.Fatal(err)
		}
		if m, n0, n1 := vipsOf(own), vipsOf(documents["n0"]), vipsOf(documents["n1"]); !slices.Equal(m, tt.manager) || !slices.Equal(n0, tt.n0) || !slices.Equal(n1, tt.n1) {
			t.Errorf("%s: the manager %q, the nodes %q, %q", tt.name, m, n0, n1)
		}
	}
	c.Sandboxed = true
	own, err := c.Manager()
	if err != nil || len(vipsOf(own)) > 0 {
		t.Errorf("below a root: %q, %v", vipsOf(own), err)
	}
}

func vipsOf(doc converge.Document) (list []string) {
	for _, item := range doc.Items {
		if item.Kind == vip.Kind {
			list = append(list, item.Name+" "+string(item.Spec))
		}
	}
	return list
}
