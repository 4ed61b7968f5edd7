package lbcompare

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestManualListsThePermitted: the manual states exactly the differences that the comparison permits.
func TestManualListsThePermitted(t *testing.T) {
	page, err := os.ReadFile("../../../man/iwx-balancing.7")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n.Sh WHAT A BALANCER CHANGES\n")
	section, _, _ = strings.Cut(section, "\n.Sh ")
	var stated, want []string
	for _, item := range regexp.MustCompile(`(?m)^\.It (.*)$`).FindAllStringSubmatch(section, -1) {
		stated = append(stated, item[1])
	}
	for _, d := range permitted() {
		want = append(want, d.manual)
		if d.reason == "" {
			t.Errorf("%s has no reason", d.manual)
		}
	}
	if !slices.Equal(stated, want) {
		t.Errorf("the manual lists %q, but the comparison permits %q", stated, want)
	}
}
