package migrate

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// This file keeps the address that WordPress has in its database, when a clone replaces the rows of a site, and
// finds the paths in that address for a new copy.

// indexingRow says whether WordPress lets search engines index the site. It belongs to the address, not to the content.
const indexingRow = "blog_public"

// addressRows has the rows home and siteurl, and the indexingRow, of each table of options, in hexadecimal.
type addressRows map[string]map[string]string

// optionTables returns WordPress's tables of options in a database. It leaves out views, since reading one would run the
// customer's SQL as the administrator.
func optionTables(ctx context.Context, s *database.Server, name string) ([]string, error) {
	schema := "table_schema = " + database.QuoteText(name)
	rows, err := s.Query(ctx, "SELECT table_name FROM information_schema.columns WHERE "+schema+
		" AND table_name LIKE '%options' AND column_name IN ('option_name', 'option_value')"+
		" AND table_name NOT IN (SELECT table_name FROM information_schema.views WHERE "+schema+") GROUP BY table_name HAVING COUNT(*) = 2")
	return lists.Map(rows, func(row string) string { return database.Columns(row)[0] }), err
}

// readAddressRows returns the addresses in a database.
func readAddressRows(ctx context.Context, s *database.Server, name string) (addressRows, error) {
	tables, err := optionTables(ctx, s, name)
	if err != nil {
		return nil, err
	}
	found := addressRows{}
	for _, table := range tables {
		rows, err := s.Query(ctx, "SELECT option_name, HEX(CONVERT(option_value USING utf8mb4)) FROM "+database.QuoteName(name)+"."+database.QuoteName(table)+
			" WHERE option_name IN ('home', 'siteurl', '"+indexingRow+"') AND option_value IS NOT NULL")
		if err != nil {
			return nil, err
		}
		for _, f := range lists.Map(rows, database.Columns) {
			if found[table] == nil {
				found[table] = map[string]string{}
			}
			found[table][f[0]] = f[1]
		}
	}
	return found, nil
}

// counterpart returns the rows that correspond to those of a table of the source, or nil.
func (own addressRows) counterpart(table string, source addressRows) map[string]string {
	if len(own) == 1 && len(source) == 1 { // The prefix of the tables may differ.
		return slices.Collect(maps.Values(own))[0]
	}
	return own[table]
}

// keepAddressRows extends the staged dumps, so that they leave the target's addresses in its databases. It reports
// whether every WordPress of the source has got one.
func (r *run) keepAddressRows(source *Export, t *target) (all bool, err error) {
	some, all := false, true
	for _, of := range source.dumped {
		theirs, err := readAddressRows(r.ctx, source.databases, of.Name)
		if err != nil {
			return false, err
		}
		var own addressRows
		if name := t.databases[of.Name]; name != "" && len(theirs) > 0 {
			if own, err = readAddressRows(r.ctx, source.databases, name); err != nil {
				return false, err
			}
		}
		updates := ""
		for table := range theirs {
			rows := own.counterpart(table, theirs)
			if leadsTo(rows, r.original) { // A copy has the rows of its original, and its address in its files.
				rows = maps.Clone(rows)
				delete(rows, "home")
				delete(rows, "siteurl")
			}
			_, hasHome := rows["home"]
			_, hasFiles := rows["siteurl"]
			some, all = true, all && hasHome && hasFiles
			for option, value := range rows {
				updates += fmt.Sprintf("UPDATE %s SET option_value = _utf8mb4 x'%s' WHERE option_name = %s;\n", database.QuoteName(table), value, database.QuoteText(option))
			}
		}
		if err := appendTo(r.staged(archive.DatabasesDir, of.Name+".sql"), updates); err != nil {
			return false, err
		}
	}
	return some && all, nil
}

// leadsTo reports whether an address in the rows of one table is that of a site.
func leadsTo(rows map[string]string, s *site.Site) bool {
	pattern := appurl.Pattern(s)
	return pattern.MatchString(decodeAddress(rows["home"])) || pattern.MatchString(decodeAddress(rows["siteurl"]))
}

func decodeAddress(value string) string {
	text, _ := hex.DecodeString(value) // The database server has encoded it.
	return string(text)
}

// An installation has the URL paths of a WordPress, without a final slash.
type installation struct{ home, files string }

// findInstallations returns each WordPress that has the address of the exported site in its database.
func (e *Export) findInstallations() (found []installation, err error) {
	for _, of := range e.dumped {
		tables, err := readAddressRows(e.ctx, e.databases, of.Name)
		if err != nil {
			return nil, err
		}
		for _, table := range slices.Sorted(maps.Keys(tables)) {
			home, homeErr := url.Parse(decodeAddress(tables[table]["home"]))
			files, filesErr := url.Parse(decodeAddress(tables[table]["siteurl"]))
			if homeErr == nil && filesErr == nil && leadsTo(tables[table], e.sites[0]) {
				found = append(found, installation{strings.TrimSuffix(home.Path, "/"), strings.TrimSuffix(files.Path, "/")})
			}
		}
	}
	return found, nil
}

// installationIn returns the WordPress whose wp-config.php is in a directory. That is the one with its files, or the one
// above.
func (a *adapter) installationIn(dir string) installation {
	urlPath := ""
	if below, found := strings.CutPrefix(dir, a.docroot+"/"); found {
		urlPath = "/" + below
	}
	best := installation{urlPath, urlPath}
	for _, known := range a.installations {
		if known.files == urlPath {
			return known
		}
		if path.Dir(known.files) == path.Join("/", urlPath) && ownership.Within(dir, a.docroot) {
			best = known
		}
	}
	return best
}

func appendTo(file, text string) error {
	if text == "" {
		return nil
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
