package database

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// A failover takes the state, the databases and the login files from three copies, each as of its own moment. So they
// can disagree afterwards.

// Findings are the databases that their sites cannot use, as Sites lists them.
type Findings struct {
	Missing       []*site.Database
	NoLogin       []*site.Database // an account, or its privileges on the database, are missing
	WrongPassword []*site.Database // the server would reject the password in the login file, or that of a database user

	SmallPool int64 // the bytes of the buffer pool, if it is too small for its work

	outdated []*site.Database // the login file is missing or wrong, and PutLogin would repair it
}

// Audit compares the sites' databases and accounts with those on the server. Customers can change a password by SQL, so
// a different one need not be a fault; it compares them only with passwords.
func Audit(ctx context.Context, here *local.Server, passwords bool) (found Findings, err error) {
	sites, err := Sites(ctx, here.Store)
	if len(sites) == 0 || here.Config.Database.Server == "" {
		return found, err
	}
	s, err := Open(ctx, here)
	if err != nil {
		return found, err
	}
	rows, err := s.Query(ctx, "SELECT 'database', schema_name, '' FROM information_schema.schemata",
		"SELECT 'account', User, "+passwordHash+" FROM mysql.user",
		"SELECT 'grant', User, '' FROM mysql.db UNION SELECT 'grant', User, '' FROM mysql.user WHERE Select_priv = _binary'Y'",
		"SHOW GLOBAL STATUS WHERE Variable_name RLIKE '^Innodb_(page_size|buffer_pool_(reads|read_requests|pages_total))$'")
	if err != nil {
		return found, err
	}
	has, counters := map[[2]string][]string{}, map[string]int64{}
	for _, row := range rows {
		if f := Columns(row); len(f) == 2 {
			counters[f[0]], _ = strconv.ParseInt(f[1], 10, 64)
		} else {
			has[[2]string{f[0], f[1]}] = append(has[[2]string{f[0], f[1]}], f[2])
		}
	}
	found, err = input.Wait(ctx, func() (Findings, error) { return s.audit(sites, has, passwords), nil }) // the share may hang
	found.SmallPool = smallPool(counters)
	return found, err
}

// smallPool returns the size of the buffer pool if more than 1% of all reads have missed it, and otherwise 0. The misses
// must amount to several times the pool, so that warming it up does not count.
func smallPool(status map[string]int64) int64 {
	misses, pages := status["Innodb_buffer_pool_reads"], status["Innodb_buffer_pool_pages_total"]
	if misses <= max(status["Innodb_buffer_pool_read_requests"]/100, 4*pages) {
		return 0
	}
	return pages * status["Innodb_page_size"]
}

// audit judges the sites. has lists what the server has by kind and name, with the password hashes of an account.
func (s *Server) audit(databases []*site.Database, has map[[2]string][]string, passwords bool) (found Findings) {
	accepts := func(user, password string) bool { // Other kinds of passwords cannot be compared.
		return slices.ContainsFunc(has[[2]string{"account", user}], func(known string) bool { return known == "" || site.MatchesDatabaseHash(known, password) })
	}
	differs := func(u site.DatabaseUser) bool {
		return !slices.ContainsFunc(has[[2]string{"account", u.Name}], func(known string) bool { return known == "" || known == u.Hash || known == u.SHA2 })
	}
	for _, of := range databases {
		users := slices.DeleteFunc(slices.Clone(of.Site.DatabaseUsers), func(u site.DatabaseUser) bool { return u.Name != of.Name && u.Grants[of.Name] == "" })
		absent := func(u site.DatabaseUser) bool {
			return has[[2]string{"account", u.Name}] == nil || has[[2]string{"grant", u.Name}] == nil
		}
		switch {
		case has[[2]string{"database", of.Name}] == nil:
			found.Missing = append(found.Missing, of)
		case absent(site.DatabaseUser{Name: of.Name}) || slices.ContainsFunc(users, absent):
			found.NoLogin = append(found.NoLogin, of)
		case !passwords:
		case slices.ContainsFunc(users, differs):
			found.WrongPassword = append(found.WrongPassword, of)
		case of.Site.DatabaseUser(of.Name) == nil:
			password, missing := s.savedPassword(of)
			wrong := password != "" && !accepts(of.Name, password)
			if wrong {
				found.WrongPassword = append(found.WrongPassword, of)
			}
			if (wrong || missing) && accepts(of.Name, s.Password(of)) {
				found.outdated = append(found.outdated, of)
			}
		}
	}
	return found
}

var savedLogin = input.Pattern(`(?s)made by iwx-site\(8\).*\ndefine\('DB_PASSWORD', '([^'\\]+)'\);`)

// savedPassword returns the password in a site's login file, or "" if iwx has not written that.
func (s *Server) savedPassword(of *site.Database) (password string, missing bool) {
	path := filepath.Join("/", s.Homes.Root, LoginFile(of))
	file, err := s.Homes.OpenFile(of.Site, path)
	if err != nil {
		_, noHome := os.Lstat(filepath.Dir(path))
		_, err = os.Lstat(path)
		return "", noHome == nil && errors.Is(err, fs.ErrNotExist)
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, 4096))
	if m := savedLogin().FindSubmatch(text); m != nil {
		return string(m[1]), false
	}
	return "", false
}

// RefreshLogins rewrites the login files that lack a password which both the state and the server have. It returns their
// sites. Repeating it is safe.
func RefreshLogins(ctx context.Context, here *local.Server) ([]*site.Database, error) {
	found, err := Audit(ctx, here, true)
	if found.outdated == nil {
		return nil, err
	}
	s, err := Open(ctx, here)
	if err != nil {
		return nil, err
	}
	for _, of := range found.outdated {
		_, putErr := s.PutLogin(of)
		err = cmp.Or(err, putErr)
	}
	return found.outdated, err
}

// Describe names the site of a database, and the database too unless it is the first of its user.
func Describe(of *site.Database) string {
	if !of.IsMain() {
		return of.Site.Domain + " (" + of.Name + ")"
	}
	return of.Site.Domain
}

// RepairCommand returns the command that recreates a missing database as an empty one, and restores its account and
// login file.
func RepairCommand(of *site.Database) string {
	if !of.IsMain() {
		return "iwx-database add " + of.Site.Domain + " " + of.Name
	}
	return "iwx-site edit " + of.Site.Domain + " --database"
}
