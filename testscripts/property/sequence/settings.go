package sequence

import (
	"log"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/inventory"
)

// samples has a value in JSON for each setting in the inventory, or "" if the sequences cannot vary it.
func samples() map[string]string {
	return map[string]string{
		"htaccess": `"own"`, "index": `["start.html"]`, "not_found": "true", "closed": `["^/private"]`,
		"php_settings": `["memory_limit=99M"]`, "suspended": "true", "account_suspended": "true",
		"own_crontab": `"@yearly false\n"`,
		"crontab":     `"@yearly true\n"`, "mail_hourly": "77", "spread": "true", "query_timeout": "600", "limits": `{"connections": 20}`,

		// The page has to run, with the files and the database that iwx detects.
		"docroot": "", "template": "", "php": "", "redirect": "", "proxy": "", "app_dirs": "", "app_databases": "",

		// It is stopped, because this cluster has no cron to run workers.
		"programs": `[{"name": "queue", "command": ["sleep", "600"], "copies": 2, "stopped": true}]`,

		// These need Varnish, or a file system with quotas.
		"cache": "", "cache_ignore": "", "cache_keep": "", "login_limit": "", "shield": "", "quota": "",
	}
}

// settings returns the keys of the settings of sites and of accounts that an operation carries.
func settings(op inventory.Operation) (ofSite, ofAccount []string) {
	keys := func(t reflect.Type) (list []string) {
		for _, f := range archive.Fields(t) {
			if strings.HasPrefix(f.ID, "site.") && inventory.Carries(op, f.ID) {
				list = append(list, f.Key)
			}
		}
		return list
	}
	return keys(reflect.TypeFor[archive.Site]()), keys(reflect.TypeFor[archive.Account]())
}

func checkSettings() {
	for _, key := range slices.Concat(settings(inventory.Export)) {
		if _, known := samples()[key]; !known {
			log.Fatalf("setting %s needs a sample in testscripts/property/sequence/settings.go", key)
		}
	}
}
