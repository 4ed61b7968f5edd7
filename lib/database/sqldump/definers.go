package sqldump

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// This file lets the views and stored programs of a database keep their definers. Its dump ends with a record of them,
// which comes after all text that an application has written; see program.go. sitedefiners.go has the rules for sites.

// recordPrefix begins the comment with that record, as JSON.
const recordPrefix = "-- iwx programs: "

// recordPrograms appends the record to a dump, unless it needs none. file is the previous dump.
func recordPrograms(ctx context.Context, s *database.Server, to io.Writer, file string, of subject, left omissions) error {
	list, err := ListPrograms(ctx, s, of.name)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(p Program) bool {
		return slices.Contains(left.tables, p.Table) || p.Kind == database.ViewKind && slices.Contains(left.views, p.Name)
	})
	carried := earlierTriggers(file, of.name, left.tables)
	for _, p := range of.absent {
		if !slices.ContainsFunc(list, p.isNamedLike) {
			carried = append(carried, p)
		}
	}
	if !of.needsRecord(slices.Concat(list, carried)) {
		return nil
	}
	if len(list) > 0 {
		if err := ReadDefinitions(ctx, s, list); err != nil {
			return err
		}
	}
	for i, p := range list {
		if of.site == nil {
			list[i].Orphaned = !of.definers.HasDefiner(p.Definer)
			continue
		}
		list[i].IsOwn = isAccountOf(of.site, p.user())
		list[i].Text = unpaused(s, p)
	}
	record, err := json.Marshal(append(list, carried...))
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(to, "%s%s\n%s\n", recordPrefix, record, trailer)
	return err
}

// earlierTriggers returns the triggers that the previous dump has for some tables; see carryOver.
func earlierTriggers(previous, name string, tables []string) []Program {
	if len(tables) == 0 {
		return nil
	}
	d, err := OpenSource(previous, name, nil)
	if err != nil {
		return nil // There is no good copy to lose.
	}
	defer d.Close()
	d.only = tables
	return d.wantedPrograms()
}

// wantedPrograms returns the recorded programs that belong to what is to be loaded.
func (d *Source) wantedPrograms() (list []Program) {
	for _, p := range d.recorded {
		if d.only == nil || slices.Contains(d.only, p.Table) {
			list = append(list, p)
		}
	}
	return list
}

// checkDefiners fails if a rollback would bring back a program whose definer has been dropped since, and that could
// therefore not run.
func (p *Restore) checkDefiners() error {
	for _, program := range p.dump.wantedPrograms() {
		if program.Orphaned || p.content.HasDefiner(program.Definer) {
			continue
		}
		err := fault.New(fault.Failed, "%s in database %s runs as %s, which no longer exists", program.Name, p.name, program.Definer)
		return fault.Hint(err, "create that account again with its privileges, or omit --replace to get a copy")
	}
	return nil
}

// loadLivePrograms is LoadPrograms for the database itself, as opposed to a copy.
func (p *Restore) loadLivePrograms(ctx context.Context, owner *database.Session, d *Source) (failed []*database.SQLError, err error) {
	if err := p.restoreGrantees(ctx); err != nil { // A view cannot be read until its definer exists.
		return nil, err
	}
	var left []Program
	switch {
	case d.recorded == nil:
		failed, err = LoadPrograms(ctx, owner, d, false)
	case p.of == nil:
		left, failed, err = p.createRecorded(ctx, d, d.wantedPrograms())
	default:
		left, failed, err = p.createRecordedOfSite(ctx, owner, d)
	}
	if err != nil {
		return nil, err
	}
	if p.group != nil && left != nil && d == p.dump {
		p.postponed = left
		p.group.unfinished = append(p.group.unfinished, p)
		return nil, nil
	}
	warnings, err := p.server.RunGrants(ctx, p.laterGrants)
	p.Warnings = append(p.Warnings, warnings...)
	return failed, err
}

// createRecorded creates recorded programs of a dump, and returns those that it could not create with their errors. Its
// account may name any definer, so nothing else must run under it, and its client must not run as a customer.
func (p *Restore) createRecorded(ctx context.Context, d *Source, pending []Program) ([]Program, []*database.SQLError, error) {
	s := p.server
	collation := d.Collation
	if d.only != nil {
		collation = p.collation()
	}
	creator, create := s.NewLoader(database.OwnPrefix+p.name, p.name, database.Nobody)
	defer func() { _ = s.Exec(context.WithoutCancel(ctx), creator.Retire(false)...) }() // Nobody knows its password anyway.
	create = append(create, creator.ForAccounts("GRANT SET USER ON *.* TO %s")...)
	if p.of == nil {
		create = append(create, creator.ForAccounts("GRANT SELECT, EXECUTE ON *.* TO %s")...)
	} else {
		for _, name := range p.siblings {
			create = append(create, s.Grant("SELECT, EXECUTE", name, creator.User)...)
		}
	}
	create = append(create, "ALTER DATABASE "+database.QuoteName(p.name)+CharacterSet(collation))
	if err := s.Exec(ctx, create...); err != nil {
		return nil, nil, err
	}
	return createInAnyOrder(ctx, creator, pending, collation)
}

// createInAnyOrder is createPrograms for views that may read later ones. It tries those that fail again as long as that
// helps.
func createInAnyOrder(ctx context.Context, creator *database.Session, pending []Program, collation string) (
	[]Program, []*database.SQLError, error) {
	for {
		left, failed, err := createPrograms(ctx, creator, pending, collation)
		if err != nil || len(left) == len(pending) {
			return left, failed, err
		}
		pending = left
	}
}

// createPrograms tries to create each program, and returns those that have failed with their errors.
func createPrograms(ctx context.Context, creator *database.Session, list []Program, collation string) (
	left []Program, failed []*database.SQLError, err error) {
	for _, program := range list {
		refusals, err := creator.RunAll(ctx, func(to io.Writer) error {
			_, err := to.Write(program.Recreate(creator.Database, collation))
			return err
		})
		if err != nil {
			return nil, nil, err
		}
		if len(refusals) > 0 {
			left = append(left, program)
			failed = append(failed, &database.SQLError{Number: refusals[0].Number, Text: program.Name + ": " + refusals[0].Text})
		}
	}
	return left, failed, nil
}
