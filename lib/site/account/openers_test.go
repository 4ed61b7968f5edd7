package account

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"iwx/lib/site"
)

// TestExchangeKillsOpeners has two programs with the old database open. Only the one that would still open the log by its
// name is killed.
func TestExchangeKillsOpeners(t *testing.T) {
	for _, name := range []string{"home", "home/store"} {
		s := &site.Site{Account: site.Account{UID: uint32(os.Getuid()), Dir: t.TempDir()}}
		page := make([]byte, 512)
		copy(page, "SQLite format 3\x00\x02\x00\x02")
		open := func(name string, content []byte) *os.File {
			path := filepath.Join(s.Dir, name)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}
			file, err := os.Open(path)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { file.Close() })
			return file
		}
		start := func(files ...*os.File) *exec.Cmd {
			program := exec.CommandContext(t.Context(), "sleep", "600")
			program.ExtraFiles = files
			if err := program.Start(); err != nil {
				t.Fatal(err)
			}
			return program
		}
		open("aside/home/store", page)
		database, log := open("home/store", page), open("home/store-wal", nil)
		wanted := map[*exec.Cmd]syscall.Signal{start(database): syscall.SIGKILL, start(database, log): syscall.SIGTERM}
		if err := (Homes{}).Exchange(s, "aside", []string{name}); err != nil {
			t.Error(err)
		}
		for program, want := range wanted {
			_ = program.Process.Signal(syscall.SIGTERM) // It may be dead.
			_ = program.Wait()
			if got := program.ProcessState.Sys().(syscall.WaitStatus).Signal(); got != want {
				t.Errorf("%s, with %d open files: ended by %v, want %v", name, len(program.ExtraFiles), got, want)
			}
		}
	}
}
