package database

import (
	"fmt"
	"slices"
	"strings"
)

// A copy may do to ordinary databases whatever its original may. It has no power over the server, since any node could use
// that: no global privileges, no grant option, no proxy, and nothing in the server's or iwx's own databases.
//
// A copy is written into the grant tables. CREATE USER and GRANT would refuse logins in between, and renew an expired
// password. They would also fail for a table or a column that has been dropped, whose privileges MariaDB keeps.

// systemDatabases are the server's own, in SQL.
const systemDatabases = "'mysql', 'sys', 'performance_schema'"

func grantTables() []string {
	return []string{"global_priv", "db", "tables_priv", "columns_priv", "procs_priv", "proxies_priv", "roles_mapping"}
}

// databasePrivileges returns the privileges that exist both globally and for a database, as the grant tables name them.
func databasePrivileges() []string {
	return strings.Fields(`Select Insert Update Delete Create Drop References Index Alter Create_tmp_table Lock_tables
		Create_view Show_view Create_routine Alter_routine Execute Event Trigger Delete_history`)
}

// rowsAt returns SQL that selects the user's rows for a host.
func (c AccountCopy) rowsAt(host string) string {
	return " WHERE user = " + QuoteText(c.user) + " AND host = " + QuoteText(host)
}

// addDatabase returns SQL that adds a row without privileges to the wanted ones, unless there is one for that pattern.
func (c AccountCopy) addDatabase(pattern string) string {
	return fmt.Sprintf("INSERT IGNORE INTO mysql.iwx_db (user, host, db) VALUES (%s, %s, %s)",
		QuoteText(c.user), QuoteText(c.host), QuoteText(pattern))
}

// wantedStatements returns SQL that puts the rows which the copy should have into a temporary table for each grant table.
func (c AccountCopy) wantedStatements() []string {
	statements := []string{plainSyntax}
	for _, table := range grantTables() {
		statements = append(statements,
			"CREATE TEMPORARY TABLE mysql.iwx_"+table+" LIKE mysql."+table,
			"INSERT INTO mysql.iwx_"+table+" SELECT * FROM mysql."+table+c.rowsAt(c.originalHost))
	}
	for _, table := range []string{"global_priv", "db", "roles_mapping"} {
		statements = append(statements, "UPDATE mysql.iwx_"+table+" SET host = "+QuoteText(c.host))
	}
	for _, table := range []string{"tables_priv", "columns_priv", "procs_priv"} {
		statements = append(statements,
			"UPDATE mysql.iwx_"+table+" SET timestamp = timestamp, host = "+QuoteText(c.host),
			"DELETE FROM mysql.iwx_"+table+" WHERE db IN ("+systemDatabases+")")
	}

	// The global privileges apply to each database instead. Of several rows that match a name, MariaDB only uses the closest.
	var merges, isUnused []string
	for _, name := range databasePrivileges() {
		merges = append(merges, fmt.Sprintf("d.%s_priv = IF(u.%[1]s_priv = _binary'Y', 'Y', d.%[1]s_priv)", name))
		isUnused = append(isUnused, name+"_priv = 'N'")
	}
	return append(statements,
		c.addDatabase("%"),
		"UPDATE mysql.iwx_db d, (SELECT * FROM mysql.user"+c.rowsAt(c.originalHost)+") u SET d.Grant_priv = 'N', "+strings.Join(merges, ", "),
		"DELETE FROM mysql.iwx_db WHERE db = '%' AND "+strings.Join(isUnused, " AND "),
		`DELETE FROM mysql.iwx_db WHERE REPLACE(db, '\\', '') IN (`+systemDatabases+") OR db LIKE '"+OwnPrefix+"%'",
		c.addDatabase("mysql"), c.addDatabase("sys"), c.addDatabase(`performance\_schema`), c.addDatabase(OwnPrefix+"%"),
		c.addDatabase(copyMark),
		"UPDATE mysql.iwx_db SET Select_priv = 'Y' WHERE db = "+QuoteText(copyMark),
		"UPDATE mysql.iwx_global_priv SET priv = JSON_SET(priv, '$.access', 0)",
		"DELETE FROM mysql.iwx_proxies_priv")
}

// The rows that compareStatements can print.
const (
	accountExists = "exists"
	rowsDiffer    = "differs"
)

// compareStatements returns SQL that compares the copy with what it should be.
func (c AccountCopy) compareStatements() []string {
	statements := append([]string{Unlogged}, c.wantedStatements()...)
	for _, table := range grantTables() {
		wanted, present := "SELECT * FROM mysql.iwx_"+table, "SELECT * FROM mysql."+table+c.rowsAt(c.host)
		statements = append(statements,
			fmt.Sprintf("SELECT '%s' FROM ((%s EXCEPT %s) UNION ALL (%[3]s EXCEPT %[2]s)) AS differences LIMIT 1", rowsDiffer, wanted, present))
	}
	return append(statements, "SELECT '"+accountExists+"' FROM mysql.global_priv"+c.rowsAt(c.host))
}

// writeStatements returns SQL that writes the copy, and then puts all of it into effect at once.
func (c AccountCopy) writeStatements() []string {
	// The mark comes first and stays. It has another privilege until the end, so the next round completes an interrupted copy.
	mark := QuoteText(copyMark)
	begin := fmt.Sprintf("REPLACE INTO mysql.db (user, host, db, Select_priv, Show_view_priv) VALUES (%s, %s, %s, 'Y', 'Y')",
		QuoteText(c.user), QuoteText(c.host), mark)
	finish := "UPDATE mysql.db SET Show_view_priv = 'N'" + c.rowsAt(c.host) + " AND db = " + mark
	var replace []string
	for _, table := range grantTables() {
		exceptMark := "TRUE"
		if table == "db" {
			exceptMark = "db != " + mark
		}
		replace = append(replace,
			"DELETE FROM mysql."+table+c.rowsAt(c.host)+" AND "+exceptMark,
			"INSERT INTO mysql."+table+" SELECT * FROM mysql.iwx_"+table+" WHERE "+exceptMark)
	}
	return slices.Concat(c.wantedStatements(), []string{begin}, replace, []string{"FLUSH PRIVILEGES", finish, "FLUSH PRIVILEGES"})
}
