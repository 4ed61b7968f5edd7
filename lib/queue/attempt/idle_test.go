package attempt

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/testenv"
)

// TestUnitIsKept: commands share a unit, which ends with the runner.
func TestUnitIsKept(t *testing.T) {
	s := newSupervisor()
	u := newUnit(t, t.TempDir(), s)
	pid := shimOf(t, u)
	run(t, u, sh("exit 3"))
	if shimOf(t, u) != pid {
		t.Error("the commands have different shims")
	}
	u.Close()
	s.settle(t)
}

// TestUnitIsNotKept: a unit that the next command must not share ends with its command, rather than wait for the next.
func TestUnitIsNotKept(t *testing.T) {
	for _, tt := range []struct {
		name, script        string
		configured, crowded bool
	}{
		{name: "killed command", script: "kill $$"},
		{name: "leftover process", script: "sleep 600 &"},
		{name: "process out of reach", script: "true", crowded: true},
		{name: "drop-in file", script: "true", configured: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSupervisor()
			s.configured, s.crowded = tt.configured, tt.crowded
			run(t, newUnit(t, t.TempDir(), s), sh(tt.script))
			s.settle(t)
		})
	}
}

// TestIdleUnitIsConfigured: a drop-in file that is added during a pause gives the next command a new unit.
func TestIdleUnitIsConfigured(t *testing.T) {
	s := newSupervisor()
	u := newUnit(t, t.TempDir(), s)
	pid := shimOf(t, u)
	s.configured = true
	if shimOf(t, u) == pid {
		t.Error("the same shim")
	}
	s.settle(t)
}

// TestIdleUnitIsStopped: the next command gets a new unit, and does not fail.
func TestIdleUnitIsStopped(t *testing.T) {
	s := newSupervisor()
	u := newUnit(t, t.TempDir(), s)
	pid := shimOf(t, u)
	if err := unix.Kill(pid, unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.settle(t)
	if shimOf(t, u) == pid {
		t.Error("the same shim")
	}
}

// TestGrownShimIsNotKept: the memory for a large input does not stay occupied.
func TestGrownShimIsNotKept(t *testing.T) {
	s := newSupervisor()
	large := sh("true")
	large.Stdin = make([]byte, memoryLimit)
	run(t, newUnit(t, t.TempDir(), s), large)
	s.settle(t)
}

// TestReplacedShimIsNotReused: after an upgrade, the next command runs under the new program.
func TestReplacedShimIsNotReused(t *testing.T) {
	installed := filepath.Join(t.TempDir(), "shim")
	install := func() {
		if err := os.WriteFile(installed+".new", []byte("#!/bin/sh\nexec "+shimPath+` "$@"`), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(installed+".new", installed); err != nil {
			t.Fatal(err)
		}
	}
	install()
	c, err := NewChild(t.TempDir(), installed)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	old := shimOf(t, c)
	if shimOf(t, c) != old {
		t.Fatal("the shim was not kept")
	}
	install()
	if shimOf(t, c) == old {
		t.Error("the same shim")
	}
	testenv.Until(t, "the old shim has ended", func() bool { return !alive(old) })
}
