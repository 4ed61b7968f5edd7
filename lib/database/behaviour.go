package database

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/local"
	"iwx/lib/sys/input"
)

// The variables of MariaDB that sites would notice after a takeover. Those that only tune it may differ between servers.
const (
	sameVariables = `sql_mode time_zone lower_case_table_names default_storage_engine enforce_storage_engine tx_isolation
		autocommit init_connect innodb_strict_mode innodb_default_row_format div_precision_increment default_week_format
		lc_time_names auto_increment_increment ft_min_word_len ft_max_word_len ft_stopword_file innodb_ft_min_token_size
		innodb_ft_max_token_size innodb_ft_enable_stopword local_infile skip_name_resolve require_secure_transport
		max_statement_time max_user_connections default_regex_flags sql_safe_updates`

	// A new release series changes the defaults of these, and must not hold up the switchover of its own upgrade.
	seriesVariables = `character_set_server collation_server explicit_defaults_for_timestamp old_mode innodb_snapshot_isolation`

	// The standby may allow more than the manager.
	limitVariables = `max_allowed_packet group_concat_max_len max_heap_table_size max_sp_recursion_depth max_join_size
		max_prepared_stmt_count wait_timeout innodb_lock_wait_timeout net_read_timeout net_write_timeout`
)

// Behaviour describes how a MariaDB treats the sites: its variables, plugins and some other facts, by name.
type Behaviour map[string]string

// ReadBehaviour returns that of this server's MariaDB.
func ReadBehaviour(ctx context.Context, here *local.Server) (Behaviour, error) {
	names := strings.Fields("version max_connections " + sameVariables + " " + seriesVariables + " " + limitVariables)
	rows, err := AtSocket(here).Poll(ctx, "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')",
		"SHOW GLOBAL STATUS LIKE 'Max_used_connections'",
		"SELECT 'offset', TIMEDIFF(NOW(), UTC_TIMESTAMP())",
		`SELECT CONCAT('plugin ', plugin_name), 'loaded' FROM information_schema.plugins
			WHERE plugin_status = 'ACTIVE' AND plugin_library IS NOT NULL AND plugin_type IN ('STORAGE ENGINE', 'AUTHENTICATION')`)
	b := Behaviour{}
	for _, row := range rows {
		f := Columns(row)
		b[f[0]] = f[1]
	}
	return b, err
}

// Differences returns a phrase for each way in which the standby, b, would treat the sites differently from the manager.
func (b Behaviour) Differences(manager Behaviour) (list []string) {
	exact, limits := strings.Fields(sameVariables), strings.Fields(limitVariables)
	series := func(of Behaviour) string { return WithoutPatch(of["version"]) }
	if series(b) == series(manager) {
		exact = append(exact, strings.Fields(seriesVariables)...)
	}
	number := func(text string) float64 { n, _ := strconv.ParseFloat(text, 64); return n }
	for _, name := range slices.Sorted(maps.Keys(manager)) {
		want := manager[name]
		switch own, known := b[name]; {
		case !known && strings.HasPrefix(name, "plugin "):
			list = append(list, name+" is not loaded")
		case !known, own == want:
		case name == "offset" && b["time_zone"] == manager["time_zone"]:
			list = append(list, fmt.Sprintf("the system's time zone is %s from UTC instead of %s", own, want))
		case slices.Contains(exact, name), slices.Contains(limits, name) && number(own) < number(want),
			name == "max_connections" && number(own) < min(number(want), number(manager["Max_used_connections"])): // its default depends on the memory
			list = append(list, fmt.Sprintf("%s is %.200q instead of %.200q", name, own, want))
		}
	}
	return list
}

var patchVersion = input.Pattern(`^(\d+\.\d+)\.\S*`)

// WithoutPatch shortens the version at the start of text to its release series, such as 10.11.
func WithoutPatch(text string) string { return patchVersion().ReplaceAllString(text, "$1") }
