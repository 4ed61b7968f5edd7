package firewall_test

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"iwx/lib/converge/firewall"
)

func TestInclude(t *testing.T) {
	const line = firewall.IncludeLine
	for text, want := range map[string]struct{ drops, lacks bool }{
		"flush ruleset\n":                {true, true},
		"flush ruleset\r\n":              {true, true},
		"flush  ruleset inet; table t{}": {true, true},
		"flush ruleset # all\n#" + line:  {true, true},
		line + "\nflush ruleset":         {true, true},
		"# flush ruleset\n":              {false, true},
		"flush ruleset ip6\n":            {false, true},
		"flush ruleset\n\t" + line:       {false, false},
	} {
		root := t.TempDir()
		config := firewall.Config{Root: root}
		add := func(name, text string) {
			if err := os.CopyFS(root, fstest.MapFS{name: {Data: []byte(text), Mode: 0o755}}); err != nil {
				t.Fatal(err)
			}
		}
		expect := func(when string, wantsDrops, wantsLacks bool) {
			drops, _ := config.DropsTables()
			lacks, err := config.LacksInclude()
			if drops != wantsDrops || lacks != wantsLacks || err != nil {
				t.Errorf("%q %s: drops %v, lacks %v, %v", text, when, drops, lacks, err)
			}
		}
		add("etc/nftables.conf", text)
		expect("without the service", false, false)
		add("etc/systemd/system/sysinit.target.wants/nftables.service", "")
		expect("with the service", want.drops, want.lacks)
		if err := config.Include(); err != nil {
			t.Fatal(err)
		}
		expect("afterwards", false, false)
		after, _ := os.ReadFile(root + firewall.ConfigFile)
		if info, err := os.Stat(root + firewall.ConfigFile); err != nil || info.Mode()&0o100 == 0 || !strings.HasPrefix(string(after), text) {
			t.Errorf("%q has become %q, or has lost its mode: %v", text, after, err)
		}
	}
}
