package firewall

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

func exists(t *testing.T, table Table) bool {
	t.Helper()
	found, err := table.exists()
	must(t, err)
	return found
}

// TestApplier runs the real nft in a network namespace.
func TestApplier(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "nft")
	testenv.OwnNetwork(t)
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
	testenv.OwnNetwork(t)
	chains, others := Chain("filter", "input", 0, "tcp dport 1 drop\n"), Chain("filter", "input", 0, "tcp dport 2 drop\n")
	for _, table := range []Table{Internal, Diverted, Direct, Banned} {
		for _, loss := range []string{"flush ruleset", "flush table inet " + string(table), "delete table inet " + string(table)} {
			if err := errors.Join(Table("other").Put(t.Context(), others), table.Put(t.Context(), chains)); err != nil {
				t.Fatal(err)
			}
			if !table.Has(chains) || table.Has(others) || table.Has("") {
				t.Errorf("%s is not recognized", table)
			}
			if _, err := command.Run(t.Context(), "nft", loss); err != nil {
				t.Fatal(err)
			}
			if table.Has(chains) {
				t.Errorf("%s is still found after %s", table, loss)
			}
			if isLeftEmpty := strings.HasPrefix(loss, "flush table"); exists(t, table) != isLeftEmpty {
				t.Errorf("after %s, it is wrong about whether %s exists", loss, table)
			}
			if table.Has("") {
				t.Errorf("after %s, %s counts as deleted, although a reload would bring it back", loss, table)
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

// TestSavedTables: a file that flushes the ruleset keeps the tables by the include, and Repair brings back only current ones.
func TestSavedTables(t *testing.T) {
	testenv.Need(t, "nft")
	testenv.OwnNetwork(t)
	ctx, reload := t.Context(), "flush ruleset\n"+IncludeLine+"\n"
	bans := Bans{Ports: []uint16{80}, Networks: Networks{netip.MustParsePrefix("203.0.113.0/24")}}.chains()
	chains := Chain("filter", "input", 0, "tcp dport 1 drop\n")
	err := errors.Join(load(ctx, reload), Banned.Put(ctx, bans), Internal.Put(ctx, chains), Direct.Put(ctx, chains), Direct.Put(ctx, ""))
	if err != nil {
		t.Fatal(err)
	}
	if Internal.Put(ctx, "nonsense") == nil {
		t.Error("nft has accepted nonsense")
	}
	if err := load(ctx, reload); err != nil || !Banned.Has(bans) || !Internal.Has(chains) || !Direct.Has("") {
		t.Errorf("the reload has changed the tables: %v", err)
	}
	if err := load(ctx, "flush ruleset"); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{2, 0} {
		if repaired, err := Repair(ctx); err != nil || len(repaired) != want || !Banned.Has(bans) || !Direct.Has("") {
			t.Errorf("repaired %v instead of %d tables: %v", repaired, want, err)
		}
	}

	// A ruleset that was saved before the last ban was lifted does not bring that back.
	saved := "table inet " + string(Banned) + " {\n" + bans + "}\n"
	if err := errors.Join(Banned.Put(ctx, ""), load(ctx, saved+IncludeLine+"\n")); err != nil || exists(t, Banned) {
		t.Errorf("the reload has brought the bans back: %v", err)
	}
	if err := load(ctx, saved); err != nil {
		t.Fatal(err)
	}
	if _, err := Repair(ctx); err != nil || exists(t, Banned) {
		t.Errorf("the repair has left the bans: %v", err)
	}
}
