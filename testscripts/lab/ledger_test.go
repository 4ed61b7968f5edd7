package main

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

func TestOnlyPassedScriptsAreSkipped(t *testing.T) {
	testenv.Need(t, "git")
	program, err := filepath.Abs("../run/ledger")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", "/dev/null")
	tree, err := exec.Command("sh", "-ec", `git init -q; touch file; git add file
		git -c user.name=Ann -c user.email=ann@example.org commit -qm first; "$0" tree`, program).Output()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("IWX_TREE", strings.TrimSpace(string(tree)))
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()

	l, scripts := ledger(program), []string{"lab/good", "lab/bad", "lab/interrupted", "lab/bare/good"}
	l.add(t.Context(), "lab/good", false)
	l.add(t.Context(), "lab/bad", true)
	l.add(interrupted, "lab/interrupted", false)
	if got := l.pending(t.Context(), scripts); !slices.Equal(got, scripts[1:]) {
		t.Errorf("got %v, want %v", got, scripts[1:])
	}
}
