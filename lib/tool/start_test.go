// The race detector makes sync.Pool drop items at random, which multiplies the allocations that are measured here.
//go:build !race

package tool_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestStart: a package does little while a program starts, since every tool pays for it each time. It makes regular
// expressions and templates at their first use.
func TestStart(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^$")
	cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	own := 0
	for line := range strings.Lines(string(out)) {
		var name string
		var at, clock float64
		var bytes int
		if _, err := fmt.Sscanf(line, "init %s @%f ms, %f ms clock, %d bytes", &name, &at, &clock, &bytes); err != nil {
			continue
		}
		most := 100_000
		if strings.HasPrefix(name, "iwx/") {
			most = 10_000
			own++
		}
		switch name {
		case "github.com/olekukonko/tablewriter/pkg/twwidth":
			most = 700_000 // It allocates its cache of 8,192 widths in advance, which a program cannot turn off.
		case "encoding/gob":
			most = 200_000 // Its use of reflection makes the runtime list all types of the program.
		}
		if bytes > most {
			t.Errorf("%s allocates %d bytes when a program starts, and the most is %d", name, bytes, most)
		}
	}
	if own == 0 {
		t.Errorf("no package was measured: %s", out)
	}
}
