package sqldump

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Request says how to restore a site's database.
type Request struct {
	Dump    string    // the file; its modification time counts as the time of the dump
	Replace bool      // replace the live database, instead of loading a copy beside it
	Tables  []string  // restore only these tables, with their triggers
	Now     time.Time // names what a replacement keeps

	// These decide on the views and stored programs of a site's database.
	Outside bool              // the file may come from anyone, so it cannot choose their definers
	Owners  map[string]uint32 // the UID of the customer who has a database account, by user name
	Group   *Group            // nil if they cannot wait for other databases
}

// A Restore is a planned restore. Run fills in what it has kept.
type Restore struct {
	Target   string   // the database that gets the dump: the site's own, or a copy
	Replaces bool     // Target has tables, which are replaced
	KeptDump string   // a dump of Target as it was before
	KeptIn   string   // the database that now has the replaced tables
	Warnings []string // what was not restored
	Created  []string // the accounts of an unmanaged database that were restored with it

	name        string
	of          *site.Database // nil for an unmanaged database
	uid         uint32         // of the clients that load the dump
	siblings    []string       // see database.Session
	selector    string         // the arguments of iwx-backup restore for this database
	keptBeside  string         // the dump after which KeptDump is named
	grantees    []database.Grantee
	laterGrants []string          // statements to run once the views and routines exist
	comment     string            // of an unmanaged database
	group       *Group            // nil if the database is restored by itself
	postponed   []Program         // what Group.Finish has to create
	owners      map[string]uint32 // see Request

	server  *database.Server
	content *database.Content
	dump    *Source
	now     time.Time
}

// TimeSuffix is the layout of the time in the names of copies and of kept dumps.
const TimeSuffix = "_20060102_150405"

// PlanRestore checks that a dump is complete, and decides where it goes. It changes nothing. A site's database that is
// missing, has no tables or is half restored gets the dump itself; otherwise the dump becomes a copy, unless
// r.Replace is set. The caller closes the result.
func PlanRestore(ctx context.Context, s *database.Server, of *site.Database, r Request) (*Restore, error) {
	p := &Restore{
		server: s, name: of.Name, of: of, uid: of.Site.UID, siblings: database.SiblingsOf(of),
		selector: database.Selector(of), keptBeside: dumpPath(s, of), owners: r.Owners, group: r.Group,
	}
	if err := p.plan(ctx, r); err != nil {
		return nil, err
	}
	if r.Outside || s.Mysql || CheckDumpOf(of, r.Dump) != nil { // After a split, the record names the former database.
		p.dump.recorded = nil
	}
	return p, nil
}

// plan opens the dump, and chooses the target.
func (p *Restore) plan(ctx context.Context, r Request) error {
	d, err := OpenSource(r.Dump, p.name, r.Tables)
	if err != nil {
		return err
	}
	p.Target, p.dump, p.now, p.Warnings = p.name, d, r.Now, d.notes
	if err := p.chooseTarget(ctx, r.Replace); err != nil {
		p.Close()
		return err
	}
	if d.disabled && p.Target == p.name {
		p.Warnings = append(p.Warnings, "the dump has disabled events; to list them: SHOW EVENTS FROM "+p.name)
	}
	return nil
}

func (p *Restore) chooseTarget(ctx context.Context, replace bool) (err error) {
	live := p.name
	beside := database.Stem(live) + p.dump.time.Local().Format(TimeSuffix)
	if p.content, err = p.server.Read(ctx, live, beside); err != nil {
		return err
	}
	c, whole := p.content, p.dump.only == nil
	switch {
	case replace && !whole && (!c.Exists(live) || c.Incomplete(live)):
		return fault.Hint(fault.New(fault.Failed, "cannot replace individual tables: database %s is missing or only partially restored", live),
			"restore the whole database: iwx-backup restore %s", p.selector)
	case replace || whole && !c.Has(live):
		p.Replaces = c.HasTables[live]
		return nil
	case whole:
		p.Target = beside
	default:
		for n := 1; n == 1 || c.Exists(p.Target) && !c.Incomplete(p.Target); n++ {
			p.Target = fmt.Sprintf("%s_part%d", beside, n)
		}
	}
	if c.Accounts[p.Target] != nil {
		return fault.New(fault.Failed, "cannot load a copy of database %s: the name %s belongs to another user", live, p.Target)
	}
	return nil
}

// Close closes the dump.
func (p *Restore) Close() { p.dump.Close() }

// String describes what is restored, and from when.
func (p *Restore) String() string {
	what := "database " + p.Target
	if only := p.dump.only; len(only) == 1 {
		what = "table " + only[0] + " in " + what
	} else if only != nil {
		what = "tables " + human.JoinAtMost(only, 5) + " in " + what
	}
	return fmt.Sprintf("%s from the dump of %s (%s)", what, p.dump.time.Local().Format(time.DateTime), human.Size(p.dump.Size))
}

