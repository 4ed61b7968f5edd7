package locks_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/site/locks"
	"iwx/lib/site/sandbox"
	"iwx/lib/sys/testenv"
)

// serve starts the service, and returns its socket.
func serve(t testing.TB) string {
	testenv.NeedRoot(t)
	socket, started := filepath.Join(t.TempDir(), "socket"), make(chan error, 2)
	go func() {
		started <- locks.Serve(t.Context(), socket, func(string) string { return "" }, func() { started <- nil })
	}()
	if err := <-started; err != nil {
		t.Fatal(err)
	}
	return socket
}

// BenchmarkSession opens, changes and closes a PHP session, with and without the filter.
func BenchmarkSession(b *testing.B) {
	testenv.Need(b, "php")
	socket := serve(b)
	for _, filtered := range []bool{false, true} {
		b.Run(fmt.Sprint("filtered=", filtered), func(b *testing.B) {
			const script = `for ($i = $argv[1]; $i--;) { session_start() || exit(1); $_SESSION["n"] = 1e9 + $i; session_write_close(); }`
			php := exec.Command("php", "-d", "session.use_cookies=0", "-d", "session.save_path="+b.TempDir(), "-r", script, fmt.Sprint(b.N))
			err := sandbox.OnOwnThread(func() (err error) {
				if filtered {
					err = locks.Intercept(socket)
				}
				return errors.Join(err, php.Run())
			})
			if err != nil {
				b.Fatal(err)
			}
		})
	}
}

// TestFlock runs flock(1) behind the filter. The test takes record locks, as nfsd does for a node.
func TestFlock(t *testing.T) {
	testenv.Need(t, "flock")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, socket := t.TempDir(), serve(t)
	file, err := os.Create(filepath.Join(dir, "file"))
	must(err)
	defer file.Close()

	shell := exec.Command("sh")
	shell.Dir = dir
	input, _ := shell.StdinPipe()
	output, _ := shell.StdoutPipe()
	must(sandbox.OnOwnThread(func() error {
		if err := locks.Intercept(socket); err != nil {
			return err
		}
		return shell.Start()
	}))
	defer shell.Wait()
	defer input.Close()
	codes := bufio.NewReader(output)

	const none, shared, exclusive = unix.F_UNLCK, unix.F_RDLCK, unix.F_WRLCK
	for _, step := range []struct {
		node          int16 // the node's lock during the command
		command, code string
		seen          int16 // the lock that the node then sees
	}{
		{none, "exec 7<file 8<>file 9>>file; flock 8", "0", exclusive},
		{none, "flock -n 9", "1", exclusive},
		{none, "flock -s 8", "0", shared},
		{shared, "flock -n 8", "1", none}, // A failed conversion loses the lock, see flock(2).
		{shared, "flock -s 7", "0", shared},
		{none, "flock -u 7", "0", none},
		{exclusive, "flock -ns 8", "1", none},
		{exclusive, "flock -n 7", "1", none},
		{exclusive, "flock -w 0.05 8", "1", none},
		{none, "flock -n . true", "0", none}, // The call that timed out is not granted later.
		{exclusive, "flock 9 & flock -w 0.05 8", "1", none},
		{none, "wait $!", "0", exclusive},
		{none, "flock -s 9", "0", none},
		{none, "flock 9; exec 9>&-", "0", none},
		{none, "flock 7", "0", shared},
		{none, "flock -ns 8", "1", shared},
		{none, "flock 9", "65", shared}, // EBADF
	} {
		must(unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: step.node}))
		fmt.Fprintln(input, step.command, "; echo $?")
		code, err := codes.ReadString('\n')
		must(err)
		seen := unix.Flock_t{Type: exclusive}
		must(unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &seen))
		if strings.TrimSpace(code) != step.code || seen.Type != step.seen {
			t.Fatalf("%s: exit code %q and lock %d, want %s and %d", step.command, code, seen.Type, step.code, step.seen)
		}
	}
}
