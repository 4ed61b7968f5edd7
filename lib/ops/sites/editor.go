// Package sites changes the sites of a cluster: on the manager and on all nodes, or nowhere.
//
// Editor.Commit makes a change on this server first. Then one transaction writes it to the state, and queues an
// Order for the nodes, which each of them carries out with Apply. An intent in the state lets the next process that locks
// the sites finish or undo what a killed one has begun.
//
// Package plan turns an administrator's request into such a change.
package sites

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/converge"
	"iwx/lib/converge/storage"
	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/local"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/ops/sites/render"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/phpfpm/sessions"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// LockWait is how long a process waits for another that changes sites: to add hundreds of them takes a
// while.
const LockWait = 5 * time.Minute

// undoLimit limits how long a change is undone, also after an interrupt.
const undoLimit = 5 * time.Minute

// Editor changes the sites of the cluster manager, while no other process does.
type Editor struct {
	*local.Server
	Web *vhost.Server // serves the sites; nil where nothing does

	applier *applier
	webName string // of Web, "" for none
	lock    *os.File
}

// Lock takes the lock for changing sites, and finishes or undoes what a killed process has left half done. It
// first checks that the named sites exist, so that a wrong name is reported before any fault of the server.
// Unlock or the end of the tool releases the lock.
func Lock(ctx context.Context, server *local.Server, names ...string) (*Editor, error) {
	for _, name := range names {
		if _, err := Find(ctx, server, name); err != nil {
			return nil, err
		}
	}
	lock, err := daemon.WaitLock(ctx, server.SiteLock, LockWait, "changing sites")
	if err != nil {
		return nil, err
	}
	server.Cleanup(func() { lock.Close() })
	editor, err := open(ctx, server, lock)
	if err == nil {
		editor.warnOfKilledRefresh(ctx)
		err = editor.settleLeftovers(ctx)
	}
	if err != nil {
		lock.Close()
		return nil, err
	}
	return editor, nil
}

// Unlock lets other processes change sites. Repeating it is safe.
func (e *Editor) Unlock() { e.lock.Close() }

// Look returns an Editor without the lock, for plans that are not carried out.
func Look(ctx context.Context, server *local.Server) (*Editor, error) { return open(ctx, server, nil) }

// Begin is Lock, or for a dry run Look.
func Begin(ctx context.Context, server *local.Server, dryRun bool, names ...string) (*Editor, error) {
	if dryRun {
		return Look(ctx, server)
	}
	return Lock(ctx, server, names...)
}

// open returns an Editor for the manager, with its web server and its applier. lock is nil if the Editor only
// reads.
func open(ctx context.Context, server *local.Server, lock *os.File) (*Editor, error) {
	name, err := render.WebServerName(server)
	if err != nil {
		return nil, err
	}
	editor := &Editor{Server: server, webName: name, lock: lock}
	if editor.applier, err = newApplier(server, name, lock); err != nil {
		return nil, err
	}
	editor.Web, editor.applier.fetch, editor.applier.homes = editor.applier.web, server.Store.SiteCertificate, editor.makeHomes
	return editor, nil
}

// Find returns the site that has text as its domain or alias. It fails if there is none.
func Find(ctx context.Context, server *local.Server, text string) (*state.SiteRow, error) {
	name, err := site.ParseDomain(text)
	if err != nil {
		return nil, err
	}
	row, err := server.Store.SiteNamed(ctx, name)
	if row != nil {
		local.Concerns(ctx, row.Domain)
	}
	if err != nil || row != nil {
		return row, err
	}
	return nil, fault.Hint(fault.New(fault.Failed, "no such site: %s", name), "iwx-site list")
}

// applierFor returns an applier that knows what the sites of an intent take over.
func (e *Editor) applierFor(intent *site.Intent) applier {
	own := *e.applier
	own.begun = lists.ByKey(intent.Begun, func(b site.Begun) string { return b.Spec.Domain })
	return own
}

// AwaitReload blocks until the web server has loaded what Commit has applied, or ctx is done.
func (e *Editor) AwaitReload(ctx context.Context) error {
	return e.applier.reload(ctx, reload.UntilLoaded)
}

