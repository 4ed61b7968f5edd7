package sftp

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/testenv"
)

func TestRevoked(t *testing.T) {
	const first, second = "ssh-ed25519 AAAA ann@laptop", "ssh-ed25519 BBBB"
	for name, c := range map[string]struct {
		change func(*site.Spec)
		want   bool
	}{
		"nothing":            {func(*site.Spec) {}, false},
		"another key":        {func(s *site.Spec) { s.Keys = []string{first, second, "ssh-rsa CCCC"} }, false},
		"a new comment":      {func(s *site.Spec) { s.Keys = []string{second, "ssh-ed25519 AAAA ann@desk"} }, false},
		"one key less":       {func(s *site.Spec) { s.Keys = []string{first} }, true},
		"a new password":     {func(s *site.Spec) { s.Password = "$6$new" }, true},
		"no password":        {func(s *site.Spec) { s.Password = "" }, true},
		"no shell":           {func(s *site.Spec) { s.Shell = "/usr/sbin/nologin" }, true},
		"another user":       {func(s *site.Spec) { s.UID, s.Keys = 20001, nil }, false},
		"a site that leaves": {func(s *site.Spec) { s.Deleted, s.Keys = true, nil }, false},
	} {
		var before site.Spec
		before.Account = site.Account{UID: 20000, Shell: "/bin/bash", Keys: []string{first, second}}
		before.Password = "$6$old"
		after := before
		c.change(&after)
		if got := len(Revoked([]site.Spec{before}, []site.Spec{after})) > 0; got != c.want {
			t.Errorf("%s: revoked is %v", name, got)
		}
	}
}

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
