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
	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/ops/mail/maildns"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Options apply to all imports of an Importer.
type Options struct {
	User   string   // the name of the user here; "" for the one in the archive
	Share  []string // names of others that the account may overlap with; *.NAME for only those below it
	NoMail bool     // leave out mail domains and mailboxes
	Again  bool     // import an archive even if it was imported before
	DryRun bool
	Await  bool // the caller will wait for the nodes

	// ConfirmMail is asked before the cluster gets its first mail domain.
	ConfirmMail func() error
}

// Importer imports accounts, one after another. Call Finish after the last.
type Importer struct {
	Options
	Editor *sites.Editor // of the last import, no longer locked
	Seq    uint64        // the last entry that it has queued

	server   *local.Server
	ctx      context.Context
	mailDNS  *maildns.Cluster
	ahead    *ahead
	unserved bool // the mail servers do not know the latest addresses yet
}

// New returns an Importer. It fails if the storage is not ready.
func New(ctx context.Context, server *local.Server, o Options) (*Importer, error) {
	return &Importer{Options: o, server: server, ctx: ctx}, sites.CheckShare(ctx, server)
}

// Result is what an import has done, or would do.
type Result struct {
	User      string
	Sites     []*site.Site // all that the archive describes, as they are here
	Refreshed bool         // the account was imported before
	Repeated  bool         // so was this very archive, and nothing was done
	Items     []Item
	Skipped   []string // what was not carried over, a sentence each
	Notes     []string // where the replaced files and databases are
}

// Item is one part of an account.
type Item struct {
	Action string // "create", "refresh" or "keep"
	Kind   string
	Name   string
	Detail string
}

// run is the import of one account.
type run struct {
	*Importer
	*plan.Import
	result  Result
	stage   string            // the unpacked archive
	digest  string            // of the archive
	next    string            // the archive that follows; may be ""
	dumps   map[string]string // the name in the archive of a database that has another here
	change  *sites.Change
	undo    []func(context.Context) error // what Commit does not undo by itself
	prepare func(*run) error              // changes the description and the files before they are planned; may be nil

	mailStage *snapshot.Stage
	replaced  string // the directory with the files that a refresh has replaced
}

// Import imports the account in an archive, completely or not at all. If an earlier archive of the account was
// imported, it replaces the files and databases, keeps the former ones, and adds the missing mail.
//
// next is the archive that will follow, or "". It may be unpacked meanwhile, so call Close in the end.
func (m *Importer) Import(file, next string) (*Result, error) {
	return m.importFrom(file, &run{Importer: m, Import: &plan.Import{As: m.Options.User}, next: next})
}

func (m *Importer) importFrom(file string, r *run) (_ *Result, err error) {
	done := m.server.AnnounceIfSlow("unpack " + file)
	stage := m.takeAhead(file)
	if stage == nil {
		progress := func(done, total int64) {
			wait.Report(m.ctx, "%s of %s", human.Size(done), human.Size(max(done, total)))
		}
		stage, err = m.unpack(m.ctx, file, archive.Options{Skim: m.DryRun, Progress: progress})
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
			return &Result{User: user, Repeated: true, Items: []Item{{"keep", "user", user, "this archive was already imported"}}}, err
		}
	}
	defer r.removeMailStage()
	if m.DryRun {
		err = errors.Join(err, r.rehearse(), r.checkDumps())
	} else {
		err = r.commit()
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
	r.HasFile = func(name string) bool {
		_, err := os.Lstat(r.staged(archive.FilesDir, name))
		return err == nil
	}
	if err := errors.Join(err, r.dropEmptyDumps(), r.closePrivate(readable)); err != nil {
		return err
	}
	if r.Quota > 0 && stats.Bytes > r.Quota { // mail and dumps do not count
		if r.Bytes, err = r.sizeOfFiles(); err != nil {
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
			err = errors.Join(err, fault.Wrap(database.Foreign{File: file, Of: d.Name}.Check(r.ctx), "the dump of database %s", d.Name), file.Close())
		}
	}
	return err
}