// warnIfStopped warns if the web server should be running and is not. A reload succeeds in that case.
func (e *Editor) warnIfStopped(ctx context.Context) {
	if e.Web == nil {
		return
	}
	if why, _ := e.Web.WhyStopped(ctx); why != "" {
		e.Warnf("on this server, %s", why)
	}
}

// Baseline returns every node, present and future.
func Baseline() queue.Targets { return queue.Targets{Scope: queue.ScopeBaseline} }

// Queue appends an order for the nodes to the command queue. A large order becomes several entries; it returns
// the id of the last.
func (e *Editor) Queue(ctx context.Context, order *site.Order, nodes queue.Targets) (op queue.OpID, err error) {
	drafts, err := e.drafts(ctx, *order, nodes)
	if err != nil {
		return op, err
	}
	if op, err = e.Store.Append(ctx, drafts...); err != nil {
		return op, err
	}
	op.Seq += uint64(len(drafts)) - 1
	e.Poke()
	return op, nil
}

// drafts encodes an order as queue entries that run iwx-site apply on the targets. An entry holds about 1,500
// virtual hosts, so a larger order is split in halves, recursively. Nodes may repeat an entry after a crash.
func (e *Editor) drafts(ctx context.Context, order site.Order, targets queue.Targets) ([]state.Draft, error) {
	order.WebServer, order.UIDs = e.webName, e.applier.accounts.UIDs
	text, err := json.Marshal(order)
	if err != nil {
		return nil, err
	}
	const maxOrder = queue.MaxBody - 4<<10 // bytes, beside the rest of the entry
	if half := len(order.Specs) / 2; len(text) > maxOrder && half > 0 {
		first := site.Order{Specs: order.Specs[:half]}
		if order.All { // the last one removes the sites that none of them has
			order.All, order.Only = false, slices.Sorted(maps.Keys(domainsOf(order.Specs)))
		}
		order.Specs = order.Specs[half:]
		drafts, err := e.drafts(ctx, first, targets)
		if err != nil {
			return nil, err
		}
		more, err := e.drafts(ctx, order, targets)
		return append(drafts, more...), err
	}
	command := &queue.Command{
		Argv: []string{"iwx-site", "apply"}, Dir: "/", Umask: 0o022, Stdin: text, Rerun: true,
		Timeout: e.Config.Queue.Timeout, QueuedAt: e.Now(), QueuedBy: e.Operator(),
	}
	body, err := command.Encode()
	return []state.Draft{{Kind: queue.KindCommand, Targets: targets, Body: body}}, err
}

// warnOfKilledRefresh says if an import was killed while it replaced the content of an existing account. Undoing the
// change does not bring the former content back.
func (e *Editor) warnOfKilledRefresh(ctx context.Context) {
	if intent, _ := e.Store.SiteIntent(ctx); intent != nil && intent.Loads && !intent.Revives && !intent.Begun[0].NewHome { // settleLeftovers reports the error
		s := &intent.Begun[0].Spec
		e.Warnf("an import was killed while it refreshed user %s, whose files and databases may be partly replaced; import that archive again", s.User)
		e.Hint("what it has replaced is in " + s.Dir + ", as replaced-* and *_before_*.sql")
	}
}

// settleLeftovers cleans up after earlier runs. It finishes an interrupted change if that was committed to
// the state, and undoes it otherwise. Then it removes the deleted sites that all nodes have removed.
// Repeating it is safe.
func (e *Editor) settleLeftovers(ctx context.Context) error {
	intent, err := e.Store.SiteIntent(ctx)
	if err != nil {
		return err
	}
	if intent != nil && intent.Drops != nil {
		if err := e.dropRemoved(ctx, intent.Drops); err != nil { // A database server that is down must not block other changes.
			e.applier.warnf("%s; %s", fault.Message(err), fault.HintOf(err))
		}
	} else if intent != nil {
		if err := e.resolveIntent(ctx, intent); err != nil {
			return err
		}
	}
	rows, err := e.Store.DeletedSites(ctx)
	if err != nil {
		return err
	}
	var removable []state.SiteRow
	for i := range rows {
		behind, err := e.Store.Unsettled(ctx, rows[i].Seq)
		if err != nil {
			return err
		}
		if len(behind) == 0 {
			removable = append(removable, rows[i])
		}
	}
	return e.Remove(ctx, removable)
}

