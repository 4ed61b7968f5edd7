package state

import (
	"database/sql"
	"strings"
	"testing"
)

// TestIndexes: what is asked for each site, or each node that joins, does not read a whole table.
func TestIndexes(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	for query, index := range map[string]string{
		`SELECT count(*) FROM log WHERE ` + isBaseline + ` AND seq < 9`: "log_baseline",
		`SELECT seq FROM log WHERE ` + isChange:                         "log_change",
		`DELETE FROM site_name WHERE domain = 'example.org'`:            "site_name_domain",
		`SELECT domain FROM site_here WHERE ` + hasKeys:                 "site_here_keys",
		`SELECT user FROM site`:                                         "COVERING INDEX",
		`SELECT uid FROM site`:                                          "COVERING INDEX",
		siteOutlines:                                                    "COVERING INDEX site_here_outline",
		acmeDue:                                                         "site_challenges",
		guardedSites:                                                    "site_login_limit",
		deletedSites:                                                    "site_deleted",
		secureSites:                                                     "site_certificate",
		dropCertificates:                                                "SEARCH site USING COVERING INDEX site_certificate",
		`SELECT domain FROM site_here WHERE ` + hasCrontab:              "site_here_crontab",
		`SELECT max(seq) FROM site`:                                     "site_seq",
	} {
		var plan strings.Builder
		err := s.view(t.Context(), func(tx *tx) error {
			return tx.each(`EXPLAIN QUERY PLAN `+strings.NewReplacer(`?1`, `1`, `?2`, `2`, `?`, `'[]'`).Replace(query), nil, func(r *sql.Rows) error {
				row, err := scanRow(r, 4)
				if err == nil {
					plan.WriteString(row[3].(string) + "\n")
				}
				return err
			})
		})
		if err != nil || !strings.Contains(plan.String(), index) {
			t.Errorf("%s\n%v, %s", query, err, &plan)
		}
	}
}
