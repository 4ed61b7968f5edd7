package harness

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/testenv"
)

// ApacheConfig is the configuration of an apache2 below a root directory, with Debian's paths.
const ApacheConfig = `
ServerName localhost
ServerRoot ROOT/etc/apache2
PidFile ROOT/run/apache2/apache2.pid
DefaultRuntimeDir ROOT/run/apache2
ErrorLog ROOT/var/log/apache2/error.log
LogFormat "%h %s \"%r\"" short
CustomLog ROOT/var/log/apache2/access.log short
LogLevel notice
User www-data
Group www-data
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule alias_module /usr/lib/apache2/modules/mod_alias.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
Listen ADDR:80
Listen ADDR:443
Mutex posixsem
<Directory />
	Require all denied
</Directory>
IncludeOptional sites-enabled/*.conf
`

// NginxConfig is the configuration of an nginx below a root directory, with Debian's paths.
const NginxConfig = `
daemon off;
pid ROOT/run/nginx.pid;
error_log ROOT/var/log/nginx/error.log;
user www-data;
events { worker_connections 64; }
http {
	log_format short '$remote_addr $status "$request"';
	access_log ROOT/var/log/nginx/access.log short;
	client_body_temp_path ROOT/var/lib/nginx/body; proxy_temp_path ROOT/var/lib/nginx/proxy; fastcgi_temp_path ROOT/var/lib/nginx/fastcgi;
	uwsgi_temp_path ROOT/var/lib/nginx/uwsgi; scgi_temp_path ROOT/var/lib/nginx/scgi;
	server { listen ADDR:80; return 204; }
	include ROOT/etc/nginx/conf.d/*.conf;
}
`

// apache runs an apache2 below a root directory, and waits until it answers. It
// ends with the script.
func apache(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: apache ROOT ADDR")
	}
	root := layOut(ts, args, "etc/apache2/apache2.conf", ApacheConfig, "etc/apache2/sites-enabled", "run/apache2", "var/log/apache2")
	service(ts, root, args[1]+":80", exec.Command("apache2", "-f", filepath.Join(root, "etc/apache2/apache2.conf"), "-DFOREGROUND"))
	awaitWorkers(ts, root, "run/apache2/apache2.pid", "var/log/apache2/error.log")
}

// awaitWorkers waits until a web server can be reloaded, and shows its error log if the script fails. An open port is
// not enough, and neither is the pid file: Apache writes it before it handles signals, so a reload would kill it.
func awaitWorkers(ts *testscript.TestScript, root, pidFile, errorLog string) {
	showLog(ts, filepath.Join(root, errorLog))
	until(ts, "the web server starts a worker", func() bool {
		pid, _ := host.ReadPID(filepath.Join(root, pidFile))
		workers, _ := process.Children(pid)
		return pid != 0 && len(workers) > 0
	})
}

// modules loads more modules into the apache2 below a root directory.
func modules(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: modules ROOT NAME...")
	}
	config := filepath.Join(ts.MkAbs(args[0]), "etc/apache2/apache2.conf")
	text := "LoadModule mime_module /usr/lib/apache2/modules/mod_mime.so\nTypesConfig /dev/null\n"
	for _, name := range args[1:] {
		text += fmt.Sprintf("LoadModule %[1]s_module /usr/lib/apache2/modules/mod_%[1]s.so\n", name)
	}
	ts.Check(os.WriteFile(config, []byte(text+ts.ReadFile(config)), 0o644))
	until(ts, "apache2 reloads", func() bool { return exec.Command("apache2", "-f", config, "-k", "graceful").Run() == nil })
}

// nginx runs an nginx below a root directory, and waits until it answers. It ends
// with the script.
func nginx(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: nginx ROOT ADDR")
	}
	root := layOut(ts, args, "etc/nginx/nginx.conf", NginxConfig, "etc/nginx/conf.d", "run", "var/log/nginx", "var/lib/nginx")
	service(ts, root, args[1]+":80", exec.Command("nginx", "-c", filepath.Join(root, "etc/nginx/nginx.conf")))
	awaitWorkers(ts, root, "run/nginx.pid", "var/log/nginx/error.log")
}

