package site_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"iwx/testscripts/harness"
)

// importRounds is how many times an import is killed at a random moment.
const importRounds = 16

// importFiles is how many files the site has that is taken over.
const importFiles = 50

// importable makes a virtual host on the manager whose files belong to user ann. Calling it again
// undoes an import.
func (s server) importable() {
	s.T.Helper()
	enabled := filepath.Join(s.Root, "etc/apache2/sites-enabled/old.conf")
	os.Remove(enabled + ".iwx-imported")
	www := filepath.Join(s.Root, "home/ann/www")
	s.Write(enabled, fmt.Sprintf("<VirtualHost *:80>\nServerName old.example\nDocumentRoot %s\n<Directory %[1]s>\nRequire all granted\n</Directory>\n</VirtualHost>\n", www))
	for i := range importFiles {
		s.Write(filepath.Join(www, fmt.Sprint("page", i)), "hello")
	}
	if err := os.Chown(www, 20500, 20500); err != nil {
		s.T.Fatal(err)
	}
	for file, line := range map[string]string{
		"passwd": "ann:x:20500:20500::/home/ann:/bin/bash\n", "group": "ann:x:20500:\n",
		"shadow": "ann:!:20000:0:99999:7:::\n", "gshadow": "ann:!::\n",
	} {
		path := filepath.Join(s.Root, "etc", file)
		text, err := os.ReadFile(path)
		if err != nil {
			s.T.Fatal(err)
		}
		if !bytes.Contains(text, []byte("ann:")) {
			s.Write(path, string(text)+line)
		}
	}
}

// imported fails unless the virtual host was taken over completely or not at all. It reports which.
func (s server) imported(round int) bool {
	s.T.Helper()
	taken := s.sites()["old.example"] == "ann"
	for path, want := range map[string]bool{
		"etc/apache2/sites-enabled/old.conf":              !taken,
		"etc/apache2/sites-enabled/old.conf.iwx-imported": taken,
		"etc/apache2/sites-enabled/iwx-old.example.conf":  taken,
		"srv/iwx/home/ann":                                taken,
		"var/lib/iwx/vhosts.undo.apache2":                 false,
		"home/ann/www/page0":                              true,
		"srv/iwx/home/first":                              true,
		"etc/passwd":                                      true,
		"srv/iwx/home/old.example":                        false,
	} {
		if _, err := os.Lstat(filepath.Join(s.Root, path)); (err == nil) != want {
			s.T.Errorf("round %d, taken over: %v; %s is there: %v", round, taken, path, err == nil)
		}
	}
	home, files := "/home/ann", 0
	if taken {
		home, files = "/srv/iwx/home/ann/home", importFiles
	}
	if n := len(s.Names("srv/iwx/home/ann/public_html")); n != files {
		s.T.Errorf("round %d: %d files, want %d", round, n, files)
	}
	passwd, err := os.ReadFile(filepath.Join(s.Root, "etc/passwd"))
	if want := fmt.Sprintf("ann:x:20500:20500::%s:/bin/bash\n", home); err != nil || !bytes.Contains(passwd, []byte(want)) {
		s.T.Errorf("round %d: %v, and not %q in\n%s", round, err, want, passwd)
	}
	return taken
}

// TestImportSurvivesKills kills iwx-site import at random moments. After the next run that changes
// sites, either the old virtual host and its user are unchanged, or the site has all of the files.
func TestImportSurvivesKills(t *testing.T) {
	m := siteServer(t)
	m.Run("", "iwx-site", "add", "first.example")
	taken, rounds := 0, harness.Rounds(importRounds)
	var limit time.Duration
	for round := range rounds {
		m.importable()
		if round == 0 {
			limit = harness.Took(t, func() { m.Run("", "iwx-site", "import", "--yes", "old.example") })
		} else {
			survived := false
			one := harness.Took(t, func() { _, survived = m.Killed(limit, "iwx-site", "import", "--yes", "old.example") })
			if survived {
				limit = min(limit, one) // the machine is less busy than it was
			}
		}
		m.Run("", "iwx-site", "resume", "first.example")
		if m.imported(round) {
			taken++
			m.Run("", "iwx-site", "delete", "old.example", "--purge", "--yes")
		}
	}
	if taken == rounds && !testing.Short() {
		t.Errorf("none of %d runs was killed in time", rounds)
	}
	t.Logf("%d of %d runs came through, within %v", taken, rounds, limit.Round(time.Millisecond))
}
