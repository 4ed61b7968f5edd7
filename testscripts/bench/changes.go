package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	domain "iwx/lib/cluster"
	"iwx/lib/dns"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/testscripts/fixtures/load"
)

// changes measures the cost of recording changes of the manager's state in the log, and the time
// that a restored manager needs to apply them again.
func (b *bench) changes() error {
	ctx := context.Background()
	without, err := managerWithNode(filepath.Join(b.dir, "unrecorded"))
	if err != nil {
		return err
	}
	defer without.Close()
	s, err := managerWithNode(filepath.Join(b.dir, "changes"))
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.BeginChanges(ctx, make([]byte, queue.DataKeySize), []byte{1}, ""); err != nil {
		return err
	}
	if err := b.changeCosts(without, s); err != nil {
		return err
	}

	// The manager is lost after many later changes, which a node has.
	backup := filepath.Join(b.dir, "backup.db")
	if err := s.Snapshot(ctx, backup); err != nil {
		return err
	}
	defer os.Remove(backup)
	before, err := s.Head(ctx)
	if err != nil {
		return err
	}
	many := load.Count(100_000)
	began := time.Now()
	for round, head := 0, before; head.Seq < before.Seq+uint64(many); round++ {
		var writers sync.WaitGroup // they are committed together
		failed := make([]error, load.Count(500))
		for i := range failed {
			zone := &dns.Zone{Name: fmt.Sprintf("zone%d.example", i), Imported: round%2 == 0}
			writers.Go(func() { failed[i] = s.PutZone(ctx, zone) })
		}
		writers.Wait()
		for _, err := range append(failed, s.RecordState(ctx)) {
			if err != nil {
				return err
			}
		}
		if head, err = s.Head(ctx); err != nil {
			return err
		}
	}
	b.report("changes of the state a second, 500 at a time", "", "%.0f", float64(many)/time.Since(began).Seconds())
	if err := b.recover(ctx, s, backup, before.Seq); err != nil {
		return err
	}
	return b.kept(ctx)
}

// kept measures how much of the changes a node keeps, with many DNS records in the state.
func (b *bench) kept(ctx context.Context) error {
	s, err := managerWithNode(filepath.Join(b.dir, "kept"))
	if err != nil {
		return err
	}
	defer s.Close()
	zones, hosts := load.Count(100), load.Count(10_000)
	for z := range zones {
		zone := &dns.Zone{Name: fmt.Sprintf("zone%d.example", z)}
		for h := range hosts {
			address := netip.AddrFrom4([4]byte{10, byte(z), byte(h >> 8), byte(h)})
			zone.Sets = append(zone.Sets, dns.Set{Name: fmt.Sprintf("host%d", h), Type: "A", TTL: dns.DefaultTTL, Data: []string{address.String()}})
		}
		if err := s.PutZone(ctx, zone); err != nil {
			return err
		}
	}
	if err := s.BeginChanges(ctx, make([]byte, queue.DataKeySize), []byte{1}, ""); err != nil {
		return err
	}
	size, err := s.KeptByNodes(ctx)
	if err != nil {
		return err
	}
	b.report(fmt.Sprintf("changes that a node keeps, %d DNS records", zones*hosts), "64 MB", "%.0f MB", float64(size)/(1<<20))
	return nil
}

// managerWithNode makes the state of a manager with one node.
func managerWithNode(root string) (*state.Store, error) {
	s, err := newManager(root)
	if err != nil {
		return nil, err
	}
	ctx, now := context.Background(), time.Now()
	err = s.AddToken(ctx, &domain.Token{ID: "t", Name: "web1", Hash: []byte{1}, From: domain.FromNow, CreatedAt: now, ExpiresAt: now.Add(time.Hour)})
	if err != nil {
		return nil, err
	}
	return s, s.Admit(ctx, "t", func(*domain.Token, []domain.Node, uint64) (*domain.Admitted, error) {
		return &domain.Admitted{Node: domain.Node{ID: "n1", Name: "web1", Membership: domain.Member, MachineID: "n1", Start: 1, JoinedAt: now}}, nil
	})
}

// changeCosts measures changes and entries in a state that records no changes, and in one that
// does, in turns, so that other work on the machine affects both equally.
func (b *bench) changeCosts(without, with *state.Store) error {
	const some = 100
	zones := 0
	change := func(s *state.Store) error {
		zones++
		return s.PutZone(context.Background(), &dns.Zone{Name: fmt.Sprintf("zone%d.example", zones%some), Imported: zones/some%4 < 2})
	}
	add := func(s *state.Store) error {
		_, err := s.Append(context.Background(), state.Draft{Kind: queue.KindCommand, Targets: queue.Members(), Body: []byte("x")})
		return err
	}
	var took [4]spread // of one change or entry
	for range load.Count(25) {
		for i, do := range []func() error{
			func() error { return change(without) }, func() error { return change(with) },
			func() error { return add(without) }, func() error { return add(with) },
		} {
			round, err := measure(some, do)
			if err != nil {
				return err
			}
			took[i] = append(took[i], round...)
		}
	}
	for _, s := range took {
		slices.Sort(s)
	}
	perSecond := func(s spread) float64 { return time.Second.Seconds() / s.median().Seconds() }
	b.report("changes of the state a second, one at a time", "500", "%.0f  (%s)", perSecond(took[1]), took[1])
	b.report("what the record of one takes", "2 ms", "%.2f ms", (took[1].median()-took[0].median()).Seconds()*1000)
	b.report("adds a second, changes unrecorded / recorded", "the same", "%.0f / %.0f", perSecond(took[2]), perSecond(took[3]))
	return nil
}

// recover restores a backup, and measures the time to recover the records of s after a given one.
func (b *bench) recover(ctx context.Context, s *state.Store, backup string, after uint64) error {
	restored, err := state.Open(ctx, backup)
	if err != nil {
		return err
	}
	defer restored.Close()
	if _, err := restored.RaiseEpoch(ctx, 0, "restored", 1); err != nil {
		return err
	}
	head, err := s.Head(ctx)
	if err != nil {
		return err
	}
	standing := domain.SyncState{Seen: time.Now(), Received: head.Seq, Trouble: domain.TroubleDiverged, MaybeLostFrom: after + 1}
	if _, err := restored.SaveSyncState(ctx, "n1", standing); err != nil {
		return err
	}
	for from := after; from < head.Seq; {
		page, err := s.Records(ctx, from, 4096, queue.MaxPage)
		if err != nil {
			return err
		}
		last := page[len(page)-1].Position()
		if err := restored.SaveTail(ctx, "n1", domain.Tail{First: after + 1, Last: domain.WirePosition(last)}, page); err != nil {
			return err
		}
		from = last.Seq
	}
	began := time.Now()
	found, err := restored.Recover(ctx, 2, "bench", false, nil)
	if err != nil {
		return err
	}
	b.report(fmt.Sprintf("recovery of %d records", len(found.Records)), "30 s", "%s", short(time.Since(began)))
	return nil
}
