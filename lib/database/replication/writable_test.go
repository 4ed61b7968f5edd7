package replication

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"iwx/lib/database"
)

// TestTestWrite checks which failures of the client count against the manager, which they get powered off.
func TestTestWrite(t *testing.T) {
	dir := t.TempDir()
	client := "#!/bin/sh\necho \"$MESSAGE\" >&2\nexit 1\n"
	if err := os.WriteFile(filepath.Join(dir, database.ClientProgram), []byte(client), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	replica := &Replica{server: &database.Server{Own: true, Socket: filepath.Join(dir, "socket")}}
	for message, counts := range map[string]bool{
		"mariadb: unknown variable 'max_connections=500'":                      false,
		"ERROR 1049 (42000): Unknown database 'gone'":                          false,
		"ERROR 1205 (HY000) at line 3: Lock wait timeout exceeded":             false,
		"ERROR 1030 (HY000) at line 3: Got error 5 from storage engine":        true,
		"ERROR 2002 (HY000): Can't connect to local server through socket":     true,
		"ERROR 2013 (HY000) at line 3: Lost connection to server during query": true,
	} {
		t.Setenv("MESSAGE", message)
		err := replica.TestWrite(t.Context())
		if err == nil || errors.Is(err, ErrNotTested) == counts {
			t.Errorf("after %q: got %v, want a failure that counts: %t", message, err, counts)
		}
	}
}
