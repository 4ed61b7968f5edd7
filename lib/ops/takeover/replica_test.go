package takeover

import (
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// TestReportUnreadSites: promote warns if it cannot read which sites have a database. Silence would mean that
// all databases have come along.
func TestReportUnreadSites(t *testing.T) {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	here := setup.Wrap(t.Context(), &local.Server{Caller: local.Caller{UI: &cli.Context{Context: t.Context(), Stderr: &stderr}},
		Paths: host.At(t.TempDir()), Store: store})
	here.Store.Close()
	(&databases{Host: here}).report()
	if strings.Count(stderr.String(), "cannot determine which sites have a database") != 1 {
		t.Errorf("standard error: %q", &stderr)
	}
}
