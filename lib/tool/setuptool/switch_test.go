package setuptool

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/standby"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/tool/standbytool"
)

// standby joins the node as a standby whose mirror is in that state, and returns the mirror's directory.
func (r *rig) standby(mirror standby.State) (directory string) {
	r.t.Helper()
	must := func(err error) {
		r.t.Helper()
		if err != nil {
			r.t.Fatal(err)
		}
	}
	_, err := r.join(r.token(nil))
	must(err)
	item, err := standby.Spec{Directory: "/mirror", Interval: time.Minute}.Item()
	must(err)
	must(r.store(r.node).Profile().Receive(r.t.Context(), converge.Document{Items: []converge.Item{item}}.Revision()))
	must(standby.Applier{Key: standby.Key(host.At(r.node).StandbyKey)}.Apply(r.t.Context(), item))
	directory = filepath.Join(r.node, "mirror")
	must(os.Mkdir(directory, 0o700))
	must(mirror.Write(directory))
	return directory
}

// lostPath is the error of a promotion without a manager, as the rig's node has no backup.
const lostPath = "none of the 0 backups"

// TestPromoteAwaitsEndOfManager: a run was killed after the manager had ended its role, and the daemon still answers.
// The next run goes on without the manager, and still knows that it has ended.
func TestPromoteAwaitsEndOfManager(t *testing.T) {
	r := newRig(t)
	var asked atomic.Int32
	r.rules.Mirror = func(context.Context, string, *cluster.MirrorRequest) (*os.File, error) {
		if asked.Add(1) == 2 {
			r.stop()
		}
		return nil, cluster.Refuse(cluster.RefusedFailed, "", "busy")
	}
	directory := r.standby(standby.State{Ended: r.nodes.read()})
	_, _, err := r.run(r.node, r.nodes, &standbytool.Promote{})
	wantError(t, err, lostPath)
	if mirror, err := standby.ReadState(directory); err != nil || mirror.Ended.IsZero() {
		t.Errorf("mirror %+v, %v", mirror, err)
	}
}

// TestPromoteAwaitsUndo: a run was killed while the manager stopped. The next one asks for a switch only when the
// manager serves again. It does so too if an earlier manager had ended, since this one may be a restored one.
func TestPromoteAwaitsUndo(t *testing.T) {
	for _, ended := range []time.Time{{}, time.Now()} {
		r := newRig(t)
		var asked atomic.Int32
		r.rules.Mirror = func(_ context.Context, _ string, req *cluster.MirrorRequest) (*os.File, error) {
			if asked.Add(1) <= 2 {
				return nil, cluster.Refuse(cluster.RefusedFailed, "", "busy")
			}
			if req.Switch || req.Share != "" {
				return nil, cluster.Refuse(cluster.RefusedMalformed, "", "the switch begins")
			}
			return nil, nil
		}
		r.standby(standby.State{Ended: ended})
		_, _, err := r.run(r.node, r.nodes, &standbytool.Promote{})
		wantError(t, err, "the switch begins")
	}
}

// onWrite is a stream that calls itself at every write.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// TestPromoteWithManagersKeys: a run was killed when it had installed the manager's keys, which the daemon that
// is about to end refuses.
func TestPromoteWithManagersKeys(t *testing.T) {
	r := newRig(t)
	r.standby(standby.State{Ended: r.nodes.read()})
	keys := pki.Store{Dir: host.At(r.node).PKI}
	if err := os.RemoveAll(keys.Dir); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(keys.Dir, os.DirFS(host.At(r.manager).PKI)); err != nil {
		t.Fatal(err)
	}
	c := r.context(r.node, r.nodes)
	defer c.Clean()
	c.Stderr = onWrite(r.stop) // promote says that it waits
	wantError(t, (&standbytool.Promote{}).Run(c), lostPath)
}

// TestPromoteBringsTheDefaults: a manager without iwx.toml has the defaults, and so has the standby that replaces it.
func TestPromoteBringsTheDefaults(t *testing.T) {
	r := newRig(t)
	r.standby(standby.State{Ended: r.nodes.read()})
	r.stop()
	const own = "[backup]\nkeep = 3\n" // a setting of the cluster
	node, store, id := host.At(r.node), r.store(r.manager), r.identity().NodeID
	recipient, err := standby.Key(node.StandbyKey).Recipient()
	err = errors.Join(err, store.SetStandby(t.Context(), id), store.SetStandbyKey(t.Context(), id, recipient),
		os.Remove(host.At(r.manager).Config), os.WriteFile(node.Config, []byte(own), 0o600), os.MkdirAll(node.Backups, 0o700))
	if err != nil {
		t.Fatal(err)
	}
	file, _ := r.backup()
	shelf := statebackup.Shelf{Dir: node.Backups, Cluster: "demo"}
	if err := os.Rename(file, shelf.Path(shelf.Name(r.clock.read()))); err != nil {
		t.Fatal(err)
	}
	_, stderr, err := r.run(r.node, r.nodes, &standbytool.Promote{Force: true})
	wantError(t, err, "iwx-queued is not running")
	if kept, _ := os.ReadFile(node.Config + ".old"); !atomicfile.IsMissing(node.Config) || string(kept) != own || !strings.Contains(stderr, node.Config+".old") {
		t.Errorf("iwx.toml is missing: %t; iwx.toml.old has %q; standard error:\n%s", atomicfile.IsMissing(node.Config), kept, stderr)
	}
}
