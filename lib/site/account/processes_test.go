package account

import (
	"bufio"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// TestEnd: all processes of a site's user end, however many there are and whatever signals they
// ignore, and no others. It runs in a PID namespace of its own.
func TestEnd(t *testing.T) {
	testenv.NeedRoot(t)
	if os.Getenv("IWX_END") == "" {
		testenv.Need(t, "unshare", "setpriv")
		for _, by := range [][]string{nil, {"setpriv", "--ruid", "20000"}} {
			args := slices.Concat([]string{"--pid", "--fork", "--mount-proc"}, by, []string{os.Args[0], "-test.run=^TestEnd$", "-test.v"})
			cmd := exec.CommandContext(t.Context(), "unshare", args...)
			cmd.Env = append(os.Environ(), "IWX_END="+strings.Join(append(by, "by"), " "))
			if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
				t.Errorf("%q: %v\n%s", by, err, out)
			}
		}
		return
	}
	victim, other := spec("ann", 20000), spec("bob", 20001)
	a := Accounts{UIDs: site.UIDs{First: 20000, Last: 20000}}
	start := func(uid uint32, script string) *exec.Cmd {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", script)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}, Setsid: true}
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
			t.Fatal(line, err)
		}
		return cmd
	}
	// Start a process that ignores signals, and one whose children go on forking after its end.
	start(20000, "trap '' TERM HUP INT; echo ready; sleep 1000")
	start(20000, "ulimit -u 50; f() { while :; do sleep 0.01 & wait; done; }; f & f & f & echo ready; wait")
	bob := start(20001, "echo ready; sleep 1000")
	if os.Getenv("IWX_END") != "by" {
		if why := a.End(t.Context(), &victim); why != "this command is running as that user" || len(processesOf(20000)) < 3 {
			t.Errorf("%q, and left are %v", why, processesOf(20000))
		}
		return
	}
	for _, here := range []Accounts{{Root: t.TempDir(), UIDs: a.UIDs}, {}} {
		if here.End(t.Context(), &victim); len(processesOf(20000)) < 2 {
			t.Errorf("%+v: left are %v", here, processesOf(20000))
		}
	}
	for range 2 {
		if why := a.End(t.Context(), &victim); why != "" || len(processesOf(20000)) > 0 {
			t.Errorf("%q, and left are %v", why, processesOf(20000))
		}
	}
	isBob := func(p process.Process) bool { return p.PID == bob.Process.Pid }
	if why := a.End(t.Context(), &other); why != "id 20001 is not in site.uid_range" || !slices.ContainsFunc(processesOf(20001), isBob) {
		t.Errorf("the neighbour: %q, %+v", why, processesOf(20001))
	}
}
