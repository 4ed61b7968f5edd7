package walmode

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

func TestPlace(t *testing.T) {
	const on, off = "--manager-only=true", "--manager-only=false"
	for name, c := range map[string]struct {
		file                    string
		isMoved, isOld, refuses bool
		php                     string
		wantFlag, wantProblem   string
	}{
		"found":                 {file: "/a.db", wantFlag: on},
		"moved already":         {file: "/a.db", isMoved: true},
		"turned off":            {isMoved: true, wantFlag: off},
		"old node":              {file: "/a.db", isOld: true, wantProblem: "too old on web1"},
		"old node joins":        {file: "/a.db", isMoved: true, isOld: true, wantFlag: off, wantProblem: "too old on web1"},
		"manager lacks its PHP": {file: "/a.db", php: "5.6", wantProblem: "5.6"},
		"change is refused":     {file: "/a.db", refuses: true, wantFlag: on, wantProblem: "manager: the disk is full"},
	} {
		t.Run(name, func(t *testing.T) {
			var flags []string
			node := cluster.Registration{Name: "web1", Protocol: cluster.Protocol}
			if c.isOld {
				node.Protocol = cluster.ProtocolWALMode - 1
			}
			w := &Watcher{
				Server:  &local.Server{Paths: host.At(t.TempDir()), Now: time.Now},
				Log:     slog.New(slog.DiscardHandler),
				Members: func() []cluster.Registration { return []cluster.Registration{node} },
				Tool: func(ctx context.Context, _ string, args ...string) *exec.Cmd {
					flags = append(flags, args[len(args)-1])
					if c.refuses {
						return exec.CommandContext(ctx, "sh", "-c", "echo iwx-site: the disk is full; exit 1")
					}
					return exec.CommandContext(ctx, "true")
				},
			}
			var row state.SiteRow
			row.Domain, row.ManagerOnly = "a.example", c.isMoved
			if c.php != "" {
				row.PHP, row.Pool = c.php, "[a]"
			}
			_, problem := w.place(t.Context(), &finding{file: c.file}, []state.SiteRow{row})
			if !slices.Equal(flags, strings.Fields(c.wantFlag)) {
				t.Errorf("iwx-site place ran with %q, want %q", flags, c.wantFlag)
			}
			if (problem == nil) != (c.wantProblem == "") || problem != nil && !strings.Contains(problem.Detail, c.wantProblem) {
				t.Errorf("got %v, want %q", problem, c.wantProblem)
			}
		})
	}
}

// TestAccountStays checks when an account that runs only on the manager is found to have no database in WAL mode left.
func TestAccountStays(t *testing.T) {
	f := newFinder(&local.Server{Paths: host.At(t.TempDir())})
	var row state.SiteRow
	row.UID, row.ManagerOnly = 20000, true
	row.SetDir("/ann")
	account := f.accounts([]state.SiteRow{row})[0]
	write := func(name string, version byte) string {
		path := filepath.Join(account.dir, name)
		page := make([]byte, 512)
		copy(page, "SQLite format 3")
		page[18] = version
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, page, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	expect := func(when, file string) {
		t.Helper()
		if got := f.found[account.dir]; got == nil || got.file != file {
			t.Fatalf("%s: got %+v, want %q", when, got, file)
		}
	}
	write("replaced-1/public_html/old.db", 2)
	first := write(site.HomeName+"/store", 2)
	f.search(t.Context(), account)
	expect("after a restart", first)

	second := write(site.RootName+"/.data/cache", 2)
	write(site.HomeName+"/store", 1)
	f.recheck(t.Context())
	expect("with a second database", second)

	if err := os.Remove(second); err != nil {
		t.Fatal(err)
	}
	f.recheck(t.Context())
	expect("while the database is missing", second)
	f.search(t.Context(), account)
	expect("after the next search", "")
}
