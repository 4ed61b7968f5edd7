package bind

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
)

// atOnce limits the wait for a change that servers are notified of, which takes a
// fraction of a second. It is shorter than BIND's own refresh.
func atOnce() time.Duration { return testenv.Limit(20 * time.Second) }

// catchUp limits the wait for BIND's own refresh: at start it checks the catalog
// after a random part of its retry, half a minute at most.
func catchUp() time.Duration { return testenv.Limit(5 * time.Minute) }

// TestCluster: zones are added, changed and removed on the nodes at once; a node that was off
// catches up; nodes join and leave.
func TestCluster(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.follow(t, c.web1, c.web2)
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	both := func(name, want string) {
		t.Helper()
		for _, n := range []*named{c.web1, c.web2} {
			t.Logf("%s is %q at %s after %s", name, want, n.Address, n.comes(name, want, atOnce()).Round(time.Millisecond))
		}
	}
	c.manager.comes("www.a.example", "192.0.2.80", atOnce())
	c.web1.comes("www.a.example", "192.0.2.80", catchUp()) // they may have asked before there was a primary
	c.web2.comes("www.a.example", "192.0.2.80", catchUp())

	c.serve(t, zoneOf("a.example", "192.0.2.81"), zoneOf("b.example", "192.0.2.80"))
	both("www.b.example", "192.0.2.80")
	both("www.a.example", "192.0.2.81")
	c.serve(t, zoneOf("b.example", "192.0.2.80"))
	both("www.a.example", "")

	c.web1.stop()
	c.serve(t, zoneOf("b.example", "192.0.2.82"), zoneOf("c.example", "192.0.2.80"))
	c.web2.comes("www.b.example", "192.0.2.82", atOnce())
	c.web1.start()
	lagging, err := c.web1.Behind(t.Context(), c.of(c.web1))
	changed := []string{Catalog, "b.example", "c.example"} // BIND may have refreshed one of them by itself
	if err != nil || len(lagging) == 0 || slices.ContainsFunc(lagging, func(zone string) bool { return !slices.Contains(changed, zone) }) {
		t.Fatalf("web1 is behind with %q, %v", lagging, err)
	}
	if err := c.web1.Refresh(t.Context(), lagging); err != nil {
		t.Fatal(err)
	}
	both("www.c.example", "192.0.2.80")
	both("www.b.example", "192.0.2.82")
	if lagging, err := c.web1.Behind(t.Context(), c.of(c.web1)); err != nil || len(lagging) > 0 {
		t.Fatalf("web1 is still behind with %q, %v", lagging, err)
	}

	// A node that leaves serves no zones of iwx; a new one serves them from its first minute on.
	if err := c.web2.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.web2.comes("www.c.example", "", atOnce())
	web3 := newNamed(t, 4, "")
	c.primary.Secondaries[1] = web3.peer("web3.iwx")
	c.serve(t, c.primary.Zones...)
	c.follow(t, web3)
	t.Logf("a new node has all zones after %s", web3.comes("www.c.example", "192.0.2.80", atOnce()).Round(time.Millisecond))
	c.serve(t, append(c.primary.Zones, zoneOf("d.example", "192.0.2.80"))...)
	web3.comes("www.d.example", "192.0.2.80", atOnce())
}

// TestCatalogIsTransferredOncePerSerial: a node that keeps checking does not fill the manager's log, and learns of a new zone.
func TestCatalogIsTransferredOncePerSerial(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	var zones []Zone
	var names []string
	for _, name := range []string{"a.example", "b.example"} {
		zones, names = append(zones, zoneOf(name, "192.0.2.80")), append(names, name)
		c.serve(t, zones...)
		manager, err := c.web1.upstream(t.Context(), c.of(c.web1))
		if manager == nil {
			t.Fatalf("the manager does not answer: %v", err)
		}
		defer manager.Close()
		for range 3 {
			members, err := c.web1.catalogMembers(t.Context(), manager)
			slices.Sort(members)
			if err != nil || !slices.Equal(members, names) {
				t.Fatalf("the catalog has %q, want %q: %v", members, names, err)
			}
		}
		if n := strings.Count(c.manager.log(), "AXFR started"); n != len(zones) {
			t.Errorf("%d transfers of %d versions:\n%s", n, len(zones), c.manager.log())
		}
	}
}