// Run restores the dump. If the dump is bad, the site's database stays as it is. If Run is killed, the database is
// unchanged or Incomplete, and running it again is safe. It never changes a password.
func (p *Restore) Run(ctx context.Context) error {
	s := p.server
	unlock, err := s.Lock(p.name)
	if err != nil {
		return err
	}
	defer unlock()
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, s.String())
	defer cancel()
	if err := p.letOwnerIn(ctx); err != nil {
		return err
	}
	if p.Target != p.name {
		return p.loadCopy(ctx)
	}
	return p.loadLive(ctx)
}

// letOwnerIn creates the accounts that a site's database lacks.
func (p *Restore) letOwnerIn(ctx context.Context) error {
	if p.of == nil {
		return nil
	}
	s := p.server
	if err := s.LetInIfMissing(ctx, p.of, p.content); err != nil {
		return err
	}
	unaffected := func(u site.DatabaseUser) bool {
		return p.content.Accounts[u.Name] != nil || s.GrantsOn(p.name, u) == nil
	}
	p.Warnings = append(p.Warnings, s.PasswordWarnings(p.of.Site, lists.Filter(p.of.Site.DatabaseUsers, unaffected))...)
	return nil
}

// grantToOwner returns the statements that give the account of a site's database privileges on the database name.
func (p *Restore) grantToOwner(privileges, name string) []string {
	if p.of == nil {
		return nil
	}
	return p.server.Grant(privileges, name, p.name)
}

// collation returns the collation that the target gets, "" for the default.
func (p *Restore) collation() string {
	live := p.content.Collations[p.name]
	if p.dump.only != nil && p.Target == p.name {
		return live
	}
	if p.dump.mysql != p.server.Mysql {
		return closestCollation(cmp.Or(p.dump.Collation, live), p.server.Version)
	}
	return cmp.Or(p.dump.Collation, live)
}

// notRestored begins the warning for a program that could not be created.
const notRestored = "a view, trigger, routine or event was not restored: "

func (p *Restore) warnOf(failed []*database.SQLError) {
	for _, e := range failed {
		p.Warnings = append(p.Warnings, notRestored+e.Text)
	}
}

// copyPrivileges let the customer read, dump and drop a copy.
const copyPrivileges = "SELECT, LOCK TABLES, SHOW VIEW, TRIGGER, DROP"

// loadCopy loads the dump into a new database, unless an earlier run has done that.
func (p *Restore) loadCopy(ctx context.Context) error {
	s, name := p.server, p.Target
	if p.content.Has(name) {
		return nil
	}
	loader, create := s.NewLoader(p.name, name, p.uid)
	loader.Siblings = p.siblings
	err := s.Exec(ctx, slices.Concat([]string{database.MarkBusy(name)}, RecreateStatements(name, p.collation()), create)...)
	var failed []*database.SQLError
	if err == nil {
		failed, err = loadInert(ctx, loader, p.dump)
	}
	if err != nil {
		_ = s.Exec(context.WithoutCancel(ctx), append([]string{database.DropDatabase(name), database.DropDatabase(database.BusyName(name))}, loader.Retire(false)...)...) // or the next run does
		return err
	}
	p.warnOf(failed)
	return s.Exec(ctx, slices.Concat(loader.Retire(p.dump.programs), p.grantToOwner(copyPrivileges, name), []string{database.DropDatabase(database.BusyName(name))})...)
}

// loadLive loads the dump into a staging database, which shows whether it is good, and only then into the site's.
func (p *Restore) loadLive(ctx context.Context) error {
	s, live := p.server, p.name
	staging, create := s.NewLoader(live, database.StagingPrefix+database.Stem(live), p.uid)
	staging.Siblings = p.siblings
	defer func() { // if this fails, the next run drops them
		_ = s.Exec(context.WithoutCancel(ctx), append([]string{database.DropDatabase(staging.Database)}, staging.Retire(false)...)...)
	}()
	if err := s.Exec(ctx, append(RecreateStatements(staging.Database, p.collation()), create...)...); err != nil {
		return err
	}
	failed, err := loadInert(ctx, staging, p.dump)
	if err == nil && p.Replaces { // for a lost database, the tables alone are better than nothing
		err = fault.Hint(firstFault(failed), "to load the rest of the dump as a copy, omit --replace")
	}
	if err != nil {
		return fault.Errorf("the dump failed to load, so database %s is unchanged: %w", live, err)
	}
	staged, err := s.Objects(ctx, staging.Database)
	if err != nil {
		return err
	}
	if err := staging.Drop(ctx, lists.Filter(staged, func(o database.Object) bool { return o.Kind == database.TriggerKind })); err != nil { // they prevent RENAME
		return err
	}

	// Views and stored programs belong to the account that creates them, and that should be the customer's.
	prepare := append([]string{"CREATE DATABASE IF NOT EXISTS " + database.QuoteName(live) + CharacterSet(p.collation())}, p.grantToOwner("ALL", live)...)
	var owner *database.Session
	if p.of != nil {
		if owner, err = s.Customer(ctx, p.of); err != nil {
			return err
		}
	}
	if owner == nil {
		owner, create = s.NewLoader(live, live, p.uid)
		owner.Siblings, prepare = staging.Siblings, append(prepare, create...)
		defer func() { _ = s.Exec(context.WithoutCancel(ctx), owner.Retire(true)...) }() // nobody knows its password anyway
	}
	if err := s.Exec(ctx, prepare...); err != nil {
		return err
	}
	return p.replace(ctx, owner, database.NamesOf(staged, database.TableKind))
}

