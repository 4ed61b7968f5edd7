package conventions_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// linkedBy returns the large libraries, and the only programs that may link each.
func linkedBy() map[string]string {
	const withState = "iwx-account iwx-backup iwx-cluster-setup iwx-database iwx-dns iwx-lb iwx-mail iwx-metrics iwx-node iwx-queue iwx-queued iwx-site iwx-standby"
	return map[string]string{
		"blitiri.com.ar/go/spf":       "iwx-mail",
		"github.com/adhocore/gronx":   "iwx-account iwx-backup iwx-cluster-setup iwx-database iwx-metrics iwx-queued iwx-site iwx-standby",
		"github.com/cloudflare/ipvs":  "iwx-backup iwx-cluster-setup iwx-lb iwx-metrics iwx-queued iwx-site iwx-standby",
		"github.com/emersion/go-imap": "iwx-mail",
		"github.com/go-acme/lego":     "iwx-acme",
		"github.com/go-sql-driver":    "iwx-queued",
		"github.com/gomodule/redigo":  "iwx-account iwx-backup iwx-database iwx-site",
		"github.com/miekg/dns":        withState + " iwx-acme", // the state stores zones
		"github.com/prometheus":       "iwx-metrics",
		"modernc.org/sqlite":          withState,
		"mvdan.cc/sh/v3":              "iwx-node iwx-queue",
	}
}

// One import in a shared package adds a library to every tool, at up to several megabytes each.
func TestProgramsLinkOnlyTheirLibraries(t *testing.T) {
	imports := importsOf(tree(t))
	for _, pkg := range slices.Sorted(maps.Keys(imports)) {
		program, isProgram := strings.CutPrefix(pkg, "cmd/")
		if !isProgram {
			continue
		}
		chains := imports.chains(pkg)
		for library, programs := range linkedBy() {
			for name, chain := range chains {
				if strings.HasPrefix(name, library) && !slices.Contains(strings.Fields(programs), program) {
					t.Errorf("%s links %s: %s", program, library, chain)
				}
			}
		}
	}
}
