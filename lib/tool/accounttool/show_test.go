package accounttool

import (
	"slices"
	"testing"

	"iwx/lib/cli"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/ops/sites/disk"
)

// A new part of accounts needs a column.
func TestShowFollowsTheInventory(t *testing.T) {
	shownAs := map[string]string{
		"sites":                     "sites",
		"site settings":             "sites", // iwx-site show has the details.
		"aliases":                   "aliases",
		"certificates":              "certificates",
		"suspensions":               "suspended_separately",
		"limits":                    "quota",
		"cron jobs":                 "cron_jobs",
		"programs":                  "programs",
		"SSH access":                "ssh_keys",
		"passwords":                 "sftp_password",
		"databases":                 "databases",
		"database users":            "database_users",
		"mail grants":               "mail_grants",
		inventory.Mail:              "mail_domains",
		inventory.Zone:              "zones",
		inventory.ZoneKey:           "dnssec_keys",
		inventory.Provider:          "dns_providers",
		"its place in this cluster": "home",
	}
	columns := slices.Concat(table(&mail.Directory{}).Columns, showColumns(disk.Usage{}))
	for _, part := range inventory.Covered(inventory.Delete) {
		if !slices.ContainsFunc(columns, func(c cli.Column[account]) bool { return c.Name == shownAs[part] }) {
			t.Errorf("iwx-account show has no column for %s", part)
		}
	}
}
