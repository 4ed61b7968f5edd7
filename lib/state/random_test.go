package state

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/lb"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/host"
)

// The nodes keep a copy of the manager's state as changes in the log. The tests that use this file
// prove that the copy is complete, whatever a manager does. A history is a random sequence of steps, and
// each step is one call of the methods that write. After a few steps, a replica applies the new records
// of the log, and has to have the same rows as the manager.
//
// A new method that changes the manager's state needs a step in the list below. A step may fail, and
// errUndone makes some of them fail after they have written. TestReplicaFollows (replica_test.go)
// compares after each step, and TestRecoverChanges (recover_test.go) also loses the manager. If a
// history fails, the message lists its steps.

// history is a manager that makes random changes, with a replica of its state.
type history struct {
	*testing.T
	*rand.Rand
	s       *Store // the manager's
	replica *Store
	read    uint64 // the last record that the replica has
	now     int64
	uid     uint32
	did     []string
	worked  map[string]bool // the steps that did not fail
}

func (h *history) tick() time.Time { h.now++; return time.UnixMilli(h.now) }

// some returns one of a few names: the same come again.
func (h *history) some(prefix string) string { return fmt.Sprint(prefix, h.IntN(6)) }

// held returns the id of a held command; 0 if there is none.
func (h *history) held() int64 {
	list, err := h.s.HeldCommands(h.Context())
	if err != nil || len(list) == 0 {
		return 0
	}
	return list[h.IntN(len(list))].ID
}

// errUndone undoes a writer that has written.
var errUndone = errors.New("undone")

// step is one change by a manager. A step may fail, for example if the state does not allow it.
type step struct {
	name string
	do   func(h *history, ctx context.Context) error
}

func run(query string, args ...any) func(h *history, ctx context.Context) error {
	return func(h *history, ctx context.Context) error { return h.s.set(ctx, query, args...) }
}