// resolveIntent ends an interrupted change, which the intent describes. It resets each site of the intent on
// this server to its version in the state. A site that the state lacks is removed, with the home and the
// database that the change has made for it. Then it deletes the intent. Repeating it is safe.
func (e *Editor) resolveIntent(ctx context.Context, intent *site.Intent) error {
	var specs, wanted []site.Spec
	var homes []*site.Site // to remove
	for _, begun := range intent.Begun {
		row, err := e.Store.SiteNamed(ctx, begun.Spec.Domain)
		if err != nil {
			return err
		}
		spec := begun.Spec
		inState := row != nil && row.Domain == spec.Domain
		if inState {
			spec = row.Spec
			spec.Deleted = false  // until the nodes have removed it
			spec.SetDir(spec.Dir) // the change may have converted it
		} else {
			spec.Deleted = true
			if begun.NewHome {
				homes = append(homes, &spec.Site)
			}
		}
		specs, wanted = append(specs, spec), append(wanted, begun.Spec)
	}
	users, err := e.usersOf(ctx, wanted)
	if err != nil {
		return err
	}
	e.undoDatabases(ctx, users, intent.Loads)
	applier := e.applierFor(intent)
	if err := applier.apply(ctx, specs); err != nil {
		return err
	}
	for _, s := range homes {
		if err := (account.Homes{Root: e.Root}).Remove(ctx, s); err != nil {
			return err
		}
	}
	if err := applier.reload(ctx, reload.OnlyIfDue); err != nil {
		return err
	}
	if err := e.Store.DeleteSiteIntent(ctx); err != nil {
		return err
	}
	return e.applier.pruneCertificates(ctx)
}

// Delete marks sites as deleted and queues their removal for the nodes, unless that is queued already. With
// ch.Purge, their homes are deleted too. It returns the number of the last queue entry about these sites. Once
// the nodes have run that, Remove finishes the deletion on the manager.
func (e *Editor) Delete(ctx context.Context, rows []state.SiteRow, ch state.SiteChange) (last uint64, err error) {
	e.recordChosenPasswords(ctx, rows)
	for i := range rows {
		row := &rows[i]
		whole := row.WithAccount || slices.Contains(ch.DeletedAccounts, row.User)
		if !row.Deleted || row.Purge != ch.Purge || row.WithAccount != whole {
			if !row.IsParked() { // If it returns, its answers are compared with these.
				row.RememberServed(&row.Spec)
			}
			row.Deleted, row.Purge, row.WithAccount = true, ch.Purge, whole
			ch.Specs = append(ch.Specs, row.Spec)
		}
		last = max(last, row.Seq)
	}
	if len(ch.Specs) > 0 {
		if ch.Drafts, err = e.drafts(ctx, site.Order{Specs: ch.Specs}, Baseline()); err != nil {
			return last, err
		}
	}
	domains := zoneDomains(&ch)
	for i := range ch.Specs {
		domains = append(domains, ch.Specs[i].Names()...)
	}
	watch := zonestate.WatchNames(ctx, e.Server, domains...)
	op, err := e.Save(ctx, &ch)
	if err != nil {
		return last, err
	}
	e.Poke()
	watch.Report(ctx, nil)
	return max(last, op.Seq), nil
}

