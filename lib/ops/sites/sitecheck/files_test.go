package sitecheck

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/conf"
)

func TestForeignHandlers(t *testing.T) {
	for _, c := range []struct{ htaccess, handler, want string }{
		{site.OwnHtaccess, "application/x-httpd-php", ""},
		{site.OwnHtaccess, "application/x-lsphp74", "causes status 500"},
		{site.FullHtaccess, "application/x-httpd-ea-php74", ""},
		{site.FullHtaccess, "proxy:unix:/run/php/www.sock|fcgi://localhost", ""},
	} {
		s := &site.Site{Settings: site.Settings{PHP: "8.2", Htaccess: c.htaccess}}
		got := foreignPHP(s, map[string]string{".htaccess": "<Files *.php>\nSetHandler " + c.handler + "\n</Files>\n"})
		if (got == nil) != (c.want == "") || got != nil && !strings.Contains(got[0].Detail, c.want) {
			t.Errorf("%s with %s: got %v, want %q", c.handler, c.htaccess, got, c.want)
		}
	}
}

func TestWebApplicationInWALMode(t *testing.T) {
	s := &site.Site{Domain: "app.example"}
	s.Dir, s.Programs = t.TempDir(), []site.Program{{Name: "web", Web: true}}
	if err := os.WriteFile(filepath.Join(s.Dir, "db.sqlite3"), []byte("SQLite format 3\x00\x10\x00\x02"), 0o600); err != nil {
		t.Fatal(err)
	}
	got := checkSharedFiles("", conf.Storage{Server: "files.example"}, s)
	if len(got) != 1 || !strings.Contains(got[0].Detail, "WAL mode") {
		t.Errorf("got %v", got)
	}
	s.ManagerOnly = true
	if got := checkSharedFiles("", conf.Storage{Server: "files.example"}, s); got != nil {
		t.Errorf("only on the manager: got %v", got)
	}
}
