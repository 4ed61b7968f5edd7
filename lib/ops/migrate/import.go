package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/archive/cpanel"
	"iwx/lib/archive/reconcile"
	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/ops/accounts"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Options apply to all imports of an Importer.
type Options struct {
	accounts.Options
	User    string // the name of the user here; "" for the one in the archive
	NoMail  bool   // leave out mail domains and mailboxes
	Refresh bool   // replace the files and databases of an account that another archive has created
	Again   bool   // import an archive even if it was imported before or its account is live, or refresh an earlier copy
}

// Importer imports accounts, one after another. Call Finish after the last.
type Importer struct {
	Options
	Editor *sites.Editor // of the last import, no longer locked
	Seq    uint64        // the last entry that it has queued

	Repeated []string // the names of the sites in the archives that were imported before

	server   *local.Server
	ctx      context.Context
	ahead    *ahead
	moving   bool // the clone will replace its original, so it keeps its address and its outside services
	unserved bool // the mail servers do not know the latest addresses yet
}

// New returns an Importer. It fails if the storage is not ready.
func New(ctx context.Context, server *local.Server, o Options) (*Importer, error) {
	o.LeaveMail = true // Finish reloads the mail server once for all.
	return &Importer{Options: o, server: server, ctx: ctx}, sites.CheckShare(ctx, server)
}

// Result is what an import has done, or would do.
type Result struct {
	User      string
	Sites     []*site.Site // all that the archive describes, as they are here
	Refreshed bool         // the account was imported before
	Repeated  bool         // so was this very archive, and nothing was done
	Items     plan.Steps
	Skipped   []string // what was not carried over, a sentence each
	Notes     []string // where the replaced files and databases are
	Opened    error    // why sites were suspended after they got their files
}

// run is the import of one account.
type run struct {
	*Importer
	*archive.Account
	op      reconcile.Op
	as      string              // the name of the user here; "" for the one in the archive
	copyOf  string              // the user of the site that is cloned
	known   bool                // the caller has made sure that this user's files may be replaced
	private map[string][]string // by domain: patterns to close
	size    int64               // of the files, if they may exceed the quota
	planned *plan.Account
	result  Result
	stage   string            // the unpacked archive
	digest  string            // of the archive
	next    string            // the archive that follows; may be ""
	dumps   map[string]string // the name in the archive of a database that has another here
	paths   moves             // nil if the directory stays the same
	change  *sites.Change
	undo    []func(context.Context) error // what Commit does not undo by itself
	prepare func(*run) error              // changes the description and the files before they are planned; may be nil

	replacedSite    *site.Site // the existing site whose files a clone replaces; may be nil
	keepsOrigin     bool       // that site was not cloned from this original, so the next run has to name its user too
	target          *target    // describes that site, once the files are staged
	sparedDatabases []string   // those of its account that keep their rows

	events map[string][]sqldump.Event // the events to disable, by database; only for an import

	original  *site.Site // the site that is cloned
	mailStage *snapshot.Stage
	replaced  string // the directory with the files that a refresh has replaced
}

// Import imports the account in an archive, completely or not at all. If an earlier archive of the account was
// imported, it needs Refresh. It then replaces the files and databases, keeps the former ones, and adds the missing mail.
//
// next is the archive that will follow, or "". It may be unpacked meanwhile, so call Close in the end.
func (m *Importer) Import(file, next string) (*Result, error) {
	return m.importFrom(file, &run{Importer: m, op: reconcile.Import, as: m.User, next: next})
}

func (m *Importer) importFrom(file string, r *run) (_ *Result, err error) {
	done := m.server.AnnounceIfSlow("unpack " + file)
	stage := m.takeAhead(file)
	if stage == nil {
		progress := func(done, total int64) {
			wait.Report(m.ctx, "%s of %s", human.Size(done), human.Size(max(done, total)))
		}
		skim := m.DryRun && r.op != reconcile.Clone // What a clone does depends on the content of the files.
		stage, err = m.unpack(m.ctx, file, archive.Options{Skim: skim, Progress: progress})
	}
	if err == nil {
		defer stage.Remove()
		r.stage, r.digest = stage.dir(), stage.stats.Digest
		err = errors.Join(stage.refused, r.read(stage.stats))
	}
	if done(); err != nil && (!m.DryRun || r.Account == nil) {
		return nil, err
	}
	if err == nil && !m.Again {
		if user, err := r.importedAs(); user != "" || err != nil {
			m.Repeated = append(m.Repeated, r.SiteNames()...)
			result := &Result{User: user, Repeated: true}
			result.Items.Add("keep", "user", user, "this archive was already imported")
			return result, err
		}
	}
	defer r.removeMailStage()
	if err = errors.Join(err, r.execute()); m.DryRun {
		err = errors.Join(err, r.checkDumps())
	}
	r.result.Skipped = r.Skipped
	return &r.result, err
}

