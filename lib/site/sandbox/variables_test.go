package sandbox

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestExports passes the result through a real shell, which must take every value literally.
func TestExports(t *testing.T) {
	name := filepath.Join(t.TempDir(), "env")
	for text, want := range map[string]string{
		"A=1":                                 "1",
		"# note\n\n  export A = two words":    "two words",
		"A=1\nA=2\n":                          "2",
		"A=\nB=1\n":                           "",
		"A= # unset\n":                        "",
		"A=#fff\n":                            "#fff",
		"A=x#y # note\n":                      "x#y",
		"A=it's $(id) `id` $HOME\n":           "it's $(id) `id` $HOME",
		`A='a\n # "b"' # note`:                `a\n # "b"`,
		`A="a\n\"b\" \\n \d"`:                 "a\n\"b\" \\n \\d",
		"A=\"first\nsecond\"\nB=1":            "first\nsecond",
		"\xef\xbb\xbfA=windows\r\nB=1\r\n":    "windows",
		"\xff\xfeA\x00=\x00u\x00\r\x00\n\x00": "u",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		script, err := Exports(name)
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		got, err := exec.Command("/bin/sh", "-c", script+`printf %s "${A?}"`).Output()
		if err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestExportsNamesTheCause(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, text string) error { return os.WriteFile(name, []byte(text), 0o600) }
	err := errors.Join(write("huge", "A="+strings.Repeat("x", maxVariables)), write("word", "A=1\n\nsecret\n"),
		write("mac", "# note\rA=secret\r"),
		write("quote", `A="secret`), write("binary", "A=secret\x00"), os.Symlink("missing", "link"), syscall.Mkfifo("pipe", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"missing": "no such file",
		"huge":    "larger than 64 KiB",
		"word":    "line 3 is not NAME=VALUE",
		"quote":   "line 1 ",
		"binary":  "line 1 ",
		"mac":     "end with CR",
		"link":    "it is a symlink",
		"pipe":    "not a regular file",
	} {
		_, err := Exports(name)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v; want %q", name, err, want)
		}
	}
}
