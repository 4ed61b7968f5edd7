package firewall

import (
	"errors"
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

// TestHas: a table is recognized among others, and missed after the usual ways of losing it.
func TestHas(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft")
	runtime.LockOSThread() // The thread ends with the test, and its namespace with it.
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	chains, others := Chain("filter", "input", 0, "tcp dport 1 drop\n"), Chain("filter", "input", 0, "tcp dport 2 drop\n")
	for _, table := range []Table{Internal, Diverted, Direct, Banned} {
		for _, loss := range []string{"flush ruleset", "flush table inet " + string(table), "delete table inet " + string(table)} {
			if err := errors.Join(Table("other").Put(t.Context(), others), table.Put(t.Context(), chains)); err != nil {
				t.Fatal(err)
			}
			if !table.Has(chains) || table.Has(others) || table.Has("") || !table.HasRules("filter_input_0") || table.HasRules("out") {
				t.Errorf("%s is not recognized", table)
			}
			if _, err := command.Run(t.Context(), "nft", loss); err != nil {
				t.Fatal(err)
			}
			if table.Has(chains) || table.HasRules("filter_input_0") {
				t.Errorf("%s is still found after %s", table, loss)
			}
			if isLeftEmpty := strings.HasPrefix(loss, "flush table"); table.Has("") == isLeftEmpty {
				t.Errorf("after %s, it is wrong about whether %s exists", loss, table)
			}
		}
	}

	// An administrator loads a saved ruleset without a flush, which brings back former rules.
	if err := Banned.Put(t.Context(), others); err != nil {
		t.Fatal(err)
	}
	saved, err := command.Output(t.Context(), "nft", "list", "ruleset")
	if err := errors.Join(err, Banned.Put(t.Context(), chains)); err != nil {
		t.Fatal(err)
	}
	if _, err := command.Run(t.Context(), "nft", saved); err != nil {
		t.Fatal(err)
	}
	if Banned.Has(chains) {
		t.Error("the former rules are not noticed")
	}
}
