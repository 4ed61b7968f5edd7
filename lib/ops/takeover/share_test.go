package takeover

import (
	"io/fs"
	"os"
	"testing"

	"iwx/lib/sys/testenv"
)

func TestOpenUnfinished(t *testing.T) {
	testenv.NeedRoot(t)
	for _, test := range []struct {
		name       string
		uid        int
		mode, want fs.FileMode
	}{
		{"an unfinished copy", 0, 0o700, 0o711},
		{"a share for one group", 0, 0o770, 0o770},
		{"a share for one user", 5000, 0o700, 0o700},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.Chown(dir, test.uid, 0); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(dir, test.mode); err != nil {
				t.Fatal(err)
			}
			if err := openUnfinished(dir); err != nil {
				t.Fatal(err)
			}
			info, err := os.Stat(dir)
			if err != nil {
				t.Fatal(err)
			}
			if got := info.Mode().Perm(); got != test.want {
				t.Errorf("the mode is %o, want %o", got, test.want)
			}
		})
	}
}
