package migrate

import (
	"bytes"
	"maps"
	"os"
	"slices"
	"strings"

	"iwx/lib/archive/reconcile"
	"iwx/lib/database"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// A target is an existing site whose files and rows a clone replaces. It keeps its address, settings and passwords,
// whether it is live or a draft.
type target struct {
	*Export
	site  *site.Site
	live  ownership.Tree
	files *os.Root // its live files; nil if they are missing

	databases map[string]string // those that are replaced, by the name in the source
	toSource  logins            // turns its logins into those of the source, as a clone in the other direction would

	keepsAddressRows bool     // see keepAddressRows
	keepsAllRules    bool     // the staged .htaccess files are the same as its own
	lostRule         string   // one of its rules that a source with a password lacks
	protected        []string // the URL paths of the directories that keep their passwords
	added            []string // the staged paths that belong to no site, and that its account lacks
	spared           []string // those that its account has, and which stay as they are
}

// openTarget describes the site that the export of another is to replace. It fails if that would change any other site.
// The caller closes the result.
func (r *run) openTarget(source *Export, sourceLogins logins) (*target, error) {
	e, err := describeSites(r.ctx, r.server, r.replacedSite, false, nil)
	if err != nil {
		return nil, err
	}
	if err := e.CheckNoHandMade(); err != nil {
		return nil, err
	}
	t := &target{Export: e, site: r.replacedSite, databases: reconcile.Counterparts(r.Account, e.Account, !r.keepsOrigin)}
	if err := t.checkAlone(source.sites[0]); err != nil {
		return nil, err
	}
	if t.owners == nil {
		if t.owners, err = t.findOwnersAlone(source.sites[0].RelativeRoot()); err != nil {
			return nil, err
		}
	}
	if t.toSource, err = e.logins(); err != nil {
		return nil, err
	}
	for from, to := range t.databases {
		t.toSource.copies[to] = site.Database{Name: from, Password: sourceLogins.passwords[from]}
	}
	t.live = ownership.Live(r.server.Root, t.site)
	t.files, _ = os.OpenRoot(t.live.Dir) // Without files, it has no settings to keep.
	return t, nil
}

// findOwnersAlone says what belongs to a target that is its user's only site, including its future document root.
func (t *target) findOwnersAlone(docroot string) (*ownership.Map, error) {
	s := *t.site
	if s.AppDirs != nil {
		s.AppDirs = append(slices.Clip(s.AppDirs), docroot)
	}
	return ownership.Find(t.ctx, t.server.Root, []*site.Site{&s}, "")
}

func (t *target) close() {
	if t.files != nil {
		t.files.Close()
	}
}

// checkAlone fails if replacing the target would change another site of its account.
func (t *target) checkAlone(source *site.Site) error {
	if t.selection == nil {
		return nil
	}
	if source.RelativeRoot() != t.site.RelativeRoot() {
		return fault.Hint(fault.New(fault.Failed, "site %s has its files in %s, but %s has them in %s, and its user has other sites",
			t.site.Domain, t.site.RelativeRoot(), source.Domain, source.RelativeRoot()),
			"move the files of %s, and then run: iwx-site edit %[1]s --docroot %s", source.Domain, t.site.RelativeRoot())
	}
	if shared := partsOf(t.selection, ownership.Shared, true); len(shared) > 0 {
		return fault.Hint(fault.New(fault.Failed, "site %s shares these with other sites, which would change too: %s", t.site.Domain, human.JoinAtMost(shared, 10)),
			"if they belong to it alone, say so with --app-dir and --app-database of iwx-site edit\n"+
				"or give it an account of its own: iwx-account split %s", t.site.Domain)
	}
	return nil
}

// database returns the target's database that gets the rows of one of the source, or nil. t may be nil.
func (t *target) database(ofSource string) *site.Database {
	if t == nil {
		return nil
	}
	for _, of := range t.dumped {
		if of.Name == t.databases[ofSource] {
			return of
		}
	}
	return nil
}

// hasChosenPassword reports whether only the customer knows the password of a database's own login.
func hasChosenPassword(of *site.Database) bool {
	return of != nil && of.Site.DatabaseUser(of.Name) != nil
}

// read returns one of the target's present files, or nil.
func (t *target) read(name string) []byte {
	resolved, _ := t.live.Resolve(name)
	if t.files == nil || !ownership.IsContent(resolved) {
		return nil
	}
	return ownership.ReadText(t.files, resolved, appurl.MaxFile)
}

// readLink returns where one of the target's symbolic links leads, or "" if the path is something else.
func (t *target) readLink(name string) string {
	link, _ := t.files.Readlink(name)
	return link
}

// keepLogins returns a file of the source with the login that the target's file of that name has. That works for any
// format and any password: it finds the lines that a clone of the target would change, and changes them back. If the
// source lacks one of these lines, the text stays as it is.
func (t *target) keepLogins(name string, text []byte) []byte {
	mayHaveLogin := slices.ContainsFunc(slices.Collect(maps.Keys(t.databases)), func(name string) bool { return bytes.Contains(text, []byte(name)) })
	if !mayHaveLogin || bytes.Contains(text, []byte(database.LoginMark)) {
		return text
	}
	own := t.read(name)
	cloned, _ := t.toSource.replaceIn(name, own)
	ownLines, clonedLines, lines := splitLines(own), splitLines(cloned), splitLines(text)
	if len(ownLines) != len(clonedLines) {
		return text
	}
	next := 0
	for i, line := range clonedLines {
		if line == ownLines[i] {
			continue
		}
		found := slices.Index(lines[next:], line)
		if found < 0 {
			return text
		}
		lines[next+found] = ownLines[i]
		next += found + 1
	}
	return []byte(strings.Join(lines, ""))
}

func splitLines(text []byte) []string { return slices.Collect(strings.Lines(string(text))) }

// checkLoginsKnown fails if a file still has a login of the source, because the target's password is not known.
func (t *target) checkLoginsKnown(l logins, tree ownership.Tree, unadapted []string) error {
	files, err := os.OpenRoot(tree.Dir)
	if err != nil {
		return err
	}
	defer files.Close()
	for _, name := range unadapted {
		for _, from := range l.named(ownership.ReadText(files, name, appurl.MaxFile)) {
			if of := t.database(from); hasChosenPassword(of) {
				return fault.Hint(fault.New(fault.Failed, "%s needs the password of database user %s, which iwx does not know, so nothing is replaced", name, of.Name),
					"write the login in that file of %s exactly as in the source, but with its own names and password", t.site.Domain)
			}
		}
	}
	return nil
}
