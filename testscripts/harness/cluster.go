package harness

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// makeCluster sets up a manager and joins nodes, with the tools themselves.
func makeCluster(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: cluster [NAME...]")
	}
	root := ts.Getenv("M")
	ts.Check(ts.Exec("iwx-cluster-setup", "--root", root, "manager", "--name", "demo",
		"--quorum-ip", ts.Getenv("MGR"), "--address", ts.Getenv("MGR2")))
	ts.Check(os.WriteFile(ts.MkAbs("recovery.key"), []byte(ts.ReadFile("stdout")), 0o600))
	start(ts, false, []string{root})
	for _, name := range args {
		number := strings.TrimPrefix(name, "web")
		joinNode(ts, root, name, ts.Getenv("W"+number), ts.Getenv("N"+number))
	}
	numberEntries(ts, root)
}

// joinNode adds a node to the cluster of the manager below a root, and starts it. The flags are for iwx-node add.
func joinNode(ts *testscript.TestScript, manager, name, root, address string, flags ...string) {
	ts.Check(ts.Exec("iwx-node", append([]string{"--root", manager, "add", name}, flags...)...))
	token := ts.MkAbs(name + ".token")
	ts.Check(os.WriteFile(token, []byte(ts.ReadFile("stdout")), 0o600))
	ts.Check(ts.Exec("iwx-cluster-setup", "--root", root, "node", "--address", address, token))
	start(ts, false, []string{root})
}

// firstEntry is the number that the first entry in a cluster's queue gets.
const firstEntry = 101

// numberEntries waits until the nodes have reported what they are, and then changes the state of
// the manager until the log has a fixed length: changes take numbers of it, and how many there
// are so far differs from run to run. The entries of an earlier version, whose state this one would
// upgrade, keep their numbers.
func numberEntries(ts *testscript.TestScript, root string) {
	ctx := context.Background()
	file, err := testenv.OpenState(host.At(root).State)
	ts.Check(err)
	var schema int
	err = file.QueryRow(`PRAGMA user_version`).Scan(&schema)
	ts.Check(errors.Join(err, file.Close()))
	if schema < state.Schema {
		return
	}
	store, err := state.Open(ctx, host.At(root).State)
	ts.Check(err)
	defer store.Close()
	until(ts, "all nodes have reported", func() bool {
		members, err := store.Members(ctx)
		ts.Check(err)
		recorded, err := store.RecordsChanges(ctx)
		ts.Check(err)
		return recorded && !slices.ContainsFunc(members, func(n cluster.Node) bool { return n.FactsAt.IsZero() })
	})
	awaitNodes(ts, root, nil, func(profile string) bool { return profile != "pending" })
	head, err := store.Head(ctx)
	ts.Check(err)
	if head.Seq+2 >= firstEntry {
		ts.Fatalf("the log has %d records already", head.Seq)
	}
	var changes sync.WaitGroup // they are committed together
	failed := make([]error, firstEntry)
	for i := head.Seq + 2; i < firstEntry; i++ {
		changes.Go(func() { failed[i] = store.SaveSettings(ctx, fmt.Sprint("# ", i)) })
	}
	changes.Wait()
	settings := ts.ReadFile(host.At(root).Config) // as they were
	ts.Check(errors.Join(append(failed, store.SaveSettings(ctx, settings))...))
}

// unrecorded makes the state below a root, whose daemon does not run, one of an earlier version,
// which recorded no changes.
func unrecorded(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: unrecorded ROOT")
	}
	file, err := testenv.OpenState(host.At(args[0]).State)
	ts.Check(err)
	_, err = file.Exec(`DELETE FROM data_key`)
	ts.Check(errors.Join(err, file.Close()))
}

// stored is the command "stored ROOT FILE". It writes a state.SiteChange in JSON to the state, without applying it to
// the server. That gives the quick tier sites and mail addresses, which the tools can only create as root.
func stored(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: stored ROOT FILE")
	}
	var change state.SiteChange
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[1])), &change))
	store, err := state.Open(context.Background(), host.At(args[0]).State)
	ts.Check(err)
	defer store.Close()
	_, err = store.ChangeSites(context.Background(), &change)
	ts.Check(err)
}

// forget is the command "forget ROOT". It erases from the state what the daemon would once the retention period has passed.
func forget(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: forget ROOT")
	}
	store, err := state.Open(context.Background(), host.At(args[0]).State)
	ts.Check(err)
	defer store.Close()
	_, err = store.Forget(context.Background(), time.Hour, time.Now().Add(2*time.Hour))
	ts.Check(err)
}

// readdress changes the address of the server below a root, whose daemon does
// not run: such a server has the address given at setup.
func readdress(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: readdress ROOT IP")
	}
	address, err := netip.ParseAddr(args[1])
	ts.Check(err)
	store, err := state.Open(context.Background(), host.At(args[0]).State)
	ts.Check(err)
	defer store.Close()
	id, err := store.Identity(context.Background())
	ts.Check(err)
	id.Address = address
	ts.Check(store.SetIdentity(context.Background(), id))
}

// age signs the certificate of the server at ROOT again, as if it had only a day left. The daemon there must not run.
func age(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: age ROOT")
	}
	dir := host.At(ts.Getenv("M")).PKI
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.crt"), filepath.Join(dir, "ca.key"))
	ts.Check(err)
	store := pki.Store{Dir: host.At(args[0]).PKI}
	own, err := store.Certificate()
	ts.Check(err)
	cert := own.Leaf
	shift := time.Until(cert.NotAfter) - 24*time.Hour
	cert.NotBefore, cert.NotAfter = cert.NotBefore.Add(-shift), cert.NotAfter.Add(-shift)
	der, err := x509.CreateCertificate(rand.Reader, cert, ca.Leaf, cert.PublicKey, ca.PrivateKey)
	ts.Check(err)
	cert, err = x509.ParseCertificate(der)
	ts.Check(err)
	ts.Check(store.SaveCertificate(cert))
}
