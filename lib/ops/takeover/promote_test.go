package takeover

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// TestPromoteWarnsOfFirewall: the warning names the ports that this server needs as the manager.
func TestPromoteWarnsOfFirewall(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for name, output := range map[string]string{"firewall-cmd": "running", "mariadb": "3307"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho "+output+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	paths := host.At(dir)
	paths.Root = "" // else the check is skipped
	var stderr strings.Builder
	p := &promotion{Host: setup.Wrap(t.Context(),
		&local.Server{Caller: local.Caller{UI: &cli.Context{Context: t.Context(), Stderr: &stderr}},
			Paths: paths, Store: oldState(t, "SELECT 1"), Identity: &cluster.Identity{Role: cluster.RoleNode, Manager: netip.MustParseAddrPort("127.0.0.1:2481")}}), backup: &unpacked{}}
	p.known.Manager, p.known.Mirror.Replica = p.Identity.Manager, time.Now()
	if err := p.checkHost(); err != nil {
		t.Error(err)
	}
	for _, want := range []string{"warning: firewall: firewalld is active", " 2049/tcp 2481/tcp 3307/tcp;"} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("standard error lacks %q:\n%s", want, &stderr)
		}
	}
}

// TestReadPhase: states from before phases were stored are understood too.
func TestReadPhase(t *testing.T) {
	for what, tt := range map[string]struct {
		stored *state.Takeover
		member bool // this server is still listed as a node
		want   Phase
	}{
		"never promoted":            {nil, false, Done},
		"interrupted in schema 24":  {nil, true, Installed},
		"interrupted":               {&state.Takeover{Phase: "installed", Node: "n1"}, true, Installed},
		"deleted as a node by hand": {&state.Takeover{Phase: "installed", Node: "n1"}, false, Done},
		"merged":                    {&state.Takeover{Phase: "merged", Node: "n1"}, false, Merged},
		"restored":                  {&state.Takeover{Phase: "installed"}, true, Done},
	} {
		store := oldState(t, `INSERT INTO node (id, name, membership, address, machine_id, facts, cert_serial, cert_expires, start, joined_at)
			VALUES ('n1', 'web1', 'member', '', 'm1', '{}', 'ab', 9000, 1, 1)`)
		if tt.stored != nil {
			if err := store.SetTakeover(t.Context(), *tt.stored); err != nil {
				t.Fatal(err)
			}
		}
		id := &cluster.Identity{MachineID: map[bool]string{true: "m1", false: "m2"}[tt.member]}
		p := &promotion{Host: setup.Wrap(t.Context(), &local.Server{Caller: local.Caller{UI: &cli.Context{Context: t.Context()}},
			Store: store, Identity: id})}
		if err := p.readPhase(); err != nil || Phase(p.stored.Phase) != tt.want || tt.want != Done && p.stored.Node != "n1" {
			t.Errorf("%s: %+v, %v", what, p.stored, err)
		}
	}
}

// TestFormerHandover: schema 24 recorded a handover only as a sentence.
func TestFormerHandover(t *testing.T) {
	for reason, want := range map[string]bool{"node web1 has taken over, by iwx-standby promote": true, "node web1 was promoted": false} {
		store := oldState(t, `INSERT INTO fence (id, own, epoch, node, at, reason) VALUES (1, 1, 2, '', 1, '`+reason+`')`)
		if successor, err := store.Successor(t.Context()); err != nil || successor.HandedOver != want {
			t.Errorf("%+v, %v", successor, err)
		}
	}
}

// oldState returns a state with the rows that an earlier version would have inserted.
func oldState(t *testing.T, insert string) *state.Store {
	t.Helper()
	path := filepath.Join(t.TempDir(), "state.db")
	store, err := state.Create(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	db, err := testenv.OpenState(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Exec(insert); err != nil {
		t.Fatal(err)
	}
	return store
}
