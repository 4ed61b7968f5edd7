package sitetool

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"

	"iwx/lib/cli"
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// carryOut makes a change of sites here, queues it for the nodes, and reports both. It waits for
// the servers if the flags say so.
func carryOut(c *cli.Context, editor *sites.Editor, ch *sites.Change, done string, w await.Flags) error {
	seq, err := commit(c, editor, ch, done, w)
	if err != nil {
		return err
	}
	return awaitServers(c, editor, seq, w)
}

// commit makes a change of sites on the manager and queues it for the nodes. It prints done, such as "added
// site a.example", and for how many nodes the change is queued. It returns the number of the last entry.
func commit(c *cli.Context, editor *sites.Editor, ch *sites.Change, done string, w await.Flags) (seq uint64, err error) {
	op, err := editor.Commit(c, ch, w.Wanted())
	if err != nil {
		return 0, err
	}
	nodes, err := editor.Store.Unsettled(c, op.Seq)
	if err != nil {
		return 0, err
	}
	if len(nodes) == 0 {
		c.Notef("%s", done)
	} else {
		c.Notef("%s; queued as %d for %s", done, op.Seq, human.Count(len(nodes), "node", "nodes"))
		editor.WarnIfDown("nodes will apply the change once it is running")
	}
	if len(ch.NewDatabases) == 1 && ch.Content == nil {
		noteLogin(c, editor.Server, ch.NewDatabases[0])
	}
	return op.Seq, nil
}

// awaitServers waits until all nodes have run the entry seq and the manager's web server has been reloaded.
// It does nothing unless the flags ask to wait. It releases the editor's lock first, so other processes may
// change sites meanwhile.
func awaitServers(c *cli.Context, editor *sites.Editor, seq uint64, w await.Flags) error {
	if !w.Wanted() {
		return nil
	}
	editor.Unlock()
	if err := w.Wait(c, editor.Server, seq, sites.Baseline()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c, cmp.Or(w.Timeout, local.Forever))
	defer cancel()
	err := editor.AwaitReload(ctx)
	if errors.Is(err, context.DeadlineExceeded) && c.Err() == nil {
		return fault.New(fault.TimedOut, "timed out after %s: %s has not been reloaded on this server yet; it will be reloaded once site.reload_interval has passed", human.Duration(w.Timeout), editor.Web.Name)
	}
	return err
}

// noteLogin says where the login for the database of a site is, and what to do with it.
func noteLogin(c *cli.Context, server *local.Server, s *site.Site) {
	c.Hint("the credentials for database " + s.Database + " are in " + filepath.Join("/", server.Root, database.LoginFile(s)) + "; for WordPress, see iwx-wordpress(7)")
}
