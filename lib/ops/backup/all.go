package backup

import (
	"errors"
	"path"
	"slices"

	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// All restores everything that the manager has lost: the files of sites, all databases, and the mailboxes. With mail,
// it also restores deleted messages into mailboxes that are not lost. One failure does not stop the rest.
func (r *Recovery) All(mail bool) (err error) {
	followed, failed := r.restoreFollowed() // first, since homes may be links into those
	defer func() { err = errors.Join(err, failed.Join()) }()
	lost, err := snapshot.LostSites(r.ctx, r.Server)
	if err != nil {
		return err
	}
	mailLost, err := r.Store.MailLost(r.ctx)
	if err != nil {
		return err
	}
	directory, err := r.Store.Mail(r.ctx)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		if err := r.open(); err != nil {
			return err
		}
		failed = append(failed, r.restoreSites(lost)...)
	}
	for i, err := range failed {
		if errors.Is(err, errDamaged) { // The rest is back, so another run would find nothing missing.
			failed[i] = fault.Hint(err, "repair the repository: iwx-backup verify\n"+
				"get those files from an older snapshot: iwx-backup restore SITE --path PATH --at TIME")
		}
	}
	if r.ctx.Err() != nil {
		return r.ctx.Err()
	}
	databases, err := r.restoreLostDatabases()
	failed.Add(err)
	unmanaged, err := r.restoreLostUnmanaged() // Sites' accounts may have privileges on them, so those come first.
	failed.Add(err)
	if mail = mail && hasAccounts(directory) || !mailLost.IsZero(); mail {
		failed.Add(r.Mail("", "", ""))
	}
	if len(lost)+followed+databases+unmanaged == 0 && !mail && len(failed) == 0 {
		r.Notef("nothing to restore: no site, database or mailbox is missing")
	}
	return nil
}

// sitesAtOnce is how many sites one run of restic restores. Each run takes a second to start, and restic compares each
// file with the paths of all of them.
const sitesAtOnce = 50

// restoreSites restores the directories of sites. It first creates the users and virtual hosts, which a manager on a
// new server lacks, so that each site is served as soon as its files are back.
func (r *Recovery) restoreSites(lost []*site.Site) (failed fault.List) {
	if err := r.repair(sites.WithoutHomes); err != nil {
		failed.Add(fault.Hint(fault.Errorf("this server does not serve the sites yet: %w", err), "%s\nthen: iwx-site sync --all", fault.HintOf(err)))
	}
	served := len(failed) == 0
	restored := 0
	for some := range slices.Chunk(lost, sitesAtOnce) {
		if restored > 0 {
			r.Notef("%d of %d sites done", restored, len(lost))
		}
		restored += len(some)
		if failed = append(failed, r.restoreBatch(some)...); r.ctx.Err() != nil {
			return failed
		}
	}
	if served {
		failed.Add(r.repair(sites.WithHomes))
	}
	return failed
}

// restoreBatch restores the directory of each site from the newest snapshot that has it.
func (r *Recovery) restoreBatch(batch []*site.Site) (failed fault.List) {
	if err := r.readHistory(); err != nil {
		return fault.List{err}
	}
	var dirs []string
	origins, siteAt := map[string]origin{}, map[string]*site.Site{}
	for _, s := range batch {
		o, err := r.originOf(s)
		if err != nil {
			return fault.List{err}
		}
		dirs, origins[s.Dir], siteAt[s.Dir] = append(dirs, s.Dir), o, s
	}
	newest, err := r.repository.Newest(r.ctx, dirs, r.snapshots, func(c snapshot.Copy) bool { return origins[c.Path].has(c) })
	if err != nil {
		return fault.List{err}
	}

	var keys []string
	groups := map[string][]snapshot.Copy{} // by snapshot and parent directory
	for _, s := range batch {
		c, found := newest[s.Dir]
		switch key := c.ID + path.Dir(s.Dir); {
		case !found && len(r.history.tenures(identityOf(s))) > 0: // It was split off after the last snapshot.
			failed.Add(fault.Wrap(r.Files(s, "", ""), "site %s", s.Domain))
		case !found:
			failed.Add(fault.Hint(fault.Errorf("site %s: %w", s.Domain, r.notFound(s.Dir)),
				"copy its files there from another backup, or create an empty directory (mkdir %s); then run: iwx-site sync --all", r.onDisk(s.Dir)))
		case r.DryRun:
			failed.Add(r.printPlan(c, r.onDisk(s.Dir)))
		default:
			keys = lists.AppendNew(keys, key)
			groups[key] = append(groups[key], c)
		}
	}
	runs := lists.Map(keys, func(key string) []snapshot.Copy { return groups[key] })
	for i := 0; i < len(runs); i++ {
		copies := runs[i]
		parent, err := r.homes.MakeParent(siteAt[copies[0].Path])
		if err != nil {
			return append(failed, err)
		}
		err = r.restore(parent, func(stage staged) error {
			for _, c := range copies {
				if err := r.putBack(stage.path(c.Path), siteAt[c.Path], "."); err != nil {
					failed.Add(fault.Errorf("site %s: %w", siteAt[c.Path].Domain, err))
					continue
				}
				r.exchanged[siteAt[c.Path].UID] = true
				r.Notef("restored %s: %s", r.onDisk(c.Path), describe(c))
			}
			return nil
		}, copies...)
		if errors.Is(err, errNoSpace) && len(copies) > 1 { // Some of them may fit.
			runs = slices.AppendSeq(runs, slices.Chunk(copies, 1))
			continue
		}
		failed.Add(err)
	}
	return failed
}

// repair applies the stored sites to this server, with their homes or without.
func (r *Recovery) repair(homes bool) error {
	if r.DryRun {
		return nil
	}
	defer r.AnnounceIfSlow("create the users and virtual hosts of the sites")()
	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return err
	}
	defer editor.Unlock() // others can change sites while files are copied
	return editor.Repair(r.ctx, homes)
}
