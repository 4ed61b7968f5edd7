// Package replication keeps a Replica of the manager's MariaDB on the standby, and promotes it in a takeover.
//
// The standby asks the manager's daemon about its Primary, and receives a first copy over the same connection: the files
// by mariadb-backup(1) if both servers have the same format, and otherwise dumps. From then on, MariaDB replicates by
// itself. Replica.Keep checks that, and repairs or rebuilds the replica. Replica.Promote applies what has been received,
// and makes the replica writable. A Watch tells the alerts whether the sites can write.
package replication
