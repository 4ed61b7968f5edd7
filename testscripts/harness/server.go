package harness

import (
	"bytes"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"iwx/lib/ops/sites/render"
	"iwx/lib/sys/testenv"
)

// Server is a root directory with its address, for tests that are written in Go rather than as scripts.
type Server struct {
	T       *testing.T
	Root    string
	Address string
}

// Run runs a tool on the server and wants it to succeed.
func (s Server) Run(stdin, tool string, args ...string) (stdout string) {
	s.T.Helper()
	var out, errs bytes.Buffer
	cmd := s.Command(tool, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errs
	if err := cmd.Run(); err != nil {
		s.T.Fatalf("%s %q: %v\n%s%s", tool, args, err, &out, &errs)
	}
	return out.String()
}

// Command prepares a tool to run on the server.
func (s Server) Command(tool string, args ...string) *exec.Cmd {
	cmd := exec.Command(tool, append([]string{"--root", s.Root}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + s.T.TempDir(), "GORACE=" + raceOptions, render.LimitedInTests + "=1"}
	return cmd
}

// Killed runs a tool and kills it after a random part of limit. It returns what
// the tool had printed, and whether it was faster.
func (s Server) Killed(limit time.Duration, tool string, args ...string) (stdout string, survived bool) {
	s.T.Helper()
	var out bytes.Buffer
	cmd := s.Command(tool, args...)
	cmd.Stdout = &out
	if err := cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	kill := time.AfterFunc(rand.N(limit), func() { cmd.Process.Kill() })
	defer kill.Stop()
	err := cmd.Wait()
	return out.String(), err == nil
}

// Daemon runs iwx-queued until the test ends, or until the function returned is
// called.
func (s Server) Daemon() (end func()) {
	s.T.Helper()
	cmd := s.Command("iwx-queued")
	if err := cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { cmd.Wait(); close(ended) }()
	end = func() {
		cmd.Process.Signal(syscall.SIGTERM)
		<-ended
	}
	s.T.Cleanup(end)
	s.Until("the daemon works", func() bool { return works("", s.Root) })
	return end
}

// Until waits for an event, as [testenv.Until] does.
func (s Server) Until(what string, done func() bool) {
	s.T.Helper()
	testenv.Until(s.T, what, done)
}

// Took is how long a verb takes on this machine, now: the moments of the kills
// are spread over that.
func Took(t *testing.T, do func()) time.Duration {
	t.Helper()
	start := time.Now()
	do()
	return time.Since(start) * 5 / 4
}

// Rounds returns the number of rounds of a randomized test: fewer with -short.
func Rounds(rounds int) int {
	if testing.Short() {
		return max(2, rounds/8)
	}
	return rounds
}

// Names lists a directory; a missing one is empty.
func (s Server) Names(dir string) (list []string) {
	entries, err := os.ReadDir(filepath.Join(s.Root, dir))
	if err != nil && !os.IsNotExist(err) {
		s.T.Fatal(err)
	}
	for _, e := range entries {
		list = append(list, e.Name())
	}
	return list
}

// Write creates a file and its directory.
func (s Server) Write(path, text string) {
	s.T.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		s.T.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		s.T.Fatal(err)
	}
}
