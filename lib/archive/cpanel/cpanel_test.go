package cpanel

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"flag"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/diff"
	"github.com/rogpeppe/go-internal/txtar"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/testscripts/fixtures/cpmove"
)

var update = flag.Bool("update", false, "rewrite testdata/translated")

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unpack(t testing.TB, o cpmove.Options, skim bool) string {
	file, dir := t.TempDir()+"/cpmove.tar.gz", t.TempDir()
	must(t, cpmove.WriteFile(file, o))
	_, err := archive.Unpack(t.Context(), file, dir, archive.Options{Skim: skim})
	must(t, err)
	if !Is(dir) {
		t.Fatal("not recognized")
	}
	return dir
}

// described returns the account as JSON, without what is random.
func described(t testing.TB, dir string) string {
	a, err := Translate(t.Context(), dir)
	must(t, err)
	data, _ := json.MarshalIndent(a, "", "  ")
	return regexp.MustCompile(`(-----BEGIN [A-Z ]+|v=DKIM1).*`).ReplaceAllString(string(data), "$1…") + "\n"
}

func TestTranslate(t *testing.T) {
	dir := unpack(t, cpmove.Options{}, false)
	account := described(t, dir)
	got := account
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		target, _ := os.Readlink(filepath.Join(dir, name))
		got += strings.TrimSuffix("== "+name+" -> "+target, " -> ") + "\n"
		if regexp.MustCompile(`/(\.htaccess|\.user\.ini|subscriptions)$|SZ$`).MatchString(name) {
			data, _ := os.ReadFile(filepath.Join(dir, name))
			got += string(data)
		}
		return nil
	}))
	if *update {
		must(t, cmp.Or(os.MkdirAll("testdata", 0o755), os.WriteFile("testdata/translated", []byte(got), 0o644)))
	}
	want, err := os.ReadFile("testdata/translated")
	must(t, err)
	if d := diff.Diff("want", want, "got", []byte(got)); d != nil {
		t.Errorf("%s", d)
	}
	for name, dir := range map[string]string{"old layout": unpack(t, cpmove.Options{Old: true}, false), "skimmed": unpack(t, cpmove.Options{}, true)} {
		if d := diff.Diff("want", []byte(account), name, []byte(described(t, dir))); d != nil {
			t.Errorf("%s", d)
		}
	}
}

func TestSuspended(t *testing.T) {
	a, err := Translate(t.Context(), unpack(t, cpmove.Options{Suspended: true, Simple: true}, false))
	must(t, err)
	b, err := Translate(t.Context(), unpack(t, cpmove.Options{Later: true, Simple: true}, false))
	must(t, err)
	if !a.Sites[0].Suspended || !a.Addresses[0].Suspended {
		t.Error("not suspended")
	}
	if a.ID != b.ID || a.Password != b.Password || a.Addresses[0].Hash != b.Addresses[0].Hash {
		t.Errorf("the ID or a password differs:\n%+v\n%+v", a, b)
	}
}

const minimal = `-- cp/ann --
DNS=a.example
STARTDATE=1
IP=192.0.2.1
-- homedir/public_html/index.html --
`

// plant returns an unpacked archive with the files of a txtar. "NAME -> TARGET" is a link.
func plant(t testing.TB, text string) string {
	dir := t.TempDir()
	root, err := os.OpenRoot(dir)
	must(t, err)
	defer root.Close()
	for _, f := range txtar.Parse([]byte(minimal + text)).Files {
		name, target, isLink := strings.Cut(f.Name, " -> ")
		if root.MkdirAll(path.Dir(name), 0o755); isLink {
			root.Symlink(target, name)
		} else {
			root.WriteFile(name, f.Data, 0o644)
		}
	}
	return dir
}

// selfSigned returns a key and a certificate such as cPanel creates for a domain without a real one.
func selfSigned() string {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	own := &x509.Certificate{Subject: pkix.Name{CommonName: "a.example"}, DNSNames: []string{"a.example", "www.a.example"}, NotAfter: time.Now().AddDate(1, 0, 0)}
	certificate, _ := x509.CreateCertificate(rand.Reader, own, own, key.Public(), key)
	private, _ := x509.MarshalECPrivateKey(key)
	return string(append(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})...))
}

