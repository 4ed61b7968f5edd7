package transfer

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/cli"
	"iwx/lib/database"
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
	user, err := plan.UserForCopy(m.ctx, m.server, domain, m.User)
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
	r := &run{Importer: m, Import: &plan.Import{As: user, Trusted: true}, dumps: map[string]string{}}
	r.prepare = func(r *run) error { return r.makeCopy(original, domain) }
	result, err := m.importFrom(fmt.Sprintf("/proc/self/fd/%d", from.Fd()), r)
	from.Close()
	if exporting.Wait(); exportErr != nil && !errors.Is(exportErr, syscall.EPIPE) {
		return nil, exportErr
	}
	if err == nil {
		result.Skipped = append(result.Skipped, skipped...)
	}
	return result, err
}

// makeCopy turns the staged account of the original site into that of its copy.
func (r *run) makeCopy(original *site.Site, domain string) error {
	s := &r.Sites[0]
	if r.Crontab != "" {
		r.Skip("the crontab is not copied, so that no job runs twice; to copy it: iwx-site cron show %s | iwx-site cron set %s -", s.Domain, domain)
	}
	s.Domain, s.Aliases, s.Certificate, s.AutoTLS, s.Suspended = domain, nil, "", false, false
	r.ID, r.OldHome, r.Crontab, r.DatabaseUsers = rand.Text(), "", "", nil

	files, err := os.OpenRoot(r.staged(archive.FilesDir))
	if err != nil {
		return err
	}
	defer files.Close()
	renamed := map[string]site.Database{}
	for i, of := range original.EachDatabase() { // in the order of r.Databases
		name := r.As
		if of != original {
			name = r.As + "_" + strings.TrimPrefix(of.Database, original.User+"_")
			if site.CheckDatabaseName(name) != nil || r.dumps[name] != "" {
				name = fmt.Sprintf("%s_%d", r.As, i+1)
			}
		}
		r.Databases[i] = site.NewDatabase(name)
		renamed[of.Database], r.dumps[name] = r.Databases[i], of.Database

		// Programs that read the original's login file get the copy's.
		copied := site.Site{Database: name, Additional: of != original}
		old, now := path.Base(database.LoginFile(of)), path.Base(database.LoginFile(&copied))
		if link := path.Join(site.HomeName, old); old != now && files.Remove(link) == nil {
			if err := files.Symlink(now, link); err != nil {
				return err
			}
		}
	}
	if s.Database != "" {
		s.Database = r.As
	}
	return r.adaptSettings(original, renamed, domain)
}

// Limits of the search for an application's settings.
const (
	settingsDepth = 5
	settingsSize  = 256 << 10
)

// adaptSettings makes the copy's WordPress use the copy's database and address. It warns of other files that name
// one of the original's databases: with those, the copy would change the original's data.
func (r *run) adaptSettings(original *site.Site, renamed map[string]site.Database, domain string) error {
	var quoted []string
	for name := range renamed {
		quoted = append(quoted, regexp.QuoteMeta(name))
	}
	namesOriginal := regexp.MustCompile(`(?im)(db|database|dsn).*["'=:/ ](` + strings.Join(quoted, "|") + `)(["';? ]|\r?$)`)
	var suspects []string
	err := walk(r.stage, archive.FilesDir, func(in *os.Root, dir string, e fs.DirEntry) error {
		name := e.Name()
		if e.IsDir() && (strings.Count(dir, "/") >= settingsDepth || name == "vendor" || name == "node_modules") {
			return fs.SkipDir
		}
		isSettings := slices.ContainsFunc([]string{"conf", "setting", "database", "env", "param", "db"}, func(part string) bool { return strings.Contains(strings.ToLower(name), part) })
		if info, err := in.Lstat(name); !isSettings || err != nil || !info.Mode().IsRegular() || info.Size() > settingsSize {
			return err
		}
		text, err := in.ReadFile(name)
		if err != nil || bytes.Contains(text, []byte(database.LoginMark)) {
			return err
		}
		if name == "wp-config.php" {
			inRoot := strings.TrimPrefix(dir, path.Join(archive.FilesDir, original.RelativeRoot()))
			text = adaptWordPress(text, renamed, domain, map[bool]string{true: inRoot}[inRoot != dir])
			err = in.WriteFile(name, text, 0o600)
		}
		if quoted != nil && namesOriginal.Match(text) {
			suspects = append(suspects, strings.TrimPrefix(path.Join(dir, name), archive.FilesDir+"/"))
		}
		return err
	})
	if slices.Sort(suspects); suspects != nil {
		r.Sites[0].Suspended = true
		r.Skip("the copy is suspended, because the settings in %s still name the original's database; edit them and run: iwx-site resume %s",
			cli.JoinAtMost(suspects, 10), domain)
	}
	return err
}

// adaptWordPress returns a wp-config.php for the copy. dir is the path of WordPress in the URL.
func adaptWordPress(text []byte, renamed map[string]site.Database, domain, dir string) []byte {
	define := func(name string) *regexp.Regexp {
		return regexp.MustCompile(`define\(\s*['"]` + name + `['"]\s*,\s*('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")\s*\)\s*;`)
	}
	if m := define("DB_NAME").FindSubmatch(text); m != nil {
		if d, found := renamed[string(m[1][1:len(m[1])-1])]; found {
			for name, value := range map[string]string{"DB_NAME": d.Name, "DB_USER": d.Name, "DB_PASSWORD": d.Password} {
				text = define(name).ReplaceAllLiteral(text, fmt.Appendf(nil, "define('%s', '%s');", name, value))
			}
		}
	}
	// Otherwise WordPress redirects to the address in its database, which is the original's.
	const comment = "// The address of this copy, set by iwx-site clone.\n"
	text = regexp.MustCompile(regexp.QuoteMeta(comment)+`.*\n.*\n`).ReplaceAll(define("WP_(?:HOME|SITEURL)").ReplaceAll(text, nil), nil)
	dir = strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(dir)
	address := fmt.Sprintf("%sdefine('WP_HOME', (empty($_SERVER['HTTPS']) ? 'http' : 'https') . '://%s%s');\ndefine('WP_SITEURL', WP_HOME);\n", comment, domain, dir)
	if at := regexp.MustCompile(`(?m)^[ \t]*\$table_prefix\b`).FindIndex(text); at != nil {
		text = slices.Concat(text[:at[0]], []byte(address), text[at[0]:])
	}
	return text
}
