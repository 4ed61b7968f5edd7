package direct_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"

	"iwx/lib/database"
	"iwx/lib/database/databasetest"
	"iwx/lib/database/direct"
)

// daemon is a MariaDB as iwx-queued sees it.
type daemon struct {
	databasetest.Fixture
	ctx      context.Context
	own      *database.Server
	answers  int // that direct.Ask has given
	failures int
}

func start(t *testing.T) *daemon {
	d := &daemon{Fixture: databasetest.Start(t)}
	d.own = &database.Server{Name: "web1", Own: true, Socket: d.Socket}
	d.newPoller(t)
	rows, err := d.own.Poll(d.ctx, "DO 1") // The first poll finds the socket.
	d.Check(err)
	if rows != nil {
		t.Fatalf("DO 1 printed %q", rows)
	}
	return d
}

func (d *daemon) newPoller(t *testing.T) {
	d.ctx = database.WithPoller(t.Context(), &database.Poller{
		Ask: func(ctx context.Context, socket, statements string) ([]database.Result, error) {
			results, err := direct.Ask(ctx, socket, statements)
			if err != nil {
				d.failures++
			} else {
				d.answers++
			}
			return results, err
		},
	})
}

func TestPollAnswersLikeTheClient(t *testing.T) {
	d := start(t)
	cases := [][]string{
		{"DO 1"},
		{"SELECT 1 FROM mysql.user WHERE 0"},
		{"SELECT NULL, '', -1, 18446744073709551615, 1.50, 'größe 😀', 'a\\tb\\nc\\\\d\\0e\\rf'"},
		{"SELECT 1 FROM mysql.user WHERE 0", "SELECT 1 UNION SELECT 2", "DO 1", "SELECT 3", "DO 1"},
		{"SHOW DATABASES", "SHOW GLOBAL VARIABLES LIKE 'innodb_l%'", "SELECT @@read_only, MASTER_GTID_WAIT('', 0)"},
	}
	for _, statements := range cases {
		want, err := d.own.Query(d.ctx, statements...)
		d.Check(err)
		got, err := d.own.Poll(d.ctx, statements...)
		d.Check(err)
		if !slices.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("%q\n got %q\nwant %q", statements, got, want)
		}
	}
	for _, setUp := range []string{"DO 1", "SET GLOBAL server_id = 7; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_USER = 'ann'"} {
		d.Admin(setUp)
		want, err := d.own.ReplicaStatus(t.Context(), "@@gtid_slave_pos", "@@read_only")
		d.Check(err)
		got, err := d.own.ReplicaStatus(d.ctx, "@@gtid_slave_pos", "@@read_only")
		d.Check(err)
		if !maps.Equal(got, want) {
			t.Errorf("status after %s\n got %q\nwant %q", setUp, got, want)
		}
	}
	if d.answers != len(cases)+2 {
		t.Errorf("%d of %d polls were answered without the client", d.answers, len(cases)+2)
	}
}

// A standby may ask for nothing but the status of its replica.
func TestReplicaStatusFindsTheSocket(t *testing.T) {
	d := start(t)
	d.newPoller(t)
	d.Admin("SET GLOBAL server_id = 7; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_USER = 'ann'")
	for answers := range 2 {
		status, err := d.own.ReplicaStatus(d.ctx, "@@server_id")
		d.Check(err)
		if status["Master_User"] != "ann" || status["@@server_id"] != "7" || status["@@socket"] != "" {
			t.Errorf("status: %q", status)
		}
		if d.answers != answers {
			t.Errorf("%d polls were answered without the client, want %d", d.answers, answers)
		}
	}
}

func TestClientTakesOver(t *testing.T) {
	t.Run("after an error in a later statement", func(t *testing.T) {
		d := start(t)
		_, err := d.own.Poll(d.ctx, "SELECT 1", "SELECT * FROM mysql.missing")
		if database.ErrorNumber(err) != "1146" {
			t.Errorf("got %v", err)
		}
	})
	t.Run("for a slow answer", func(t *testing.T) {
		d := start(t)
		for _, statement := range []string{"SELECT SLEEP(1.1)", "SELECT 0"} {
			rows, err := d.own.Poll(d.ctx, statement)
			d.Check(err)
			if !slices.Equal(rows, []string{"0"}) {
				t.Errorf("%s printed %q", statement, rows)
			}
		}
		if d.failures != 1 || d.answers != 0 {
			t.Errorf("%d failures and %d answers, want one failure and then a pause", d.failures, d.answers)
		}
	})
	t.Run("if root is taken for the anonymous user", func(t *testing.T) {
		d := start(t)
		d.Admin("CREATE USER ''@localhost; DROP USER root@localhost")
		_, err := direct.Ask(t.Context(), d.Socket, "SELECT user FROM information_schema.processlist")
		if database.ErrorNumber(err) != "1045" {
			t.Errorf("got %v, want a denied login", err)
		}
	})
	t.Run("from a stopped server", func(t *testing.T) {
		d := start(t)
		d.Sandbox.Close()
		_, err := d.own.Poll(d.ctx, "DO 1")
		if !errors.Is(err, database.ErrAbsent) {
			t.Errorf("got %v", err)
		}
	})
}
