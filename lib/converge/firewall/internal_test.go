package firewall

import (
	"net/netip"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

// TestApplier runs the real nft in a network namespace.
func TestApplier(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft")
	runtime.LockOSThread() // the thread ends with the test, and its namespace with it
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	ctx, a := t.Context(), Applier{}
	var item converge.Item
	for _, allow := range []string{"10.0.0.11/32", "2001:db8::/64"} {
		item, _ = converge.Make(Kind, "ports", Spec{Ports: []uint16{3306}, Allow: []netip.Prefix{netip.MustParsePrefix(allow)}})
		before, _ := a.Check(ctx, item)
		err := a.Apply(ctx, item)
		if after, _ := a.Check(ctx, item); err != nil || before == "" || after != "" {
			t.Fatalf("%s: %q before, %q after: %v", allow, before, after, err)
		}
	}
	if rules, _ := command.Output(ctx, "nft", "list", "ruleset"); !strings.Contains(rules, "3306 drop") || strings.Contains(rules, "10.0.0.11") {
		t.Errorf("wrong rules:\n%s", rules)
	}
	err := a.Remove(ctx, item)
	if rules, _ := command.Output(ctx, "nft", "list", "ruleset"); rules != "" {
		t.Errorf("left behind: %s, %v", rules, err)
	}
}
