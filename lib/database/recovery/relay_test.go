package recovery

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"iwx/lib/database"
	"iwx/lib/sys/lists"
)

// TestKeptRelayLogs checks that each relay log gets one link, which expires once MariaDB has deleted the log.
func TestKeptRelayLogs(t *testing.T) {
	dir := t.TempDir()
	vars := database.Variables{"datadir": dir}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want ...string) {
		t.Helper()
		paths, err := keptRelayLogs(vars)
		check(err)
		if got := lists.Map(paths, filepath.Base); !slices.Equal(got, want) {
			t.Errorf("the links are %q, want %q", got, want)
		}
	}
	const first, second = "web1-relay-bin.000001", "web1-relay-bin.000002"

	check(os.WriteFile(filepath.Join(dir, first), nil, 0o600))
	check(LinkRelayLogs(vars))
	check(os.Remove(filepath.Join(dir, first)))
	check(os.WriteFile(filepath.Join(dir, second), nil, 0o600))
	check(LinkRelayLogs(vars))
	expect(".iwx-relay.0000000001."+first, ".iwx-relay.0000000002."+second)

	check(ExpireRelayLogs(vars, 0))
	expect(".iwx-relay.0000000002." + second)
}