var steps = []step{
	{"add", func(h *history, ctx context.Context) error {
		drafts := make([]Draft, 1+h.IntN(3))
		for i := range drafts {
			drafts[i] = Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("x")}
			drafts[i].Targets.Rolling = uint16(h.IntN(2))
		}
		_, err := h.s.Append(ctx, drafts...)
		return err
	}},
	{"turns", func(h *history, ctx context.Context) error {
		turns := []cluster.Turn{{Node: h.some("n"), Stage: cluster.Draining, Since: h.tick(), Drained: h.IntN(2) == 0, Pools: []string{"a"}}}
		return h.s.SaveRoll(ctx, uint64(h.IntN(20)), turns, h.IntN(3) == 0)
	}},
	{"join", func(h *history, ctx context.Context) error {
		token := fmt.Sprint("t", h.tick().UnixMilli())
		id, name := h.some("n"), h.some("web")
		err := h.s.AddToken(ctx, &cluster.Token{ID: token, Name: name, Hash: []byte{}, From: cluster.FromNow, CreatedAt: h.tick(), ExpiresAt: h.tick()})
		if err != nil {
			return err
		}
		return h.s.Admit(ctx, token, func(k *cluster.Token, nodes []cluster.Node, head uint64) (*cluster.Admitted, error) {
			reinstalled := false
			for _, n := range nodes {
				if n.ID == id && n.Membership != cluster.Member {
					return nil, errors.New("a former member joins with a new ID")
				}
			}
			for _, n := range nodes {
				if n.Name == name && n.Membership.InCluster() {
					id, reinstalled = n.ID, n.ID != id
				}
			}
			k.UsedAt, k.UsedBy, k.KeyHash, k.NodeID, k.Answer = h.tick(), "192.0.2.7", []byte("key"), id, []byte("{}")
			node := cluster.Node{ID: id, Name: name, Membership: cluster.Member, MachineID: "m" + id, Start: head + 1, JoinedAt: h.tick(),
				Address: netip.MustParseAddr("192.0.2.7"), Certificate: cluster.Certificate{Serial: token, Expires: h.tick(), Key: "k"}}
			return &cluster.Admitted{Node: node, Reinstalled: reinstalled, Resume: cluster.Resume{Through: head}}, nil
		})
	}},
	{"leave", func(h *history, ctx context.Context) error {
		return h.s.EndMembership(ctx, h.some("n"), cluster.Left, "itself", h.tick())
	}},
	{"leaving", func(h *history, ctx context.Context) error {
		return h.s.StartLeaving(ctx, h.some("n"), "ann", h.tick())
	}},
	{"pause", func(h *history, ctx context.Context) error {
		return h.s.Pause(ctx, []string{h.some("n"), h.some("n")}, h.IntN(2) == 0)
	}},
	{"address", func(h *history, ctx context.Context) error {
		return h.s.SetAddress(ctx, h.some("n"), netip.AddrFrom4([4]byte{192, 0, 2, byte(h.IntN(9))}), netip.Addr{})
	}},
	{"certificate", func(h *history, ctx context.Context) error {
		return h.s.UseCertificate(ctx, h.some("n"), cluster.Certificate{Serial: h.some("s"), Expires: h.tick(), Key: h.some("k")})
	}},
	{"rekey", func(h *history, ctx context.Context) error { return h.s.Rekey(ctx, h.some("n")) }},
	{"report", func(h *history, ctx context.Context) error {
		return h.s.SaveReport(ctx, h.some("n"), h.tick(), cluster.Status{Done: uint64(h.IntN(5))}, nil)
	}},
	{"contact", func(h *history, ctx context.Context) error {
		return h.s.SaveContact(ctx, h.some("n"), h.tick(), netip.MustParseAddr("192.0.2.9"))
	}},
	{"facts", func(h *history, ctx context.Context) error {
		return h.s.SaveFacts(ctx, h.some("n"), h.tick(), host.Facts{Hostname: h.some("host")})
	}},
	{"sites", func(h *history, ctx context.Context) error {
		c := &SiteChange{WebServer: "nginx", Certificates: map[string][]byte{}}
		for range h.IntN(3) {
			name := h.some("site")
			h.uid++
			spec := site.Spec{Site: site.Site{Domain: name + ".org", Account: site.Account{User: name, UID: h.uid}, Aliases: []string{h.some("alias") + ".org"}}}
			if row, err := h.s.SiteNamed(ctx, spec.Domain); err == nil && row != nil {
				spec.UID = row.UID
			}
			spec.Deleted = h.IntN(5) == 0
			if h.IntN(2) == 0 {
				spec.Certificate = h.some("c")
				c.Certificates[spec.Certificate] = []byte(spec.Certificate)
			}
			c.Specs, c.LastUID = append(c.Specs, spec), h.uid
		}
		if h.IntN(2) == 0 {
			c.Ended = []string{h.some("site") + ".org"}
		}
		if h.IntN(3) > 0 {
			c.Drafts = []Draft{{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("x")}}
		}
		_, err := h.s.ChangeSites(ctx, c)
		return err
	}},
	{"intent", func(h *history, ctx context.Context) error {
		return h.s.SaveSiteIntent(ctx, &site.Intent{By: h.some("ann")})
	}},
	{"no intent", func(h *history, ctx context.Context) error { return h.s.DeleteSiteIntent(ctx) }},
	{"free ids", func(h *history, ctx context.Context) error { return h.s.FreeUIDs(ctx, []uint32{h.uid, h.uid - 1}) }},
	{"zone", func(h *history, ctx context.Context) error {
		return h.s.PutZone(ctx, &dns.Zone{Name: h.some("zone"), Imported: h.IntN(2) == 0})
	}},
	{"no zone", func(h *history, ctx context.Context) error { return h.s.DeleteZone(ctx, h.some("zone")) }},
	{"adopt", func(h *history, ctx context.Context) error { return h.s.AdoptZone(ctx, h.some("zone")) }},
	{"release zone", func(h *history, ctx context.Context) error {
		_, err := h.s.ReleaseZone(ctx, h.some("zone"))
		return err
	}},
	{"transfer keys", func(h *history, ctx context.Context) error {
		_, err := h.s.TransferKeys(ctx, []string{h.some("n")}, func() string { return h.some("secret") })
		return err
	}},
	{"balancing", func(h *history, ctx context.Context) error {
		return h.s.ChangeBalancing(ctx, func(was lb.Setup) (lb.Setup, error) {
			addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(80 + h.IntN(4))})
			switch h.IntN(4) {
			case 0:
				was.VIPs = append(was.VIPs, lb.VIP{Addr: addr, AddedAt: h.tick()})
			case 1:
				was.Policies = append(was.Policies, lb.Policy{Service: "http", VIP: addr, Port: uint16(h.IntN(3))})
			case 2:
				was.Drains = append(was.Drains, lb.Drain{Server: h.some("n"), Since: h.tick()})
			case 3:
				was.Policies, was.Drains = nil, nil
			}
			return was, nil
		})
	}},
	{"hold", func(h *history, ctx context.Context) error {
		_, err := h.s.Hold(ctx, Held{Targets: queue.Members(), Body: []byte{}, PID: 7, Boot: "b", At: h.tick()})
		return err
	}},
	{"release", func(h *history, ctx context.Context) error {
		_, err := h.s.Release(ctx, h.held(), false, nil)
		return err
	}},
	{"cancel", func(h *history, ctx context.Context) error { return h.s.Cancel(ctx, h.held()) }},
	{"settings", func(h *history, ctx context.Context) error { return h.s.SaveSettings(ctx, h.some("# ")) }},
	{"move", func(h *history, ctx context.Context) error {
		return h.s.SetManager(ctx, netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), uint16(h.IntN(9))))
	}},
	// Statements that no method uses yet.
	{"swap users", run(`UPDATE site SET user = CASE user WHEN 'site1' THEN 'x' || random() ELSE user END`)},
	{"large", func(h *history, ctx context.Context) error { // more than one record has
		return h.s.update(ctx, func(t *tx) error {
			return t.exec(`INSERT OR REPLACE INTO zone SELECT 'zone' || value, printf('%.*c', 200000, 'x') FROM json_each('[1,2,3]')`)
		})
	}},
	{"state", func(h *history, _ context.Context) error { h.recordState(); return nil }},
	{"empty zones", run(`DELETE FROM zone`)},
	{"empty sites", run(`DELETE FROM site`)},
	{"rename zones", run(`UPDATE OR REPLACE zone SET name = substr(name, 1, 4) || (substr(name, 5) + 1)`)},
	{"replace", run(`INSERT OR REPLACE INTO site (domain, user, uid, spec, seq) VALUES ('new' || abs(random() % 9), 'site2', 20001, '{}', 0)`)},
	{"NULL and empty", run(`UPDATE token SET key_hash = CASE WHEN key_hash IS NULL THEN x'' WHEN key_hash = x'' THEN x'00' END, used_by = char(0)`)},
	{"half", func(h *history, ctx context.Context) error { // a statement that fails after it has changed rows
		return h.s.update(ctx, func(t *tx) error {
			_ = t.exec(`UPDATE site SET uid = 5`)
			return nil
		})
	}},
}

