package state

import (
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/queue"
	"iwx/lib/sys/testenv"
)

// TestMigrateEveryRelease opens a manager's state of each released schema. The releases themselves have written the
// files in testdata, with the commands in testdata/README.
func TestMigrateEveryRelease(t *testing.T) {
	t.Parallel()
	for _, schema := range []int{1, 21, 24, 29, 33, 38, 42, 46, 52} {
		t.Run(fmt.Sprint(schema), func(t *testing.T) {
			path := releasedState(t, schema)
			version, before := inspectState(t, path)
			if version != schema {
				t.Fatalf("the file has schema %d", version)
			}
			checkReleasedState(t, path)
			version, after := inspectState(t, path)
			if version != Schema {
				t.Errorf("it was migrated to schema %d", version)
			}
			for table, rows := range before {
				if kept, exists := after[table]; exists && kept < rows {
					t.Errorf("%s had %d rows, and has %d", table, rows, kept)
				}
			}
		})
	}
}

// releasedState unpacks the state of a schema, and returns its path.
func releasedState(t *testing.T, schema int) string {
	t.Helper()
	packed, err := os.Open(fmt.Sprintf("testdata/schema-%d.db.gz", schema))
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	unpacked, err := gzip.NewReader(packed)
	if err != nil {
		t.Fatal(err)
	}
	content, err := io.ReadAll(unpacked)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "state.db")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// inspectState returns the schema of a state and the number of rows in each table, without migrating it. It fails the test
// if a row refers to one that does not exist.
func inspectState(t *testing.T, path string) (schema int, rows map[string]int) {
	t.Helper()
	db, err := testenv.OpenState(path)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var tables string
	var dangling int
	err = db.QueryRow(`SELECT user_version, (SELECT group_concat(name, ' ') FROM sqlite_schema WHERE type = 'table'),
		(SELECT count(*) FROM pragma_foreign_key_check) FROM pragma_user_version`).Scan(&schema, &tables, &dangling)
	if err != nil || dangling > 0 {
		t.Fatalf("%d dangling references, %v", dangling, err)
	}
	rows = map[string]int{}
	for table := range strings.FieldsSeq(tables) {
		var count int
		if err := db.QueryRow(`SELECT count(*) FROM "` + table + `"`).Scan(&count); err != nil {
			t.Fatal(err)
		}
		rows[table] = count
	}
	return schema, rows
}

// checkReleasedState migrates a state, and reads back what the release has stored in it.
func checkReleasedState(t *testing.T, path string) {
	t.Helper()
	ctx := t.Context()
	s, err := Open(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if nodes, err := s.Members(ctx); err != nil || len(nodes) != 1 || nodes[0].Name != "web1" {
		t.Errorf("nodes: %+v, %v", nodes, err)
	}
	if sites, err := s.Sites(ctx); err != nil || len(sites) != 1 || sites[0].Domain != "shop.example" {
		t.Errorf("sites: %+v, %v", sites, err)
	}
	if setup, err := s.Balancing(ctx); err != nil || len(setup.Policies) != 1 || setup.Policies[0].Port != 80 {
		t.Errorf("balancing: %+v, %v", setup, err)
	}
	var commands []string
	err = s.Entries(ctx, EntryFilter{Kind: queue.KindCommand}, func(r *queue.Record) error {
		command, err := queue.DecodeCommand(r.Body)
		if err == nil {
			commands = append(commands, command.Argv...)
		}
		return err
	})
	if text := strings.Join(commands, " "); err != nil || !strings.Contains(text, "echo baseline") || !strings.Contains(text, "/etc/motd") {
		t.Errorf("entries: %s, %v", text, err)
	}
}
