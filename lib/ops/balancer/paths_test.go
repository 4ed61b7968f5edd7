package balancer

import (
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/cluster/prereq"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/sys/host"
)

// TestBlocked follows a node's path through series of tests.
func TestBlocked(t *testing.T) {
	path := lb.Path{VIP: netip.MustParseAddr("192.0.2.80"), Forwarding: lb.Direct}
	setup := &lb.Setup{Engine: "ipvs", Policies: []lb.Policy{{VIP: path.VIP, Port: 80}}}
	node := &lb.Server{ID: "n", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
	for series, want := range map[string]string{
		"": "not added", "absent absent": "not added", "warn": "used", "ok absent": "used", "fail fail fail": "not added", "ok fail": "not added",
		"ok fail fail": "removed", "ok fail fail warn": "removed", "ok fail fail ok": "used",
		"upgrade": "used", "upgrade absent": "used", "upgrade absent fail fail": "used", "upgrade fail ok fail fail": "removed",
	} {
		dir := t.TempDir()
		s := &local.Server{Paths: host.Paths{PathTests: filepath.Join(dir, "paths"), Balance: dir}}
		tests, upgraded := strings.CutPrefix(series, "upgrade")
		if !upgraded {
			if err := ResetPaths(s); err != nil {
				t.Fatal(err)
			}
		}
		for word := range strings.FieldsSeq(tests) {
			r := PathResult{Path: path, Node: node.ID, Absent: word == "absent", Awaited: word == "absent"}
			r.Status = prereq.Status(strings.Replace(word, "absent", "warn", 1))
			if err := savePaths(s, []PathResult{r}, true); err != nil {
				t.Fatal(err)
			}
		}
		got := "used"
		if block, found := blocked(savedPaths(s), setup, node, true)[path]; block.Evict {
			got = "removed"
		} else if found {
			got = "not added"
		}
		if got != want {
			t.Errorf("after %q, the node is %s, want %s", series, got, want)
		}
	}
}
