package archive

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"iwx/lib/sys/fault"
)

const described = `{
  "version": 1, "user": "ann", "old_home": "/home/ann", "crontab": "@daily true\n",
  "sites": [{"domain": "Bücher.example", "aliases": ["www.bücher.example"], "docroot": "home/web", "htaccess": "own", "php": "yes"}],
  "databases": [{"name": "ann_wp"}],
  "database_users": [{"name": "ann_u", "hash": "*2470c0c06dee42fd1618bb99005adca2ec9d1e19", "grants": {"ann_wp": "select,insert"}}],
  "zones": [{"name": "bücher.example", "sets": [{"name": "@", "type": "mx", "ttl": 60, "data": ["10 mx"]}]}],
  "mail_domains": [{"name": "bücher.example"}],
  "addresses": [{"name": "Ann@bücher.example", "hash": "$1$salt$0123456789012345678901"}, {"name": "@bücher.example", "to": ["Bob@example.net"]}],
  "skipped": ["\u001b[2J"]
}`

func describe(t testing.TB, text string) string {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, AccountFile), []byte(text), 0o600))
	return dir
}

func TestRead(t *testing.T) {
	a, err := Read(describe(t, "\ufeff"+strings.ReplaceAll(described, "\n", "\r\n")))
	must(t, err)
	const domain = "xn--bcher-kva.example"
	got := []string{a.Sites[0].Domain, a.DatabaseUsers[0].Grants["ann_wp"], a.Zones[0].Sets[0].Data[0], a.Addresses[0].Name, a.Addresses[0].Hash[:11], a.Addresses[1].To[0], a.Skipped[0]}
	want := []string{domain, "SELECT, INSERT", "10 mx." + domain + ".", "ann@" + domain, "{MD5-CRYPT}", "bob@example.net", "\ufffd[2J"}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestReadRefusesDescriptions(t *testing.T) {
	for _, tt := range []struct{ old, new, want string }{
		{`"version": 1`, `"version": 2, "new": 1`, "needs a newer iwx"},
		{`"user"`, `"usr"`, `unknown field "usr"`},
		{`"ann",`, `"ann"`, "line 2: invalid character"},
		{`"yes"`, `8.1`, "line 3: sites.0.php cannot be a JSON number"},
		{`"/home/ann"`, `"/etc/cron.d"`, `old_home "/etc/cron.d"`},
		{`@daily`, `@never`, "crontab"},
		{`home/web`, `home/../../x`, `docroot "home/../../x"`},
		{`"yes"`, `"8\nx"`, "invalid PHP version"},
		{`"php": "yes"`, `"index": ["a b"]`, `invalid index page "a b"`},
		{`"php": "yes"}`, `"php": "yes"}, {"domain": "www.bücher.example"}`, "is listed twice"},
		{`{"name": "ann_wp"}`, "{\"name\": \"a`b\"}", "invalid database name"},
		{`{"ann_wp":`, `{"mysql":`, `a grant on "mysql"`},
		{`select,insert`, `FILE`, `"FILE" is not a privilege`},
		{`"zones": [{"name": "bücher.example"`, `"zones": [{"name": "example.net"`, "zone example.net is not a domain of the account"},
		{`10 mx`, `10 mx\n$INCLUDE /etc/passwd`, "not valid data for the MX record"},
		{`"mail_domains": [{"name": "bücher.example"`, `"mail_domains": [{"name": "bücher.example", "filtered": true, "filter_from": ["::/0"]`, "::/0 is too wide"},
		{`"mail_domains": [{"name": "bücher.example"`, `"mail_domains": [{"name": "example.net"`, "mail domain example.net is not"},
		{`Ann@bücher.example`, `ann@example.net`, "address ann@example.net is not in"},
		{`$1$salt$`, `$1$sa:lt$`, "hash is truncated or damaged"},
		{`Bob@`, `|bob@`, "a command or a file"},
	} {
		_, err := Read(describe(t, strings.Replace(described, tt.old, tt.new, 1)))
		if fault.CodeOf(err) != fault.Usage || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.new, err, tt.want)
		}
	}
}

func TestReadRefusesLayouts(t *testing.T) {
	for name, want := range map[string]string{
		"files": "is not a directory", "files/home": "is not a directory", "files/php-fpm": "unexpected entry",
		"databases/ann_wp.sql": "is not a regular file", "databases/other.sql": "unexpected entry",
		"mail/bob@example.net": "unexpected entry", "mail/ann@xn--bcher-kva.example/cur/1": "a mailbox may only contain",
	} {
		dir := describe(t, described)
		link := filepath.Join(dir, name)
		must(t, cmp.Or(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(".", link)))
		if _, err := Read(dir); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %v, want %s", name, err, want)
		}
	}
}

// FuzzRead also holds that a checked description stays as it is when it is checked again.
func FuzzRead(f *testing.F) {
	f.Add([]byte(described))
	f.Fuzz(func(t *testing.T, data []byte) {
		a, err := decode(data)
		if err != nil || a.Check() != nil {
			return
		}
		a.Skipped = nil
		first, _ := json.Marshal(a)
		err = a.Check()
		if second, _ := json.Marshal(a); err != nil || string(first) != string(second) {
			t.Errorf("%v\n%s\n%s", err, first, second)
		}
	})
}

func TestExampleOfManual(t *testing.T) {
	page, err := os.ReadFile("../../man/iwx-archive.5")
	must(t, err)
	_, example, _ := strings.Cut(string(page), ".Sh EXAMPLE\n.Bd -literal\n")
	example, _, _ = strings.Cut(example, ".Ed\n")
	a, err := Read(describe(t, strings.ReplaceAll(example, `\e`, `\`)))
	must(t, err)
	if len(a.Sites) != 2 || len(a.Addresses) != 2 {
		t.Errorf("got %+v", a)
	}
}
