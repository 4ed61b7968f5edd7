package state

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// firstRelease returns the path of a state with schema 1 that has some rows.
func firstRelease(t *testing.T, rows string) string {
	t.Helper()
	script, err := migrations.ReadFile("migration/001.sql")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "state.db")
	db, err := testenv.OpenState(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := db.Exec(string(script) + "PRAGMA user_version = 1;" + rows); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestMigrateFirstRelease upgrades the rows that need more than a new column.
func TestMigrateFirstRelease(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), firstRelease(t, `
		INSERT INTO node (id, name, membership, address, machine_id, facts, cert_serial, cert_expires, start, joined_at)
			VALUES ('n1', 'web1', 'member', '', '', '{}', 'ab', 9000, 1, 1);
		INSERT INTO token (id, name, hash, start_from, created_at, expires_at, used_at, key_hash, node) VALUES ('t1', 'web1', x'00', 'now', 1, 2, 1, x'ab01', 'n1');
		INSERT INTO epoch VALUES (1, 1);
		INSERT INTO transfer_key VALUES (1, 'old');
		INSERT INTO site_uid VALUES (1, 20002);
		INSERT INTO site VALUES ('a.org', 'a', 20001, '{}', 1, 0);
		INSERT INTO reload VALUES (1, 'apache2', 5000, 2000);`))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	// A pending reload is still pending.
	reload, err := s.Reload(t.Context(), "web", "apache2")
	if want := (Reload{Kind: "web", Name: "apache2", Requested: 1, Last: reload.Last}); err != nil || reload != want || reload.Last.UnixMilli() != 2000 {
		t.Errorf("%+v, %v", reload, err)
	}

	// All ids that sites may have had lately are former ones.
	if uids, err := s.FormerUIDs(t.Context()); err != nil || len(uids) != 9999 || !uids[20000] || uids[20001] || !uids[20002] || uids[20003] {
		t.Errorf("%d, %v", len(uids), err)
	}

	// The one key of all is the manager's, and that of the node, until it is upgraded.
	if keys, err := s.TransferKeys(t.Context(), nil, nil); err != nil || len(keys) != 1 || keys[""] != "old" {
		t.Errorf("%v, %v", keys, err)
	}

	// The first poll replaces it.
	if _, err := s.SaveSyncState(t.Context(), "n1", cluster.SyncState{Protocol: cluster.Protocol}); err != nil {
		t.Fatal(err)
	}
	if keys, err := s.TransferKeys(t.Context(), nil, func() string { return "new" }); err != nil || keys[""] != "new" {
		t.Errorf("%v, %v", keys, err)
	}

	// Which certificate a node uses is unknown, so the first one that it shows is valid, and then no
	// other. Its key is that of its token.
	check := func(serial, former string, expiry time.Time) {
		t.Helper()
		list, err := s.Registrations(t.Context())
		if err != nil || len(list) != 1 || list[0].Certificate.Serial != serial || list[0].FormerSerial != former ||
			!list[0].LastExpiry.Equal(expiry) || list[0].Certificate.Key != "ab01" {
			t.Errorf("%+v, %v", list, err)
		}
	}
	check("ab", "unknown", time.Time{})
	for _, c := range []cluster.Certificate{{Serial: "older", Expires: time.UnixMilli(8000), Key: "ab01"}, {Serial: "oldest", Expires: time.UnixMilli(7000), Key: "ab01"}} {
		if err := s.UseCertificate(t.Context(), "n1", c); err != nil {
			t.Fatal(err)
		}
		check("older", "", time.UnixMilli(8000))
	}
}

// TestMigrateReloadDone: a reload that was done is not pending.
func TestMigrateReloadDone(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), firstRelease(t, `INSERT INTO reload VALUES (1, 'nginx', 0, 3000)`))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if reload, err := s.Reload(t.Context(), "web", "nginx"); err != nil || reload.Requested != 1 || reload.Tried != 1 || reload.Loaded != 1 {
		t.Errorf("%+v, %v", reload, err)
	}
}

// TestMigrateUnreleased: the error names the version that can upgrade such a state, which is left as it is.
func TestMigrateUnreleased(t *testing.T) {
	t.Parallel()
	for _, schema := range []int{2, 20} {
		path := firstRelease(t, fmt.Sprint("PRAGMA user_version = ", schema))
		for range 2 {
			s, err := OpenAt(t.Context(), host.Paths{State: path})
			if err == nil {
				s.Close()
			}
			if fault.CodeOf(err) != fault.Failed || !strings.Contains(fmt.Sprint(err), fmt.Sprintf("(schema %d)", schema)) {
				t.Errorf("schema %d: %v", schema, err)
			}
		}
	}
}

// TestMigrationsKeepColumns: processes of the earlier version, which run until the upgrade is over, read them.
func TestMigrationsKeepColumns(t *testing.T) {
	t.Parallel()
	db, err := testenv.OpenState(filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	files, err := migrations.ReadDir("migration")
	if err != nil {
		t.Fatal(err)
	}
	if last := fmt.Sprintf("%03d.sql", Schema); files[len(files)-1].Name() != last {
		t.Errorf("the last migration is %s, want %s", files[len(files)-1].Name(), last)
	}
	columns := map[string]bool{}
	for _, file := range files {
		script, err := migrations.ReadFile("migration/" + file.Name())
		if err == nil {
			_, err = db.Exec(string(script))
		}
		if err != nil {
			t.Fatal(file.Name(), err)
		}
		var text string
		err = db.QueryRow(`SELECT group_concat(m.name || '.' || c.name, ' ') FROM sqlite_schema m JOIN pragma_table_info(m.name) c WHERE m.type = 'table'`).Scan(&text)
		if err != nil {
			t.Fatal(err)
		}
		now := map[string]bool{}
		for _, column := range strings.Fields(text) {
			now[column] = true
		}
		for column := range columns {
			if file.Name() > "021.sql" && !now[column] {
				t.Errorf("migration %s removes %s", file.Name(), column)
			}
		}
		columns = now
	}
}

// TestMigrateLeftovers: what deleted sites have left behind is set aside, or gets an owner.
func TestMigrateLeftovers(t *testing.T) {
	t.Parallel()
	s, err := Open(t.Context(), firstRelease(t, "SELECT 1"))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	text, _ := migrations.ReadFile("migration/034.sql")
	err = s.update(t.Context(), func(t *tx) error {
		return t.exec(`INSERT INTO former_site VALUES ('ann', 'a.org', '', 1, '{"aliases":["b.org"]}', x'', '{}');
			INSERT INTO mail_domain (name) VALUES ('a.org');
			INSERT INTO zone_key VALUES ('a.org', '{}', 1, '');
			INSERT INTO dns_provider VALUES ('b.org', '{}'), ('c.org', '{}');` + string(text[bytes.Index(text, []byte("CREATE TEMP")):]))
	})
	list, _ := s.Holdings(t.Context())
	if fmt.Sprint(list) != "[the mail of a.org the DNS provider login of c.org]" || list[0].User != "ann" {
		t.Errorf("%v, %v", list, err)
	}
}
