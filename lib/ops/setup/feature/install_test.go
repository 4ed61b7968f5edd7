package feature

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// stub stands in for every program that Installer runs. It keeps packages, units and modules as files, and logs the
// calls that change something. A call fails if it matches a line of the file "fails".
const stub = `#!/bin/sh
cd "${0%/bin/*}"
call="${0##*/} $*"
if echo "$call" | grep -qf fails; then echo "Error: it failed" >&2; exit 1; fi
for last; do :; done
case $call in
'dpkg-query '* | 'rpm '*) ls packages | sed 's/$/ installed/' ;;
'apt-get -q update') ;;
'apt-get '* | 'dnf '*) names=${call##* install }; echo "install $names" >>calls; cd packages; touch $names ;;
*'show --value --property=ActiveState'*) [ -e units/$last.active ] && echo active || echo inactive ;;
*'show --value --property=UnitFileState'*) [ -e units/$last.enabled ] && echo enabled || echo disabled ;;
'systemctl '*' enable '*) touch units/$last.enabled ;;
'systemctl '*'start '*) echo "restart $last" >>calls; touch units/$last.active ;;
'a2enmod '*) echo "$call" >>calls; cd modules; touch "$@" ;;
'apache2ctl -M' | 'httpd -M') ls modules | sed 's/$/_module (shared)/' ;;
'my_print_defaults '*) cat etc/mysql/*/*.cnf etc/my.cnf.d/*.cnf 2>/dev/null | grep '^[a-z]' | tr -d ' ' | sed 's/^/--/' ;;
'mariadb '*) echo 3306 ;;
esac
`

// server is an imagined server, and the UI of its installer.
type server struct {
	context.Context
	local.UI
	t        *testing.T
	root     string
	warnings string
}

func (s *server) Notef(string, ...any)             {}
func (s *server) Warnf(format string, args ...any) { s.warnings += fmt.Sprintf(format, args...) }
func (s *server) AnnounceIfSlow(string) func()     { return func() {} }

func newServer(t *testing.T, system string, files map[string]string) *server {
	s := &server{Context: t.Context(), t: t, root: t.TempDir()}
	for _, name := range []string{"fails", "packages/base", "units/none", "modules/core", "etc/my.cnf.d/none", "etc/apache2/conf-enabled/none", "etc/mysql/mariadb.conf.d/none"} {
		s.write(name, "")
	}
	for _, name := range strings.Fields("dpkg-query rpm apt-get dnf systemctl a2enmod apache2ctl httpd my_print_defaults mariadb postconf doveconf restic") {
		s.write("bin/"+name, stub)
	}
	s.write("etc/os-release", "ID="+system+"\n")
	s.write("etc/machine-id", t.Name())
	const listening = "   0: 00000000:%04X 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1\n"
	s.write("proc/self/net/tcp", fmt.Sprintf("header\n"+listening+listening, 80, 3306))
	for name, text := range files {
		s.write(name, text)
	}
	t.Setenv("PATH", s.root+"/bin:"+os.Getenv("PATH"))
	return s
}

func (s *server) write(name, text string) {
	path := filepath.Join(s.root, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(s.root, name))
	return string(text)
}

func (s *server) installer() *Installer {
	i := NewInstaller(s, s, host.At(s.root))
	i.idle = false
	return i
}

