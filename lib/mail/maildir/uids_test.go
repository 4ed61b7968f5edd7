package maildir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSkipUIDs(t *testing.T) {
	const header = "3 V17 N4 Gab\n"
	many := header + strings.Repeat("1 :a\n", 2000) + "9 :b\n"
	for before, want := range map[string]string{
		header:                   header + "1000004 :0.skipped1000004.iwx\n",
		header + "2 :a\n":        header + "2 :a\n1000004 :0.skipped1000004.iwx\n",
		header + "7 W3 :a\n8 :b": header + "7 W3 :a\n1000008 :0.skipped1000008.iwx\n", // copied in the middle of a write
		many:                     many + "1000010 :0.skipped1000010.iwx\n",
		"":                       "",
		"3 V17 N2147000000\n":    "", // a new UIDVALIDITY instead
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, "dovecot-uidlist")
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		err := SkipUIDs(dir)
		if got, missing := os.ReadFile(file); err != nil || string(got) != want || (want == "") != (missing != nil) {
			t.Errorf("%.50q: %.100q, %v", before, got, err)
		}
	}
}
