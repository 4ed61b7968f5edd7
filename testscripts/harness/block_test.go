package harness

import (
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"iwx/lib/sys/testenv"
)

func TestBlockAvoidsLeftoverAddress(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "ip")
	runtime.LockOSThread() // The thread gets a network of its own, and exits with the test.
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("sh", "-c", "ip link set lo up && ip address add 127.20.0.2/32 dev lo").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got, want := Block(t), "127.20.1."; got != want {
		t.Errorf("got the block %s, want %s", got, want)
	}
}
