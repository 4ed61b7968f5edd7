package packages

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// debian returns a manager whose programs are shell scripts. They log their calls to the file "calls".
func debian(t *testing.T, scripts map[string]string) (m Manager, calls func() string) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "var/lib/dpkg/updates"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"apt-get", "dpkg", "dpkg-query"} {
		text := "#!/bin/sh\ncd " + root + "\necho " + name + ` "$@" >>calls` + "\n" + scripts[name] + "\n"
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", root+":"+os.Getenv("PATH"))
	return Manager{Family: host.Families()[0], Root: root, LockWait: time.Millisecond}, func() string {
		text, _ := os.ReadFile(filepath.Join(root, "calls"))
		return string(text)
	}
}

func TestMissing(t *testing.T) {
	m, _ := debian(t, map[string]string{"dpkg-query": "printf '%s\n' 'a installed' 'b half-configured' 'c config-files'; exit 1"})
	if missing, err := m.Missing(t.Context(), []string{"a", "b", "c", "d"}); err != nil || !slices.Equal(missing, []string{"b", "c", "d"}) {
		t.Errorf("%v, %v", missing, err)
	}
}

func TestInstallQuotesTheError(t *testing.T) {
	m, _ := debian(t, map[string]string{"apt-get": `[ "$2" = update ] || { echo Reading; echo 'E: Unable to locate package x' >&2; exit 100; }`})
	err := m.Install(t.Context(), "x")
	if fault.Message(err) != "cannot install x: Unable to locate package x" || !strings.Contains(fault.HintOf(err), "apt-get -y install x") {
		t.Errorf("%v; hint: %s", err, fault.HintOf(err))
	}
}

func TestInstallDespiteABrokenRepository(t *testing.T) {
	m, _ := debian(t, map[string]string{"apt-get": `[ "$2" != update ]`})
	if err := m.Install(t.Context(), "x"); err != nil {
		t.Error(err)
	}
}

func TestWaitsForTheLock(t *testing.T) {
	m, calls := debian(t, nil)
	f, err := os.Create(filepath.Join(m.Root, "var/lib/dpkg/lock-frontend"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// Unlike dpkg's kind of lock, this one also conflicts within a process.
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		t.Fatal(err)
	}
	if err := m.Install(t.Context(), "x"); fault.CodeOf(err) != fault.Busy || calls() != "" {
		t.Errorf("%v, after %q", err, calls())
	}
	if _, _, err := m.Pending(t.Context()); fault.CodeOf(err) != fault.Busy || calls() != "" {
		t.Errorf("%v, after %q", err, calls())
	}
	m.LockWait = time.Hour
	unlockOnReport := context.WithValue(t.Context(), wait.ReportKey{}, func(string) { f.Close() })
	if err := m.Install(unlockOnReport, "x"); err != nil || !strings.HasSuffix(calls(), " install x\n") {
		t.Errorf("%v, after %q", err, calls())
	}
}

// TestInterruptedInstall: apt-get is asked to stop and waited for, and the next run first lets dpkg finish.
func TestInterruptedInstall(t *testing.T) {
	m, calls := debian(t, map[string]string{"apt-get": `[ "$2" != update ] && [ ! -e var/lib/dpkg/updates/0001 ] || exit 0
trap 'touch var/lib/dpkg/updates/0001; exit 100' INT
echo Unpacking
while :; do sleep 0.01; done`})
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	if err := m.Install(context.WithValue(ctx, wait.ReportKey{}, func(string) { interrupt() }), "x"); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if err := m.Install(t.Context(), "x"); err != nil || !strings.Contains(calls(), "install x\ndpkg --force-confold --configure --pending\n") {
		t.Errorf("%v, after %q", err, calls())
	}
}