// together runs some steps as writers of one commit, some of which fail at the end.
func (h *history) together() {
	other, err := openWriterQueue(h.s.Path())
	if err != nil {
		h.Fatal(err)
	}
	defer other.close()
	if err := other.enter(h.Context()); err != nil {
		h.Fatal(err)
	}
	var writers sync.WaitGroup
	n := 2 + h.IntN(4)
	for range n {
		zone, fails := h.some("zone"), h.IntN(3) == 0
		writers.Go(func() {
			_ = h.s.update(h.Context(), func(t *tx) error {
				err := t.exec(`INSERT OR REPLACE INTO zone (name, zone) VALUES (?, '{"together":1}')`, zone)
				if fails {
					return errUndone
				}
				return err
			})
		})
	}
	awaitPending(h.T, h.s, n)
	other.leave()
	writers.Wait()
	h.did = append(h.did, fmt.Sprint(n, " together"))
}

// histories runs a test for many histories, and checks that each step worked in one of them.
func histories(t *testing.T, run func(h *history, c *template)) {
	t.Helper()
	rounds := 20
	if testing.Short() {
		rounds = 5
	}
	if text := os.Getenv("IWX_HISTORIES"); text != "" {
		rounds, _ = strconv.Atoi(text)
	}
	c := newTemplate(t)
	worked := map[string]bool{}
	for seed := range rounds {
		h := &history{T: t, Rand: rand.New(rand.NewPCG(uint64(seed), 0)), s: c.open(t), replica: c.open(t), worked: worked, uid: 20000}
		h.did = append(h.did, fmt.Sprint("seed ", seed))
		run(h, c)
		h.s.Close()
		h.replica.Close()
		if err := c.forget(); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range steps {
		if !worked[step.name] && rounds >= 100 {
			t.Errorf("%s never worked", step.name)
		}
	}
}

// do does n things.
func (h *history) do(n int) {
	for range n {
		if h.IntN(10) == 0 {
			h.together()
			continue
		}
		step := steps[h.IntN(len(steps))]
		err := step.do(h, h.Context())
		if err == nil {
			h.worked[step.name] = true
		}
		h.did = append(h.did, fmt.Sprint(step.name, " ", err))
	}
}
