// Package testenv checks what tests need of their machine: programs, root, and time.
// Only tests import it.
//
// Tests come in two tiers. The quick tier, which is the default, needs nothing but Go: a test that asks for root, a
// program or an earlier release is skipped even if the machine has it, so that the result is the same everywhere.
// With IWX_SERVICES=1 such tests run, unless the machine lacks what they need. In CI, that skip is a failure.
package testenv

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// scaleVariable is the environment variable that multiplies the deadlines of all
// tests: "4" on a machine that is slow or busy.
const scaleVariable = "IWX_TEST_SCALE"

// Limit returns d, multiplied by IWX_TEST_SCALE, as the deadline for something that
// takes at most a tenth of d on an idle machine. It panics if IWX_TEST_SCALE is set and
// is not a number above 0.
func Limit(d time.Duration) time.Duration {
	text := os.Getenv(scaleVariable)
	if text == "" {
		return d
	}
	scale, err := strconv.ParseFloat(text, 64)
	if err != nil || scale <= 0 {
		panic(scaleVariable + "=" + text + " is not a number above 0")
	}
	return time.Duration(scale * float64(d))
}

// Wait returns the deadline for one event, which takes a few seconds at most on an idle
// machine.
func Wait() time.Duration { return Limit(time.Minute) }

// Until polls done until it reports true, and fails the test after [Wait]. what is a
// sentence: "the poll is held open".
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	late := time.After(Wait())
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("not within %v: %s", Wait(), what)
		}
	}
}

// Services reports whether the tests of the services tier should run. Benchmarks may always use real programs.
func Services() bool {
	bench := flag.Lookup("test.bench")
	return os.Getenv("IWX_SERVICES") == "1" || bench != nil && bench.Value.String() != ""
}

// NeedServices leaves a test to the services tier. Call it directly for a test that depends on the machine.
func NeedServices(t testing.TB) {
	t.Helper()
	if !Services() {
		t.Skip("this test runs in make check-services, or with IWX_SERVICES=1")
	}
}

// Long leaves a test to the services tier because it takes more than a few seconds.
func Long(t testing.TB) {
	t.Helper()
	NeedServices(t)
}

// Need skips the test unless it may use the programs.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	NeedServices(t)
	for _, name := range programs {
		if !Installed(name) {
			t.Skipf("%s is not installed; testscripts/run/prepare installs it", name)
		}
	}
}

// Installed reports whether this is the services tier, and a program is in PATH or in /usr/sbin.
func Installed(program string) bool {
	if !Services() {
		return false
	}
	if _, err := exec.LookPath(program); err == nil {
		return true
	}
	_, err := os.Stat(filepath.Join("/usr/sbin", program))
	return err == nil
}

// NeedRoot skips the test unless it runs as root.
func NeedRoot(t testing.TB) {
	t.Helper()
	NeedServices(t)
	if !Root() {
		t.Skip("this test needs root")
	}
}

// Root reports whether this is the services tier, and the tests run as root.
func Root() bool { return Services() && os.Geteuid() == 0 }

// NeedIPv6 skips the test on a machine without the address ::1, such as many containers.
func NeedIPv6(t testing.TB) {
	t.Helper()
	if !IPv6() {
		t.Skip("this test needs the address ::1")
	}
}

// IPv6 reports whether the machine has the address ::1.
func IPv6() bool {
	l, err := net.Listen("tcp", "[::1]:0")
	return err == nil && l.Close() == nil
}

// FreePort returns an address of a host with a port that stays free until the test, or a
// program that it starts, listens there. The kernel picks ports from 32768 on for
// connections and for listeners without one, so this is below; a UDP socket keeps it from
// other tests until this one ends.
func FreePort(t testing.TB, host string) netip.AddrPort {
	t.Helper()
	for {
		port := 20000 + rand.IntN(12000)
		claim, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", port))
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { claim.Close() })
		l, err := net.Listen("tcp", net.JoinHostPort(host, fmt.Sprint(port)))
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
		return netip.AddrPortFrom(netip.MustParseAddr(host), uint16(port))
	}
}

// PHP returns the newest version of PHP-FPM that is installed, such as "8.4"; "" for none.
func PHP() (newest string) {
	programs, _ := filepath.Glob("/usr/sbin/php-fpm?.?")
	for _, program := range programs { // sorted
		newest = strings.TrimPrefix(filepath.Base(program), "php-fpm")
	}
	return newest
}

// OwnNetwork gives the test's goroutine, and the programs that it starts, a network and a /run of their own.
func OwnNetwork(t testing.TB) {
	t.Helper()
	NeedRoot(t)
	runtime.LockOSThread() // The thread ends with the test, and its namespaces with it.
	err := syscall.Unshare(syscall.CLONE_NEWNET | syscall.CLONE_NEWNS)
	if err == nil {
		err = syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "")
	}
	if err == nil {
		err = syscall.Mount("tmpfs", "/run", "tmpfs", 0, "")
	}
	if err != nil {
		t.Fatal(err)
	}
}