// replace keeps the present state of the site's database, and puts the staged tables and the dump's programs there.
func (p *Restore) replace(ctx context.Context, owner *database.Session, staged []string) error {
	s, live := p.server, p.name
	old, err := s.Objects(ctx, live)
	if err != nil {
		return err
	}
	broken, err := p.keep(ctx, old)
	if err != nil {
		return fault.Errorf("cannot back up the current data, so database %s is unchanged: %w", live, err)
	}
	if only := p.dump.only; only != nil {
		old = lists.Filter(old, func(o database.Object) bool {
			return slices.Contains(only, o.Table) || o.Kind == database.ViewKind && slices.Contains(only, o.Name)
		})
	}
	movable, err := p.movable(ctx)
	if err != nil {
		return err
	}
	if err := s.Exec(ctx, database.MarkBusy(live)); err != nil {
		return err
	}

	drop, move := divide(old, broken, movable)
	err = owner.Drop(ctx, drop)
	switch {
	case err != nil:
	case movable:
		err = p.swap(ctx, move, staged)
	default:
		err = LoadTables(ctx, owner, p.dump)
	}
	if err != nil {
		return p.rollBack(context.WithoutCancel(ctx), owner, !movable, err)
	}
	failed, err := p.loadLivePrograms(ctx, owner, p.dump)
	if err != nil {
		return p.halfRestored(err)
	}
	p.warnOf(failed)
	finish := []string{p.setOptions()}
	if p.postponed == nil {
		finish = append(finish, database.DropDatabase(database.BusyName(live)))
	}
	if p.KeptIn != "" {
		finish = append(p.grantToOwner(copyPrivileges, p.KeptIn), finish...)
	}
	return p.halfRestored(s.Exec(ctx, finish...))
}

// setOptions returns the statement that gives the live database its collation and its comment.
func (p *Restore) setOptions() string {
	statement := "ALTER DATABASE " + database.QuoteName(p.name) + CharacterSet(p.collation())
	if p.comment == "" || p.dump.only != nil {
		return statement
	}
	return statement + " COMMENT " + database.QuoteText(p.comment)
}

// divide returns the objects to drop, and the tables to move aside. A table cannot move with its triggers, and those
// of a broken table can only be dropped together with it.
func divide(old []database.Object, broken []string, movable bool) (drop []database.Object, move []string) {
	stuck := map[string]bool{}
	for _, o := range old { // triggers come before tables
		switch {
		case o.Kind == database.TriggerKind && slices.Contains(broken, o.Table):
			stuck[o.Table] = true
		case o.Kind == database.TableKind && movable && !stuck[o.Name]:
			move = append(move, o.Name)
		default:
			drop = append(drop, o)
		}
	}
	return drop, move
}

// keep dumps the site's database, which has the objects old, to p.KeptDump. It returns the unreadable tables.
func (p *Restore) keep(ctx context.Context, old []database.Object) (broken []string, err error) {
	s, live := p.server, p.name
	if p.dump.only != nil && !p.Replaces && p.of != nil { // the next hourly dump would have these tables alone
		if _, err := Keep(s, p.of); err != nil {
			return nil, err
		}
	}
	if len(old) == 0 {
		return nil, nil
	}
	p.KeptDump = keptPath(p.keptBeside, live, &p.now, p.content)
	var left omissions
	if p.of != nil {
		left, err = dumpTo(ctx, s, p.KeptDump, p.of, p.content.Collations[live], nil)
	} else {
		left, err = dumpGuarded(ctx, s, p.KeptDump, live, p.content)
	}
	if left.tables != nil {
		p.Warnings = append(p.Warnings, p.KeptDump+" is missing tables that could not be read: "+human.JoinAtMost(left.tables, 10))
	}
	return left.tables, err
}

func keptSuffix(now time.Time) string { return "_before" + now.Local().Format(TimeSuffix) }

