package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/testenv"
)

// TestRollingInOrder: the entry runs on three connected nodes in the order of their names.
func TestRollingInOrder(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		d := newDrill(l, 1, 3)
		d.calm = true
		end := d.start()
		seq := d.queue(rolling(1))
		after := d.queue(queue.Members())
		time.Sleep(5 * time.Minute)
		end()
		d.began("at the end", seq, "web1 web2 web3")
		for _, n := range d.nodes {
			if d.done(n) != after {
				t.Errorf("%s is at %d", n.name, d.done(n))
			}
		}
		if most := d.judge(); most != 1 {
			t.Errorf("%d at once", most)
		}
		if rolls, err := l.store.Rolls(t.Context()); err != nil || len(rolls) > 0 {
			t.Errorf("still rolling: %v, %v", rolls, err)
		}
	})
}

// TestRollingStops: after a failure on the first node, no other turn begins before the entry is
// fixed, skipped or cancelled, not even after a restart of the manager.
func TestRollingStops(t *testing.T) {
	for what, fix := range map[string]func(d *drill, seq uint64){
		"fixed":     func(d *drill, seq uint64) { d.nodes[0].failing(seq, 0) },
		"skipped":   func(d *drill, seq uint64) { d.pass(seq, queue.Nodes(d.nodes[0].id), queue.Skipped) },
		"cancelled": func(d *drill, seq uint64) { d.pass(seq, queue.Members(), queue.Cancelled) },
	} {
		t.Run(what, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				d := newDrill(l, 1, 3)
				d.calm = true
				end := d.start()
				seq := l.head().Seq + 1
				d.nodes[0].failing(seq, 1000)
				d.queue(rolling(1))
				time.Sleep(retried)
				end()
				l.Manager = again(l.Manager)
				l.refresh()
				end = d.start()
				time.Sleep(retried)
				d.began("where it failed", seq, "web1")
				fix(d, seq)
				time.Sleep(retried)
				end()
				for _, n := range d.nodes {
					if d.done(n) != l.head().Seq {
						t.Errorf("%s is at %d of %d", n.name, d.done(n), l.head().Seq)
					}
				}
				names := "web1 web2 web3"
				if what == "cancelled" {
					names = "web1"
				}
				d.began("at the end", seq, names)
				d.judge()
			})
		})
	}
}

// again returns the manager after a restart: it knows only what is in the state.
func again(m *cluster.Manager) *cluster.Manager {
	return &cluster.Manager{
		Store: m.Store, Signer: m.Signer, Identity: m.Identity, Facts: m.Facts, Version: m.Version, Now: m.Now, Log: m.Log,
		Balancer: m.Balancer,
	}
}

// TestRollingPassesOver: the others do not wait for a node that is unreachable or paused, which has
// its turn when it is back.
func TestRollingPassesOver(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		d := newDrill(l, 1, 4)
		d.calm = true
		away, paused := d.nodes[0], d.nodes[1]
		d.nodes = d.nodes[1:]
		end := d.start()
		must(t, l.store.Pause(t.Context(), []string{paused.id}, true))
		l.refresh()
		seq := d.queue(rolling(1))
		time.Sleep(10 * time.Minute)
		d.began("while two are away", seq, "web3 web4")
		must(t, l.store.Pause(t.Context(), []string{paused.id}, false))
		l.refresh()
		time.Sleep(10 * time.Minute)
		end()
		d.nodes = []*drilled{away}
		end = d.start()
		time.Sleep(10 * time.Minute)
		end()
		d.began("at the end", seq, "web3 web4 web2 web1")
		d.judge()
	})
}

// TestRollingGetsSkip: a node that waits for its turn also gets a skip of an earlier entry.
func TestRollingGetsSkip(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		d := newDrill(l, 1, 2)
		d.calm = true
		end := d.start()
		late := d.nodes[1]
		first := l.head().Seq + 1
		late.failing(first, 1000)
		d.queue(queue.Members())
		seq := d.queue(rolling(1))
		time.Sleep(retried)
		d.pass(first, queue.Nodes(late.id), queue.Skipped)
		time.Sleep(retried)
		end()
		d.began("at the end", seq, "web1 web2")
		if d.done(late) != l.head().Seq {
			t.Errorf("web2 is at %d of %d", d.done(late), l.head().Seq)
		}
		d.judge()
	})
}

// TestRollingSimulation: with broken connections, failures, pauses, skips and restarts of the
// manager, there are never more turns at once than allowed. When the faults end, every node
// completes the entry.
func TestRollingSimulation(t *testing.T) {
	testenv.Long(t)
	seeds := uint64(8)
	if testing.Short() {
		seeds = 4
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				d := newDrill(l, seed, 2+int(seed%4))
				if seed%2 == 1 {
					d.balance()
				}
				end := d.start()
				for range 40 {
					time.Sleep(d.seconds(120))
					d.operate()
				}
				d.mu.Lock()
				d.calm = true
				d.mu.Unlock()
				d.resume()
				if c := d.crowd; c != nil {
					c.set(func() { clear(c.sick) })
				}
				for i := 0; i < 72 && !d.through(); i++ {
					time.Sleep(10 * time.Minute)
				}
				end()
				if !d.through() {
					for _, n := range d.nodes {
						t.Errorf("%s is at %d of %d: %+v", n.name, d.done(n), l.head().Seq, d.node(n.server).Status)
					}
					t.Errorf("drained are %q", d.drains())
				}
				d.judge()
			})
		})
	}
}

// through reports whether every node is done with all entries, and drained for none.
func (d *drill) through() bool {
	late := func(n *drilled) bool { return d.done(n) != d.head().Seq }
	rolls := func(drain string) bool { return strings.Contains(drain, " for ") }
	return !slices.ContainsFunc(d.nodes, late) && !slices.ContainsFunc(d.drains(), rolls)
}

// operate simulates one action of an operator, or one fault of the manager.
func (d *drill) operate() {
	d.mu.Lock()
	what, which, size := d.dice.IntN(14), d.dice.IntN(len(d.nodes)), uint16(1+d.dice.IntN(2))
	d.mu.Unlock()
	n := d.nodes[which]
	switch {
	case what < 4:
		d.queue(rolling(size))
	case what < 6:
		d.queue(queue.Members())
	case what < 8:
		if b := d.node(n.server).Status.Blocked; b != nil {
			d.pass(b.Seq, queue.Nodes(n.id), queue.Skipped)
		}
	case what < 9:
		must(d.t, d.store.Pause(d.t.Context(), []string{n.id}, true))
		d.refresh()
	case what < 11:
		d.resume()
	case what < 13 && d.crowd != nil:
		d.crowd.set(func() { d.crowd.sick[n.name] = !d.crowd.sick[n.name] })
	case what < 14 && d.crowd != nil:
		d.administrator(n, true)
	}
}

func (d *drill) resume() {
	for _, n := range d.nodes {
		must(d.t, d.store.Pause(d.t.Context(), []string{n.id}, false))
	}
	d.refresh()
}
