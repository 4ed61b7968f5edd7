package queuetool

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/state"
)

type logVerb struct {
	Number *int          `short:"n" name:"limit" placeholder:"N" help:"Number of recent records to show, or 0 for all (default: 50, or all with -H, -p or --json)."`
	Follow bool          `short:"f" help:"Keep printing new records as they arrive."`
	Kind   string        `enum:"command,change,void,epoch," default:"" placeholder:"KIND" help:"Show only records of this kind: command, change, void or epoch."`
	By     string        `placeholder:"USER" complete:"user" help:"Show only this user's records."`
	Since  time.Duration `placeholder:"TIME" help:"Show only records within this period, such as 12h or 7d."`
	Grep   string        `placeholder:"TEXT" help:"Show only records that contain this text, such as a domain or a key."`
	cli.Output
}

// selects reports whether a record passes the filters. "ann as root" is a record of both users.
func (v *logVerb) selects(l logged, now time.Time) bool {
	return (v.Kind == "" || l.kind == v.Kind) &&
		(v.By == "" || l.by == v.By || slices.Contains(strings.Split(l.by, " as "), v.By)) &&
		(v.Since == 0 || l.at.After(now.Add(-v.Since))) &&
		strings.Contains(strings.ToLower(l.what), strings.ToLower(v.Grep))
}

// logged is a record of the log as it is.
type logged struct {
	op      queue.OpID
	kind    string
	targets string
	at      time.Time
	by      string
	hash    queue.Hash
	digest  queue.Hash
	size    int
	erased  bool
	what    string
}

// Run prints the last records of the log, the oldest first. With --follow it then prints new records until
// a signal comes.
func (v *logVerb) Run(c *cli.Context, server anyServer) error {
	names, err := server.NodeNames(c)
	if err != nil {
		return err
	}
	keys, err := server.Store.DataKeys(c)
	if err != nil {
		return err
	}
	number := v.Output.Limit(v.Number, 50)
	var rows []logged
	seq := uint64(0) // the last record that was read
	var row logged
	matches := func(r *queue.Record) bool {
		seq, row = max(seq, r.Seq), newLogged(r, names, keys, v.Output.Human())
		return v.selects(row, c.Now())
	}
	err = server.Store.Entries(c, state.EntryFilter{Newest: true, Limit: number, Matches: matches}, func(*queue.Record) error {
		rows = append(rows, row)
		return nil
	})
	if err != nil {
		return err
	}
	slices.Reverse(rows)
	hash := queue.Hash.Short
	if v.Output.JSON || v.Output.Exact {
		hash = queue.Hash.String
	}
	table := cli.Table[logged]{Singular: "record", Plural: "records", Columns: []cli.Column[logged]{
		{Name: "seq", Value: func(l logged) any { return cli.ID(l.op.Seq) }},
		{Name: "epoch", Value: func(l logged) any { return l.op.Epoch }, OmitIfNarrow: true},
		{Name: "kind", Value: func(l logged) any { return l.kind }},
		{Name: "for", Value: func(l logged) any { return l.targets }},
		{Name: "at", Value: func(l logged) any { return cli.Date(l.at) }},
		{Name: "by", Value: func(l logged) any { return l.by }, OmitIfNarrow: true},
		{Name: "hash", Value: func(l logged) any { return hash(l.hash) }, OmitIfNarrow: true},
		{Name: "text", Value: func(l logged) any { return l.what }, Truncate: true},
		{Name: "digest", Value: func(l logged) any { return hash(l.digest) }, Detail: true},
		{Name: "bytes", Value: func(l logged) any { return cli.Bytes(l.size) }, Detail: true},
		{Name: "erased", Value: func(l logged) any { return l.erased }, Detail: true},
	}}
	if !v.Follow {
		if err := table.Write(c, v.Output, rows); err != nil || number == 0 || len(rows) < number {
			return err
		}
		if v.Kind+v.By+v.Grep != "" || v.Since != 0 { // Counting the rest would take as long as listing it.
			if v.Human() {
				c.Notef("there may be more: add -n 0")
			}
			return nil
		}
		total, err := server.Store.CountEntries(c, state.EntryFilter{})
		v.Output.LeftOut(c, total-len(rows), "iwx-queue log -n 0")
		return err
	}
	feed, err := table.Feed(c, v.Output)
	if err != nil {
		return err
	}
	for _, row := range rows {
		if err := feed(row); err != nil {
			return err
		}
	}
	return server.Store.Follow(c, func() (bool, error) { // until a signal
		return false, server.Store.Entries(c, state.EntryFilter{After: seq, Matches: matches}, func(*queue.Record) error { return feed(row) })
	})
}

// newLogged returns the row of a record of any kind, also if this version cannot read it. names has
// the names of the nodes, by id, and keys the data keys, by generation. Both may be nil.
func newLogged(r *queue.Record, names map[string]string, keys map[uint64][]byte, people bool) logged {
	row := logged{op: r.OpID, kind: r.KindName(), hash: r.Hash, digest: r.Digest, size: len(r.Body), erased: r.Erased, what: entries.CommandLineFor(r.Body, people)}
	targets, err := queue.DecodeTargets(r.Targets)
	if err != nil {
		row.targets = "(" + err.Error() + ")"
	} else {
		row.targets = targetNames(targets, names)
	}
	if stub, err := queue.DecodeCommand(r.Stub); err == nil {
		row.at, row.by = stub.QueuedAt, stub.QueuedBy
	}
	if r.IsChange() {
		row.targets, row.what = "", "(of the manager's state)"
	}
	if r.Body == nil {
		return row
	}
	switch r.Kind {
	case queue.KindVoid:
		if void, err := queue.DecodeVoid(r.Body); err == nil {
			row.at, row.by = time.UnixMilli(void.At), void.Who
			row.what = fmt.Sprintf("entry %d is %s", void.Seq, void.Disposition)
			if void.Reason != "" {
				row.what += ": " + void.Reason
			}
		}
	case queue.KindEpoch:
		if epoch, err := queue.DecodeEpoch(r.Body); err == nil {
			row.at = time.UnixMilli(epoch.At)
			row.what = fmt.Sprintf("continues from entry %d of epoch %d: %s", epoch.Parent.Seq, epoch.Parent.Epoch, epoch.Reason)
		}
	default:
		if command, err := queue.DecodeCommand(r.Body); err == nil {
			row.at, row.by = command.QueuedAt, command.QueuedBy
		}
	}
	// A change of the state is encrypted. If this server has its key, show who made it, and with which
	// command.
	if !r.IsChange() {
		return row
	}
	if sealed, err := queue.DecodeSealed(r.Body); err == nil && !sealed.State && keys[sealed.Generation] != nil {
		if change, err := sealed.Open(keys[sealed.Generation]); err == nil && change.Command != "" {
			row.by, row.what = change.By, change.Command
		}
	}
	return row
}