// read reads the description of the unpacked account.
func (r *run) read(stats archive.Stats) (err error) {
	readable := fs.FileMode(0o044)
	if cpanel.Is(r.stage) {
		readable = 0o004 // Its web server is not in the user's group.
		r.Account, err = cpanel.Translate(r.ctx, r.stage)
	} else {
		r.Account, err = archive.Read(r.stage)
	}
	if r.Account == nil {
		return err
	}
	if stats.SetID > 0 {
		r.Skip("the setuid and setgid bits are cleared on %s, starting with %.300q", human.Count(stats.SetID, "file", "files"), stats.FirstSetID)
	}
	for _, text := range stats.Skipped {
		r.Skip("left out: %s", text)
	}
	if err := errors.Join(err, r.dropEmptyDumps(), r.closePrivate(readable)); err != nil {
		return err
	}
	if r.Quota > 0 && stats.Bytes > r.Quota { // mail and dumps do not count
		if r.size, err = r.sizeOfFiles(); err != nil {
			return err
		}
	}
	if r.prepare != nil {
		return r.prepare(r)
	}
	return nil
}

// dropEmptyDumps treats an empty file like a missing dump, so that it never replaces tables.
func (r *run) dropEmptyDumps() (err error) {
	for _, d := range r.Databases {
		file := r.staged(archive.DatabasesDir, d.Name+".sql")
		if info, missing := os.Lstat(file); missing == nil && info.Size() == 0 {
			r.Skip("the dump of database %s is empty, so nothing is loaded into it", d.Name)
			err = cmp.Or(err, os.Remove(file))
		}
	}
	return err
}

// checkDumps finds the faults of the dumps that show without loading them.
func (r *run) checkDumps() (err error) {
	for _, d := range r.Databases {
		if file, missing := os.Open(r.staged(archive.DatabasesDir, d.Name+".sql")); missing == nil {
			err = errors.Join(err, fault.Wrap(sqldump.Foreign{File: file, Of: d.Name}.Check(r.ctx), "the dump of database %s", d.Name), file.Close())
		}
	}
	return err
}

func (r *run) staged(name ...string) string {
	return filepath.Join(append([]string{r.stage}, name...)...)
}

// plan compares the archive with the account, adds the result to the executor's change, and lists it.
func (r *run) plan(x *accounts.Executor) error {
	a := &plan.Account{Origin: sites.Origin(r.Account.User, r.ID), CopyOf: r.copyOf, Inherits: r.known, HasFile: ownership.Tree{Dir: r.staged(archive.FilesDir)}.Has}
	user, err := r.earlierUser(a.Origin)
	if err == nil && r.op == reconcile.Import {
		err = r.checkRenamed(a.Origin)
	}
	if r.keepsOrigin {
		a.Origin = ""
	}
	refreshes := user != ""
	if err == nil && !refreshes {
		user, err = x.Sites.UserFor(r.Account, r.as)
	}
	if err != nil {
		return err
	}
	catalog, err := accounts.Read(r.ctx, r.server, user)
	if err != nil {
		return err
	}
	have := archive.Describe(user, nil)
	if refreshes {
		have, a.Before, err = catalog.Of(user), catalog.Sites[user], catalog.AddSecrets(r.ctx, user)
	}
	if r.NoMail && len(r.MailDomains) > 0 {
		r.Skip("%s and %s are left out because of --no-mail", human.Count(len(r.MailDomains), "mail domain", "mail domains"), human.Count(len(r.Addresses), "address", "addresses"))
		r.MailDomains, r.Addresses = nil, nil
	}
	if err == nil && r.op == reconcile.Import {
		err = r.checkMayRefresh(a.Before)
	}
	if err == nil && r.op == reconcile.Import {
		err = r.relocate(user, a.Before)
	}
	if err == nil && r.op == reconcile.Import {
		a.HeldEvents, err = r.holdEvents(a.Before)
	}
	request := reconcile.Request{Op: r.op, Have: catalog.Adopt(have, r.Domains()), Want: r.Account, Private: r.private}
	if err == nil {
		err = x.Sites.Fit(request, r.size)
	}
	if err == nil {
		a.Plan, err = reconcile.Make(request)
	}
	if err != nil {
		return err
	}
	r.planned, r.change, a.After.Skipped = a, x.Sites.Change, nil
	if err := x.Add(a); err != nil {
		return err
	}
	if r.op == reconcile.Import {
		if err := r.followPublicDNS(); err != nil {
			return err
		}
	}
	r.list()
	return nil
}

