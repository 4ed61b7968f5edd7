package queued

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// testCluster is a cluster made by hand: what setup would make of a manager and
// its nodes.
type testCluster struct {
	root  string   // of the manager
	nodes []string // roots
	ids   []string
	store *state.Store // the manager's
	addr  netip.AddrPort
	key   string // the recovery key
}

func newTestCluster(t *testing.T, nodes int) *testCluster {
	t.Helper()
	c := &testCluster{root: t.TempDir(), addr: testenv.FreePort(t, "127.0.0.1")}
	now := time.Now()
	clusterID := pki.NewID()
	keys := pki.Store{Dir: prepare(t, c.root)}
	ca := value(keys.EnsureCA(clusterID, now))(t)
	key := value(keys.EnsureKey())(t)
	must(t, keys.SaveCertificate(value(ca.SignManager(key.Public(), now))(t)))
	logKey := pki.LogPublic(value(keys.EnsureLogKey())(t))
	c.store = value(state.Create(t.Context(), host.At(c.root).State))(t)
	t.Cleanup(func() { c.store.Close() })
	secret, recovery, err := statebackup.NewRecoveryKey()
	must(t, err)
	c.key = secret
	id := cluster.Identity{Role: cluster.RoleManager, ClusterID: clusterID, ClusterName: "test", Name: "manager",
		Manager: c.addr, Address: netip.MustParseAddr("127.0.0.1"), LogKey: logKey, Recovery: recovery, SetupAt: now}
	must(t, c.store.SetIdentity(t.Context(), &id))
	for i := range nodes {
		c.addNode(t, ca, id, i)
	}
	return c
}

func (c *testCluster) addNode(t *testing.T, ca *pki.CA, id cluster.Identity, i int) {
	t.Helper()
	root := t.TempDir()
	keys := pki.Store{Dir: prepare(t, root)}
	id.Role, id.NodeID, id.Name, id.Start = cluster.RoleNode, pki.NewID(), "node"+string(rune('1'+i)), 1
	id.Address = netip.AddrFrom4([4]byte{127, 0, 0, byte(10 + i)})
	key := value(keys.EnsureKey())(t)
	cert := value(ca.SignNode(value(pki.NewCSR(key))(t), id.NodeID, time.Now()))(t)
	must(t, keys.SaveRoot(ca.Cert))
	must(t, keys.SaveCertificate(cert))
	store := value(state.Create(t.Context(), host.At(root).State))(t)
	must(t, store.SetIdentity(t.Context(), &id))
	must(t, store.Close())
	token := cluster.Token{ID: id.NodeID, Name: id.Name, Hash: []byte{1}, From: cluster.FromBeginning, CreatedAt: time.Now(), ExpiresAt: time.Now().Add(time.Hour)}
	must(t, c.store.AddToken(t.Context(), &token))
	must(t, c.store.Admit(t.Context(), token.ID, func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
		return &cluster.Admitted{Node: cluster.Node{ID: id.NodeID, Name: id.Name, Membership: cluster.Member, MachineID: id.NodeID, Start: 1, JoinedAt: time.Now()}}, nil
	}))
	c.nodes, c.ids = append(c.nodes, root), append(c.ids, id.NodeID)
}

// prepare makes a root's directories and identity, and returns its pki
// directory.
func prepare(t *testing.T, root string) string {
	t.Helper()
	p := host.At(root)
	for _, dir := range []string{p.Lib, p.PKI, p.Run, filepath.Dir(p.MachineID)} {
		must(t, os.MkdirAll(dir, 0o700))
	}
	value(host.EnsureMachineID(root))(t)
	must(t, host.SetHostname(root, "test"))
	return p.PKI
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func value[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		must(t, err)
		return v
	}
}

// buildShim builds iwx-attempt and iwx-api beside the test binary, which is where the
// daemon in it looks.
func buildShim() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return testenv.Build(filepath.Dir(self), "iwx-attempt", "iwx-api")
}

// awaitAPI waits until the manager listens.
func (c *testCluster) awaitAPI(t *testing.T) {
	t.Helper()
	testenv.Until(t, "the manager listens", func() bool {
		conn, err := net.Dial("tcp", c.addr.String())
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// done returns how many entries the manager knows the first node to have done.
func (c *testCluster) done(t *testing.T) uint64 {
	t.Helper()
	node := value(c.store.Members(context.Background()))(t)[0]
	done := value(c.store.CountBetween(context.Background(), 0, node.Status.Done))(t)
	attempts := value(c.store.CountAttempts(context.Background(), state.AttemptFilter{}))(t)
	return min(done, uint64(attempts)) // a status can be newer than the attempts that it comes with
}

func (c *testCluster) awaitDone(t *testing.T, entries uint64) {
	t.Helper()
	testenv.Until(t, "the node has replayed everything", func() bool { return c.done(t) == entries })
}

// checkReports checks that the manager knows of one attempt for each entry, and
// that each succeeded.
func (c *testCluster) checkReports(t *testing.T, entries int) {
	t.Helper()
	attempts := value(c.store.Attempts(t.Context(), state.AttemptFilter{}))(t)
	seen := map[uint64]int{}
	for _, a := range attempts {
		seen[a.Seq]++
		if a.Outcome != cluster.OutcomeDone || a.Attempt.Attempt != 1 {
			t.Fatalf("entry %d, attempt %d: %s", a.Seq, a.Attempt.Attempt, a.Outcome)
		}
	}
	if len(seen) != entries || len(attempts) != entries {
		t.Fatalf("%d attempts at %d entries, of %d", len(attempts), len(seen), entries)
	}
}

// checkRecovery checks that an earlier copy of the manager's state becomes the present one with
// the changes that are in the log since.
func (c *testCluster) checkRecovery(t *testing.T, earlier string) {
	t.Helper()
	ctx, id := t.Context(), c.ids[0]
	restored := value(state.Open(ctx, earlier))(t)
	defer restored.Close()
	head := value(restored.Head(ctx))(t)
	value(restored.RaiseEpoch(ctx, 0, "restored", 1))(t)
	lost := value(c.store.Records(ctx, head.Seq, 1<<30, 1<<40))(t)
	tail := cluster.Tail{First: head.Seq + 1, Last: cluster.WirePosition(lost[len(lost)-1].Position())}
	value(restored.SaveSyncState(ctx, id, cluster.SyncState{Seen: time.Now(), Received: tail.Last.Seq, Trouble: cluster.TroubleDiverged, MaybeLostFrom: tail.First}))(t)
	must(t, restored.SaveTail(ctx, id, tail, lost))
	value(restored.Recover(ctx, 2, "root", false, func(sealed []byte) ([]byte, error) { return statebackup.Unseal(c.key, sealed) }))(t)
	want, got := value(c.store.Tokens(ctx))(t), value(restored.Tokens(ctx))(t)
	if len(want) < 2 || !reflect.DeepEqual(want, got) {
		t.Errorf("the log has %d tokens, and the manager %d", len(got), len(want))
	}
}
