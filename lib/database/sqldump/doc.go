// Package sqldump writes the dumps of the sites' databases with mariadb-dump(1), and loads them again.
//
// DumpAll dumps small databases in batches and the others one by one, each in one transaction. It replaces a file only
// if the content has changed, and notes the Position of each dump in the binary logs. Where mariadb-dump would
// change a value or miss a consistent state, it writes only the definitions, and the rows come from a rowCopier.
//
// A Restore first loads its dump into a staging database, and then swaps the tables, so a bad dump changes nothing.
// Load does the same job for a dump from elsewhere, and adapts it to this server. Either way, the dump is a customer's
// SQL, and runs in a database.Session with privileges on one database only. The programs of a database that belongs
// to no site come from a separate record instead, so that they can keep their definers.
package sqldump
