package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/harness"
)

// promoteRounds is how many steps of a promotion are the last one of a killed run. IWX_PROMOTE_ROUNDS=1000 takes all.
const promoteRounds = 8

// fileCalls are the system calls that end a step: a file gets its place, goes, or is on the disk.
const fileCalls = "mkdirat,renameat,renameat2,unlinkat,fsync,fdatasync"

// edge is the n-th of these calls.
type edge struct {
	call string
	n    int
}

// pair is a cluster of a manager and its standby, which can be put back to how it was.
type pair struct {
	manager, standby harness.Server
	saved            string
}

// newPair makes the cluster. After the last backup, an entry and a site are added.
func newPair(t *testing.T) *pair {
	t.Helper()
	block, dir := harness.Block(t), t.TempDir()
	p := &pair{
		manager: harness.Server{T: t, Root: filepath.Join(dir, "roots/mgr"), Address: block + "2"}, standby: harness.Server{T: t, Root: filepath.Join(dir, "roots/web1"), Address: block + "11"},
		saved: filepath.Join(dir, "saved"),
	}
	m, s := p.manager, p.standby
	m.Run("", "iwx-cluster-setup", "manager", "--quorum-ip", block+"1", "--address", m.Address, "--name", "demo")
	m.Write(filepath.Join(m.Root, "etc/iwx/iwx.toml"), "[site]\nweb_server = \"none\"\n[standby]\ninterval = \"1s\"\n")
	m.Write(filepath.Join(m.Root, "srv/iwx/file"), "one")
	endManager := m.Daemon()
	s.Run(m.Run("", "iwx-node", "add", "web1"), "iwx-cluster-setup", "node", "--address", s.Address, "-")
	endStandby := s.Daemon()
	m.Run("", "iwx-node", "edit", "web1", "--standby")
	mirror := filepath.Join(s.Root, "srv/iwx-mirror/files/srv/iwx")
	s.Until("the mirror has the files", func() bool { return readText(filepath.Join(mirror, "file")) == "one" })
	m.Run("", "iwx-cluster-setup", "backup")
	s.Until("the standby has the backup", func() bool { return len(s.Names("var/lib/iwx/backups")) > 0 })
	m.Run("", "iwx-queue", "add", "--wait", "--", "true", "later")
	m.Run("", "iwx-site", "add", "shop.example")
	m.Write(filepath.Join(m.Root, "srv/iwx/file"), "two")
	s.Until("the mirror has the last files", func() bool {
		return readText(filepath.Join(mirror, "file")) == "two" && len(s.Names("srv/iwx-mirror/files/srv/iwx/home")) == 1
	})
	s.Until("the standby has the log", func() bool {
		last := func(s harness.Server) string { return s.Run("", "iwx-queue", "log", "-H", "-o", "seq") }
		return last(s) == last(m)
	})
	endStandby()
	endManager()
	p.copy(filepath.Dir(m.Root), p.saved)
	return p
}

// in returns the cluster for a subtest.
func (p pair) in(t *testing.T) *pair {
	p.manager.T, p.standby.T = t, t
	return &p
}

// back puts both servers back to how they were.
func (p *pair) back() { p.copy(p.saved, filepath.Dir(p.manager.Root)) }

func (p *pair) copy(from, to string) {
	p.manager.T.Helper()
	if err := os.RemoveAll(to); err != nil {
		p.manager.T.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		p.manager.T.Fatalf("cp: %v: %s", err, out)
	}
}

func readText(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}

// promote runs iwx-standby promote on the standby, under strace(1) with these options if there are any. It
// returns the exit code, -1 after a kill.
func (p *pair) promote(options []string, args ...string) (code int, stderr string) {
	p.standby.T.Helper()
	cmd := p.standby.Command("promote-on-one-thread", append([]string{"promote"}, args...)...)
	if options != nil {
		program := cmd.Args
		program[0] = cmd.Path
		cmd.Args = slices.Concat([]string{"strace", "-f", "-qq"}, options, program)
		var err error
		if cmd.Path, err = exec.LookPath("strace"); err != nil {
			p.standby.T.Fatal(err)
		}
	}
	var errs bytes.Buffer
	cmd.Stderr = &errs
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		p.standby.T.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), errs.String()
}

// edges runs a promotion, and returns all of its steps.
func (p *pair) edges(args ...string) (list []edge) {
	p.standby.T.Helper()
	log := filepath.Join(p.standby.T.TempDir(), "calls")
	if code, stderr := p.promote([]string{"-o", log, "-e", "trace=" + fileCalls}, args...); code != 0 && code != 4 {
		p.standby.T.Fatalf("exit code %d:\n%s", code, stderr)
	}
	counts := map[string]int{} // strace counts by thread
	for line := range strings.Lines(readText(log)) {
		thread, rest, _ := strings.Cut(line, " ")
		call, _, found := strings.Cut(strings.TrimSpace(rest), "(")
		if !found || strings.ContainsAny(call, "<+-") {
			continue
		}
		counts[thread+call]++
		if e := (edge{call, counts[thread+call]}); !slices.Contains(list, e) {
			list = append(list, e)
		}
	}
	return list
}

