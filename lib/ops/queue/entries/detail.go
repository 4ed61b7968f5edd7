package entries

import (
	"context"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
	"iwx/lib/sys/lists"
)

// Detail is a command of the log, with what has become of it.
type Detail struct {
	Record   *queue.Record
	Targets  queue.Targets
	Voids    []state.Void
	Attempts []state.Attempt // the last one of each node
	Turns    []cluster.Turn  // of a rolling entry
}

// detailPage limits the records that EachDetail reads at a time.
const detailPage = 1000

// EachDetail calls do for each of the entries of the log that Find has returned, until that fails. It reads them in
// pages, so that a long range costs few queries, and a slow reader of the output keeps no lock on the state.
func EachDetail(ctx context.Context, server *local.Server, names []Name, do func(*Detail) error) error {
	for len(names) > 0 {
		page, err := readPage(ctx, server, names[0].Seq, names[len(names)-1].Seq)
		if err != nil {
			return err
		}
		for len(names) > 0 && names[0].Seq <= page.last() {
			detail, err := page.detail(ctx, server, names[0])
			if err != nil {
				return err
			}
			if err := do(detail); err != nil {
				return err
			}
			names = names[1:]
		}
	}
	return nil
}

// logPage is a run of at least one record, without gaps.
type logPage struct {
	records   []queue.Record
	voids     map[uint64][]state.Void // by the entry that they name
	attempted map[uint64]bool         // the entries that have attempts in the history
}

// readPage reads the record first, and as many of those up to last as fit into a page.
func readPage(ctx context.Context, server *local.Server, first, last uint64) (*logPage, error) {
	records, err := server.Store.Records(ctx, first-1, int(min(last-first+1, detailPage)), queue.MaxPage)
	if err != nil {
		return nil, err
	}
	if len(records) == 0 {
		return nil, state.NoSuchEntry(first)
	}
	page := &logPage{records: records}
	voids, err := server.Store.Voids(ctx, first, page.last())
	if err != nil {
		return nil, err
	}
	page.voids = lists.Group(voids, func(v state.Void) uint64 { return v.Seq })
	page.attempted, err = server.Store.AttemptedEntries(ctx, first, page.last())
	return page, err
}

func (p *logPage) last() uint64 { return p.records[len(p.records)-1].Seq }

// detail returns one of the page's entries. It fails as FindCommand does.
func (p *logPage) detail(ctx context.Context, server *local.Server, name Name) (*Detail, error) {
	r := &p.records[name.Seq-p.records[0].Seq]
	targets, err := commandTargets(r, name)
	if err != nil {
		return nil, err
	}
	detail := &Detail{Record: r, Targets: targets, Voids: p.voids[r.Seq]}
	if p.attempted[r.Seq] { // Their outputs can be large, so they are read for one entry at a time.
		detail.Attempts, err = server.Store.LastAttempts(ctx, r.OpID)
		if err != nil {
			return nil, err
		}
	}
	if targets.Rolling > 0 {
		detail.Turns, err = server.Store.Turns(ctx, r.Seq)
	}
	return detail, err
}