// TestEarly: a node that starts before the manager serves zones has them soon after, even without a
// notification. If the manager refuses a node for good, the error names the manager.
func TestEarly(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.follow(t, c.web1)
	follows := c.of(c.web1)
	c.primary.Secondaries[0].Addr = c.web2.Address // web1 is not notified
	testenv.Until(t, "the node is refused", func() bool { return strings.Contains(c.web1.log(), "tsig indicates error") })
	c.web1.Command = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if slices.Contains(args, "refresh") {
			c.serve(t, zoneOf("a.example", "192.0.2.80"))
		}
		return Command(ctx, name, args...)
	}
	if err := c.web1.AwaitCatalog(t.Context(), follows); err != nil {
		t.Fatalf("%v\n%s", err, c.web1.log())
	}
	c.web1.comes("www.a.example", "192.0.2.80", atOnce())

	other := c.of(c.web2)
	other.Secret = newKey()
	if err := c.web2.Follow(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	c.web2.catalogWait = 2 * time.Second
	if err := c.web2.AwaitCatalog(t.Context(), other); err == nil || !strings.HasPrefix(err.Error(), "cannot transfer zones from the manager's named: ") {
		t.Errorf("with another key: %v", err)
	}
	c.manager.stop()
	if err := c.web2.AwaitCatalog(t.Context(), other); err == nil || !strings.HasPrefix(err.Error(), "the manager's named is not responding") {
		t.Errorf("without a manager: %v", err)
	}
}

// TestLoaded: when Serve returns, named answers with the changes, however long it takes to load
// them.
func TestLoaded(t *testing.T) {
	if !alone(t) {
		return
	}
	manager, primary := newNamed(t, 1, ""), &Primary{Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}}
	var late sync.WaitGroup
	defer late.Wait()
	manager.Command = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if name == "rndc" && slices.Contains(args, "reload") && slices.Contains(args, "a.example") {
			late.Go(func() { time.Sleep(300 * time.Millisecond); mustRun(t, name, args...) })
			return nil, nil
		}
		return Command(ctx, name, args...)
	}
	for _, address := range []string{"192.0.2.80", "192.0.2.81", "192.0.2.82"} {
		primary.Zones = []Zone{zoneOf("a.example", address)}
		if _, err := manager.Serve(t.Context(), primary); err != nil {
			t.Fatalf("%v\n%s", err, manager.log())
		}
		if got := manager.lookup("www.a.example"); got != address {
			t.Errorf("it answers %q instead of %s", got, address)
		}
	}
}

// TestBatch measures the time to add and remove two hundred zones in one change.
func TestBatch(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t)
	c.follow(t, c.web1, c.web2)
	c.web1.comes("x", "", catchUp())
	var zones []Zone
	for i := range 200 {
		zones = append(zones, zoneOf(fmt.Sprintf("z%d.example", i), "192.0.2.80"))
	}
	began := time.Now()
	c.serve(t, zones...)
	t.Logf("served by the primary after %s", time.Since(began).Round(time.Millisecond))
	for i := range zones {
		for _, n := range []*named{c.web1, c.web2} {
			n.comes("www."+zones[i].Name, "192.0.2.80", catchUp())
		}
	}
	t.Logf("200 zones are on both nodes after %s", time.Since(began).Round(time.Millisecond))
	began = time.Now()
	for i := range zones {
		zones[i] = zoneOf(zones[i].Name, "192.0.2.81")
	}
	c.serve(t, zones...)
	for i := range zones {
		c.web1.comes("www."+zones[i].Name, "192.0.2.81", catchUp())
	}
	t.Logf("200 changed zones are on web1 after %s", time.Since(began).Round(time.Millisecond))
	c.serve(t)
	c.web1.comes("www.z199.example", "", atOnce())
	c.web1.comes("www.z0.example", "", atOnce())
}

