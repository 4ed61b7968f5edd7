package accounts

import (
	"context"

	"iwx/lib/archive/reconcile"
	"iwx/lib/local"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
)

// Options apply to all plans of an Executor.
type Options struct {
	Share     []string // names of others that the accounts may overlap with; *.NAME for only those below it
	DryRun    bool
	Publish   bool // see sites.Change
	Await     bool // the caller will wait for the nodes
	LeaveMail bool // the caller will have the mail server follow, after further changes

	// ConfirmMail is asked before the cluster gets its first mail domain. It may be nil.
	ConfirmMail func() error

	// ConfirmDelete is asked before Apply deletes the parts that a list lacks. If it is nil, they stay.
	ConfirmDelete func(what string) error
}

// FirstMail is the question for ConfirmMail.
const FirstMail = "this is the cluster's first mail domain: replace the configuration of Dovecot and Postfix on the manager and all nodes?"

// An Executor turns the plans for one or more accounts into a single change of the cluster. Call Begin, Add, Commit
// and Finish in this order, and Unlock in any case.
type Executor struct {
	Options
	*sites.Editor
	Sites *plan.Plan
	Seq   uint64 // the last entry that Commit has queued
	Saved bool   // the state has the change, even if Commit has failed afterwards

	ctx      context.Context
	accounts []*plan.Account
}

// Begin locks the sites, unless this is a dry run. Read the accounts afterwards.
func Begin(ctx context.Context, server *local.Server, o Options) (x *Executor, err error) {
	x = &Executor{Options: o, ctx: ctx}
	if o.DryRun {
		x.Editor, err = sites.Look(ctx, server)
	} else {
		x.Editor, err = sites.Lock(ctx, server)
	}
	if err != nil {
		return nil, err
	}
	x.Sites = plan.New(ctx, x.Editor)
	x.Sites.Change.Publish = o.Publish
	return x, nil
}

// Add checks plans against the cluster, and puts them into the change. It changes nothing yet.
func (x *Executor) Add(accounts ...*plan.Account) error {
	var wrong fault.List
	x.accounts = accounts
	for _, a := range accounts {
		wrong.Add(x.Sites.Account(a))
	}
	if wrong.Add(x.checkNames(len(wrong) == 0)); len(wrong) == 0 || x.DryRun {
		wrong.Add(x.addMail())
	}
	if len(wrong) == 0 {
		for _, a := range accounts {
			wrong.Add(a.At("zones", x.addZones(a)))
		}
	}
	return wrong.Join()
}

// Commit makes the change, completely or not at all; a dry run only makes its checks. content may be nil.
func (x *Executor) Commit(content sites.Content) (err error) {
	ch := x.Sites.Change
	if x.DryRun {
		if len(ch.Specs) > 0 {
			ch.Warnings, err = x.Check(x.ctx, ch)
		}
		x.WarnAll(ch.Warnings)
		return err
	}
	settle, err := x.clearMailboxes()
	defer settle()
	switch {
	case err != nil:
	case len(ch.Specs) > 0:
		var op queue.OpID
		ch.Content = content
		op, err = x.Editor.Commit(x.ctx, ch, x.Await)
		x.Seq, x.Saved = op.Seq, err == nil || op.Seq != 0
	default:
		if _, err = x.Save(x.ctx, &ch.SiteChange); err == nil {
			x.Saved = true
			x.Poke()
			x.WarnAll(ch.Warnings)
		}
	}
	return err
}

// Finish has the mail server follow the change, deletes the sites that the plans give up, and verifies the accounts.
func (x *Executor) Finish() error {
	if x.Unlock(); !x.Saved {
		return nil
	}
	var failed fault.List
	failed.Add(x.serveMail())
	for _, a := range x.accounts {
		if gone := a.Names(reconcile.Delete, reconcile.Site); gone != nil {
			failed.Add(lifecycle.Delete(x.ctx, x.Server, gone, lifecycle.DeleteOptions{Yes: true, Timeout: sites.LockWait}))
		}
		if len(a.Sites) > 0 {
			sites.Verify(x.ctx, x.Server, a.Sites[0])
		}
	}
	return failed.Join()
}
