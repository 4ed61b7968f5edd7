package mailserver

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

// TestCloseSMTP: in a network namespace of its own, a program of a site cannot connect to port 25, others can.
func TestCloseSMTP(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft", "ip", "setpriv", "bash")
	runtime.LockOSThread() // it ends with the test, since it has another network
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	if _, err := command.Output(t.Context(), "ip", "link", "set", "lo", "up"); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:25")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	connects := func(uid string) bool {
		return exec.CommandContext(t.Context(), "setpriv", "--reuid", uid, "--clear-groups", "bash", "-c", ": </dev/tcp/127.0.0.1/25").Run() == nil
	}
	for _, step := range []struct {
		uids        string
		first, last bool // whether 20000 and 20009 connect
	}{{"", true, true}, {"20000-20009", false, false}, {"20000-20004", false, true}, {"", true, true}} {
		if err := closeSMTP(t.Context(), step.uids); err != nil || !isClosed(step.uids) {
			t.Errorf("%q: %v", step.uids, err)
		}
		if first, last := connects("20000"), connects("20009"); first != step.first || last != step.last || !connects("33") {
			t.Errorf("%q: the first site connects: %v, the last one: %v", step.uids, first, last)
		}
	}
}

// TestProxyPorts: in a network namespace of its own, only the balancer reaches a PROXY port, and no site at its address.
func TestProxyPorts(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft", "ip", "setpriv", "bash")
	runtime.LockOSThread() // it ends with the test, since it has another network
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	if _, err := command.Output(t.Context(), "ip", "link", "set", "lo", "up"); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.2:10025")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	connects := func(uid string) bool { // from 127.0.0.1
		return exec.CommandContext(t.Context(), "setpriv", "--reuid", uid, "--clear-groups", "bash", "-c", ": </dev/tcp/127.0.0.2/10025").Run() == nil
	}
	behind := func(balancer string) *proxyRules {
		return &proxyRules{netip.MustParseAddr("127.0.0.2"), []uint16{10025, 10587}, []netip.Prefix{netip.MustParsePrefix(balancer)}, "20000-29999"}
	}
	for _, step := range []struct {
		proxy      *proxyRules
		root, site bool
	}{{behind("127.0.0.1/32"), true, false}, {behind("2001:db8::/64"), false, false}, {nil, true, true}} {
		if err := step.proxy.guard(t.Context()); err != nil || !step.proxy.isGuarded(t.Context()) {
			t.Errorf("%+v: %v", step.proxy, err)
		}
		if root, site := connects("0"), connects("20000"); root != step.root || site != step.site {
			t.Errorf("%+v: root connects: %v, a site: %v", step.proxy, root, site)
		}
	}
}

func TestProxyPortsWithoutNftablesAreReported(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	root := t.TempDir()
	places := PlacesAt(root)
	if err := os.MkdirAll(filepath.Dir(places.openMark()), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, proxy := range []*mailitem.Proxy{{Addr: netip.MustParseAddr("127.0.0.2"), Ports: []uint16{10025}}, nil} {
		if err := places.guardProxy(t.Context(), proxy); err != nil || ProxyIsOpen(root) != (proxy != nil) {
			t.Errorf("%+v: open: %t, error: %v", proxy, ProxyIsOpen(root), err)
		}
	}
}