// install runs the installer, and compares the changes that it has made.
func (s *server) install(want string, programs ...string) {
	s.t.Helper()
	s.write("calls", "")
	if err := s.installer().Run(programs); err != nil {
		s.t.Fatal(err)
	}
	if got := s.read("calls"); got != want {
		s.t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestInstallOnDebian(t *testing.T) {
	s := newServer(t, "debian", map[string]string{
		"etc/mysql/mariadb.conf.d/50-server.cnf":  "bind-address = 127.0.0.1\n",
		"etc/apache2/mods-enabled/mpm_event.conf": "ThreadsPerChild 25\nMaxRequestWorkers 150\n",
		"units/apache2.enabled":                   "", // by its package
	})
	plan, err := s.installer().Plan([]string{"mariadb", "apache"})
	if err != nil || len(plan) != 6 || plan[0] != "install 3 packages: apache2 mariadb-server mariadb-backup" || s.read("calls") != "" {
		t.Errorf("%q, %v, after %q", plan, err, s.read("calls"))
	}
	s.install("install apache2 mariadb-server mariadb-backup\na2enmod expires headers http2 proxy proxy_fcgi proxy_http remoteip rewrite ssl\nrestart apache2\nrestart mariadb\n", "mariadb", "apache")
	if text := s.read("etc/mysql/mariadb.conf.d/60-iwx.cnf"); !strings.Contains(text, "[mysqld]\nbind_address = *\n") || !strings.Contains(text, "\nserver_id = ") {
		t.Errorf("the settings are\n%s", text)
	}
	if s.read("etc/apache2/conf-enabled/iwx-workers.conf") != workers {
		t.Error("Apache's limit was not raised")
	}
	s.install("", "mariadb", "apache")

	// The file of an earlier version is replaced, unless the administrator has edited it.
	former := strings.Replace(workers, slotsLine, "", 1)
	s.write("etc/apache2/conf-enabled/iwx-workers.conf", former+"# edited\n")
	s.install("", "apache")
	s.write("etc/apache2/conf-enabled/iwx-workers.conf", former)
	advice := func() int {
		list, _ := WorkersConditions(t.Context(), &local.Server{Paths: host.At(s.root)})
		return len(list)
	}
	before := advice()
	s.install("restart apache2\n", "apache")
	if after := advice(); before != 1 || after != 0 {
		t.Errorf("the status has %d notes before the restart, and %d after it", before, after)
	}
	if s.read("etc/apache2/conf-enabled/iwx-workers.conf") != workers {
		t.Error("Apache has no room for old processes")
	}
}

func TestOwnSettingsStay(t *testing.T) {
	const edited = "[mysqld]\nsync_binlog = 0\n[client]\n"
	s := newServer(t, "debian", map[string]string{
		"etc/mysql/mariadb.conf.d/50-server.cnf":  "bind-address = 192.0.2.10\nmax-connections = 77\nskip-log-bin\nbinlog_expire_logs_seconds = 60\n",
		"etc/mysql/mariadb.conf.d/60-iwx.cnf":     edited,
		"etc/mysql/mariadb.conf.d/90-iwx.cnf":     "server_id = 1\nslave-connections-needed-for-purge = 1\n",
		"etc/apache2/mods-enabled/mpm_event.conf": "# MaxRequestWorkers 150\nMaxRequestWorkers 50\n",
	})
	if err := s.installer().Run([]string{"mariadb", "apache"}); err != nil {
		t.Fatal(err)
	}
	added, kept := strings.CutPrefix(s.read("etc/mysql/mariadb.conf.d/60-iwx.cnf"), edited+"\n[mysqld]\n")
	for _, own := range []string{"bind_address", "max_connections", "log_bin ", "expire_logs_days", "sync_binlog", "server_id", "purge"} {
		if !kept || strings.Contains(added, own) {
			t.Errorf("%s is overridden in\n%s", own, added)
		}
	}
	if !strings.Contains(added, "log_bin_trust_function_creators") || s.read("etc/apache2/conf-enabled/iwx-workers.conf") != "" {
		t.Errorf("added\n%s%s", added, s.read("etc/apache2/conf-enabled/iwx-workers.conf"))
	}
}

// TestRestartIsNotForgotten: the settings are written, but the run ends before the running service has them.
func TestRestartIsNotForgotten(t *testing.T) {
	s := newServer(t, "debian", map[string]string{"packages/mariadb-server": "", "units/mariadb.active": "", "units/mariadb.enabled": "", "fails": "restart\n"})
	if err := s.installer().Run([]string{"mariadb"}); err == nil {
		t.Fatal("no error")
	}
	s.write("fails", "")
	s.install("restart mariadb\n", "mariadb")
	s.install("", "mariadb")
}

func TestInstallOnEnterpriseLinux(t *testing.T) {
	files := map[string]string{"fails": "dnf.*rspamd\ndnf.*restic\n"}
	for _, module := range strings.Fields("expires headers http2 proxy proxy_fcgi proxy_http remoteip rewrite ssl") {
		files["modules/"+module] = ""
	}
	s := newServer(t, "rhel", files)
	s.install("install cronie httpd mod_ssl mariadb-server mariadb-backup postfix dovecot dovecot-pigeonhole\ninstall postsrsd\nrestart crond\nrestart httpd\nrestart mariadb\nrestart postfix\n",
		"apache", "cron", "mariadb", "postfix", "dovecot", "rspamd", "postsrsd")
	if !strings.Contains(s.warnings, "continuing without rspamd") || !strings.Contains(s.read("etc/my.cnf.d/iwx.cnf"), "log_bin") {
		t.Errorf("warnings %q, settings %q", s.warnings, s.read("etc/my.cnf.d/iwx.cnf"))
	}
	if err := s.installer().Run([]string{"restic"}); !strings.Contains(fault.HintOf(err), "restic is in EPEL") {
		t.Errorf("%v; hint: %s", err, fault.HintOf(err))
	}
}

func TestOwnLoopbackAddressStays(t *testing.T) {
	s := newServer(t, "rhel", map[string]string{"etc/my.cnf.d/bind.cnf": "bind-address = 127.0.0.1\n", "var/lib/mysql/mysql/user.frm": "", "fails": "mysql.user\n"})
	s.install("install mariadb-server mariadb-backup\nrestart mariadb\n", "mariadb")
	if text := s.read("etc/my.cnf.d/iwx.cnf"); strings.Contains(text, "bind_address") || strings.Contains(text, "skip_name_resolve") {
		t.Errorf("the settings are\n%s", text)
	}
}

func TestExistingAccountsInNewDataDirectory(t *testing.T) {
	s := newServer(t, "rhel", map[string]string{"var/lib/mariadb/mysql/user.frm": "", "fails": "mysql.user\n"})
	s.install("install mariadb-server mariadb-backup\nrestart mariadb\n", "mariadb")
	if text := s.read("etc/my.cnf.d/iwx.cnf"); strings.Contains(text, "skip_name_resolve") {
		t.Errorf("the settings are\n%s", text)
	}
}

func TestServerIDsDiffer(t *testing.T) {
	one, other := mariaDBSettings([]byte("1"), 8<<30), mariaDBSettings([]byte("2"), 64<<30)
	if one[2] != "max_connections = 800" || other[2] != "max_connections = 2000" || one[3] == other[3] {
		t.Errorf("%q\n%q", one, other)
	}
}

func TestBufferPool(t *testing.T) {
	for memory, want := range map[uint64]string{400 << 20: "128M", 1500 << 20: "256M", 16 << 30: "4096M"} {
		if got := mariaDBSettings(nil, memory); !slices.Contains(got, "innodb_buffer_pool_size = "+want) {
			t.Errorf("%d bytes: got %q", memory, got)
		}
	}
	for _, own := range []string{"--innodb-buffer-pool-size=1G", "--innodb_buffer_pool_size_max=128M"} {
		if got := unsetOptions([]string{"innodb_buffer_pool_size = 256M"}, own, false); len(got) > 0 {
			t.Errorf("%s is overridden", own)
		}
	}
}
