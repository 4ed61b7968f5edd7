package database

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// Query is a statement that is running.
type Query struct {
	Account string
	Running time.Duration
	Text    string // its beginning

	Connection string // its ID
}

// Queries returns the running statements of all accounts, the oldest first.
func (s *Server) Queries(ctx context.Context) (list []Query, err error) {
	rows, err := s.Poll(ctx, "SELECT user, time, LEFT(info, 200), id"+
		" FROM information_schema.processlist WHERE info IS NOT NULL AND id <> CONNECTION_ID() ORDER BY time DESC")
	for _, row := range rows {
		f := Columns(row)
		seconds, _ := strconv.Atoi(f[1])
		list = append(list, Query{f[0], time.Duration(seconds) * time.Second, f[2], f[3]})
	}
	return list, err
}

// Kill ends a statement, unless it belongs to a restore or a load, which run as the customer too. With
// force it closes the connection, since a stored program can ignore the interruption.
func (s *Server) Kill(ctx context.Context, q Query, force bool) (killed bool, err error) {
	if rows, err := s.Query(ctx, "SELECT 1 FROM information_schema.schemata WHERE schema_name = "+QuoteText(BusyName(q.Account))); rows != nil || err != nil {
		return false, err
	}
	// The connection may have gone on to another statement. A query's own ID would not do: it changes within a procedure.
	err = s.kill(ctx, fmt.Sprintf("SELECT COALESCE(MAX(id), 0) INTO @id FROM information_schema.processlist WHERE id = %s AND time >= %d", q.Connection, int(q.Running.Seconds())), force)
	return err == nil, err
}

// killConnections runs statements that select the IDs of connections, and closes those connections.
func (s *Server) killConnections(ctx context.Context, statements ...string) error {
	ids, err := s.Query(ctx, statements...)
	for _, id := range ids {
		if err := s.kill(ctx, "SET @id = "+id, true); err != nil {
			return err
		}
	}
	return err
}

// kill ends the statement of a connection, or with force the connection, either of which may have ended by itself.
// choose is a statement that sets @id to the connection.
func (s *Server) kill(ctx context.Context, choose string, force bool) error {
	statement, procedure := "KILL QUERY @id", "mysql.rds_kill_query"
	if force {
		statement, procedure = "KILL CONNECTION @id", "mysql.rds_kill"
	}
	_, err := s.Query(ctx, choose, statement)
	if ErrorNumber(err) == "1095" { // Amazon RDS offers procedures instead of the privilege.
		if _, err = s.Query(ctx, choose, "CALL "+procedure+"(@id)"); ErrorNumber(err) == "1305" {
			return fault.Errorf("the administrator account needs CONNECTION_ADMIN to end the queries and connections of sites on %s", s)
		}
	}
	if ErrorNumber(err) == "1094" {
		return nil
	}
	return err
}

// CountCPU has MariaDB count the CPU time of each account, which it does not by default.
func (s *Server) CountCPU(ctx context.Context) error {
	_, err := s.Query(ctx, "SET @iwx = 1 /*M! , GLOBAL userstat = 1 */")
	return err
}

// CPUTimes returns the CPU time of each account's finished statements. It returns nil if the server does not count that.
func (s *Server) CPUTimes(ctx context.Context) map[string]time.Duration {
	_ = s.CountCPU(ctx) // A managed service may not allow it.
	rows, err := s.Query(ctx, "SELECT '', 0", "SELECT user, cpu_time FROM information_schema.user_statistics")
	if err != nil {
		return nil
	}
	times := map[string]time.Duration{}
	for _, row := range rows {
		f := Columns(row)
		seconds, _ := strconv.ParseFloat(f[1], 64)
		times[f[0]] = time.Duration(seconds * float64(time.Second))
	}
	return times
}

// Accounts returns the database that each login belongs to. Those that a customer's databases share count for the first.
func Accounts(databases []*site.Database) map[string]*site.Database {
	owners := map[string]*site.Database{}
	for _, of := range slices.Backward(databases) {
		for _, u := range of.Site.DatabaseUsers {
			owners[u.Name] = of
		}
	}
	for _, of := range databases {
		owners[of.Name] = of
	}
	return owners
}
