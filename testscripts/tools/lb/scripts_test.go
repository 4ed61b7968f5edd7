package lb_test

import (
	"path/filepath"
	"testing"

	"iwx/testscripts/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestScripts(t *testing.T) { harness.Run(t) }

// TestEngines runs the same scripts against iwx's HAProxy and the exported one. Without the endpoint, that learns of
// neither drains nor other servers' health, so it gets only the scripts that need neither.
func TestEngines(t *testing.T) {
	t.Parallel()
	all, err := filepath.Glob("engines/*.txtar")
	if err != nil || len(all) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	direct := []string{"engines/fail-open.txtar", "engines/fallbacks.txtar", "engines/one-server.txtar"}
	for engine, scripts := range map[string][]string{"own": all, "endpoint": all, "direct": direct} {
		t.Run(engine, func(t *testing.T) { harness.RunFiles(t, scripts, "ENGINE="+engine) })
	}
}
