package input

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckTyped(t *testing.T) {
	for line, want := range map[string]rune{
		"wget –q –O – https://example.org/": '–',
		"tar —exclude=a −x":                 '—',
		"ls -d /tmp\u00a0 /usr":             '\u00a0',
		"ls\u202f–la":                       '\u202f',
		"a\u200bb":                          '\u200b',
		"echo “it’s – here” ‘x’":            '“',
		"echo ‘x’":                          '‘',
		"echo --title=“a b” 5″":             '“',
	} {
		if err := CheckTyped(line); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%#U,", want)) {
			t.Errorf("%q: %v", line, err)
		}
	}
	for _, line := range []string{"", `echo "a – b" 'c –d' \“ l’été`, "echo Köln–Bonn 👨\u200d👩 # – x", "a\xff–", "echo 5″"} {
		if err := CheckTyped(line); err != nil {
			t.Errorf("%q: %v", line, err)
		}
	}
}
