package host

// debian is Debian 12 and later, and what is made of it.
func debian() *Family {
	return &Family{
		Name:    "Debian",
		ids:     []string{"debian", "ubuntu"},
		install: "apt-get -y install",
		packages: map[Program]Package{
			Apache:      {"apache2", "apache2"},
			Nginx:       {"nginx", "nginx"},
			NginxModule: {"libnginx-mod-", ""},
			PHPFPM:      {"php-fpm", ""},
			BIND:        {"bind9", ""},
			HAProxy:     {"haproxy", ""},
			IPVSAdm:     {"ipvsadm", ""},
			NFSClient:   {"nfs-common", ""},
			NFSServer:   {"nfs-kernel-server", ""},
			SSHD:        {"openssh-server", "ssh"},
			Cron:        {"cron", "cron"},
			Shadow:      {"passwd", ""},
			Mail:        {"postfix dovecot-imapd dovecot-pop3d dovecot-lmtpd", ""},
			Sieve:       {"dovecot-managesieved", ""},
			Rspamd:      {"rspamd", ""},
			Rsync:       {"rsync", ""},
			Chrony:      {"chrony", "chrony"},
			NTPD:        {"ntpsec", "ntpsec"},
			Timesyncd:   {"systemd-timesyncd", "systemd-timesyncd"},

			ApacheProgram: {"apache2-bin", ""},
			PHPExtensions: {"php-cli php-mysql php-curl php-gd php-intl php-mbstring php-xml php-zip", ""},
			CephClient:    {"ceph-common", ""},
			NFTables:      {"nftables", ""},
			PostSRSd:      {"postsrsd", ""},
			SASL:          {"libsasl2-modules", ""},
			Restic:        {"restic", ""},
			Varnish:       {"varnish varnish-modules", "varnish"},

			MariaDB:       {"mariadb-client", ""},
			MariaDBBackup: {"mariadb-backup", ""},
			MariaDBServer: {"mariadb-server", "mariadb"},
		},
		Clock:       Timesyncd,
		MariaDBFile: "/etc/mysql/mariadb.conf.d/60-iwx.cnf",
		Web: []WebServer{
			{
				Name: "apache2", Syntax: "apache", Config: "/etc/apache2/apache2.conf", Sites: "/etc/apache2/sites-enabled", PID: "/run/apache2/apache2.pid", User: "www-data",
				Base: "/etc/apache2", Modules: "/usr/lib/apache2/modules", ErrorLog: "/var/log/apache2/error.log",
				Tuning:  "/etc/apache2/conf-enabled/iwx-workers.conf",
				Control: "apache2ctl", // sets the variables of envvars
				Packages: map[string]string{
					"php": "libapache2-mod-php", "mpm_itk": "libapache2-mpm-itk", "wsgi": "libapache2-mod-wsgi-py3", "security2": "libapache2-mod-security2",
				},
			},
			nginx("www-data"),
		},
		Libraries: []string{"/usr/lib/*-linux-gnu", "/usr/lib/php/2*", "/usr/lib/apache2/modules"},
		PHP: []PHP{{
			Service: "phpX.Y-fpm", Program: "/usr/sbin/php-fpmX.Y", CLI: "/usr/bin/phpX.Y", Config: "/etc/php/X.Y/fpm/php-fpm.conf", Pools: "/etc/php/X.Y/fpm/pool.d",
			PID: "/run/php/phpX.Y-fpm.pid", Extensions: "/etc/php/X.Y/fpm/conf.d", Package: "phpX.Y-fpm", Extension: "phpX.Y-",
		}},
		DNS: NameServer{
			Config: "/etc/bind/named.conf", Include: "/etc/bind/named.conf.local", Dir: "/etc/bind",
			Zones: "/var/lib/bind/iwx", Copies: "/var/cache/bind/iwx", RNDC: "/etc/bind/rndc.conf",
		},
		VarnishModules: "/usr/lib/*/varnish/vmods",
		Authorities:    "/etc/ssl/certs/ca-certificates.crt",
		NFTablesFile:   "/etc/nftables.conf",
	}
}

// nginx is the same on all of them, but for the user of its workers.
func nginx(user string) WebServer {
	return WebServer{
		Name: "nginx", Syntax: "nginx", Config: "/etc/nginx/nginx.conf", Sites: "/etc/nginx/conf.d", PID: "/run/nginx.pid", User: user,
		Base: "/etc/nginx", Modules: "/usr/lib/nginx/modules", ErrorLog: "/var/log/nginx/error.log",
	}
}