// keptPath returns a new file for the present state of the database name, beside its last dump. It advances now until
// its keptSuffix is unused.
func keptPath(last, name string, now *time.Time, c *database.Content) string {
	for ; ; *now = now.Add(time.Second) {
		file := strings.TrimSuffix(last, ".sql") + keptSuffix(*now) + ".sql"
		if _, err := os.Lstat(file); err != nil && !c.Exists(database.Stem(name)+keptSuffix(*now)) {
			return file
		}
	}
}

// movable reports whether the staged tables can be renamed into the site's database. A foreign key follows a table
// that is renamed, and a column's default keeps naming the sequence in the staging database.
func (p *Restore) movable(ctx context.Context) (bool, error) {
	if referenced, err := p.referencedFromOutside(ctx); referenced || err != nil {
		return false, err
	}
	d := p.dump
	if d.only == nil || d.sequences || d.foreignKeys {
		return d.only == nil && !d.sequences, nil
	}
	rows, err := p.server.Query(ctx, "SELECT table_name, referenced_table_name FROM information_schema.referential_constraints WHERE constraint_schema = "+database.QuoteText(p.name))
	return !slices.ContainsFunc(rows, func(row string) bool {
		f := database.Columns(row)
		return slices.Contains(d.only, f[0]) || slices.Contains(d.only, f[1])
	}), err
}

// referencedFromOutside reports whether another database of the customer has a foreign key to this one. It asks about
// each by name, or the server would open the tables of all customers.
func (p *Restore) referencedFromOutside(ctx context.Context) (bool, error) {
	queries := lists.Map(p.siblings, func(name string) string {
		return "SELECT unique_constraint_schema FROM information_schema.referential_constraints WHERE constraint_schema = " + database.QuoteText(name)
	})
	if len(queries) == 0 {
		return false, nil
	}
	rows, err := p.server.QueryWithin(ctx, database.ExecLimit, queries...)
	return slices.Contains(rows, p.name), err
}

// swap moves the tables old out of the site's database, and the staged ones in. It is one statement, so the site
// never sees an empty database, in which a program such as WordPress would offer its installer to any visitor.
func (p *Restore) swap(ctx context.Context, old, staged []string) error {
	live := p.name
	aside := database.Stem(live) + keptSuffix(p.now)
	var statements, moves []string
	move := func(tables []string, from, to string) {
		for _, table := range tables {
			moves = append(moves, database.QuoteName(from)+"."+database.QuoteName(table)+" TO "+database.QuoteName(to)+"."+database.QuoteName(table))
		}
	}
	move(old, live, aside)
	move(staged, database.StagingPrefix+database.Stem(live), live)
	if moves == nil {
		return nil
	}
	if old != nil {
		statements = []string{"CREATE DATABASE " + database.QuoteName(aside) + CharacterSet(p.content.Collations[live])}
	}
	// If the client were interrupted, the server would still finish, and a rollback would start from the wrong state.
	err := p.server.Exec(context.WithoutCancel(ctx), append(statements, "RENAME TABLE "+strings.Join(moves, ", "))...)
	if err == nil && old != nil {
		p.KeptIn = aside
	}
	return err
}

// rollBack reloads what a failed replacement has dropped, and returns its error cause with the outcome.
func (p *Restore) rollBack(ctx context.Context, owner *database.Session, tables bool, cause error) error {
	if p.KeptDump == "" {
		return p.halfRestored(cause)
	}
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, p.server.String())
	defer cancel()
	live := p.name
	kept, err := OpenSource(p.KeptDump, live, nil)
	if err != nil {
		return p.halfRestored(errors.Join(cause, err))
	}
	defer kept.Close()
	if kept.only = p.dump.only; tables {
		err = LoadTables(ctx, owner, kept)
	}
	var failed []*database.SQLError
	if err == nil {
		failed, err = p.loadLivePrograms(ctx, owner, kept)
	}
	if err == nil { // a trigger that was not dropped yet still exists
		err = firstFault(slices.DeleteFunc(failed, func(e *database.SQLError) bool { return e.Number == "1359" }))
	}
	if err == nil && !p.content.Incomplete(live) {
		if err = p.server.Exec(ctx, database.DropDatabase(database.BusyName(live))); err == nil {
			return fault.Errorf("database %s is unchanged: %w", live, cause)
		}
	}
	return p.halfRestored(cause)
}

// halfRestored explains an error after which the site's database is Incomplete. It returns nil for nil.
func (p *Restore) halfRestored(err error) error {
	if err == nil {
		return nil
	}
	hint := "then run this command again"
	if p.KeptDump != "" {
		hint += "; the previous state is in " + p.KeptDump
	}
	return fault.Hint(fault.Errorf("database %s is only partially restored: %w", p.name, err), "%s\n%s", cmp.Or(fault.HintOf(err), "fix the cause"), hint)
}