// finished completes a promotion after a kill at a step, and fails unless the standby is the manager with all sites,
// entries and files.
func (p *pair) finished(at string, args ...string) {
	s := p.standby
	s.T.Helper()
	code, stderr := p.promote(nil, args...)
	if code == 2 && strings.Contains(stderr, "promote --fenced") { // killed when the manager had ended, and had not said so yet
		code, stderr = p.promote(nil, "--fenced")
	}
	if code != 4 {
		s.T.Errorf("%s, run again without the daemon: exit code %d:\n%s", at, code, stderr)
	}
	end := s.Daemon()
	defer end()
	if code, stderr := p.promote(nil); code != 0 {
		s.T.Errorf("%s, run again: exit code %d:\n%s", at, code, stderr)
	}
	p.whole(at)
}

// whole fails unless the standby is the manager with all sites, entries and files.
func (p *pair) whole(at string) {
	s := p.standby
	s.T.Helper()
	role, _ := s.Command("iwx-cluster-setup", "status", "-H", "-o", "role").Output() // exit code 3: there is no standby
	for _, tt := range []struct{ what, is, want string }{
		{"sites", s.Run("", "iwx-site", "list", "-H", "-o", "domain"), "shop.example\n"},
		{"entries", s.Run("", "iwx-queue", "list", "-H", "-o", "command"), p.entries()},
		{"nodes", s.Run("", "iwx-node", "list", "-H", "-o", "node"), ""},
		{"file", readText(filepath.Join(s.Root, "srv/iwx/file")), "two"},
		{"homes", fmt.Sprint(s.Names("srv/iwx/home")), "[shop]"},
		{"role", string(role), "manager\n"},
	} {
		if tt.is != tt.want {
			s.T.Errorf("%s: %s: %q, want %q", at, tt.what, tt.is, tt.want)
		}
	}
	for _, left := range []string{"var/lib/iwx/standby.key", "var/lib/iwx/work"} {
		if _, err := os.Lstat(filepath.Join(s.Root, left)); !errors.Is(err, fs.ErrNotExist) {
			s.T.Errorf("%s: %s is left: %v", at, left, err)
		}
	}
}

// entries returns the commands in the queue before the promotion.
func (p *pair) entries() string {
	saved := harness.Server{T: p.manager.T, Root: filepath.Join(p.saved, "mgr"), Address: p.manager.Address}
	return saved.Run("", "iwx-queue", "list", "-H", "-o", "command")
}

// some returns some of the edges, and all if that is asked for.
func some(t *testing.T, list []edge) []edge {
	t.Helper()
	rounds := harness.Rounds(promoteRounds)
	if n, err := strconv.Atoi(os.Getenv("IWX_PROMOTE_ROUNDS")); err == nil {
		rounds = n
	}
	t.Logf("%d of %d steps", min(rounds, len(list)), len(list))
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list[:min(rounds, len(list))]
}

// TestPromoteSurvivesKills kills a promotion after its steps, and runs it again. No site, entry or file is lost, and
// one server is the manager.
func TestPromoteSurvivesKills(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "strace", "rsync")
	cluster := newPair(t)
	inject := func(e edge) []string {
		return []string{"-o", os.DevNull, "-e", fmt.Sprintf("inject=%s:signal=KILL:when=%d", e.call, e.n)}
	}

	t.Run("the manager is lost", func(t *testing.T) {
		p := cluster.in(t)
		steps := p.edges("--fenced")
		for _, e := range some(t, steps) {
			p.back()
			p.promote(inject(e), "--fenced")
			p.finished(fmt.Sprint("killed at ", e), "--fenced")
		}
	})
	t.Run("the last steps", func(t *testing.T) {
		p := cluster.in(t)
		ready := func() (end func()) {
			p.back()
			p.promote(nil, "--fenced")
			return p.standby.Daemon()
		}
		end := ready()
		steps := p.edges()
		end()
		for _, e := range some(t, steps) {
			end := ready()
			p.promote(inject(e))
			if code, stderr := p.promote(nil); code != 0 {
				t.Errorf("killed at %v, run again: exit code %d:\n%s", e, code, stderr)
			}
			p.whole(fmt.Sprint("killed at ", e))
			end()
		}
	})
	t.Run("the manager hands over", func(t *testing.T) {
		p := cluster.in(t)
		p.back()
		end := p.manager.Daemon()
		steps := p.edges()
		end()
		for _, e := range some(t, steps) {
			p.back()
			end := p.manager.Daemon()
			p.promote(inject(e))
			p.finished(fmt.Sprint("killed at ", e))
			end()
			if out, _ := p.manager.Command("iwx-cluster-setup", "status").Output(); !strings.Contains(string(out), "was replaced") {
				t.Errorf("killed at %v: the old manager goes on:\n%s", e, out)
			}
		}
	})
}
