package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
)

// elUser is the user of httpd and its group. Debian does not have it.
const elUser = "apache"

// el gives roots what iwx recognises Enterprise Linux by, and the script a program httpd.
func el(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: el ROOT...")
	}
	const release, user, group = "ID=almalinux\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=9.6\n", elUser + ":x:48:48::/usr/share/httpd:/sbin/nologin\n", elUser + ":x:48:\n"
	for _, dir := range args {
		dir = filepath.Join(ts.MkAbs(dir), "etc")
		ts.Check(os.MkdirAll(dir, 0o755))
		for name, text := range map[string]string{"os-release": release, "passwd": user, "group": group} {
			ts.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
	}
	for name, text := range map[string]string{"passwd": user, "group": group} {
		own, err := os.ReadFile("/etc/" + name)
		ts.Check(err)
		ts.Check(atomicfile.Write(filepath.Join(ts.Getenv("TOOLS"), name), append(own, text...), 0o644))
	}
	withUser(ts, filepath.Join(ts.Getenv("TOOLS"), "httpd"), "/usr/sbin/apache2") // where nodes find it too
}

// withUser writes a program that runs another one where elUser exists.
func withUser(ts *testscript.TestScript, path, program string) {
	text := "#!/bin/sh\n[ $(id -u) = 0 ] || exec PROGRAM \"$@\"\nexec unshare --mount sh -c 'mount --bind DIR/passwd /etc/passwd && mount --bind DIR/group /etc/group && exec PROGRAM \"$@\"' PROGRAM \"$@\"\n"

	// A child that another script forks meanwhile would keep the file open for writing: "text file busy".
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	ts.Check(atomicfile.Write(path, []byte(strings.NewReplacer("DIR", ts.Getenv("TOOLS"), "PROGRAM", program).Replace(text)), 0o755))
}

// What follows are the parts of the packages' configuration that matter to iwx.
const (
	// httpdConfig is of httpd.
	httpdConfig = `
ServerName localhost
ServerRoot ROOT/etc/httpd
PidFile ROOT/run/httpd/httpd.pid
DefaultRuntimeDir ROOT/run/httpd
Listen ADDR:80
Include conf.modules.d/*.conf
User apache
Group apache
Mutex posixsem
<Directory />
	AllowOverride none
	Require all denied
</Directory>
ErrorLog logs/error_log
LogFormat "%h %s \"%r\"" short
CustomLog logs/access_log short
TypesConfig /dev/null
IncludeOptional conf.d/*.conf
`
	// sslConfig is of mod_ssl.
	sslConfig = `
Listen ADDR:443 https
<VirtualHost _default_:443>
	#DocumentRoot "/var/www/html"
	#ServerName www.example.com:443
	ErrorLog logs/ssl_error_log
	SSLEngine on
	SSLCertificateFile ROOT/etc/pki/tls/certs/localhost.crt
</VirtualHost>
`
	// phpConfig is of php-fpm.
	phpConfig = `
<FilesMatch \.(php|phar)$>
	SetHandler "proxy:unix:ROOT/run/php-fpm/www.sock|fcgi://localhost"
</FilesMatch>
AddType text/html .php
DirectoryIndex index.php
`
)

// httpd runs an apache2 with the layout and the packages of Enterprise Linux, and waits until it answers. It ends
// with the script.
func httpd(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: httpd ROOT ADDR")
	}
	root := layOut(ts, args, "etc/httpd/conf/httpd.conf", httpdConfig, "etc/httpd/conf.modules.d", "run/httpd", "var/log/httpd", "etc/pki/tls/certs")
	layOut(ts, args, "etc/httpd/conf.d/ssl.conf", sslConfig)
	layOut(ts, args, "etc/httpd/conf.d/php.conf", phpConfig)
	for name, to := range map[string]string{"modules": "/usr/lib/apache2/modules", "logs": filepath.Join(root, "var/log/httpd"), "run": filepath.Join(root, "run/httpd")} {
		ts.Check(os.Symlink(to, filepath.Join(root, "etc/httpd", name)))
	}
	var modules strings.Builder
	for _, name := range strings.Fields("mpm_event authz_core authz_host alias dir ssl socache_shmcb mime env setenvif headers expires proxy proxy_fcgi remoteip rewrite") {
		modules.WriteString("LoadModule " + name + "_module modules/mod_" + name + ".so\n")
	}
	ts.Check(os.WriteFile(filepath.Join(root, "etc/httpd/conf.modules.d/00-base.conf"), []byte(modules.String()), 0o644))

	// A unit makes it before the first start.
	certificate, err := vhost.SelfSigned([]string{"localhost"}, time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	ts.Check(err)
	ts.Check(os.WriteFile(filepath.Join(root, "etc/pki/tls/certs/localhost.crt"), certificate, 0o600))
	service(ts, root, args[1]+":80", exec.Command(filepath.Join(ts.Getenv("TOOLS"), "httpd"), "-f", filepath.Join(root, "etc/httpd/conf/httpd.conf"), "-DFOREGROUND"))
	awaitWorkers(ts, root, "run/httpd/httpd.pid", "var/log/httpd/error_log")
}
