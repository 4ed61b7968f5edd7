package packages_test

import (
	"os/exec"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestManual installs the pages as the packages do, and asks man(1) for released pages that were merged into others.
func TestManual(t *testing.T) {
	testenv.Need(t, "man", "gzip")
	know(t)
	dir := t.TempDir()
	run(t, "sh", "-c", `SOURCE_DATE_EPOCH=1799020800 packaging/manual "$0" && gzip -n "$0"/man?/*`, dir)
	for page, names := range map[string]string{
		"IWX-HELPERS(8)": "iwx-acme iwx-api iwx-attempt iwx-job iwx-relay iwx-sited",
		"IWX-SITES(7)":   "iwx-proxy iwx-site-create iwx-site-logs iwx-site-repair",
		"IWX-LIMITS(7)":  "iwx-isolation",
		"IWX-MIGRATE(7)": "iwx-site-import",
	} {
		for name := range strings.FieldsSeq(names) {
			out, err := exec.Command("man", "-M", dir, name).CombinedOutput()
			if err != nil || !strings.Contains(string(out), page) || !strings.Contains(string(out), "January 4, 2027") {
				t.Errorf("man %s: want %s of January 4, 2027, got %v:\n%s", name, page, err, out)
			}
		}
	}
}