func (r *run) staged(name ...string) string {
	return filepath.Join(append([]string{r.stage}, name...)...)
}

// plan makes the change, and lists it in the result.
func (r *run) plan(editor *sites.Editor) error {
	directory, err := r.server.Store.MailAsEntered(r.ctx)
	if err != nil {
		return err
	}
	p := plan.New(r.ctx, editor)
	r.change = p.Change
	if err = p.Account(r.Import); !r.Trusted {
		err = errors.Join(err, r.checkNames(directory, err == nil))
	}
	if err == nil || r.DryRun {
		err = errors.Join(err, r.planMail(directory))
	}
	if err != nil {
		return err
	}
	if err := r.planZones(); err != nil {
		return err
	}
	r.list(directory)
	return nil
}

// rehearse makes all checks of an import.
func (r *run) rehearse() error {
	editor, err := sites.Look(r.ctx, r.server)
	if err == nil {
		err = r.plan(editor)
	}
	if r.change == nil || len(r.change.Specs) == 0 {
		return err
	}
	warnings, failed := editor.Check(r.ctx, r.change)
	for _, warning := range warnings {
		r.server.Warnf("%s", warning)
	}
	return errors.Join(err, failed)
}

// commit imports the unpacked account.
func (r *run) commit() error {
	if err := r.stageMail(); err != nil { // before the lock: it may copy everything to another disk
		return err
	}
	editor, err := sites.Lock(r.ctx, r.server)
	if err != nil {
		return err
	}
	defer editor.Unlock()
	if err := r.plan(editor); err != nil {
		return err
	}
	r.change.Content = &content{r, editor}
	op, err := editor.Commit(r.ctx, r.change, r.Await)
	if err != nil && op.Seq == 0 {
		for _, undo := range slices.Backward(r.undo) {
			if failed := undo(context.WithoutCancel(r.ctx)); failed != nil {
				err = errors.Join(err, fault.Errorf("the rollback also failed: %w", failed))
			}
		}
		return err
	}
	editor.Unlock()
	r.Editor, r.Seq = editor, op.Seq
	r.unserved = r.unserved || len(r.change.MailDomains)+len(r.change.Addresses) > 0
	if err := errors.Join(err, r.releaseQuota(), r.mergeMail()); err != nil {
		return fault.Hint(fault.Errorf("user %s was imported, but: %w", r.result.User, err), "fix the cause, and import the archive again")
	}
	return fault.Wrap(r.remember(), "user %s was imported, but that was not recorded", r.result.User)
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
	for _, of := range site.AllDatabases(r.ofUser()) {
		i := slices.IndexFunc(r.Databases, func(d site.Database) bool { return d.Name == of.Name })
		if i < 0 {
			continue
		}
		if err := r.loadDatabase(ctx, server, of, r.Databases[i].Collation); err != nil {
			return fault.Errorf("database %s: %w", of.Name, err)
		}
	}
	return nil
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
	kept, err := server.Load(ctx, of, database.Foreign{File: file, Of: name, Replace: true, Collation: collation, Warnf: r.Skip}, r.server.Now())
	if err != nil || slices.Contains(database.Names(r.change.NewDatabases), of.Name) {
		return err
	}
	r.undo = append(r.undo, func(ctx context.Context) error { return server.Revert(ctx, of, kept) })
	if kept.File != "" {
		r.result.Notes = append(r.result.Notes, fmt.Sprintf("the previous state of database %s is in %s", of.Name, kept.File))
	}
	_, err = server.RefreshLogin(ctx, of) // the archive's home has the old server's
	return err
}

// ofUser returns the user's sites after the change.
func (r *run) ofUser() (list []*site.Site) {
	for i := range r.change.Specs {
		list = append(list, &r.change.Specs[i].Site)
	}
	for _, s := range r.Before {
		if !slices.Contains(site.Domains(list), s.Domain) {
			list = append(list, s)
		}
	}
	return list
}
