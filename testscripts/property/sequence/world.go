package sequence

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
	"iwx/lib/tool/accounttool"
)

// A fact is one field of one part of an account, as iwx-account dump has it. Each part also has the field "", and
// its content is in the field "data".
type fact struct{ user, kind, name, field string }

// A world is everything that is known about all accounts. Empty values are left out.
type world map[fact]string

func (w world) set(f fact, value string) {
	if !slices.Contains([]string{"", "false", "0", "[]", "map[]"}, value) {
		w[f] = value
	}
}

// add adds a table of a description.
func (w world) add(at fact, table map[string]any) {
	w[at] = "exists"
	for key, value := range table {
		list, _ := value.([]any)
		for _, item := range list {
			if part, is := item.(map[string]any); is && key == "sets" {
				w[fact{at.user, at.kind, at.name, fmt.Sprint(part["name"], " ", part["type"])}], value = fmt.Sprint(part["data"], part["ttl"]), ""
			} else if is && key != "programs" { // Their names are not unique, so they count as one value of their site.
				w.add(fact{at.user, key, cmp.Or(part["domain"], part["name"]).(string), ""}, part)
				value = ""
			}
		}
		w.set(fact{at.user, at.kind, at.name, key}, fmt.Sprint(value))
	}
}

// parts returns the parts of one kind, of one user or with "" of all.
func (w world) parts(user, kind string) []fact {
	return lists.Filter(slices.Collect(maps.Keys(w)), func(f fact) bool { return f.kind == kind && f.field == "" && (user == "" || f.user == user) })
}

func (w world) names(user, kind string) []string {
	return slices.Sorted(slices.Values(lists.Map(w.parts(user, kind), func(f fact) string { return f.name })))
}

func (w world) get(part fact, field string) string {
	part.field = field
	return w[part]
}

func (w world) isOffline(s fact) bool {
	return w.get(s, "suspended")+w.get(accountOf(s.user), "account_suspended") != ""
}

// list returns a field that is a list of words.
func (w world) list(part fact, field string) []string {
	return strings.Fields(strings.Trim(w.get(part, field), "[]"))
}

// siteNames returns the domain and the aliases of a site.
func (w world) siteNames(s fact) []string { return append(w.list(s, "aliases"), s.name) }

// usersWithSites returns the accounts that have a system user.
func (w world) usersWithSites() []string {
	return lists.Filter(w.names("", "account"), func(user string) bool { return w.parts(user, "sites") != nil })
}

// isLocked reports whether all sites of a user are offline.
func (w world) isLocked(user string) bool {
	return !slices.ContainsFunc(w.parts(user, "sites"), func(s fact) bool { return !w.isOffline(s) })
}

func accountOf(user string) fact { return fact{user, "account", user, ""} }

func home(user string) string { return os.Getenv("IWX_ROOT") + "/srv/iwx/home/" + user }

func (w world) root(s fact) string {
	return home(s.user) + "/" + cmp.Or(w.get(s, "docroot"), "public_html")
}

// sql runs statements as the server's administrator. It continues after an error, since a killed command may leave a
// database missing.
func sql(statements string) string {
	cmd := exec.Command("mariadb", "--no-defaults", "--skip-ssl", "--socket="+os.Getenv("IWX_ROOT")+"/run/mysqld/mysqld.sock", "-N", "--force")
	cmd.Stdin = strings.NewReader(statements)
	out, _ := cmd.Output()
	return string(out)
}

// accounts returns the output of a verb of iwx-account. It runs in this process, since every step needs it several times.
func accounts(args ...string) []map[string]any {
	var out, messages bytes.Buffer
	if cli.Main(accounttool.Tool(), append(args, "--json"), strings.NewReader(""), &out, &messages) != 0 {
		failf("iwx-account %s: %s", args[0], &messages)
	}
	var result struct{ Accounts []map[string]any }
	check(json.Unmarshal(out.Bytes(), &result))
	return result.Accounts
}

func observe() world {
	w := world{}
	for _, a := range accounts("dump", "--secrets") {
		w.add(accountOf(a["user"].(string)), a)
	}
	for _, a := range accounts("list") {
		for _, kind := range []string{"dns_providers", "dnssec_keys", "mail_domains"} {
			domains, _ := a[kind].([]any)
			for _, domain := range domains {
				w[fact{a["user"].(string), kind, domain.(string), ""}] = "exists"
			}
		}
	}
	for _, s := range w.parts("", "sites") {
		text, _ := os.ReadFile(w.root(s) + "/data.txt")
		w.set(fact{s.user, s.kind, s.name, "data"}, string(text)+readLedger(w.root(s)))
	}
	for _, a := range w.parts("", "addresses") {
		text, _ := os.ReadFile(os.Getenv("IWX_ROOT") + mailserver.Mailbox(a.name) + "/.dovecot.sieve")
		w.set(fact{a.user, a.kind, a.name, "data"}, string(text))
	}
	for line := range strings.Lines(sql(lists.Join(w.parts("", "databases"), "\n", func(d fact) string {
		return fmt.Sprintf(`SELECT '%s', '%s', v, (SELECT status FROM mysql.event WHERE db = '%[2]s'),
			(SELECT MIN(priv LIKE '%%"account_locked":true%%') FROM mysql.global_priv WHERE user = '%[2]s') FROM %[2]s.t;`, d.user, d.name)
	}))) {
		f := strings.Fields(line)
		w[fact{f[0], "databases", f[1], "data"}], w[fact{f[0], "databases", f[1], "state"}] = f[2], f[3]+", locked: "+f[4]
	}
	return w
}

