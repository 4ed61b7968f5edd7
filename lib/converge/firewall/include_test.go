package firewall_test

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"iwx/lib/converge/firewall"
)

func addFile(t *testing.T, root, name, text string) {
	t.Helper()
	if err := os.CopyFS(root, fstest.MapFS{strings.TrimPrefix(name, "/"): {Data: []byte(text), Mode: 0o755}}); err != nil {
		t.Fatal(err)
	}
}

const enabled = "etc/systemd/system/sysinit.target.wants/nftables.service"

func TestInclude(t *testing.T) {
	const line = firewall.IncludeLine
	type result struct{ drops, revives, lacks bool }
	drops, revives, lacks := result{drops: true, lacks: true}, result{revives: true, lacks: true}, result{lacks: true}
	for text, want := range map[string]result{
		"flush ruleset\n":                drops,
		"flush ruleset\r\n":              drops,
		"flush  ruleset inet; table t{}": drops,
		"flush ruleset # all\n#" + line:  drops,
		line + "\nflush ruleset":         drops,
		"# flush ruleset\n":              lacks,
		"flush ruleset ip6\n":            lacks,
		"flush ruleset\n\t" + line:       {},

		line + `; include "/etc/nftables.d/*.nft"`:   drops,
		`include "nftables.d/outer"`:                 drops,
		`include "nftables.d/flush.nft"; ` + line:    {},
		`flush ruleset; include "nftables.d/iwx"`:    {},
		line + `; include "/etc/nftables.d/*hidden"`: {},
		`include "/etc/missing"`:                     lacks,

		"table inet iwx-bans {\n}\n":        revives,
		"table inet iwx-bans {\n}\n" + line: {},
		"table inet iwx-office {\n}\n":      lacks,
	} {
		root := t.TempDir()
		config := firewall.Config{Root: root}
		expect := func(when string, want result) {
			reload, _ := config.Reload()
			lacks, err := config.LacksInclude()
			if got := (result{reload.Drops, reload.Revives, lacks}); got != want || err != nil {
				t.Errorf("%q %s: %+v, %v", text, when, got, err)
			}
		}
		addFile(t, root, "etc/nftables.conf", text)
		addFile(t, root, "etc/nftables.d/flush.nft", "flush ruleset\n")
		addFile(t, root, "etc/nftables.d/.hidden", "flush ruleset\n")
		addFile(t, root, "etc/nftables.d/outer", `include "/etc/nftables.d/flush.nft"`)
		addFile(t, root, "etc/nftables.d/iwx", line)
		expect("without the service", result{})
		addFile(t, root, enabled, "")
		expect("with the service", want)
		if err := config.Include(); err != nil {
			t.Fatal(err)
		}
		expect("afterwards", result{})
		after, _ := os.ReadFile(root + config.File())
		if info, err := os.Stat(root + config.File()); err != nil || info.Mode()&0o100 == 0 || !strings.HasPrefix(string(after), text) {
			t.Errorf("%q has become %q, or has lost its mode: %v", text, after, err)
		}
	}
}

// TestIncludeOnEnterpriseLinux: the file is another, and the service itself flushes.
func TestIncludeOnEnterpriseLinux(t *testing.T) {
	root := t.TempDir()
	addFile(t, root, "etc/os-release", "ID=rhel\nVERSION_ID=9\n")
	addFile(t, root, "etc/sysconfig/nftables.conf", "# empty\n")
	addFile(t, root, enabled, "")
	config := firewall.Config{Root: root}
	before, _ := config.Reload()
	if err := config.Include(); err != nil {
		t.Fatal(err)
	}
	if after, err := config.Reload(); !before.Drops || after.Drops || err != nil {
		t.Errorf("%+v before, %+v after: %v", before, after, err)
	}
}

func TestIncludeCircle(t *testing.T) {
	root := t.TempDir()
	addFile(t, root, "etc/nftables.conf", `include "/etc/*.conf"`)
	addFile(t, root, enabled, "")
	if _, err := (firewall.Config{Root: root}).Reload(); err == nil {
		t.Error("the circle is not reported")
	}
}
