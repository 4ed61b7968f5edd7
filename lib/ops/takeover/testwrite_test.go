package takeover

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"iwx/lib/cluster/failover"
	"iwx/lib/database/replication"
	"iwx/lib/sys/testenv"
)

// TestTestWriter checks that a commit that hangs is neither repeated nor hidden by an earlier one, and counts once it ends.
func TestTestWriter(t *testing.T) {
	var writer testWriter
	dir, results := t.TempDir(), make(chan error, 1)
	check := func() (v failover.Vitals) {
		writer.run(t.Context(), []string{dir}, func() error { return <-results }, &v)
		return v
	}
	results <- nil
	testenv.Until(t, "the writes pass", func() bool { return check().Writes == failover.Writes{Commits: true} })
	testenv.Until(t, "only the commit hangs", func() bool {
		v := check()
		if v.Writes.Commits {
			t.Fatal("an earlier commit still counts")
		}
		return v.Writes == failover.Writes{Failure: "a test write to the manager's MariaDB hangs"}
	})
	results <- fmt.Errorf("%w: locked", replication.ErrNotTested)
	testenv.Until(t, "the commit is turned away", func() bool {
		v := check()
		return v.Busy && strings.HasSuffix(v.Writes.Failure, "locked)")
	})
	close(results)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the test writes have left %v: %v", left, err)
	}
}