// variants are additions to the minimal account, each with a text that the description or the error must contain.
func variants() [][2]string {
	zone := func(records string) string { return "-- dnszones/a.example.db --\n$TTL 60\n" + records + "\n" }
	const hash = "*0123456789012345678901234567890123456789"
	return [][2]string{
		{"-- userdata/a.example --\ndocumentroot: /home/ann", `"docroot":"sites/a.example"`},
		{"-- userdata/a.example --\ndocumentroot: /home/ann/web\n-- homedir/web -> gone --", "answers with status 503"},
		{"-- userdata/a.example --\ndocumentroot: /etc\n-- mysql/a.sql --\n-- mysql/a.sql.gz --", "too long\n\"mysql/a.sql.gz\""},
		{"-- homedir/.cl.selector/defaults.cfg --\n[versions]\nphp = 7.4", `"php":"7.4"`},
		{"-- homedir/.cl.selector/defaults.cfg --\n[versions]\nphp=7.4\n-- userdata/a.example --\nphpversion: ea-php81", "edit a.example --php 7.4"},
		{"-- cron/ann --\n@daily /opt/cpanel/ea-php82/root/bin/php a", `"@daily /usr/bin/php a`},
		{"-- homedir/public_html/shop.php --\nnew mysqli('localhost:3306');", "host localhost:3306 does not work"},
		{"-- homedir/.htaccess --\n<IfModule lsapi_module>\nphp_value memory_limit 1G\n</IfModule>", "now in .user.ini"},
		{"-- homedir/.htaccess --\n<Files a.php>\nphp_value memory_limit 1G\n</Files>", "such as memory_limit, are disabled"},
		{"-- cp/ann --\nDNS=a.example\nMXCHECK-a.example=0\n" + zone("@ IN MX 1 mx.example.net."), `"mail_domains":[{"name":"a.example"}]`},
		{"-- cp/bob --", "found 2"},
		{"-- userdata/main --\nmain_domain: [", `"userdata/main": yaml`},
		{"-- userdata/main --\nparked_domains: [../x]", `that name is not served`},
		{"-- userdata/main --\nmain_domain: a_b.example", `userdata/main: "a_b.example" is not a domain`},
		{"-- userdata/main --\nsub_domains: [b_c.a.example]\naddon_domains: {b.example: b_c.a.example}\n-- userdata/b_c.a.example --\ndocumentroot: /home/ann/b", `"docroot":"home/b"`},
		{"-- userdata/main --\nsub_domains: [my_blog.a.example]\n" + zone("@ IN A 192.0.2.1\nmy_blog IN A 192.0.2.1\nwww.my_blog IN A 203.0.113.9"), "a record is left out: www.my_blog.a.example"},
		{"-- userdata/main --\nsub_domains: ['*.a.example']\naddon_domains: {b.example: b.a.example}\n-- userdata/_wildcard_.a.example --\ndocumentroot: /home/ann/public_html", `"aliases":["www.b.example"]`},
		{"-- userdata/a.example --\ndocumentroot: /home/ann/../bob", "outside the account's home"},
		{"-- userdata/a.example --\ndocumentroot: /home2/ann/new/web", `"docroot":"home/new/web"`},
		{"-- userdata/main --\nsub_domains: ['*.a.example']\n-- userdata/_wildcard_.a.example --\ndocumentroot: /home/ann/public_html", `"aliases":["*.a.example","www.a.example"]`},
		{"-- homedir_paths --\n/home/root", `the old home \"/home/root\" will not exist`},
		{"-- files/php-fpm/x --\n-- mail/ann@a.example/cur/1 --", `\"files\" is not part of a cPanel archive`},
		{"-- apache_tls/a.example --\n" + selfSigned(), `"php":"yes","php_settings":["short_open_tag=on"],"auto_tls":true}`},
		{"-- homedir/app/.env --\nDB_HOST=127.0.0.1", "change it to localhost"},
		{"-- homedir/wp-config.php --\ndefine('DB_HOST', 'localhost:/var/lib/mysql/mysql.sock');", "host /var/lib/mysql/mysql.sock does not work"},
		{"-- homedir/configuration.php --\n\tpublic $host = '192.0.2.1:3306';", "host 192.0.2.1 does not work"},
		{"-- homedir/public_html/.user.ini --\nshort_open_tag = Off", `"php":"yes"}`},
		{"-- homedir/public_html/about.shtml --", ".shtml pages need"},
		{"-- homedir/public_html/.htaccess --\nSSLRequireSSL", "SSLRequireSSL is not supported"},
		{"-- cron/ann --\n@daily /opt/alt/php74/usr/bin/php a", "called PHP 7.4 now"},
		{"-- apache_tls/a.example --\nnonsense", "the certificate cannot be used"},
		{zone("@ IN A 1.2"), "dnszones/a.example.db:2"},
		{zone("@ IN A 203.0.113.9\nwww IN CNAME @"), `{"name":"www","type":"CNAME","ttl":60,"data":["a.example."]},{"name":"@","type":"AAAA","ttl":0,"data":null}`},
		{zone("@ IN A 203.0.113.9\nftp IN A 192.0.2.1"), "the A record of ftp.a.example with the old server's address is left out"},
		{"-- cp/ann --\nDNS=a.example\nIP=10.0.0.1\n" + zone("@ IN A 203.0.113.9\n@ IN AAAA 2001:db8::1\nx IN A 203.0.113.9"), `"sets":[{"name":"x","type":"CNAME","ttl":60,"data":["a.example."]}]`},
		{zone("@ IN A 192.0.2.1\n@ IN MX 0 @\n@ IN MX 9 backup.example.net."), `["9 backup.example.net.","0 mail.a.example."]`},
		{zone("@ IN MX 1 mx.example.net."), `"send_only":true`},
		{zone(`@ IN TXT "v=spf1 ip4:192.0.2.1 ip4:192.0.2.10 -all"`), `v=spf1 ip4:192.0.2.10 -all`},
		{"-- dnszones/b.example.db --", "is not the zone of one of the account's domains"},
		{"-- homedir/etc/a.example/shadow --\n../../public_html:x\na+b:x\nann:!", "ann@a.example has no usable password"},
		{"-- homedir/etc/a.example/passwd --\nann:x\n-- homedir/mail -> public_html --\n-- homedir/public_html/a.example/ann/cur/1 --", "the mailbox ann@a.example starts empty"},
		{"-- homedir/etc/a.example/passwd --\nann:x\n-- homedir/mail/a.example/ann/cur/1 -> ../../../../public_html --", "is a symbolic link, which a mailbox cannot contain"},
		{"-- homedir/etc/a.example/passwd --\nann:x\n-- homedir/mail/a.example/ann/cur/1 --\n\x1f\x8bx", "cannot be decompressed"},
		{"-- homedir/etc/b.example/shadow --\nann:x", "a domain that the account does not have"},
		{"-- va/a.example --\nx@b.example: y@c.example", "in another domain"},
		{"-- va/a.example --\n*: :blackhole:", `no longer goes to \":blackhole:\"`},
		{"-- vad/a.example --\na.example: b.example", "no longer forwarded to the domain"},
		{"-- mysql/a.b.sql --\n-- homedir/a.b.sql --", `its dump is \"_a.b.sql\" in the home`},
		{"-- mysql/ann_a.sql --\n-- mysql/annxa.sql --\n-- mysql.sql --\nCREATE USER `u`@`%` IDENTIFIED WITH 'mysql_native_password' AS '" + hash + "';\nGRANT FILE, SELECT ON `ann\\\\_%`.* TO `u`@`%`;", `"grants":{"ann_a":"SELECT"}`},
		{"-- mysql.sql --\nGRANT ALL PRIVILEGES ON *.* TO 'u'@'localhost' IDENTIFIED BY PASSWORD '" + hash + "';", "loses its grant on *.*"},
		{"-- cron/ann --\r\n@daily /opt/alt/php74/usr/bin/php a; /usr/local/bin/php b; /home/ann/ea-php81 c\r\n", `@daily /usr/bin/php a; /usr/bin/php b; /home/ann/ea-php81 c\n`},
		{"-- homedir/public_html/.htaccess -> rules --\n-- homedir/public_html/rules --\nSetHandler \\\n \"proxy:unix:/run/ea-php73.sock\"", `"php":"7.3"`},
	}
}