// TestKey: a server without the key gets no zones, and one with a wrong key gets an error.
func TestKey(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	c.follow(t, c.web1)
	c.web1.comes("www.a.example", "192.0.2.80", catchUp())
	mustFail := func(zone string) {
		t.Helper()
		out, err := Command(t.Context(), "dig", "+norecurse", "@"+c.manager.Address.String(), zone, "AXFR")
		if err != nil || !strings.Contains(string(out), "Transfer failed") {
			t.Errorf("without a key a transfer of %s: %v\n%s", zone, err, out)
		}
	}
	mustFail("a.example")
	mustFail(Catalog)
	wrong := c.of(c.web2)
	wrong.Secret = newKey()
	if err := c.web2.Follow(t.Context(), wrong); err != nil {
		t.Fatal(err)
	}
	if _, err := c.web2.Behind(t.Context(), wrong); err == nil || !strings.Contains(err.Error(), "127.3.0.1") {
		t.Errorf("with another key: %v", err)
	}
	if got := c.web2.lookup("www.a.example"); got != "" {
		t.Errorf("a node with another key has %q", got)
	}
	c.follow(t, c.web2)
	c.web2.comes("www.a.example", "192.0.2.80", catchUp())
}

// TestTakenOver: an attacker who has the key of a node, and answers at an address of the manager,
// can send false zones to this node, but to no other.
func TestTakenOver(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	c.follow(t, c.web1, c.web2)
	c.web1.comes("www.a.example", "192.0.2.80", catchUp())
	c.web2.comes("www.a.example", "192.0.2.80", catchUp())

	stolen := c.primary.Secondaries[0].Key
	impostor := newNamed(t, 9, "")
	impostor.Now = func() time.Time { return time.Now().Add(time.Hour) } // for later serials
	_, err := impostor.Serve(t.Context(), &Primary{
		Zones: []Zone{zoneOf("a.example", "192.0.2.66")}, Key: stolen,
		Secondaries: []dnsitem.Peer{{Addr: c.web1.Address, Key: stolen}, {Addr: c.web2.Address, Key: dnsitem.Key{Name: "web2.iwx", Secret: stolen.Secret}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	mustAsk(t, c.web2, "refresh", "a.example")
	testenv.Until(t, "web2 refuses the impostor", func() bool {
		return strings.Contains(c.web2.log(), "zone a.example/IN: refresh: failure trying primary 127.3.0.9#53")
	})
	mustAsk(t, c.web1, "refresh", "a.example")
	c.web1.comes("www.a.example", "192.0.2.66", atOnce())
	if got := c.web2.lookup("www.a.example"); got != "192.0.2.80" {
		t.Errorf("web2 has %s", got)
	}
}

// TestKeysChange: nodes of an earlier version share the manager's key, and get their own keys with
// the upgrade. Zones from before and after it change on both. Former keys, and keys of deleted
// nodes, are refused.
func TestKeysChange(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	own := slices.Clone(c.primary.Secondaries)
	for i := range own {
		c.primary.Secondaries[i].Key = c.primary.Key
	}
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	c.follow(t, c.web1, c.web2)
	c.web1.comes("www.a.example", "192.0.2.80", catchUp())
	c.web2.comes("www.a.example", "192.0.2.80", catchUp())
	refused := func(n *named, key *dnsitem.Secondary) {
		t.Helper()
		if _, err := n.Behind(t.Context(), key); err == nil || !strings.Contains(err.Error(), "cannot transfer zones from the manager's named") {
			t.Errorf("with a former key: %v", err)
		}
	}

	shared := c.of(c.web1)
	for i := range own {
		c.primary.Secondaries = slices.Clone(c.primary.Secondaries)
		c.primary.Secondaries[i], c.primary.Key.Secret = own[i], newKey()
		for j := range own[i+1:] {
			c.primary.Secondaries[i+1+j].Key = c.primary.Key
		}
		c.serve(t, c.primary.Zones...)
		c.follow(t, c.web1, c.web2)
		refused(c.web1, shared)
		c.serve(t, zoneOf("a.example", fmt.Sprintf("192.0.2.%d", 81+i)), zoneOf(fmt.Sprintf("b%d.example", i), "192.0.2.80"))
		for _, n := range []*named{c.web1, c.web2} {
			n.comes("www.a.example", fmt.Sprintf("192.0.2.%d", 81+i), atOnce())
			n.comes(fmt.Sprintf("www.b%d.example", i), "192.0.2.80", atOnce())
		}
	}

	deleted := c.of(c.web2)
	c.primary.Secondaries = c.primary.Secondaries[:1]
	c.serve(t, c.primary.Zones...)
	refused(c.web2, deleted)
}

// TestFaults: after an invalid change the configuration is as before, also if an earlier call was
// interrupted, and the next call continues there.
func TestFaults(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	good := c.manager.texts()
	same := func(what string) {
		t.Helper()
		if now := c.manager.texts(); !maps.Equal(now, good) {
			t.Errorf("%s changed the configuration: %v", what, now)
		}
	}
	bad := func(name string) Zone {
		return Zone{Name: name, Text: func(uint32) string {
			return "$TTL 300\n@ SOA ns1 hostmaster 1 1 1 1 1\n@ NS ns1\nns1 A 192.0.2.1\nwww CNAME @\nwww A 192.0.2.1\n"
		}}
	}
	refuses := func(want string, zones ...Zone) {
		t.Helper()
		c.primary.Zones = zones
		refused, err := c.manager.Serve(t.Context(), &c.primary)
		if err != nil || refused.Err() == nil || refused.Err().Error() != want {
			t.Errorf("%v, %v; want %s", refused.Err(), err, want)
		}
	}
	refuses("zone b.example is not valid and was left unchanged: line 6: www.b.example: CNAME and other data; see iwx-dns export b.example",
		zoneOf("a.example", "192.0.2.80"), bad("b.example"))
	same("a bad zone")
	if atomicfile.Exists(c.manager.zoneFile("b.example")) {
		t.Error("a bad zone was written")
	}

	// The zones beside it are served, and its valid earlier version stays.
	refuses("2 zones are not valid and were left unchanged: a.example, b.example; a.example: line 6: www.a.example: CNAME and other data; see iwx-dns export a.example",
		bad("a.example"), bad("b.example"), zoneOf("c.example", "192.0.2.80"))
	for name, want := range map[string]string{"a": "192.0.2.80", "b": "", "c": "192.0.2.80"} {
		if got := c.manager.lookup("www." + name + ".example"); got != want {
			t.Errorf("%s.example: %q, not %q", name, got, want)
		}
	}
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	good = c.manager.texts()

	c.primary.Zones = append(c.primary.Zones, zoneOf("b.example", "192.0.2.80"))
	c.manager.Command = failing("named-checkconf")
	if _, err := c.manager.Serve(t.Context(), &c.primary); err == nil || !strings.Contains(err.Error(), "it does not want to") {
		t.Errorf("a bad configuration: %v", err)
	}
	same("a bad configuration")

	// A call that is cut short does not begin again: what it has written of thousands of zones stays.
	c.manager.Command = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if slices.Contains(args, "reconfig") || name == "named-checkconf" && args[0] == c.manager.config {
			return nil, context.DeadlineExceeded
		}
		return Command(ctx, name, args...)
	}
	if _, err := c.manager.Serve(t.Context(), &c.primary); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a call that is cut short: %v", err)
	}
	written, err := os.Stat(c.manager.zoneFile("b.example"))
	if err != nil {
		t.Fatal(err)
	}

	c.manager.Command = failing("rndc")
	if _, err := c.manager.Serve(t.Context(), &c.primary); err == nil || !strings.Contains(err.Error(), "named is not running") {
		t.Errorf("named that does not listen: %v", err)
	}
	c.manager.Command = Command
	if plan, err := c.manager.Plan(t.Context(), &c.primary); err != nil || plan.String() != "notify BIND of the changes" {
		t.Errorf("left to do: %q, %v", plan, err)
	}
	c.serve(t, c.primary.Zones...)
	c.manager.comes("www.b.example", "192.0.2.80", atOnce())
	if now, err := os.Stat(c.manager.zoneFile("b.example")); err != nil || !os.SameFile(written, now) {
		t.Errorf("the zone was written again: %v", err)
	}
	if plan, err := c.manager.Plan(t.Context(), &c.primary); err != nil || plan.String() != "" {
		t.Errorf("left to do: %q, %v", plan, err)
	}
	if err := c.manager.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.manager.comes("www.b.example", "", atOnce())
}

// TestUnserved: zones that named has refused at its start are found, with the reason.
func TestUnserved(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t, zoneOf("a.example", "192.0.2.80"), zoneOf("b.example", "192.0.2.80"))
	c.manager.stop()
	file := c.manager.zoneFile("b.example")
	text, err := atomicfile.ReadText(file)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, file, text+"www CNAME @\n")
	c.manager.start()
	refused, err := c.manager.Unserved(t.Context(), &c.primary)
	if want := (Refused{"b.example": "line 6: www.b.example: CNAME and other data"}); err != nil || !maps.Equal(refused, want) {
		t.Errorf("%q, %v", refused, err)
	}
	writeFile(t, file, text)
	mustAsk(t, c.manager, "reload", "b.example") // it ends before the zone is loaded
	if refused, err := c.manager.Unserved(t.Context(), &c.primary); err != nil || len(refused) > 0 {
		t.Errorf("%q, %v", refused, err)
	}
}

