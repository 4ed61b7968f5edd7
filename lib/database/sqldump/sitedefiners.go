package sqldump

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// This file decides on the definers in a site's database. Most programs there run as the database's own account, which
// is also the one that loads a dump. Only a dump that has another definer ends with a record; see definers.go.

// definerMark precedes each definer in a dump.
const definerMark = "DEFINER="

var firstDefiner = input.Pattern(definerClause)

// A definerFinder passes a dump on, and notes whether it may have programs. That saves most dumps a query.
type definerFinder struct {
	to    io.Writer
	found bool
	tail  []byte // the last bytes so far, in which the mark may begin
}

// Write implements io.Writer.
func (f *definerFinder) Write(data []byte) (int, error) {
	if !f.found {
		const overlap = len(definerMark)
		f.tail = append(f.tail, data[:min(len(data), overlap)]...)
		f.found = bytes.Contains(f.tail, []byte(definerMark)) || bytes.Contains(data, []byte(definerMark))
		end := f.tail
		if len(data) > overlap {
			end = data
		}
		f.tail = bytes.Clone(end[max(0, len(end)-overlap):])
	}
	return f.to.Write(data)
}

// mayHaveOtherDefiners reports whether the dump of a site's database may need a record.
func mayHaveOtherDefiners(dump []byte, name string) bool {
	own := bytes.Count(dump, []byte(definerMark+database.QuoteName(name)+"@"))
	own += bytes.Count(dump, []byte(definerMark+`"`+name+`"@`)) // with ANSI_QUOTES
	return bytes.Count(dump, []byte(definerMark)) > own
}

// needsRecord reports whether the dump of a database with these programs has to record them.
func (of subject) needsRecord(list []Program) bool {
	return slices.ContainsFunc(list, func(p Program) bool { return of.site == nil || !isOwner(of.name, p.user()) })
}

// isOwner reports whether a user is the own account of a site's database, or a loader that has stood in for it.
func isOwner(name, user string) bool {
	return user == name || strings.HasPrefix(user, database.LoaderPrefix(name))
}

// isAccountOf reports whether a user belongs to the customer who has a database.
func isAccountOf(of *site.Database, user string) bool {
	return isOwner(of.Name, user) || of.Site.DatabaseUser(user) != nil || slices.Contains(of.Site.DatabaseNames(), user)
}

// account returns the parts of a program's definer. A role has no host.
func (p Program) account() (user, host string) {
	user, host, _ = strings.CutLast(p.Definer, "@")
	return user, host
}

func (p Program) user() string {
	user, _ := p.account()
	return user
}

func (p Program) isNamedLike(other Program) bool { return p.Kind == other.Kind && p.Name == other.Name }

// setDefiner gives a program another definer. The server writes the clause before any text of the customer's.
func (p *Program) setDefiner(user, host string) {
	p.Definer = user + "@" + host
	clause := definerMark + database.QuoteName(user) + "@" + database.QuoteName(host)
	if at := firstDefiner().FindIndex(p.Text); at != nil {
		p.Text = slices.Concat(p.Text[:at[0]], []byte(clause), p.Text[at[1]:])
	}
}

// unpaused returns the text of a program as the rest of a dump has it: a suspension disables no event there.
func unpaused(s *database.Server, p Program) []byte {
	if p.Kind != "EVENT" {
		return p.Text
	}
	const start = "/*!50106 " // mariadb-dump begins an event with this.
	var out bytes.Buffer
	_, _ = fmt.Fprintf(s.Unpaused(&out, p.Database), "%s%s\n", start, p.Text) // A buffer cannot fail.
	return out.Bytes()[len(start) : out.Len()-1]
}