func TestVariants(t *testing.T) {
	for _, v := range variants() {
		a, err := Translate(t.Context(), plant(t, v[0]))
		got, _ := json.Marshal(a)
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.Contains(string(got), v[1]) || err != nil && fault.CodeOf(err) != fault.Usage {
			t.Errorf("%s\ngot  %s\nwant %s", v[0], got, v[1])
		}
	}
}

func TestNamesWithoutCertificateBecomeASite(t *testing.T) {
	dir := unpack(t, cpmove.Options{}, true)
	index, err := os.ReadFile(dir + "/userdata/main")
	must(t, err)
	must(t, os.WriteFile(dir+"/userdata/main", []byte(strings.Replace(string(index), "also-", "other-", 1)), 0o600))
	a, err := Translate(t.Context(), dir)
	must(t, err)
	want := archive.Site{Domain: "other-ann.example", Aliases: []string{"www.other-ann.example"}, Settings: site.Settings{Docroot: "home/public_html/shop", Htaccess: "own", NotFound: true, PHP: "7.4", PHPSettings: []string{"short_open_tag=on"}}}
	if got := a.Sites[len(a.Sites)-1]; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

func FuzzTranslate(f *testing.F) {
	for _, v := range variants() {
		f.Add(v[0])
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "-- --") { // txtar.Parse panics on a marker without a name
			return
		}
		dir := plant(t, text)
		if _, err := Translate(t.Context(), dir); err == nil && Is(dir) {
			t.Error("still a cPanel archive")
		}
	})
}
