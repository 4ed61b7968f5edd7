package sftp

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

// TestDeleted: the user of a deleted site loses its keys, and stays confined until Put gets the sites
// without it.
func TestDeleted(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	spec := site.Spec{Site: site.Site{Domain: "a.example", Account: site.Account{User: "ann", UID: 20000, Dir: "/srv/ann", Shell: "/usr/sbin/nologin", Keys: []string{"ssh-ed25519 AAAA"}}}}
	gone := spec
	gone.Deleted = true
	for _, step := range []struct {
		specs          []site.Spec
		keys, confined bool
	}{{[]site.Spec{spec}, true, true}, {[]site.Spec{gone}, false, true}, {nil, false, false}} {
		if warning, err := Put(t.Context(), root, step.specs); warning != "" || err != nil {
			t.Fatalf("%q, %v", warning, err)
		}
		_, missing := os.Stat(filepath.Join(root, "etc/ssh/iwx-keys/ann"))
		settings, _ := os.ReadFile(filepath.Join(root, "etc/ssh/sshd_config.d/iwx.conf"))
		confined := strings.Contains(string(settings), "Match User ann\n")
		if missing == nil != step.keys || confined != step.confined {
			t.Errorf("%+v: keys: %v, confined: %v", step.specs, missing == nil, confined)
		}
	}
}
