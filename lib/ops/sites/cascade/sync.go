package cascade

import (
	"context"
	"time"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Sync repairs the sites on servers, whatever was changed there by hand.
type Sync struct {
	await.Flags
	Within time.Duration // how long to wait for the servers' reports
}

// Run repairs the manager at once, and the nodes through the queue. answers are the targets' current reports.
func (v Sync) Run(ctx context.Context, server *local.Server, targets *sitecheck.Servers, answers []sitecheck.Answer) error {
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

	editor, err := sites.Lock(ctx, server)
	if err != nil {
		return err
	}
	if targets.Manager {
		if err := convertHomes(ctx, editor); err != nil {
			return err
		}
	}
	order, err := editor.OrderAll(ctx)
	if err != nil {
		return err
	}
	if targets.Manager {
		if err := editor.Repair(ctx, sites.WithHomes); err != nil {
			return err
		}
		server.Notef("repaired %s", editor.Identity.Name)
	}
	if len(targets.Nodes) > 0 {
		err = v.queue(ctx, editor, order, targets, answers)
	}
	if editor.Unlock(); err != nil || !v.Wanted() {
		return err
	}

	// Sync cannot repair every fault, so ask the servers again.
	answers, err = sitecheck.Ask(ctx, editor.Server, targets, v.Within)
	if err != nil {
		return err
	}
	const allSites, onManager = "", true
	verdict, conditions := sitecheck.Summarize(answers, allSites, onManager)
	if len(condition.NeedingAttention(conditions)) > 0 {
		return fault.Hint(fault.New(fault.Unhealthy, "finished, but problems remain: %s", verdict), "iwx-site check")
	}
	return nil
}

// convertHomes converts the sites of earlier versions, whose user has the site's directory as home. They get
// a home within that directory, like new sites, on the manager and on the nodes. Virtual hosts stay as they
// are.
func convertHomes(ctx context.Context, editor *sites.Editor) error {
	if err := sites.CheckShare(ctx, editor.Server); err != nil {
		return err
	}
	rows, err := editor.Store.Sites(ctx)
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
	return Apply(ctx, editor, ch, "converted the homes of "+Describe(ch.Specs), await.Flags{})
}

// queue queues the order of sync for the nodes in targets.
func (v Sync) queue(ctx context.Context, editor *sites.Editor, order *site.Order, targets *sitecheck.Servers, answers []sitecheck.Answer) error {
	order.WaitForReload = v.Wanted()
	nodes := queue.Nodes(targets.IDs()...)
	op, err := editor.Queue(ctx, order, nodes)
	if err != nil {
		return err
	}
	editor.Unlock() // others may change sites meanwhile, and sitecheck.Ask below checks those of this server
	var names []string
	for i := range answers {
		if answers[i].Node != nil {
			names = append(names, answers[i].Server)
		}
	}
	editor.Notef("queued as %d for %s", op.Seq, human.JoinAtMost(names, 5))
	editor.WarnIfDown("nodes will apply the change once it is running")
	return v.Wait(ctx, editor.Server, op.Seq, nodes)
}
