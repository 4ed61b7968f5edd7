package mailserver

import (
	"net"
	"os/exec"
	"testing"

	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

// TestCloseSMTP: in a network namespace of its own, a program of a site cannot connect to port 25, others can.
func TestCloseSMTP(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft", "ip", "setpriv", "bash")
	testenv.OwnNetwork(t)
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
