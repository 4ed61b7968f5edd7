// Package recovery brings one database to a point in time, from a dump and the binary logs that follow it.
//
// Logs finds the logs on this server: those that MariaDB wrote, and those that it received as a replica. Route chooses
// the logs that lead from a dump to the wanted time, across changes of the manager. Run loads the dump into a
// database.Sandbox, applies that database's transactions with mariadb-binlog(1), and dumps the result, which is then
// restored like any other dump.
package recovery
