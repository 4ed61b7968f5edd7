package logs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/host"
)

// TestTrafficIsSentOnce: a daemon knows what an earlier one has sent, as with --once.
func TestTrafficIsSentOnce(t *testing.T) {
	paths := host.At(t.TempDir())
	log := filepath.Join(paths.Root, "var/log/apache2", weblog.Name)
	for _, path := range []string{log, paths.Traffic} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for i, want := range []int{0, 1, 0} {
		if i == 1 {
			line := fmt.Sprintf("a.example %d 192.0.2.1 - - [x] \"GET / HTTP/1.1\" 200 100 \"-\" \"x\"\n", time.Now().UnixMilli())
			if err := os.WriteFile(log, []byte(line), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		sent := 0
		one := &TrafficCounter{
			Server: &local.Server{Paths: paths, Caller: local.Caller{Now: time.Now}},
			To:     func() uint64 { return 1 },
			Send:   func(_ context.Context, req *cluster.TrafficRequest) error { sent += len(req.Traffic); return nil },
		}
		if err := one.Count(t.Context()); err != nil || sent != want {
			t.Errorf("run %d has sent %d (%v), want %d", i, sent, err, want)
		}
	}
}