// TestLeave: nothing of iwx is left in the administrator's files.
func TestLeave(t *testing.T) {
	if !alone(t) {
		return
	}
	for _, distribution := range []string{"", redHat} {
		b := newNamed(t, 5+len(distribution), distribution)
		before := b.texts()
		want := &dnsitem.Secondary{Primaries: []netip.Addr{b.Address}, Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}}
		if err := b.Follow(t.Context(), want); err != nil {
			t.Fatal(err)
		}
		if change, err := b.FollowChange(want); change != "" || err != nil {
			t.Errorf("left to do: %q, %v", change, err)
		}
		if err := b.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		if after := b.texts(); !maps.Equal(before, after) {
			t.Errorf("was %q, is %q", before, after)
		}
		if err := b.Leave(t.Context()); err != nil {
			t.Errorf("a second time: %v", err)
		}
	}
}

// TestByHand: the administrator's zones can be added to the catalog if the nodes may transfer them.
func TestByHand(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t)
	c.follow(t, c.web1)
	zone := zoneOf("hand.example", "192.0.2.90")
	if err := c.manager.CheckAdoptable(t.Context(), zone.Name, &c.primary); err == nil || !strings.Contains(err.Error(), "named is not serving the zone hand.example") {
		t.Errorf("a zone that is not there: %v", err)
	}
	file := c.manager.Root + "/hand.zone"
	writeFile(t, file, zone.Text(1))
	local, err := atomicfile.ReadText(c.manager.include)
	if err != nil {
		t.Fatal(err)
	}
	stanza := func(more string) {
		t.Helper()
		writeFile(t, c.manager.include, local+fmt.Sprintf("zone \"hand.example\" { type primary; file %q; %s };\n", file, more))
		mustAsk(t, c.manager, "reconfig")
	}
	stanza("allow-transfer { none; };")
	if err := c.manager.CheckAdoptable(t.Context(), zone.Name, &c.primary); err == nil || !strings.Contains(err.Error(), "does not allow the nodes to transfer zone hand.example") {
		t.Errorf("a zone that is kept to itself: %v", err)
	}
	if notified, err := c.manager.Notifies(zone.Name); notified || err != nil {
		t.Errorf("the nodes are notified: %v, %v", notified, err)
	}
	stanza(Stanza())
	if err := c.manager.CheckAdoptable(t.Context(), zone.Name, &c.primary); err != nil {
		t.Fatal(err)
	}
	if notified, err := c.manager.Notifies(zone.Name); !notified || err != nil {
		t.Errorf("the nodes are notified: %v, %v", notified, err)
	}
	c.primary.Others = []string{zone.Name}
	c.serve(t)
	c.web1.comes("www.hand.example", "192.0.2.90", catchUp())
	writeFile(t, file, zoneOf(zone.Name, "192.0.2.91").Text(2))
	mustAsk(t, c.manager, "reload", zone.Name)
	c.web1.comes("www.hand.example", "192.0.2.91", catchUp()) // the statement before had BIND's notify-delay, 5 s
	writeFile(t, file, zoneOf(zone.Name, "192.0.2.92").Text(3))
	mustAsk(t, c.manager, "reload", zone.Name)
	c.web1.comes("www.hand.example", "192.0.2.92", atOnce())
	c.serve(t, zoneOf(zone.Name, "192.0.2.99")) // the administrator's stays
	c.manager.comes("www.hand.example", "192.0.2.92", atOnce())
	c.primary.Others = nil
	c.serve(t)
	c.web1.comes("www.hand.example", "", atOnce())
}