// ChooseDefiners gives the account user@host those recorded programs whose definers are gone, or whose names have passed
// to somebody else since the dump. It returns warnings that name them. owners is as in Request.
func (d *Source) ChooseDefiners(of *site.Database, c *database.Content, owners map[string]uint32, user, host string) (warnings []string) {
	for i := range d.recorded {
		p := &d.recorded[i]
		former := p.user()
		uid, isCustomer := owners[former]
		isOwn := isAccountOf(of, former) || isCustomer && uid == of.Site.UID
		isAdministrators := !isCustomer && !p.IsOwn && !strings.HasPrefix(former, database.OwnPrefix)
		switch {
		case (isOwn || isAdministrators) && c.HasDefiner(p.Definer):
		case isOwn && slices.Contains(c.Accounts[former], host): // The cluster has moved to another network.
			p.setDefiner(former, host)
		default:
			p.setDefiner(user, host)
			if !isOwner(of.Name, former) && (d.only == nil || slices.Contains(d.only, p.Table)) {
				warnings = append(warnings, fmt.Sprintf("%s %s in database %s now runs as the database's own account, because its definer %s has been deleted",
					strings.ToLower(p.Kind), p.Name, of.Name, former))
			}
		}
	}
	return warnings
}

// Definers returns the accounts as which the recorded programs run, as SQL names them.
func (d *Source) Definers() (accounts []string) {
	for _, p := range d.recorded {
		accounts = lists.AppendNew(accounts, database.AccountName(p.account()))
	}
	return accounts
}

// createRecordedOfSite is createRecorded for all wanted programs of a site's database. owner is the session that has
// loaded its tables.
func (p *Restore) createRecordedOfSite(ctx context.Context, owner *database.Session, d *Source) ([]Program, []*database.SQLError, error) {
	s := p.server
	accounts, err := s.Read(ctx, p.name) // The restore may have created some.
	if err != nil {
		return nil, nil, err
	}
	p.Warnings = append(p.Warnings, d.ChooseDefiners(p.of, accounts, p.owners, owner.User, s.From[0])...)
	left, failed, err := p.createRecorded(ctx, d, d.wantedPrograms())
	if s.Login == "" || database.ErrorNumber(err) == "" {
		return left, failed, err
	}
	p.Warnings = append(p.Warnings, "the views and stored programs in "+p.name+" now run as the database's own account, "+
		"because the account in database.login cannot grant SET USER")
	failed, err = LoadPrograms(ctx, owner, d, false)
	return nil, failed, err
}

// revertRecorded is Revert for a dump that records its programs, which would lose their definers in a foreign one. It
// changes nothing if the dump has no record.
func revertRecorded(ctx context.Context, s *database.Server, of *site.Database, file string) (isRecorded bool, err error) {
	p, err := PlanRestore(ctx, s, of, Request{Dump: file, Replace: true})
	if err != nil {
		return false, err
	}
	defer p.Close()
	if p.dump.recorded == nil {
		return false, nil
	}
	p.Replaces = false
	empty := append([]string{database.MarkBusy(of.Name)}, RecreateStatements(of.Name, p.collation())...)
	if err := s.Exec(ctx, empty...); err != nil {
		return true, err
	}
	return true, p.loadLive(ctx)
}

// LoadProgramsInSandbox is LoadPrograms for a server that has no other database and runs no events. Recorded programs keep
// their definers. It returns those that need another database as absent, for DumpFromSandbox.
func LoadProgramsInSandbox(ctx context.Context, loader *database.Session, d *Source) (absent []Program, failed []*database.SQLError, err error) {
	if d.recorded == nil {
		failed, err = LoadPrograms(ctx, loader, d, false)
		return nil, failed, err
	}
	if err := loader.Server.Exec(ctx, loader.ForAccounts("GRANT SET USER ON *.* TO %s")...); err != nil {
		return nil, nil, err
	}
	absent, _, err = createInAnyOrder(ctx, loader, d.recorded, d.Collation)
	return absent, nil, err
}

// DumpFromSandbox is DumpTo, and records the absent programs too.
func DumpFromSandbox(ctx context.Context, s *database.Server, of *site.Database, file string, c *database.Content,
	absent []Program) (broken []string, err error) {
	left, err := dumpReadable(ctx, s, file, subject{name: of.Name, collation: c.Collations[of.Name], site: of, absent: absent}, nil)
	return slices.Concat(left.tables, left.views), err
}
