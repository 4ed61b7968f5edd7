package sites

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/cluster/replay"
	"iwx/lib/local"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
)

// orderOf returns an order with one site.
func orderOf(user string, awaited bool) *site.Order {
	s := site.Site{Domain: user + ".example", Account: site.Account{User: user, UID: 20000, Shell: "/bin/sh"}, Settings: site.Settings{Template: "default"}}
	s.SetDir("/srv/iwx/home/" + user)
	return &site.Order{WebServer: "apache2", Specs: []site.Spec{{Site: s}}, WaitForReload: awaited}
}

// atFirst returns the orderRun of the first of some entries, on a node that has joined at entry start. nil
// stands for a command of the administrator.
func atFirst(t *testing.T, start uint64, orders ...*site.Order) *orderRun {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	must(err)
	t.Cleanup(func() { store.Close() })
	server := &local.Server{Store: store, Identity: &cluster.Identity{Role: cluster.RoleNode, NodeID: "n1", Start: start}}
	must(store.SetIdentity(t.Context(), server.Identity))
	var records []queue.Record
	var head queue.Position
	for _, order := range orders {
		command := queue.Command{Argv: []string{"true"}}
		if order != nil {
			command.Argv = []string{"iwx-site", "apply"}
			command.Stdin, err = json.Marshal(order)
			must(err)
		}
		body, err := command.Encode()
		must(err)
		r := queue.Next(head, 1, queue.KindCommand, Baseline(), body)
		records, head = append(records, r), r.Position()
	}
	must(store.Journal(server.Identity).Commit(t.Context(), &replay.Changes{Records: records}))
	a := &orderRun{Server: server, op: records[0].OpID}
	a.later, err = a.lookAhead(t.Context(), orders[0])
	must(err)
	return a
}

// TestSuperseded: a later order replaces a site, unless another command comes first.
func TestSuperseded(t *testing.T) {
	t.Parallel()
	a, b, all := orderOf("ann", false), orderOf("bob", false), &site.Order{All: true}
	for what, tt := range map[string]struct {
		orders []*site.Order
		want   bool
	}{
		"the same site":   {[]*site.Order{a, b, b, a}, true},
		"all sites":       {[]*site.Order{a, b, b, all}, true},
		"other sites":     {[]*site.Order{a, b, b}, false},
		"after a command": {[]*site.Order{a, b, nil, a}, false},
	} {
		if got := atFirst(t, 100, tt.orders...).superseded("ann.example"); got != tt.want {
			t.Errorf("%s: superseded is %t", what, got)
		}
	}
}

// TestSharedReload: of the awaited orders from before a node joined, only the last before another command
// waits for the reload. The reload has failed here, so waiting for it is an error.
func TestSharedReload(t *testing.T) {
	t.Parallel()
	a, b, c := orderOf("ann", true), orderOf("bob", false), orderOf("cy", true)
	for what, tt := range map[string]struct {
		start   uint64
		orders  []*site.Order
		changed bool // the order has requested the reload itself
		waits   bool
	}{
		"another follows":        {100, []*site.Order{a, b, b, c}, true, false},
		"the last":               {100, []*site.Order{a, b}, true, true},
		"the last, superseded":   {100, []*site.Order{a, orderOf("ann", false)}, false, true},
		"a command between":      {100, []*site.Order{a, nil, c}, true, true},
		"queued after it joined": {1, []*site.Order{a, c}, true, true},
	} {
		app := atFirst(t, tt.start, tt.orders...)
		app.applier = &applier{web: &vhost.Server{Name: "apache2"}, reloads: reload.Limiter{Server: app.Server}}
		request, err := app.Store.RequestReload(t.Context(), cluster.KindWeb, "apache2", false)
		if err == nil {
			err = app.Store.SaveReload(t.Context(), &state.Reload{Kind: cluster.KindWeb, Name: "apache2", Tried: request, Error: "failed"})
		}
		if err != nil {
			t.Fatal(err)
		}
		if tt.changed {
			app.applier.request = request
		}
		if err := app.reload(t.Context(), a); (err != nil) != tt.waits {
			t.Errorf("%s: %v", what, err)
		}
	}
}
