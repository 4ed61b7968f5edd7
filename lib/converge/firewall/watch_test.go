package firewall

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func list(t *testing.T, what string) string {
	t.Helper()
	text, err := command.Output(t.Context(), "nft", "list", what)
	must(t, err)
	return text + "\n"
}

func bansOf(networks ...string) string {
	bans := Bans{Ports: []uint16{80}}
	for _, network := range networks {
		bans.Networks = append(bans.Networks, netip.MustParsePrefix(network))
	}
	return bans.chains()
}

// watchOnce runs Watch until its first repair.
func watchOnce(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must(t, Watch(ctx, slog.New(slog.DiscardHandler), func(context.Context) { cancel() }))
}

func TestWatchFailsWithItsSocket(t *testing.T) {
	testenv.OwnNetwork(t)
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, nil)
	must(t, err)
	err = repairOnReports(t.Context(), slog.New(slog.DiscardHandler), []*netlink.Conn{conn}, func(context.Context) { conn.Close() })
	if err == nil {
		t.Error("the failure is not reported")
	}
}

// TestUnreadableTable: a table that the kernel does not show counts neither as deleted nor as lost.
func TestUnreadableTable(t *testing.T) {
	testenv.Need(t, "nft")
	testenv.OwnNetwork(t)
	must(t, markUnusedTables(t.Context()), os.Remove(Outgoing.savedFile()), load(t.Context(), "table inet iwx-bans {}\ntable inet iwx-smtp {}\n"))

	// Only this thread loses the capability, and it ends with the test.
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var capabilities [2]unix.CapUserData
	must(t, unix.Capget(&header, &capabilities[0]))
	capabilities[0].Effective &^= 1 << unix.CAP_NET_ADMIN
	must(t, unix.Capset(&header, &capabilities[0]))

	if Banned.Has("") || Outgoing.Has("") {
		t.Error("a table counts as deleted")
	}
	if _, err := Repair(t.Context()); !errors.Is(err, unix.EPERM) {
		t.Errorf("the repair says: %v", err)
	}
}

// TestSavedRuleset: an administrator has saved the output of "nft list ruleset", and loads it without a flush.
func TestSavedRuleset(t *testing.T) {
	testenv.Need(t, "nft")
	testenv.OwnNetwork(t)
	ctx, chains := t.Context(), Chain("filter", "input", 0, "tcp dport 1 drop\n")
	must(t, load(ctx, "table inet iwx-administrator {}\n"))
	for _, table := range allTables() {
		must(t, table.Put(ctx, chains))
	}
	must(t, Banned.Put(ctx, bansOf("203.0.113.7/32", "2001:db8::/32")))
	saved := list(t, "ruleset")

	// The bans now overlap the saved ones, and have other sizes.
	for _, bans := range []string{bansOf("203.0.113.0/24"), bansOf("2001:db8::1/128")} {
		must(t, Banned.Put(ctx, bans), load(ctx, saved))
		watchOnce(t)
		if !Banned.Has(bans) {
			t.Errorf("the saved bans have stayed:\n%s", list(t, "ruleset"))
		}
	}

	// After an upgrade, tables without files are in use. One that was missing then does not return.
	must(t, os.RemoveAll(savedDir), load(ctx, "delete table inet iwx-bans\n"))
	watchOnce(t)
	must(t, load(ctx, saved+IncludeLine+"\n"))
	if tables := list(t, "tables"); strings.Contains(tables, "iwx-bans") || strings.Count(tables, "table ") != len(allTables()) {
		t.Errorf("after an upgrade:\n%s", tables)
	}

	// After a boot, only what has been put since stays.
	must(t, os.RemoveAll(savedDir), load(ctx, "flush ruleset\n"+saved), Internal.Put(ctx, chains), os.WriteFile(bootMark, nil, 0o600))
	watchOnce(t)
	if tables := strings.TrimSpace(list(t, "tables")); tables != "table inet iwx-administrator\ntable inet iwx-firewall" {
		t.Errorf("after a boot:\n%s", tables)
	}
}
