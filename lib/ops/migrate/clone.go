package migrate

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/inventory"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/site"
	"iwx/lib/sys/panics"
)

// Clone copies a site with its files and databases to a new domain and a new user. The copy gets databases with
// names and passwords of their own. It gets no aliases, certificate, DNS records, mail or cron jobs.
func (m *Importer) Clone(original *site.Site, name string) (*Result, error) {
	domain, err := site.ParseDomain(name)
	if err != nil {
		return nil, err
	}
	user, err := plan.UserForCopy(m.ctx, m.server, original, domain, m.User)
	if err != nil {
		return nil, err
	}
	e, err := describeSites(m.ctx, m.server, original, false)
	if err != nil {
		return nil, err
	}
	from, to, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	// The export reports its progress from another goroutine, so a step has to be open for as long as that runs.
	defer m.server.AnnounceIfSlow("copy site " + original.Domain)()
	var exporting sync.WaitGroup
	var skipped []string
	var exportErr error
	exporting.Go(func() {
		defer to.Close()
		exportErr = panics.Catch(func() (err error) {
			skipped, err = e.Write(to, "")
			return err
		})
	})
	r := &run{Importer: m, Import: &plan.Import{As: user, Trusted: true, CopyOf: original.User}, dumps: map[string]string{}}
	r.prepare = func(r *run) error { return r.makeCopy(e, domain) }
	result, err := m.importFrom(fmt.Sprintf("/proc/self/fd/%d", from.Fd()), r)
	from.Close()
	if exporting.Wait(); exportErr != nil && !errors.Is(exportErr, syscall.EPIPE) {
		return nil, exportErr
	}
	if err == nil {
		result.Skipped = append(result.Skipped, skipped...)
		result.Notes = slices.Concat(e.Notes, result.Notes)
	}
	return result, err
}

// makeCopy turns the staged account of the original site into that of its copy.
func (r *run) makeCopy(e *Export, domain string) error {
	s, original := &r.Sites[0], e.sites[0]
	if r.Crontab != "" {
		r.Skip("the crontab is not copied, so that no job runs twice or acts on the original; to see it: iwx-site cron show %s", s.Domain)
	}
	inventory.Strip(inventory.Clone, r.Account)
	s = &r.Sites[0]
	s.Domain, r.ID = domain, rand.Text()

	files, err := os.OpenRoot(r.staged(archive.FilesDir))
	if err != nil {
		return err
	}
	defer files.Close()
	l, err := e.logins()
	if err != nil {
		return err
	}
	// If the site shares the database of its user's first site, database.php has to keep leading to that one.
	borrows := slices.ContainsFunc(e.dumped, func(of *site.Database) bool { return !of.BelongsTo(original) && of.IsMain() })
	for i, of := range e.dumped { // in the order of r.Databases
		name := r.As
		if !of.BelongsTo(original) {
			name = r.As + "_" + strings.TrimPrefix(of.Name, original.User+"_")
			if site.CheckDatabaseName(name) != nil || r.dumps[name] != "" {
				name = fmt.Sprintf("%s_%d", r.As, i+1)
			}
		}
		r.Databases[i] = site.NewDatabase(name)
		l.copies[of.Name], r.dumps[name] = r.Databases[i], of.Name

		// Programs that read the original's login file get the copy's.
		copied := site.Database{Name: name, Site: &site.Site{}, Own: of.BelongsTo(original) && !borrows}
		old, now := path.Base(database.LoginFile(of)), path.Base(database.LoginFile(&copied))
		if link := path.Join(site.HomeName, old); old != now && files.Rename(link, path.Join(site.HomeName, now)) == nil {
			if err := files.Symlink(now, link); err != nil {
				return err
			}
		}
	}
	if s.Database != "" {
		s.Database = r.As
	}
	return r.adaptFiles(original, l)
}

// logins returns all database logins of the exported site's user.
func (e *Export) logins() (logins, error) {
	l := logins{passwords: map[string]string{}, hashes: map[string]string{}, copies: map[string]site.Database{}}
	for _, u := range slices.Concat(e.sites[0].DatabaseUsers, e.DatabaseUsers) { // the latter have the present hashes
		if l.hashes[u.Name] = u.Hash; u.Hash == site.UnknownHash { // The other kind is much slower to compare.
			l.hashes[u.Name] = u.SHA2
		}
	}
	all := slices.Concat(e.dumped, e.omitted)
	if len(all) == 0 {
		return l, nil
	}
	server, err := database.Open(e.ctx, e.server)
	if err != nil {
		return l, err
	}
	for _, of := range all {
		l.passwords[of.Name] = server.Password(of)
	}
	return l, nil
}