// differences lists the selected facts that differ between two worlds.
func differences(a, b world, selected func(fact) bool) string {
	var lines []string
	for _, f := range slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b)) {
		if a[f] != b[f] && selected(f) {
			lines = append(lines, fmt.Sprintf("\n\t%v: %.150q became %.150q", f, a[f], b[f]))
		}
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), "")
}

// look brings r.now up to date.
func (r *run) look() {
	next := observe()
	r.checkOthers(next)
	r.now = next
	r.endGrants()
}

func (r *run) checkOthers(next world) {
	// Two fields follow from what others do. A grant ends when its domain changes hands, which checkSignatures covers,
	// and a zone is alone while no site of any account has its domain.
	isOfOthers := func(f fact) bool {
		return !slices.Contains(r.users, f.user) && f.field != "mail_grants" && f.field != "alone"
	}
	if text := differences(r.now, next, isOfOthers); text != "" {
		failf("another account has changed:%s", text)
	}
}

// checkBack fails unless everything is as it was before an operation and its inverse, except for some kinds or fields.
func (r *run) checkBack(before world, except ...string) {
	if text := differences(before, r.now, func(f fact) bool { return !slices.Contains(except, f.kind) && !slices.Contains(except, f.field) }); text != "" {
		failf("the inverse has left differences:%s", text)
	}
}

// checkLosses fails if a part or the rows of a database are gone, and the command has not named them.
func (r *run) checkLosses(before world, said string) {
	for f, value := range before {
		if r.now[f] == value || f.field != "" && (f.field != "data" || f.kind != "databases") {
			continue
		}
		phrase := map[string]string{"databases": "database.*", "zones": "(zone|records|rename).*", "dns_providers": "provider.*",
			"dnssec_keys":  "DNSSEC.*",
			"mail_domains": "mail.*", "addresses": "mail.*"}[f.kind]
		if !regexp.MustCompile(phrase + `\b` + mail.Domain(f.name) + `\b`).MatchString(said) {
			failf("%v was lost without being named", f)
		}
	}
}

// expect fails unless a field has a value.
func (r *run) expect(part fact, field, want string) {
	if got := r.now.get(part, field); got != want {
		failf("%v has %s %q instead of %q", part, field, got, want)
	}
}

// page writes to the site's own database with the login in its configuration, and to further ones with those in the
// home. It reads these files as text, so that PHP's cache cannot hide a change. If the site has WordPress, that has to
// reach the same database.
const page = `<?php
function login($file) {
	preg_match_all("/'DB_(\w+)', '(.*)'/", file_get_contents($file), $m);
	return array_combine($m[1], $m[2]);
}
if (file_exists(__DIR__ . '/wp-load.php')) {
	define('SHORTINIT', true);
	require __DIR__ . '/wp-load.php';
	$wpdb->get_var('SELECT DATABASE()') === login(__DIR__ . '/config.php')['NAME'] or exit('WordPress has another database');
}
$known = array_column(array_map('login', glob($_GET['home'] . '/database*.php')), null, 'NAME');
try {
	foreach ([login(__DIR__ . '/config.php'), ...array_map(fn($name) => $known[$name], $_GET['more'] ?? [])] as $l) {
		(new mysqli($l['HOST'], $l['USER'], $l['PASSWORD'], $l['NAME']))->query('UPDATE t SET visits = visits + 1');
		echo $l['NAME'], ' ';
	}
} catch (Throwable $e) {
	echo $e->getMessage();
}
`

// sharedDatabases returns the databases of a user that are not those of one site.
func (w world) sharedDatabases(user string) []string {
	own := lists.Map(w.parts(user, "sites"), func(s fact) string { return w.get(s, "database") })
	return lists.Filter(w.names(user, "databases"), func(name string) bool { return !slices.Contains(own, name) })
}

// visit checks that each site works, or is suspended together with its database.
func (r *run) visit() {
	for _, s := range r.now.parts("", "sites") {
		own, more := r.now.get(s, "database"), r.now.sharedDatabases(s.user)
		want, state := "200 "+strings.Join(append([]string{own}, more...), " ")+" ", "ENABLED, locked: 0"
		if r.now.isOffline(s) {
			want, state = "403 This site is suspended.", "DISABLED, locked: 1"
		}
		query := url.Values{"home": {home(s.user) + "/home"}, "more[]": more}.Encode()
		for end := time.Now().Add(testenv.Limit(15 * time.Second)); ; time.Sleep(50 * time.Millisecond) { // The web server may be reloading.
			got := request(r.managerAddress(), s.name, "/index.php?"+query)
			if strings.HasPrefix(got, want) {
				break
			} else if time.Now().After(end) {
				failf("%s answers %.300q instead of %q", s.name, got, want)
			}
		}
		r.expect(fact{s.user, "databases", own, ""}, "state", state)
		r.checkClosed(s)
	}
}

// request fetches a page of a site from the server at an address, and follows its redirect to HTTPS.
func request(address, host, path string) string {
	dial := func(ctx context.Context, network, hostAndPort string) (net.Conn, error) {
		_, port, _ := strings.Cut(hostAndPort, ":")
		return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(address, port))
	}
	selfSigned := &tls.Config{InsecureSkipVerify: true}
	transport := &http.Transport{DialContext: dial, TLSClientConfig: selfSigned, DisableKeepAlives: true}
	answer, err := (&http.Client{Transport: transport, Timeout: testenv.Wait()}).Get("http://" + host + path)
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	body, _ := io.ReadAll(answer.Body)
	return fmt.Sprintf("%d %s", answer.StatusCode, body)
}
