package packages_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestInstallElsewhere: under another prefix, the units name the programs of iwx where they were installed,
// and other programs where the distribution has them.
func TestInstallElsewhere(t *testing.T) {
	testenv.Need(t, "make")
	know(t)
	dest := filepath.Join(t.TempDir(), "with a space")
	run(t, "make", "-s", "-o", "build", "install-el", "BIN="+standIns(t), "DESTDIR="+dest, "PREFIX=/opt/iwx")
	units := run(t, "sh", "-c", `cat "$0"/usr/lib/systemd/system/*.service`, dest)
	for _, line := range regexp.MustCompile(`(?m)^Exec\w+=[-+]?(\S+)`).FindAllStringSubmatch(units, -1) {
		program := line[1]
		if _, err := os.Stat(dest + program); err != nil && strings.Contains(program, "iwx") {
			t.Errorf("a unit runs %s, which was not installed", program)
		}
	}
}
