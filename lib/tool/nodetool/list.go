package nodetool

import (
	"fmt"
	"net/netip"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/tool/view"
)

type listVerb struct {
	cli.Output
	All  bool `help:"Include nodes that have left or were deleted."`
	Load bool `help:"Ask each server for its load, free memory and free disk space, and show those instead."`
}

// Run lists the members; on a node, that node.
func (v *listVerb) Run(c *cli.Context, server *local.Server) error {
	nodes, head, err := loadNodes(c, server)
	if err != nil {
		return err
	}
	if v.Load {
		return listLoad(c, server, nodes, v.Output)
	}
	var rows []nodeRow
	for _, n := range nodes {
		if v.All || n.Membership.InCluster() {
			r, err := newRecord(c, server, head, &n)
			if err != nil {
				return err
			}
			rows = append(rows, *r)
		}
	}
	if !server.IsManager() && v.Human() {
		c.Notef("this server is a node; to list all nodes, run this on the manager at %s", server.ManagerPlace())
	}
	return recordTable(v.All).Write(c, v.Output, rows)
}

// loadNodes returns all nodes, the members first and by name, then the former ones. head is the last entry
// of the manager's log that this server knows. On a node, it returns only that node.
func loadNodes(c *cli.Context, server *local.Server) (nodes []cluster.Node, head uint64, err error) {
	nodes, head, err = nodestatus.Load(c, server, server.Store.Nodes)
	if err != nil || server.IsManager() {
		return nodes, head, err
	}

	// On a node, read the facts and the certificate locally: only the manager stores them in the state.
	id, node := server.Identity, &nodes[0]
	node.Address, node.MachineID = id.Address, id.MachineID
	var given []netip.Addr // none: use those of the interfaces
	if id.Address.IsValid() {
		given = append(given, id.Address)
	}
	if node.Facts, err = host.Read(server.Root, given...); err != nil {
		return nil, 0, err
	}
	cert, err := pki.Store{Dir: server.PKI}.Certificate()
	if err != nil {
		return nil, 0, err
	}
	node.Certificate = cluster.Certificate{Serial: cert.Leaf.SerialNumber.Text(16), Expires: cert.Leaf.NotAfter}
	return nodes, head, nil
}

// nodeRow is a node in the output of list and show.
type nodeRow struct {
	cluster.Node
	last       uint64 // the number of the manager's last record
	now        time.Time
	conditions []condition.Condition
}

func newRecord(c *cli.Context, server *local.Server, last uint64, n *cluster.Node) (*nodeRow, error) {
	conditions, err := nodestatus.Conditions(c, server, n)
	for i := range conditions {
		conditions[i] = conditions[i].Here() // the record has the name
	}
	return &nodeRow{Node: *n, last: last, now: c.Now(), conditions: conditions}, err
}

