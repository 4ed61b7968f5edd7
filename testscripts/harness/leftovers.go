package harness

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// serverProgram matches the programs that outlive their starter by design, and that systemd would stop on a real
// server: running commands, the daemons of sites, relays, HAProxy, and the servers that a tool starts when its reload fails.
var serverProgram = input.Pattern(`/(iwx-(attempt|job|relay|sited)|apache2|nginx|haproxy|php-fpm[\d.]*|varnishd|dovecot)( \(deleted\))?$` +
	`|^/usr/lib/(postfix|dovecot)/`)

// scope tells the processes of one script from all others.
type scope struct {
	dir    string // the script's $WORK
	mounts string // its mount namespace, or "" if it has none of its own
}

// watchProcesses ends the servers of a script when it is over, and fails it if any other process stays. Call it on the
// thread that runs the script.
func watchProcesses(env *testscript.Env, hasOwnMounts bool) error {
	s := scope{dir: env.WorkDir}
	if hasOwnMounts {
		mounts, err := os.Readlink("/proc/thread-self/ns/mnt")
		if err != nil {
			return err
		}
		s.mounts = mounts
	}
	env.Defer(func() { s.endServers() }) // They would keep writing to the directory while testscript removes it.

	// A cleanup runs later, when testscript has also ended the background commands of a failed script.
	t := env.T().(testing.TB)
	t.Cleanup(func() {
		for _, line := range s.endLeftovers(testenv.Wait()) {
			t.Errorf("the script has left a process running: %s", line)
		}
	})
	return nil
}

// endLeftovers waits for the processes of the script to end. It kills those that stay for longer, and describes them.
func (s scope) endLeftovers(patience time.Duration) (lines []string) {
	deadline := time.Now().Add(patience)
	left := s.processes()
	for len(left) > 0 && time.Now().Before(deadline) {
		killTrees(lists.Filter(left, isServer))
		time.Sleep(50 * time.Millisecond)
		left = s.processes()
	}
	for _, p := range left {
		args := strings.ReplaceAll(procFile(p, "cmdline"), "\x00", " ")
		lines = append(lines, fmt.Sprintf("%d (%s) %s", p.PID, p.Name, strings.TrimSpace(args)))
	}
	killTrees(left)
	return lines
}

// endServers kills the script's servers, and all that they have started.
func (s scope) endServers() { killTrees(lists.Filter(s.processes(), isServer)) }

// processes returns the script's processes that still run.
func (s scope) processes() []process.Process {
	table, _ := process.List() // No test works without /proc.
	return lists.Filter(table, func(p process.Process) bool { return p.State != 'Z' && s.owns(p) })
}

// owns reports whether the script has started a process. It goes by what a process inherits, so somebody who looks at
// the script's files is safe.
func (s scope) owns(p process.Process) bool {
	if p.PID == os.Getpid() { // Its first thread may be the one that runs the script.
		return false
	}
	if s.mounts != "" && procLink(p, "ns/mnt") == s.mounts {
		return true
	}
	environment := procFile(p, "environ")
	for variable := range strings.SplitSeq(environment, "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		if slices.Contains([]string{"WORK", "TMPDIR", "HOME"}, name) && strings.HasPrefix(value+"/", s.dir+"/") {
			return true
		}
	}
	// Servers get a clean environment, or overwrite it with their title.
	return isServer(p) && strings.Contains(environment+procFile(p, "cmdline")+procLink(p, "cwd")+"/", s.dir+"/")
}

func isServer(p process.Process) bool { return serverProgram().MatchString(procLink(p, "exe")) }

// killTrees kills processes with their descendants, and waits for their end. It stops them all first, so that none can
// start a child that escapes.
func killTrees(roots []process.Process) {
	var stopped []process.Process
	isStopped := func(p process.Process) bool {
		return slices.ContainsFunc(stopped, func(other process.Process) bool { return other.PID == p.PID })
	}
	for found := lists.Filter(roots, stillRuns); len(found) > 0; {
		signalAll(found, syscall.SIGSTOP)
		stopped = append(stopped, found...)
		table, _ := process.List()
		found = lists.Filter(table, func(p process.Process) bool {
			return isStopped(process.Process{PID: p.Parent}) && !isStopped(p)
		})
	}
	signalAll(stopped, syscall.SIGKILL)
	deadline := time.Now().Add(testenv.Wait())
	for slices.ContainsFunc(stopped, stillRuns) && time.Now().Before(deadline) {
		time.Sleep(5 * time.Millisecond)
	}
}

func signalAll(list []process.Process, sig syscall.Signal) {
	for _, p := range lists.Filter(list, stillRuns) {
		_ = syscall.Kill(p.PID, sig) // It may just have ended.
	}
}

// stillRuns is false once a process has ended, even if another has its ID by now.
func stillRuns(p process.Process) bool {
	now, err := process.Get(p.PID)
	return err == nil && now.StartTicks == p.StartTicks && now.State != 'Z'
}

// procFile returns a file of a process in /proc, or "" if the process has ended or belongs to another user.
func procFile(p process.Process, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.PID, name))
	return string(text)
}

// procLink is like procFile for the target of a link.
func procLink(p process.Process, name string) string {
	target, _ := os.Readlink(fmt.Sprintf("/proc/%d/%s", p.PID, name))
	return target
}