// Remove finishes the deletion of sites that the nodes have removed: it removes them from the manager, with
// their databases and Redis users, and then from the state. A site whose database or Redis user cannot be
// deleted stays in the state, with a warning, for a later try. Repeating it is safe.
func (e *Editor) Remove(ctx context.Context, rows []state.SiteRow) error {
	if len(rows) == 0 {
		return nil
	}
	specs := lists.Map(rows, func(r state.SiteRow) site.Spec { return r.Spec })
	if err := e.applier.apply(ctx, specs); err != nil {
		return err
	}
	users, err := e.usersOf(ctx, specs)
	if err != nil {
		return err
	}
	others := map[uint32][]*site.Site{} // the sites that stay, by user
	for _, u := range users {
		others[u.former().UID] = u.after
	}
	keptFiles := maps.Clone(others)
	for i := range rows {
		if !rows[i].Purge {
			keptFiles[rows[i].UID] = append(slices.Clip(keptFiles[rows[i].UID]), &rows[i].Site)
		}
	}
	kept := e.dropDatabases(ctx, rows, users)
	rows = lists.Filter(rows, func(r state.SiteRow) bool { return !slices.Contains(kept, r.Domain) })
	for i := range rows {
		s, homes := &rows[i].Site, account.Homes{Root: e.Root}
		if rows[i].Purge && rows[i].WithAccount { // The command may have been killed before it got to the messages.
			mailDomains, err := e.Store.FormerMailDomains(ctx, s.Domain)
			if err := errors.Join(err, PurgeMail(e.Server, mailDomains)); err != nil {
				return err
			}
		}
		switch {
		case !rows[i].Purge:
		case keptFiles[s.UID] != nil:
			err = homes.RemoveRoot(s, keptFiles[s.UID])
		default:
			if target, err := os.Readlink(filepath.Join("/", e.Root, s.Dir)); err == nil {
				e.applier.warnf("%s was a symbolic link, so the files of user %s remain in %s", s.Dir, s.User, target)
			}
			err = homes.Remove(ctx, s)
		}
		if err != nil {
			return err
		}
	}
	e.updatePauses(ctx, specs)
	specs = slices.DeleteFunc(specs, func(s site.Spec) bool { return others[s.UID] != nil })
	if err := e.setRedisUsers(ctx, specs, nil); err != nil {
		e.applier.warnf("%s; iwx-queued will try every hour to delete the user there, and will then free the name", fault.Message(err))
		return e.applier.pruneCertificates(ctx)
	}
	domains := lists.Map(rows, func(r state.SiteRow) string { return r.Domain })
	if _, err := e.Save(ctx, &state.SiteChange{Ended: domains}); err != nil {
		return err
	}
	return e.applier.pruneCertificates(ctx)
}

// setRedisUsers creates, updates or deletes the Redis users for the PHP sessions of sites. keeps reports
// whether a user's former passwords have to stay valid. Without Redis it does nothing.
func (e *Editor) setRedisUsers(ctx context.Context, specs []site.Spec, keeps func(uid uint32) bool) error {
	if len(specs) == 0 {
		return nil
	}
	redis, err := render.Redis(ctx, e.Server)
	if redis == nil || err != nil {
		return err
	}
	return sessions.SetUsers(ctx, redis, specs, keeps)
}

// CheckShare fails unless the share with the homes is configured, mounted and healthy. Files written below a
// share that is not mounted would be on this server only, and hidden once it is mounted.
func CheckShare(ctx context.Context, server *local.Server) error {
	homes, share := server.Config.Homes(), Share(server)
	if homes == "" {
		return fault.Hint(fault.New(fault.Failed, "there is no shared storage for the site homes"), "set site.home or storage.enabled in iwx.toml(5)")
	}
	if share == "" {
		return fault.Hint(fault.New(fault.Usage, "site.home %s is not on a share", homes), "set it to a directory under a storage.share path in iwx.toml(5)")
	}
	if !server.Sandboxed() { // first, as everything else hangs while the NFS server is down
		wanted, err := desired.Desired(ctx, server)
		if err != nil {
			return err
		}
		// This waits longer than a status page, since the share may still be busy with the last import or restore.
		for _, health := range desired.NewProber(server.Now).Check(ctx, storage.MountsOf(wanted.Document)) {
			if health.Path == share && health.State != converge.MountOK {
				return fault.Hint(fault.New(fault.Failed, "share %s is %s: %s", share, health.State, cmp.Or(health.Error, "its server is not responding")),
					"iwx-cluster-setup status")
			}
		}
	}
	if info, err := os.Stat(filepath.Join(server.Root, share)); err != nil || !info.IsDir() {
		return fault.Hint(fault.New(fault.Failed, "share %s does not exist", share),
			"mount its disk, or create it: mkdir -p %s\nthen check it: iwx-cluster-setup status", filepath.Join(server.Root, share))
	}
	return nil
}

