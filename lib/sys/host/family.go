package host

import (
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// Family has what differs between distributions: paths, units, users, packages and versions. No other
// code knows it. Another family is another value, in a file of its own, and a line in Families.
type Family struct {
	Name        string   // for messages
	ids         []string // in os-release(5): its ID, or one of its ID_LIKE
	Oldest      int      // first release that works, 0 for any
	ManualStart bool     // packages neither enable nor start their services
	RPM         bool     // its packages are managed by rpm and dnf, not dpkg and apt
	install     string   // the command that installs packages
	packages    map[Program]Package
	Clock       Program // that synchronises the clock
	Web         []WebServer
	Libraries   []string // patterns of the directories with shared libraries, and with the modules of PHP and Apache
	PHP         []PHP    // where versions of PHP-FPM are
	DNS         NameServer
	MariaDBFile string             // option file for the settings that iwx adds
	From        map[Program]string // the repositories of programs that the distribution does not have

	VarnishModules string // pattern for the directory of Varnish's modules
	Authorities    string // file with the certificates of the trusted authorities

	NFTablesFile    string // what nftables.service loads
	NFTablesFlushes bool   // a reload of that service flushes the ruleset, whatever the file says
}

// Families returns all families. The first one stands for unknown distributions.
func Families() []*Family { return slices.Clone(families()) }

var families = sync.OnceValue(func() []*Family { return []*Family{debian(), enterpriseLinux()} })

// Program is a program that packages of the distribution bring.
type Program string

// The programs that iwx uses.
const (
	Apache Program = "apache"
	Nginx  Program = "nginx"
	PHPFPM Program = "php-fpm"

	NginxModule Program = "nginx module" // whose name follows
	BIND        Program = "BIND"
	HAProxy     Program = "haproxy"
	IPVSAdm     Program = "ipvsadm"
	NFSClient   Program = "the NFS client"
	NFSServer   Program = "the NFS server"
	SSHD        Program = "sshd"
	Cron        Program = "cron"
	Shadow      Program = "useradd"
	Mail        Program = "mail"
	Sieve       Program = "Sieve"
	Rspamd      Program = "rspamd"
	Rsync       Program = "rsync"
	Chrony      Program = "chronyd"
	NTPD        Program = "ntpd"
	Timesyncd   Program = "systemd-timesyncd"

	ApacheProgram Program = "the Apache program" // without its service
	PHPExtensions Program = "the PHP extensions" // that WordPress and similar applications need
	CephClient    Program = "the CephFS client"
	NFTables      Program = "nft"
	PostSRSd      Program = "postsrsd"
	SASL          Program = "the SASL modules" // with which Postfix logs in to a smart host
	Restic        Program = "restic"
	Varnish       Program = "Varnish" // with its modules

	MariaDB       Program = "the MariaDB client"
	MariaDBBackup Program = "mariadb-backup"
	MariaDBServer Program = "MariaDB"
)

// Package has the packages of a program, with blanks between them, and its unit, "" if it has none or iwx
// starts it.
type Package struct{ Names, Unit string }

// WebServer is a web server. Its paths are absolute.
type WebServer struct {
	Name     string // of the program, the unit, and the directory of logs
	Syntax   string // apache, nginx
	Config   string
	Sites    string // directory of virtual hosts
	PID      string // pid file
	User     string // of its workers, and their group
	Base     string // directory to which file names in the configuration are relative
	Modules  string // directory of its modules
	ErrorLog string
	Control  string            // program that reads the configuration as the unit does, "" for the server itself
	Packages map[string]string // of modules that do not come with the server, by module
	Stock    string            // file with a virtual host of the package at port 443, which serves no site, "" for none
	Tuning   string            // file in which iwx raises the limit of requests, "" if that is high enough
	Welcome  string            // the status with which it answers for / while there is no page, "" for 200
}

// PHP has the paths of PHP-FPM. In those of a version, X.Y stands for "8.3", and XY for "83".
type PHP struct {
	Service    string
	Program    string
	CLI        string // php(1)
	Config     string
	Pools      string // directory
	PID        string // pid file
	Extensions string // directory of the settings of extensions, which begin with a number and "-"
	Package    string
	Extension  string // package of an extension, whose name follows
	From       string // where the packages are, "" for the distribution's own
}

// NameServer has the paths of BIND, which the policy of AppArmor or SELinux lets named use.
type NameServer struct {
	Config  string // named.conf(5)
	Include string // the file of the administrator's own statements, if it exists
	Dir     string // of more configuration
	Zones   string // directory of zone files
	Copies  string // directory of a secondary's zone files
	RNDC    string // rndc.conf(5)
}

// FamilyOf returns the family of the system below root.
func FamilyOf(root string) *Family {
	if At(root).Sandboxed() {
		return familyAt(root)
	}
	return thisFamily()
}

var thisFamily = sync.OnceValue(func() *Family { return familyAt("/") })

// familyAt returns the distribution family of the system below root, by os-release(5). For an unknown
// system, such as Arch Linux, it takes the first family whose web server or BIND configuration exists
// there.
func familyAt(root string) *Family {
	o, _ := readOS(At(root))
	if !o.Known() {
		for _, f := range Families() {
			if atomicfile.Exists(filepath.Join(root, f.Web[0].Config)) || atomicfile.Exists(filepath.Join(root, f.DNS.Config)) {
				return f
			}
		}
	}
	return o.Family()
}

// Family returns the family of the system.
func (o OS) Family() *Family {
	list := Families()
	i := slices.IndexFunc(list, func(f *Family) bool { return slices.ContainsFunc(f.ids, o.IsLike) })
	return list[max(i, 0)]
}

// Known reports whether the system belongs to a family.
func (o OS) Known() bool { return slices.ContainsFunc(o.Family().ids, o.IsLike) }

// Old reports whether the release is older than the first one that works.
func (o OS) Old() bool {
	major, _, _ := strings.Cut(o.Version, ".")
	n, err := strconv.Atoi(major)
	return err == nil && n < o.Family().Oldest
}

// Install returns the command that installs programs.
func (f *Family) Install(programs ...Program) string {
	return f.InstallPackages(lists.Map(programs, func(p Program) string { return f.packages[p].Names })...)
}

// Packages returns the names of a program's packages.
func (f *Family) Packages(p Program) []string { return strings.Fields(f.packages[p].Names) }

// InstallPackages returns the command that installs packages.
func (f *Family) InstallPackages(names ...string) string {
	return f.install + " " + strings.Join(names, " ")
}

// Unit returns the unit of a program.
func (f *Family) Unit(p Program) string { return f.packages[p].Unit }

// InstallAndEnable returns the command that installs a program and has it run, also after a boot.
func (f *Family) InstallAndEnable(p Program) string {
	command := f.Install(p)
	if unit := f.Unit(p); f.ManualStart && unit != "" {
		command += " && systemctl enable --now " + unit
	}
	return command
}

// ModulePackage returns the command that installs a module of a web server, "" if it comes with the server.
func ModulePackage(server, module string) string {
	for _, f := range Families() {
		for _, w := range f.Web {
			if w.Name == server && w.Packages[module] != "" {
				return f.InstallPackages(w.Packages[module])
			}
		}
	}
	return ""
}

// WebServers returns the names of the web servers of all families.
func WebServers() (names []string) {
	for _, f := range Families() {
		for _, w := range f.Web {
			names = lists.AppendNew(names, w.Name)
		}
	}
	slices.Sort(names)
	return names
}

// PHPFiles returns patterns of the files that every installed version has.
func (f *Family) PHPFiles() []string {
	return lists.Map(f.PHP, func(p PHP) string { return p.Of("*").Program })
}

// Versioned reports whether the paths are those of a version. If not, the distribution has only one.
func (p PHP) Versioned() bool { return p.Of("0.0") != p }

// Of returns the paths of a version. It may be "*", for patterns as in filepath.Match.
func (p PHP) Of(version string) PHP {
	names := strings.NewReplacer("X.Y", version, "XY", strings.ReplaceAll(version, ".", ""))
	for _, text := range []*string{&p.Service, &p.Program, &p.CLI, &p.Config, &p.Pools, &p.PID, &p.Extensions, &p.Package, &p.Extension} {
		*text = names.Replace(*text)
	}
	return p
}

// Version returns the version whose pools are in a directory, "" if it is none of these paths.
func (p PHP) Version(pools string) string {
	pattern := strings.NewReplacer(`X\.Y`, `(\d+)\.(\d+)`, "XY", `(\d)(\d+)`).Replace(regexp.QuoteMeta(p.Pools))
	found := regexp.MustCompile(pattern + "$").FindStringSubmatch(filepath.Clean(pools))
	if len(found) != 3 {
		return ""
	}
	return found[1] + "." + found[2]
}

// StandbyOptions returns the MariaDB option file of the standby and its manager, which packaging/tmpfiles.d names too.
func StandbyOptions(root string) string {
	return filepath.Join("/", root, filepath.Dir(FamilyOf(root).MariaDBFile), "61-iwx-standby.cnf")
}