// TestByHandChangesRole: a manager with a zone that names iwx's lists can become a node, and serves the zone throughout.
func TestByHandChangesRole(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	c.serve(t, zoneOf("a.example", "192.0.2.80"))
	former := c.manager
	file := former.Root + "/hand.zone"
	writeFile(t, file, zoneOf("hand.example", "192.0.2.90").Text(1))
	local, err := atomicfile.ReadText(former.include)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, former.include, local+fmt.Sprintf("zone \"hand.example\" { type primary; file %q; %s };\n", file, Stanza()))
	mustAsk(t, former, "reconfig")

	for range 2 {
		if err := former.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	former.comes("www.a.example", "", atOnce())
	former.comes("www.hand.example", "192.0.2.90", atOnce())

	// The successor has a newer version of the zone, which this server cannot fetch.
	c.manager, c.primary.Secondaries = c.web1, []dnsitem.Peer{former.peer("former.iwx")}
	newer := zoneOf("hand.example", "192.0.2.91")
	c.serve(t, zoneOf("a.example", "192.0.2.81"), newer)
	c.follow(t, former)
	former.comes("www.a.example", "192.0.2.81", catchUp())
	former.comes("www.hand.example", "192.0.2.90", atOnce())
	if behind, err := former.Behind(t.Context(), c.of(former)); behind != nil || err != nil {
		t.Errorf("behind with %q, %v", behind, err)
	}
}

