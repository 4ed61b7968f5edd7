package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// TestReadInput: files and standard input are read in the same way, and a text over the limit is an
// error and not cut.
func TestReadInput(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("ab\r\nc"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"-": "standard input", file: file} {
		for limit, fits := range map[int]bool{5: true, 4: false} {
			c := &Context{Context: t.Context(), Stdin: strings.NewReader("ab\r\nc")}
			text, source, err := c.ReadInput(name, limit)
			switch {
			case source != want:
				t.Errorf("%s: the source is %q", name, source)
			case fits && (err != nil || string(text) != "ab\nc"):
				t.Errorf("%s: %q, %v", name, text, err)
			case !fits && (!errors.Is(err, input.ErrTooLong) || !strings.HasPrefix(err.Error(), want+": ")):
				t.Errorf("%s, over the limit: %q, %v", name, text, err)
			}
		}
	}
	c := &Context{Context: t.Context(), Stdin: strings.NewReader("\x7fELF\x00\x01")}
	if _, _, err := c.ReadInput("-", 9); err == nil || err.Error() != "standard input: not a text file" {
		t.Errorf("a program: %v", err)
	}
	if _, _, err := (&Context{Context: t.Context()}).ReadInput(file+"x", 9); fault.CodeOf(err) != fault.Usage {
		t.Errorf("a missing file: %v", err)
	}
}
