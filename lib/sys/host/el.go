package host

// enterpriseLinux is Red Hat Enterprise Linux 9 and later, AlmaLinux, Rocky Linux, CentOS Stream and
// Fedora. Release 8 has HAProxy 1.8, which takes no new servers while it runs, and BIND 9.11.
func enterpriseLinux() *Family {
	return &Family{
		Name:        "Enterprise Linux",
		ids:         []string{"rhel", "fedora", "centos"},
		Oldest:      9,
		ManualStart: true,
		RPM:         true,
		install:     "dnf -y install",
		packages: map[Program]Package{
			Apache:      {"httpd mod_ssl", "httpd"},
			Nginx:       {"nginx", "nginx"},
			NginxModule: {"nginx-mod-", ""},
			PHPFPM:      {"php-fpm", ""},
			BIND:        {"bind", ""},
			HAProxy:     {"haproxy", ""},
			IPVSAdm:     {"ipvsadm", ""},
			NFSClient:   {"nfs-utils", ""},
			NFSServer:   {"nfs-utils", ""},
			SSHD:        {"openssh-server", "sshd"},
			Cron:        {"cronie", "crond"},
			Shadow:      {"shadow-utils", ""},
			Mail:        {"postfix dovecot", ""},
			Sieve:       {"dovecot-pigeonhole", ""},
			Rspamd:      {"rspamd", "rspamd"},
			Rsync:       {"rsync", ""},
			Chrony:      {"chrony", "chronyd"},
			NTPD:        {"ntpsec", "ntpd"},
			Timesyncd:   {"systemd-udev", "systemd-timesyncd"},

			ApacheProgram: {"httpd-core mod_ssl", ""},
			PHPExtensions: {"php-cli php-mysqlnd php-gd php-intl php-mbstring php-opcache php-xml php-pecl-zip", ""},
			CephClient:    {"ceph-common", ""},
			NFTables:      {"nftables", ""},
			PostSRSd:      {"postsrsd", ""},
			SASL:          {"cyrus-sasl-plain", ""},
			Restic:        {"restic", ""},
			Varnish:       {"varnish varnish-modules", "varnish"},

			MariaDB:       {"mariadb", ""},
			MariaDBBackup: {"mariadb-backup", ""},
			MariaDBServer: {"mariadb-server", "mariadb"},
		},
		Clock:       Chrony,
		MariaDBFile: "/etc/my.cnf.d/iwx.cnf",
		From:        map[Program]string{CephClient: "the Ceph project's repository", Restic: "EPEL", PostSRSd: "EPEL", Rspamd: "the rspamd project's repository"},
		Web: []WebServer{
			{
				Name: "httpd", Syntax: "apache", Config: "/etc/httpd/conf/httpd.conf", Sites: "/etc/httpd/conf.d", PID: "/run/httpd/httpd.pid", User: "apache",
				Base: "/etc/httpd", Modules: "modules", ErrorLog: "/var/log/httpd/error_log",
				Packages: map[string]string{"ssl": "mod_ssl", "php": "php", "wsgi": "python3-mod_wsgi", "security2": "mod_security", "http2": "mod_http2"},
				Stock:    "/etc/httpd/conf.d/ssl.conf",
				Welcome:  "403",
			},
			nginx("nginx"),
		},
		Libraries: []string{"/usr/lib64", "/usr/lib64/php/modules", "/opt/remi/*/root/usr/lib64/php/modules", "/usr/lib64/httpd/modules"},
		PHP: []PHP{
			{ // of AppStream, in one version
				Service: "php-fpm", Program: "/usr/sbin/php-fpm", CLI: "/usr/bin/php", Config: "/etc/php-fpm.conf", Pools: "/etc/php-fpm.d",
				PID: "/run/php-fpm/php-fpm.pid", Extensions: "/etc/php.d", Package: "php-fpm", Extension: "php-pecl-",
			},
			{ // of Remi's repository
				Service: "phpXY-php-fpm", Program: "/opt/remi/phpXY/root/usr/sbin/php-fpm", CLI: "/opt/remi/phpXY/root/usr/bin/php", Config: "/etc/opt/remi/phpXY/php-fpm.conf", Pools: "/etc/opt/remi/phpXY/php-fpm.d",
				PID: "/var/opt/remi/phpXY/run/php-fpm/php-fpm.pid", Extensions: "/etc/opt/remi/phpXY/php.d", Package: "phpXY-php-fpm", Extension: "phpXY-php-pecl-",
				From: "Remi's repository",
			},
		},
		DNS: NameServer{
			Config: "/etc/named.conf", Include: "/etc/named.conf", Dir: "/etc/named",
			Zones: "/var/named/iwx", Copies: "/var/named/slaves/iwx", RNDC: "/etc/rndc.conf",
		},
		VarnishModules: "/usr/lib64/varnish/vmods",
		Authorities:    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",

		NFTablesFile:    "/etc/sysconfig/nftables.conf",
		NFTablesFlushes: true,
	}
}