func mustAsk(t *testing.T, b *named, words ...string) {
	t.Helper()
	if _, err := b.ask(t.Context(), words...); err != nil {
		t.Fatal(err)
	}
}

// TestStock: after its installation on Enterprise Linux, named listens at 127.0.0.1 alone.
func TestStock(t *testing.T) {
	if !alone(t) {
		return
	}
	b := newNamed(t, 1, stock)
	primary := &Primary{Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}, Zones: []Zone{zoneOf("a.example", "192.0.2.7")}}
	if _, err := b.Serve(t.Context(), primary); err != nil {
		t.Fatal(err)
	}
	b.comes("www.a.example", "192.0.2.7", testenv.Wait())
}

// TestCheckVersion checks which versions of BIND are accepted.
func TestCheckVersion(t *testing.T) {
	for out, want := range map[string]bool{
		"BIND 9.18.49-1~deb12u3-Debian (Extended Support Version) <id:>": true,
		"BIND 9.20.4 (Stable Release) <id:>":                             true,
		"BIND 9.16.23-RH (Extended Support Version) <id:fde3b1f>":        true,
		"BIND 9.11.36-RedHat-9.11.36-16.el8 (Extended Support Version)":  false,
		"": false,
	} {
		s := &Server{Command: says(out, nil)}
		if err := s.checkVersion(t.Context()); (err == nil) != want {
			t.Errorf("%q: %v", out, err)
		}
	}
	s := &Server{Command: says("", errors.New("no such program"))}
	if err := s.checkVersion(t.Context()); err == nil {
		t.Error("without BIND it is modern")
	}
}