// ChallengesName is the name of the directory on the share for the answers to the challenges of certificate authorities. No
// user can have it.
const ChallengesName = ".acme-challenges"

// Share returns the share with the homes, "" for none.
func Share(server *local.Server) (share string) {
	for _, path := range server.Config.Storage.Paths() {
		if host.Within(server.Config.Homes(), path) {
			share = path
		}
	}
	return share
}

// makeHomes creates the homes of the sites, readable by the web server's group, and sets their quotas. It
// skips an existing site whose home is missing: an empty home would hide the loss of its files.
func (e *Editor) makeHomes(ctx context.Context, specs []site.Spec) error {
	specs, err := e.withoutLost(ctx, specs)
	if err != nil {
		return err
	}
	homes := account.Homes{Root: e.Root}
	if e.Web != nil {
		_, gid, err := e.Web.Group()
		if err != nil {
			return err
		}
		homes.GID = gid
	}
	for i := range specs {
		err := homes.Make(ctx, &specs[i].Site)
		if errors.Is(err, fs.ErrPermission) && e.Config.Storage.IsCeph() {
			err = fault.Hint(err, "if this server has mounted CephFS as an ordinary node, reboot it; see iwx-storage(7)")
		} else if errors.Is(err, fs.ErrPermission) && e.Config.Storage.Server != "" {
			err = fault.Hint(err, "configure %s to export the share to this server with rw,no_root_squash; see exports(5)", e.Config.Storage.Server)
		}
		if err != nil {
			return fmt.Errorf("site %s: %w", specs[i].Domain, err)
		}
	}

	// Limit the space of their users, if this server has the files.
	for i := range specs {
		if !e.Config.Storage.HasQuotas() {
			break
		}
		if err := homes.Limit(&specs[i].Site); err != nil {
			e.applier.warnf("quotas are not enforced: %s", fault.Message(err))
			break // the others are on the same file system
		}
	}
	return nil
}

// fillHomes copies the former document roots of imported sites into their new homes.
func (e *Editor) fillHomes(ctx context.Context, ch *Change) error {
	for i := range ch.Specs {
		s := &ch.Specs[i].Site
		from := ch.Taken[s.Domain].From
		if from == "" {
			continue
		}
		uid, err := e.Web.User()
		if err != nil {
			return fmt.Errorf("site %s: %w", s.Domain, err)
		}
		_, gid, err := e.Web.Group()
		if err != nil {
			return fmt.Errorf("site %s: %w", s.Domain, err)
		}
		homes := account.Homes{Root: e.Root, GID: gid}
		if err := homes.Fill(ctx, from, account.WebUser{UID: uid, GID: gid}, s); err != nil {
			return fmt.Errorf("site %s: %w", s.Domain, err)
		}
	}
	return nil
}

// withoutLost returns the specs without deleted sites, and without existing sites whose directory is missing.
// It warns of the latter.
func (e *Editor) withoutLost(ctx context.Context, specs []site.Spec) ([]site.Spec, error) {
	specs = slices.DeleteFunc(slices.Clone(specs), func(s site.Spec) bool { return s.Deleted })
	sites := make([]*site.Site, len(specs))
	for i := range specs {
		sites[i] = &specs[i].Site
	}
	withoutDir, err := account.Homes{Root: e.Root}.Lost(ctx, sites)
	if err != nil {
		return nil, err
	}
	// A new site has no directory yet. Only a site that the state has with this directory has lost it.
	var lost []*site.Site
	for _, s := range withoutDir {
		row, err := e.Store.SiteNamed(ctx, s.Domain)
		if err != nil {
			return nil, err
		}
		if row != nil && row.Dir == s.Dir && !row.Deleted {
			lost = append(lost, s)
		}
	}
	if len(lost) > 0 {
		e.applier.warnf("the files of %s are missing; restore them: iwx-backup restore --all; or start with an empty directory: mkdir %s",
			human.JoinAtMost(site.Domains(lost), 3), filepath.Join("/", e.Root, lost[0].Dir))
	}
	return slices.DeleteFunc(specs, func(s site.Spec) bool {
		return slices.ContainsFunc(lost, func(l *site.Site) bool { return l.Domain == s.Domain })
	}), nil
}
