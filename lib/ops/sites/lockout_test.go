package sites

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/testenv"
)

// TestLockOut: the processes of a suspended user are ended, unless the user has another active
// site. It runs in a PID namespace of its own.
func TestLockOut(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "unshare")
	if os.Getenv("IWX_LOCK_OUT") == "" {
		cmd := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--mount-proc", os.Args[0], "-test.run=^TestLockOut$", "-test.v")
		cmd.Env = append(os.Environ(), "IWX_LOCK_OUT=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", "echo ready; exec sleep 1000")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 20000, Gid: 20000}}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	spec := func(domain string, suspended bool) site.Spec {
		return site.Spec{Site: site.Site{Domain: domain, Account: site.Account{User: "ann", UID: 20000}, Settings: site.Settings{Suspended: suspended}}}
	}
	for _, other := range []site.Spec{spec("other.example", false), spec("other.example", true)} {
		a := &applier{accounts: account.Accounts{UIDs: site.UIDs{First: 20000, Last: 20009}}, warnf: t.Errorf}
		specs := []site.Spec{spec("ann.example", true)}
		if err := a.lockOut(t.Context(), specs, mergeSpecs([]site.Spec{spec("ann.example", false), other}, specs)); err != nil {
			t.Fatal(err)
		}
		pid, err := syscall.Wait4(cmd.Process.Pid, nil, syscall.WNOHANG, nil)
		if (pid != 0) != other.Suspended || err != nil {
			t.Errorf("another site is suspended: %v; the process has ended: %v, %v", other.Suspended, pid != 0, err)
		}
	}
}