// fpm runs a PHP-FPM below a root directory, with a pool as on its distribution, and waits until it has
// loaded the pool. It ends with the script. It is the installed version under the name of any. If VERSION is
// that, and the distribution has a version of its own, it is this one.
func fpm(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: fpm ROOT VERSION")
	}
	version, installed := args[1], "/usr/sbin/php-fpm"+testenv.PHP()
	paths, user := host.FamilyOf(ts.MkAbs(args[0])).PHP, host.FamilyOf(ts.MkAbs(args[0])).Web[0].User
	p := paths[len(paths)-1].Of(version)
	if version == testenv.PHP() {
		p = paths[0].Of(version)
	}
	config := fmt.Sprintf("[global]\npid = ROOT%s\nerror_log = ROOT/var/log/%s.log\ninclude=ROOT%s/*.conf\n", p.PID, p.Service, p.Pools)
	root := layOut(ts, args, p.Config, config, p.Pools, filepath.Dir(p.PID), "run/php", "var/log", filepath.Dir(p.Program))
	ts.Check(os.Symlink("/etc/php/"+testenv.PHP()+"/fpm/conf.d", filepath.Join(root, p.Extensions)))
	pool := "[www]\nuser = " + user + "\ngroup = " + user + "\nlisten = " + filepath.Join(root, filepath.Dir(p.PID), "www.sock") + "\nlisten.mode = 666\npm = ondemand\npm.max_children = 1\n"
	ts.Check(os.WriteFile(filepath.Join(root, p.Pools, "www.conf"), []byte(pool), 0o644))
	program := filepath.Join(root, p.Program)
	if user == elUser {
		withUser(ts, program, installed)
	} else {
		ts.Check(os.Symlink(installed, program))
	}
	command := exec.Command(program, "--nodaemonize", "--fpm-config", filepath.Join(root, p.Config))
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	ts.Check(command.Start())
	ts.Defer(func() {
		command.Process.Signal(syscall.SIGTERM)
		command.Wait()
	})
	until(ts, "PHP-FPM has loaded its pools", func() bool {
		_, err := os.Stat(filepath.Join(root, p.PID))
		return err == nil
	})
}

// layOut makes the directories and the configuration of a web server for ROOT and
// ADDR, and returns the root.
func layOut(ts *testscript.TestScript, args []string, config, text string, dirs ...string) (root string) {
	root = ts.MkAbs(args[0])
	for _, dir := range append(dirs, filepath.Dir(config)) {
		ts.Check(os.MkdirAll(filepath.Join(root, dir), 0o755))
	}
	ts.Check(os.WriteFile(filepath.Join(root, config), []byte(strings.NewReplacer("ROOT", root, "ADDR", args[1]).Replace(text)), 0o644))
	ts.Check(openUp(root)) // its workers are not root
	return root
}

// ask is a program: ask ADDR URL [WANT] prints the status with which the web
// server at ADDR answers, where it redirects to, and the body. With WANT it
// fails unless that is in the line.
func ask() { os.Exit(asked(os.Args[1:], os.Stdout, os.Stderr)) }

func asked(args []string, stdout, stderr io.Writer) int {
	if len(args) < 2 || len(args) > 3 {
		fmt.Fprintln(stderr, "usage: ask ADDR URL [WANT]")
		return 2
	}
	dialer := &net.Dialer{Timeout: testenv.Wait()}
	client := http.Client{
		Timeout:       testenv.Wait(),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the test's own certificate
			DialContext: func(ctx context.Context, network, where string) (net.Conn, error) {
				_, port, _ := net.SplitHostPort(where)
				return dialer.DialContext(ctx, network, net.JoinHostPort(args[0], port))
			},
		},
	}
	answer, err := client.Get(args[1])
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	line := fmt.Sprintf("%d %s%s", answer.StatusCode, answer.Header.Get("Location"), strings.TrimSpace(string(body)))
	fmt.Fprintln(stdout, line)
	if len(args) == 3 && !strings.Contains(line, args[2]) {
		return 1
	}
	return 0
}