// earlierUser returns the user whose account this run refreshes, or "".
func (r *run) earlierUser(origin string) (string, error) {
	if r.known {
		return r.as, nil
	}
	for _, s := range r.Sites {
		row, err := r.server.Store.SiteNamed(r.ctx, s.Domain)
		if err != nil {
			return "", err
		}
		if row != nil && !row.Deleted && row.Origin == origin && cmp.Or(r.as, row.User) == row.User {
			return row.User, nil
		}
	}
	return "", nil
}

// execute imports the unpacked account. A dry run makes as many checks as it can.
func (r *run) execute() error {
	if err := r.stageMail(); err != nil { // before the lock: it may copy everything to another disk
		return err
	}
	if r.op == reconcile.Import && !r.DryRun {
		if err := r.findEvents(); err != nil {
			return err
		}
	}
	x, err := accounts.Begin(r.ctx, r.server, r.Options.Options)
	if err != nil {
		return err
	}
	defer x.Unlock()
	var pages *answers.Watch
	err = r.plan(x)
	if err == nil {
		err = r.checkStaysProtected()
	}
	if err == nil || r.DryRun {
		pages = r.watchAnswers()
		err = errors.Join(err, x.Commit(&content{r, x.Editor}))
	}
	if !x.Saved {
		for _, undo := range slices.Backward(r.undo) {
			if failed := undo(context.WithoutCancel(r.ctx)); failed != nil {
				err = errors.Join(err, fault.Errorf("the rollback also failed: %w", failed))
			}
		}
		return err
	}
	r.Editor, r.Seq, r.unserved = x.Editor, x.Seq, r.unserved || r.change.ChangesMail()
	err = errors.Join(err, x.Finish(), r.releaseQuota(), r.mergeMail(), r.afterExchange())
	r.compareAnswers(pages)
	if err != nil {
		err = fault.Hint(fault.Errorf("user %s was imported, but: %w", r.result.User, err), "fix the cause, and import the archive again")
		return errors.Join(err, r.result.Opened)
	}
	return fault.Wrap(r.remember(), "user %s was imported, but that was not recorded", r.result.User)
}

// afterExchange restarts the sites of an account whose files were replaced, with empty object caches.
func (r *run) afterExchange() error {
	if !r.result.Refreshed {
		return nil
	}
	appurl.RenewObjectCachesOf(r.ctx, r.server, r.result.Sites)
	return cascade.AfterExchange(r.ctx, r.server, func(s *site.Site) bool { return s.User == r.result.User })
}

// content implements sites.Content.
type content struct {
	*run
	editor *sites.Editor
}

// Load fills the databases, and then puts the new mailboxes into place.
func (c *content) Load(ctx context.Context) error {
	c.unpackAhead(c.next, c.stage) // only now, or Place would have to sync those files too
	if err := c.loadDatabases(ctx); err != nil {
		return err
	}
	return c.placeMail(ctx)
}

func (r *run) loadDatabases(ctx context.Context) error {
	if len(r.Databases) == 0 {
		return nil
	}
	server, err := database.Open(ctx, r.server)
	if err != nil {
		return err
	}
	for _, of := range site.AllDatabases(r.planned.Sites) {
		d := r.Database(of.Name)
		if d == nil {
			continue
		}
		if err := r.loadDatabase(ctx, server, of, d.Collation); err != nil {
			return fault.Errorf("database %s: %w", of.Name, err)
		}
	}
	return r.forgetPausedEvents(ctx)
}

func (r *run) loadDatabase(ctx context.Context, server *database.Server, of *site.Database, collation string) error {
	name := cmp.Or(r.dumps[of.Name], of.Name)
	file, err := os.Open(r.staged(archive.DatabasesDir, name+".sql"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	defer r.server.AnnounceIfSlow("load database " + of.Name)()
	if events := r.events[name]; len(events) > 0 {
		file, err = r.withEventsDisabled(ctx, file, events)
		if err != nil {
			return err
		}
		defer file.Close()
	}
	kept, err := sqldump.Load(ctx, server, of, sqldump.Foreign{File: file, Of: name, Replace: true, Collation: collation, Warnf: r.Skip}, r.server.Now())
	if err != nil {
		return err
	}
	if slices.Contains(database.Names(r.change.NewDatabases), of.Name) {
		return r.moveUploadPath(ctx, server, of.Name)
	}
	r.undo = append(r.undo, func(ctx context.Context) error { return sqldump.Revert(ctx, server, of, kept) })
	if err := r.moveUploadPath(ctx, server, of.Name); err != nil {
		return err
	}
	if kept.File != "" {
		r.result.Notes = append(r.result.Notes, fmt.Sprintf("the previous state of database %s is in %s", of.Name, kept.File))
	}
	_, err = server.RefreshLogin(ctx, of) // the archive's home has the old server's
	return err
}
