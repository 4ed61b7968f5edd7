package conventions_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestScriptsSayWhatTheyProve: every script begins with a sentence that says what it proves, and is
// short enough to be read at once.
func TestScriptsSayWhatTheyProve(t *testing.T) {
	scripts, err := filepath.Glob("../tools/*/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	nested, err := filepath.Glob("../tools/*/*/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	scripts = append(scripts, nested...)
	lab, err := filepath.Glob("../lab/*.txtar")
	if err != nil || len(scripts) == 0 || len(lab) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	stop := regexp.MustCompile(`^(\[\S+\] +)*stop\b`)
	const most = 100 // commands
	for _, name := range append(scripts, lab...) {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		body, _, _ := strings.Cut(string(text), "\n-- ")
		if !strings.HasPrefix(body, "# ") {
			t.Errorf("%s does not begin with a comment that says what it proves", name)
		}
		commands := 0
		for line := range strings.Lines(body) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				commands++
			}
			if strings.HasPrefix(name, "../tools/") && stop.MatchString(line) {
				t.Errorf("%s: stop lets a script pass without running; use skip, or end ROOT for a daemon", name)
			}
		}
		if commands > most {
			t.Errorf("%s has %d commands, more than %d: split it", name, commands, most)
		}
	}
}
