package balancer

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/dns"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/host"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestManagerIsAMember: the manager needs its profile and its mounts like a node, but not those
// shares that it exports itself.
func TestManagerIsAMember(t *testing.T) {
	export := converge.Result{Kind: storage.KindExport, Name: "/srv/iwx", State: converge.StateFailed, Error: "nfs-server is not installed"}
	mount := converge.Result{Kind: storage.KindMount, Name: "/srv/iwx", State: converge.StateFailed, Error: "no such host"}
	mounted, hung := mount, []converge.MountHealth{{Path: "/srv/iwx", State: converge.MountHung}}
	mounted.State, mounted.Error = converge.StateOK, ""
	elsewhere := mounted
	elsewhere.Digest = "000000000000"
	outside := conf.Default()
	outside.Storage.Server = "nas.example"
	for _, tt := range []struct {
		name           string
		config         conf.Config
		reported       []converge.Result
		mounts         []converge.MountHealth
		unready, unfit string
	}{
		{name: "it exports", config: conf.Default()},
		{name: "it exports, and that fails", config: conf.Default(), reported: []converge.Result{export}},
		{name: "it has mounted", config: outside, reported: []converge.Result{mounted}},
		{name: "it has not looked yet", config: outside, unready: "its profile is not applied: mount /srv/iwx is pending"},
		{name: "it has mounted something else", config: outside, reported: []converge.Result{elsewhere}, unready: "its profile is not applied: mount /srv/iwx is pending"},
		{name: "it cannot mount", config: outside, reported: []converge.Result{mount}, unready: "its profile is not applied: mount /srv/iwx: no such host"},
		{name: "its mount hangs", config: outside, reported: []converge.Result{mounted}, mounts: hung, unfit: "/srv/iwx is hung"},
	} {
		s := newManager(t)
		s.Config, s.Root = tt.config, "" // below a root, nothing is mounted
		must(t, s.Store.Profile().Receive(t.Context(), converge.Document{}.Revision()))
		must(t, s.Store.Profile().Report(t.Context(), converge.Status{Items: tt.reported}))
		got, err := Servers(t.Context(), s, tt.mounts)
		if err != nil || len(got) != 1 || got[0].Unready != tt.unready || got[0].Unfit != tt.unfit || !got[0].Manager || got[0].ID != lb.ManagerID || got[0].Name != "mgr" {
			t.Errorf("%s: %+v, %v", tt.name, got, err)
		}
	}
}

