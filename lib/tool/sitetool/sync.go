package sitetool

import (
	"fmt"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/survey"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

type syncVerb struct {
	All    bool `help:"Repair every server, including the manager."`
	DryRun bool `help:"Only show what would be repaired."`
	waitFlags
	await.Flags
	Node []string `arg:"" optional:"" complete:"server" help:"Server names (nodes or the manager)."`
}

// Run gives servers exactly the sites that the manager's state has, whatever was changed there by
// hand: the manager at once, and nodes by an entry of the queue.
func (v *syncVerb) Run(c *cli.Context) error {
	if v.All == (len(v.Node) > 0) {
		return fault.Hint(fault.New(fault.Usage, "specify the servers, or use --all"), "to see which need repair: iwx-site check")
	}
	server, err := open(c)
	if err != nil {
		return err
	}
	targets, err := survey.Named(c, server, v.Node)
	if err != nil {
		return err
	}
	answers, err := survey.Ask(c, server, targets, v.Within)
	if err != nil {
		return err
	}
	if v.DryRun {
		printPlan(c, answers, v.All)
		return nil
	}

	// Change nothing if a server has an unrelated account with the name or id of a site's user. iwx must not
	// change that account, and the entry would halt the node.
	var wrong fault.List
	for i := range answers {
		if answers[i].Report == nil {
			continue
		}
		for _, f := range answers[i].Report.Drifts {
			if f.Foreign {
				wrong.Add(fault.New(fault.Failed, "%s: site %s: %s", answers[i].Server, f.Domain, f.Description))
			}
		}
	}
	if err := wrong.Join(); err != nil {
		return fault.Hint(err, "nothing was changed; if possible, rename the conflicting account or change its ID")
	}

	editor, err := sites.Lock(c, server)
	if err != nil {
		return err
	}
	if targets.Manager {
		if err := convertHomes(c, editor); err != nil {
			return err
		}
	}
	order, err := editor.OrderAll(c)
	if err != nil {
		return err
	}
	if targets.Manager {
		if err := editor.Repair(c, sites.WithHomes); err != nil {
			return err
		}
		c.Notef("repaired %s", editor.Identity.Name)
	}
	if len(targets.Nodes) == 0 {
		return nil
	}
	return v.queue(c, editor, order, targets, answers)
}

// convertHomes converts the sites of earlier versions, whose user has the site's directory as home. They get
// a home within that directory, like new sites, on the manager and on the nodes. Virtual hosts stay as they
// are.
func convertHomes(c *cli.Context, editor *sites.Editor) error {
	if err := sites.CheckShare(c, editor.Server); err != nil {
		return err
	}
	rows, err := editor.Store.Sites(c)
	if err != nil {
		return err
	}
	ch := &sites.Change{}
	for i := range rows {
		if spec := rows[i].Spec; !spec.Deleted && spec.Home == spec.Dir {
			spec.SetDir(spec.Dir)
			ch.Specs = append(ch.Specs, spec)
		}
	}
	if ch.Specs == nil {
		return nil
	}
	return cascade.Apply(c, editor, ch, "converted the homes of "+describeSites(ch.Specs), await.Flags{})
}

// queue queues the order of sync for the nodes in targets. It names those that will run it only later, as
// answers has their state. With --wait, it checks the servers again afterwards, since sync does not repair
// all faults.
func (v *syncVerb) queue(c *cli.Context, editor *sites.Editor, order *site.Order, targets *survey.Servers, answers []survey.Answer) error {
	order.WaitForReload = v.Wanted()
	nodes := queue.Nodes(targets.IDs()...)
	op, err := editor.Queue(c, order, nodes)
	if err != nil {
		return err
	}
	editor.Unlock() // others may change sites meanwhile, and survey.Ask below checks those of this server
	var names []string
	for i := range answers {
		if answers[i].Node != nil {
			names = append(names, answers[i].Server)
		}
	}
	c.Notef("queued as %d for %s", op.Seq, human.JoinAtMost(names, 5))
	for i := range answers {
		switch n := answers[i].Node; {
		case n == nil:
		case n.QueueState() == cluster.StateUnreachable:
			c.Notef("%s is unreachable and will be repaired when it is back", n.Name)
		case n.Paused:
			c.Notef("%s is paused and will be repaired when it is resumed: iwx-queue resume %[1]s", n.Name)
		case n.Status.Blocked != nil:
			c.Notef("%s is halted at entry %d and will be repaired once that is fixed: iwx-queue show %[2]d", n.Name, n.Status.Blocked.Seq)
		case n.QueueState() != cluster.StateCurrent && n.QueueState() != cluster.StateReplaying:
			c.Notef("%s is %s and will be repaired once that is resolved: iwx-node status", n.Name, n.QueueState())
		}
	}
	editor.WarnIfDown("nodes will apply the change once it is running")
	if err := v.Wait(c, editor.Server, op.Seq, nodes); err != nil || !v.Wanted() {
		return err
	}
	answers, err = survey.Ask(c, editor.Server, targets, v.Within)
	if err != nil {
		return err
	}
	const allSites, onManager = "", true
	verdict, conditions := survey.Summarize(answers, allSites, onManager)
	if len(condition.NeedingAttention(conditions)) > 0 {
		return fault.Hint(fault.New(fault.Unhealthy, "finished, but problems remain: %s", verdict), "iwx-site check")
	}
	return nil
}

// printPlan prints the result of sync --dry-run: each drift of each server, and whether sync would repair
// it. all is true with --all, which repairs more.
func printPlan(c *cli.Context, answers []survey.Answer, all bool) {
	for i := range answers {
		a := &answers[i]
		var lines []string
		if a.ServerCondition != nil {
			lines = append(lines, strings.TrimSuffix(a.ServerCondition.State+": "+a.ServerCondition.Detail, ": "))
		}
		if a.Report != nil {
			if a.Report.Error != "" {
				lines = append(lines, "unknown: "+a.Report.Error)
			}
			for _, f := range a.Report.Drifts {
				line := "would repair: "
				switch {
				case f.Foreign:
					line = "would refuse: "
				case f.NotFixedBySync && !(f.All && all):
					line = "would not repair: "
				}
				if f.Domain != "" {
					line += f.Domain + ": "
				}
				lines = append(lines, line+f.Description)
			}
			if a.Report.More > 0 {
				lines = append(lines, fmt.Sprintf("would repair %s more", human.Count(a.Report.More, "fault", "faults")))
			}
		}
		if lines == nil {
			lines = []string{"no differences found"}
		}
		for _, line := range lines {
			c.Printf("%s: %s\n", a.Server, line)
		}
	}
}