// recordTable returns the columns of a node, for list and show. withFormer adds the membership to the
// default columns, for output that may include former nodes.
func recordTable(withFormer bool) cli.Table[nodeRow] {
	stateOf := func(kind string) func(nodeRow) any {
		return func(r nodeRow) any { return condition.StateOf(r.conditions, kind) }
	}
	blocked := func(get func(*cluster.Blocked) any) func(nodeRow) any {
		return func(r nodeRow) any { return view.UnlessNil(r.Status.Blocked, get) }
	}
	return cli.Table[nodeRow]{Singular: "node", Plural: "nodes", Columns: []cli.Column[nodeRow]{
		{Name: "node", Value: func(r nodeRow) any { return r.Name }},
		{Name: "membership", Value: func(r nodeRow) any { return string(r.Membership) }, Detail: !withFormer},
		{Name: "state", Value: func(r nodeRow) any { return nodestatus.Queue(&r.Node).Mark() }},
		{Name: "address", Value: func(r nodeRow) any { return view.Address(r.Address) }},
		{Name: "os", Value: func(r nodeRow) any { return r.Facts.OS.String() }, OmitIfNarrow: true},
		{Name: "version", Value: func(r nodeRow) any { return r.Status.Version }, OmitIfNarrow: true},
		{Name: "joined", Value: func(r nodeRow) any { return r.JoinedAt }, OmitIfNarrow: true},
		{Name: "last_seen", Value: func(r nodeRow) any { return r.LastSeen }},

		// Its queue.
		{Name: "connects_from", Value: func(r nodeRow) any { return view.Address(r.SourceAddr) }, Detail: true},
		{Name: "former_address", Value: func(r nodeRow) any { return view.Address(r.FormerAddr) }, Detail: true},
		{Name: "not_fetched", Value: func(r nodeRow) any { return view.NotFetched(&r.Node) }, Detail: true},
		{Name: "silent_since", Value: func(r nodeRow) any { return r.SilentSince }, Detail: true},
		{Name: "done", Value: func(r nodeRow) any { return cli.ID(min(r.Status.Done, r.last)) }, Detail: true},
		{Name: "head", Value: func(r nodeRow) any { return cli.ID(r.last) }, Detail: true},
		{Name: "baseline", Value: func(r nodeRow) any { return view.Baseline(&r.Node) }, Detail: true},
		{Name: "caught_up", Value: func(r nodeRow) any {
			u := r.Status.CaughtUp
			if u == nil {
				return nil
			}
			return fmt.Sprintf("%s after %s offline, at %s", human.Count(u.Entries, "record", "records"),
				human.Duration(time.Duration(u.Silence)*time.Millisecond), cluster.TimeFromMillis(u.At).Local().Format(time.DateTime))
		}, Detail: true},
		{Name: "paused", Value: func(r nodeRow) any { return r.Paused }, Detail: true},
		{Name: "running", Value: func(r nodeRow) any { return view.UnlessZero(cli.ID(r.Status.Running)) }, Detail: true},
		{Name: "running_since", Value: func(r nodeRow) any { return cluster.TimeFromMillis(r.Status.RunningSince) }, Detail: true},
		{Name: "blocked_at", Value: blocked(func(b *cluster.Blocked) any { return cli.ID(b.Seq) }), Detail: true},
		{Name: "error", Value: blocked(func(b *cluster.Blocked) any { return b.Error }), Detail: true},
		{Name: "exit_code", Value: blocked(func(b *cluster.Blocked) any { return b.Code }), Detail: true},
		{Name: "attempts", Value: blocked(func(b *cluster.Blocked) any { return b.Attempts }), Detail: true},
		{Name: "first_failure", Value: blocked(func(b *cluster.Blocked) any { return cluster.TimeFromMillis(b.FirstFailure) }), Detail: true},
		{Name: "next_retry", Value: blocked(func(b *cluster.Blocked) any { return cluster.TimeFromMillis(b.RetryAt) }), Detail: true},
		{Name: "will_not_heal", Value: blocked(func(b *cluster.Blocked) any { return b.WillNotHeal }), Detail: true},

		// Its other conditions.
		{Name: "profile", Value: stateOf(condition.KindProfile), Detail: true},
		{Name: "profile_desired", Value: func(r nodeRow) any { return r.Profile().Desired }, Detail: true},
		{Name: "profile_reached", Value: func(r nodeRow) any { return r.Profile().LastApplied }, Detail: true},
		{Name: "storage", Value: stateOf(condition.KindStorage), Detail: true},
		{Name: "sites", Value: stateOf(condition.KindSites), Detail: true},
		{Name: "conditions", Value: func(r nodeRow) any { return cli.Conditions(r.conditions, r.now) }, Detail: true},

		// The server.
		{Name: "hostname", Value: func(r nodeRow) any { return r.Facts.Hostname }, Detail: true},
		{Name: "machine_id", Value: func(r nodeRow) any { return r.MachineID }, Detail: true},
		{Name: "arch", Value: func(r nodeRow) any { return r.Facts.Arch }, Detail: true},
		{Name: "kernel", Value: func(r nodeRow) any { return r.Facts.Kernel }, Detail: true},
		{Name: "container", Value: func(r nodeRow) any { return r.Facts.Container }, Detail: true},
		{Name: "addresses", Value: func(r nodeRow) any {
			return lists.Map(r.Facts.Addresses, func(a host.Address) string { return fmt.Sprintf("%s on %s", a.Prefix, a.Interface) })
		}, Detail: true},
		{Name: "containment", Value: func(r nodeRow) any { return r.Status.Mode }, Detail: true},

		// Its membership.
		{Name: "id", Value: func(r nodeRow) any { return r.ID }, Detail: true},
		{Name: "start", Value: func(r nodeRow) any { return cli.ID(r.Start) }, Detail: true},
		{Name: "certificate", Value: func(r nodeRow) any { return r.Certificate.Serial }, Detail: true},
		{Name: "certificate_expires", Value: func(r nodeRow) any { return cli.Date(r.Certificate.Expires) }, Detail: true},
		{Name: "refused", Value: func(r nodeRow) any { return r.Refused }, Detail: true},
		{Name: "ended", Value: func(r nodeRow) any { return r.EndedAt }, Detail: true},
		{Name: "ended_by", Value: func(r nodeRow) any { return r.EndedBy }, Detail: true},

		// What conditions has replaced.
		{Name: "users", Value: func(r nodeRow) any { return view.UnlessZero(r.Status.Users) }, Detail: true},
	}}
}