// TestManagerWithoutNeeds: without items in its profile, the manager may take traffic.
func TestManagerWithoutNeeds(t *testing.T) {
	if got, err := Servers(t.Context(), newManager(t), nil); err != nil || len(got) != 1 || got[0].Unready != "" || got[0].Unfit != "" {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestPromotedManagerIsListedOnce: the node that the manager used to be is not a second server at its address.
func TestPromotedManagerIsListedOnce(t *testing.T) {
	s := newManager(t)
	joinNodes(t, s, 2)
	nodes, err := s.Store.Members(t.Context())
	must(t, err)
	s.Identity.Name, s.Identity.Address = nodes[0].Name, nodes[0].Address
	if got, err := Servers(t.Context(), s, nil); err != nil || len(got) != 2 || !got[0].Manager || got[1].ID != nodes[1].ID {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestNewNodeWaitsForItsBaseline: a node gets no traffic before it has replayed the baseline, which
// includes the sites, even if everything else is ready.
func TestNewNodeWaitsForItsBaseline(t *testing.T) {
	ctx := t.Context()
	s := newManager(t)
	baseline := state.Draft{Kind: queue.KindCommand, Targets: queue.Targets{Scope: queue.ScopeBaseline}, Body: []byte("{}")}
	others := state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("{}")}
	if _, err := s.Store.Append(ctx, baseline, others, baseline, others); err != nil {
		t.Fatal(err)
	}
	joinNodes(t, s, 1)
	for done, want := range []string{
		"it is new and has replayed 0 of 2 baseline entries", "it is new and has replayed 1 of 2 baseline entries",
		"it is new and has replayed 1 of 2 baseline entries", "", "",
	} {
		applies(t, s, uint64(done))
		if got, err := Servers(ctx, s, nil); err != nil || len(got) != 2 || got[1].Unready != want {
			t.Errorf("done with %d: %+v, %v, want %q", done, got, err, want)
		}
	}
}

// The balancer passes the clients of ManageSieve on to a relay.
func TestManageSieveIsProxied(t *testing.T) {
	ctx, vip := t.Context(), netip.MustParseAddr("192.0.2.100")
	s := newManager(t)
	joinNodes(t, s, 2)
	must(t, s.Store.ChangeBalancing(ctx, func(lb.Setup) (lb.Setup, error) {
		return lb.Setup{Engine: "haproxy", VIPs: []lb.VIP{{Addr: vip}}, Policies: []lb.Policy{{Service: "tcp", VIP: vip, Port: 4190, ServerPort: 4190, Forwarding: lb.Proxy}}}, nil
	}))
	applies(t, s, 0)
	servers, err := Servers(ctx, s, nil)
	must(t, err)
	for _, server := range servers {
		if !slices.Contains(server.Relay.Ports, 4190) {
			t.Errorf("%s has a relay for %v", server.Name, server.Relay.Ports)
		}
	}
}

// newManager returns a manager below a root of its own whose BIND serves zones.
func newManager(t testing.TB) *local.Server {
	t.Helper()
	paths := host.At(t.TempDir())
	for _, dir := range []string{paths.Lib, paths.Templates, paths.Backups} {
		must(t, os.MkdirAll(dir, 0o700))
	}
	store, err := state.Create(t.Context(), paths.State)
	must(t, err)
	t.Cleanup(func() { store.Close() })
	id := &cluster.Identity{
		Role: cluster.RoleManager, ClusterID: "00c1", ClusterName: "demo", NodeID: "m", Name: "mgr",
		Manager: netip.MustParseAddrPort("192.0.2.10:2480"), Address: netip.MustParseAddr("192.0.2.9"),
	}
	must(t, store.SetIdentity(t.Context(), id))
	s := &local.Server{Paths: paths, Store: store, Identity: id, Config: conf.Default()}
	s.Config.DNS.Provider = "bind"
	s.Config.Backup.Keep = 7
	return s
}

// joinNodes has nodes join: web0, web1, …
func joinNodes(t testing.TB, s *local.Server, n int) {
	t.Helper()
	for i := range n {
		id, name := fmt.Sprint("n", i), fmt.Sprint("web", i)
		token := &cluster.Token{ID: "t-" + id, Name: name, Hash: []byte{1}, From: cluster.FromNow, CreatedAt: time.Now(), ExpiresAt: time.Now().Add(time.Hour)}
		must(t, s.Store.AddToken(t.Context(), token))
		must(t, s.Store.Admit(t.Context(), token.ID, func(token *cluster.Token, _ []cluster.Node, head uint64) (*cluster.Admitted, error) {
			token.UsedAt, token.NodeID = time.Now(), id
			return &cluster.Admitted{Node: cluster.Node{ID: id, Name: name, Membership: cluster.Member, MachineID: name, Start: head + 1, JoinedAt: time.Now(),
				Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(11 + i)})}}, nil
		}))
	}
}

// addSites adds a site for each domain.
func addSites(t testing.TB, s *local.Server, domains ...string) {
	t.Helper()
	specs := make([]site.Spec, len(domains))
	last, err := s.Store.LastUID(t.Context())
	must(t, err)
	for i, domain := range domains {
		last++
		user := fmt.Sprint("u", last)
		specs[i] = site.Spec{VHost: "server { }", Site: site.Site{Domain: domain, Aliases: []string{"www." + domain}, Account: site.Account{User: user, UID: 20000 + last, Home: "/srv/iwx/home/" + user}}}
	}
	_, err = s.Store.ChangeSites(t.Context(), &state.SiteChange{Specs: specs, LastUID: last, WebServer: "nginx"})
	must(t, err)
}

// applies has the manager and all nodes report that they have applied their profiles and replayed
// the entry.
func applies(t testing.TB, s *local.Server, done uint64) {
	t.Helper()
	known, err := desired.Load(t.Context(), s)
	must(t, err)
	all := func(doc converge.Document) converge.Status {
		status := converge.Status{Desired: doc.Version(), LastApplied: doc.Version()}
		for _, item := range doc.Items {
			status.Items = append(status.Items, converge.Result{Kind: item.Kind, Name: item.Name, Digest: item.Digest(), State: converge.StateOK, Since: 1})
		}
		return status
	}
	own, err := known.Manager()
	must(t, err)
	must(t, s.Store.Profile().Receive(t.Context(), own.Revision()))
	must(t, s.Store.Profile().Report(t.Context(), all(own)))
	documents, err := known.Documents()
	must(t, err)
	for id, doc := range documents {
		status := all(doc)
		must(t, s.Store.SaveReport(t.Context(), id, time.Now(), cluster.Status{State: cluster.StateCurrent, Done: done, Profile: &status}, nil))
	}
}

func putZone(t testing.TB, s *local.Server, name, data string) {
	t.Helper()
	must(t, s.Store.PutZone(t.Context(), &dns.Zone{Name: name, Sets: []dns.Set{{Name: "host", Type: "A", TTL: 300, Data: []string{data}}}}))
}

// TestChangesDelayNoServer: a change that clients do not notice, such as an edited zone, does not
// delay the addition of a server. Others do.
func TestChangesDelayNoServer(t *testing.T) {
	s := newManager(t)
	joinNodes(t, s, 2)
	addSites(t, s, "a.example", "b.example")
	must(t, s.Store.ChangeBalancing(t.Context(), func(setup lb.Setup) (lb.Setup, error) {
		setup.Engine, setup.VIPs = "haproxy", []lb.VIP{{Addr: netip.MustParseAddr("192.0.2.80"), AddedAt: time.Now()}}
		setup.Policies = []lb.Policy{lb.NewPolicy(lb.Service{Name: "http", Port: 80}, netip.MustParseAddr("192.0.2.80")).WithDefaults()}
		return setup, nil
	}))
	applies(t, s, 0)
	excluded := func() (list []string) {
		t.Helper()
		servers, err := Servers(t.Context(), s, nil)
		if err != nil || len(servers) != 3 {
			t.Fatalf("%+v, %v", servers, err)
		}
		for _, server := range servers {
			if server.Unready != "" {
				list = append(list, server.Name+": "+server.Unready)
			}
		}
		return list
	}
	if list := excluded(); list != nil {
		t.Fatalf("all is applied: %q", list)
	}
	for _, step := range []struct {
		name   string
		change func()
	}{
		{"a zone is edited", func() { putZone(t, s, "a.example", "192.0.2.99") }},
		{"and again", func() { putZone(t, s, "a.example", "192.0.2.98") }},
		{"a zone is adopted", func() { must(t, s.Store.AdoptZone(t.Context(), "c.example")) }},
		{"a site is added", func() { addSites(t, s, "d.example") }},
		{"the zones have another template", func() {
			must(t, os.WriteFile(filepath.Join(s.Templates, "default.zone"), []byte("x TXT y\n"), 0o600))
		}},
		{"a zone is not valid", func() { s.Config.DNS.Nameservers = "ns1.a.example" }},
		{"a backup is made", func() {
			must(t, os.WriteFile(filepath.Join(s.Backups, "b"), []byte("x"), 0o600))
			must(t, s.Store.SetBackup(t.Context(), state.Backup{Name: "b", Size: 1, SHA256: "00"}))
		}},
		{"DNS is left alone", func() { s.Config.DNS.Provider = "none" }},
	} {
		before := versions(t, s)
		step.change()
		if versions(t, s) == before {
			t.Errorf("%s: the profiles are the same", step.name)
		}
		if list := excluded(); list != nil {
			t.Errorf("%s: excluded are %q", step.name, list)
		}
	}
	must(t, s.Store.ChangeBalancing(t.Context(), func(setup lb.Setup) (lb.Setup, error) {
		setup.Policies[0].ServerPort = 8080
		return setup, nil
	}))
	if list := excluded(); len(list) != 2 || list[0] != "web0: its profile is not applied: watch services is pending" {
		t.Errorf("another port is balanced: excluded are %q", list)
	}

	// A restored manager may not know which items they have applied.
	_, err := s.Store.RaiseEpoch(t.Context(), 0, "restored", 1)
	must(t, err)
	if list := excluded(); list != nil {
		t.Errorf("after a restore: excluded are %q", list)
	}
	// An item that a node reports as failed keeps it out in that case too.
	nodes, err := s.Store.Statuses(t.Context())
	must(t, err)
	status := nodes[0].Status
	at := slices.IndexFunc(status.Profile.Items, func(r converge.Result) bool { return r.Name == "services" })
	status.Profile.Items[at].State, status.Profile.Items[at].Error = converge.StateFailed, "no sockets"
	must(t, s.Store.SaveReport(t.Context(), nodes[0].ID, time.Now(), status, nil))
	if list := excluded(); len(list) != 1 || list[0] != "web0: its profile is not applied: watch services: no sockets" {
		t.Errorf("after a failure: excluded are %q", list)
	}
}

// versions returns the versions of the profiles of the manager and of a node.
func versions(t testing.TB, s *local.Server) [2]string {
	t.Helper()
	known, err := desired.Load(t.Context(), s)
	must(t, err)
	own, err := known.Manager()
	must(t, err)
	documents, err := known.Documents()
	must(t, err)
	return [2]string{own.Version(), documents["n0"].Version()}
}

// BenchmarkServers measures the daemon's work at every commit, in a cluster with many sites and
// zones.
func BenchmarkServers(b *testing.B) {
	s := newManager(b)
	joinNodes(b, s, 8)
	domains := make([]string, 1000)
	for i := range domains {
		domains[i] = fmt.Sprintf("site%d.example", i)
	}
	addSites(b, s, domains...)
	for _, domain := range domains[:200] {
		putZone(b, s, domain, "192.0.2.99")
	}
	must(b, s.Store.ChangeBalancing(b.Context(), func(setup lb.Setup) (lb.Setup, error) {
		vip := netip.MustParseAddr("192.0.2.80")
		setup.Engine, setup.VIPs = "haproxy", []lb.VIP{{Addr: vip, AddedAt: time.Now()}}
		for _, service := range []lb.Service{{Name: "http", Port: 80}, {Name: "https", Port: 443}, {Name: "smtp", Port: 25}, {Name: "imap", Port: 143}} {
			setup.Policies = append(setup.Policies, lb.NewPolicy(service, vip).WithDefaults())
		}
		return setup, nil
	}))
	applies(b, s, 0)
	for b.Loop() {
		servers, err := Servers(b.Context(), s, nil)
		if err != nil || len(servers) != 9 || servers[1].Unready != "" {
			b.Fatal(servers, err)
		}
	}
}

// TestAfterTakeover: what a node reported to the former manager says nothing about its mount.
func TestAfterTakeover(t *testing.T) {
	ctx := t.Context()
	s := newManager(t)
	joinNodes(t, s, 1)
	applies(t, s, 0)
	nodes, err := s.Store.Statuses(ctx)
	must(t, err)
	nodes[0].Status.Mounts = []converge.MountHealth{{Path: "/srv/iwx", State: converge.MountOK}}
	must(t, s.Store.SaveReport(ctx, nodes[0].ID, time.Now(), nodes[0].Status, nil))
	if got, err := Servers(ctx, s, nil); err != nil || got[1].Unready != "" {
		t.Errorf("before: %+v, %v", got, err)
	}
	epoch, err := s.Store.RaiseEpoch(ctx, 0, "promoted", 1)
	must(t, err)
	unchecked := func() bool {
		got, err := Servers(ctx, s, nil)
		must(t, err)
		return strings.HasPrefix(got[1].Unready, "it has not reported its mounts since")
	}
	if !unchecked() {
		t.Error("ready before it has connected")
	}
	_, err = s.Store.SaveSyncState(ctx, nodes[0].ID, cluster.SyncState{})
	must(t, err)
	for _, checked := range []uint64{epoch - 1, epoch, 0} { // an earlier version sends none
		nodes[0].Status.MountsEpoch = checked
		must(t, s.Store.SaveReport(ctx, nodes[0].ID, time.Now(), nodes[0].Status, nil))
		if got := unchecked(); got != (checked == epoch-1) {
			t.Errorf("checked in epoch %d of %d: unready is %v", checked, epoch, got)
		}
	}
}
