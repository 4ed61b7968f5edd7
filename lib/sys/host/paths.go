package host

import (
	"path/filepath"
	"strings"
	"sync/atomic"
)

// Paths holds the paths of iwx's files on a server. No other code spells them.
type Paths struct {
	Root string // "" in production, else the directory that stands for "/"

	Config        string // settings, iwx.toml(5)
	Lib           string // 0700, all that must survive a restart
	State         string // SQLite state, 0600
	StateClaim    string // locked by every process that has the state open; records which files those are; "" with a single process
	PKI           string // 0700, keys and certificates
	AccountTools  string // wrappers of useradd(8) and its relatives, for entries
	Attempts      string // 0700, one directory for each command being replayed
	Replaced      string // 0700, the files that pushes have replaced, and the progress of the last push
	Execs         string // 0700, on the manager: who has run what with iwx-node exec
	Work          string // 0700, temporary files of backups
	Backups       string // 0700, backups that were given no other path
	Cache         string // 0700, restic(1)'s copy of the index of its repository
	HAProxy       string // 0700, configuration of the balancer's HAProxy
	HAProxyRun    string // its sockets; gone when it ends
	Panics        string // 0700, the panic counts of the daemons
	Traffic       string // 0600, the counted requests for sites, package weblog
	Reserve       string // 0700: the ballast; it exists if the reserve is enabled, package reserve
	DiskUsage     string // 0600, on the manager: the space that the users of sites take up, package disk
	Failover      string // 0600, on the standby: the decision for an automatic failover, until that has finished
	StandbySeen   string // on the manager: exists while its standby can be asked whether it has taken over
	Witnessed     string // on the witness: exists once the standby has begun a failover
	Replica       string // how MariaDB got its data, if this server is or was the standby
	MailNodes     string // the nodes whose mail this server accepted when it was last the manager
	Received      string // on the standby: how far its replica has followed the primary
	StandbyKey    string // 0600, on the standby: opens backups, package standby
	Run           string // 0700, gone after a boot
	Served        string // position up to which a manager's daemon has served its log
	DaemonLock    string // held by the daemon of this server
	ProfileLock   string // held while the node profile is applied
	API           string // 0750, socket between iwx-api and iwx-queued
	Health        string // 0755, data for the health endpoint, package endpoint
	Relay         string // 0700, the relay's socket and settings, package relay
	Addresses     string // virtual addresses that iwx added to this server
	Clients       string // 0700, programs to reload after a change of the trusted proxies, package realip
	Templates     string // the administrator's templates of virtual hosts
	Certificates  string // 0700, certificates of sites, each with its key
	UserLock      string // held while the manager queues changes of users
	SiteLock      string // held while sites are changed or applied
	Reloads       string // 0700, socket of the daemon that reloads programs
	ReloadLock    string // held while a program's configuration is changed, and while it reloads
	JobLease      string // readable by all: until when this server may start jobs of sites
	ManagerLease  string // like JobLease, for the sites that run only on the manager
	NodeMark      string // exists while this server must leave those sites to another
	JobServer     string // on the manager: the server that has JobLease
	Balance       string // 0700, sockets of iwx-lb daemon
	PathTests     string // the results of the last test of the visitors' paths
	EngineOpen    string // exists until an administrator chooses an engine or starts balancing
	SelfTest      string // the latest result of this server's self-test
	Conditions    string // a copy of the daemon's board
	AlertTested   string // when a test alert has last left this server
	DaemonAlerted string // exists from the alert about a failing iwx-queued until that runs steadily again
	SelfTestOut   string // the services that its self-test keeps it out of, for the health endpoint
	NoDatabase    string // lists the new nodes for which the sites have no database accounts yet
	BalanceLock   string // held by the iwx-lb daemon of this server

	// iwx-sited keeps serving the sites of a server that has left its cluster, so its files are apart from the others.
	SiteUnits   string // 0700, a file for each site with services or limits, package unit
	SiteRun     string // 0711, sockets and configuration of those services
	SiteRush    string // written when a takeover lets the waiting visitors in
	SiteScratch string // empty; each site's Apache has a tmpfs there
	SiteJobs    string // socket through which cron jobs get into their user's slice
	SiteCache   string // 0711, opcache files of each site
	SiteLog     string // messages of those services

	PageCache     string // 0711, sockets of the page cache, and the links that lead to it
	PageCacheWork string // 0711, the working directory of its Varnish

	SiteDatabase string // socket that leads to the database server, package localhost
	Localhost    string // 0755, that server's address, and the PHP settings for the socket

	MachineID string // machine-id(5)
	Hostname  string // hostname(5)
	OSRelease string // os-release(5)
	Passwd    string // passwd(5)
	Group     string // group(5)
}

// At returns the paths below root. "" and "/" both mean the server itself.
func At(root string) Paths {
	if root == "/" {
		root = ""
	}
	paths := lastPaths.Load()
	if paths == nil || paths.Root != root {
		paths = new(pathsAt(root))
		lastPaths.Store(paths)
	}
	return *paths
}

// lastPaths is the last result of At. A program has one root, and its polls ask for the paths all the time.
var lastPaths atomic.Pointer[Paths]

func pathsAt(root string) Paths {
	at := func(elem ...string) string {
		return filepath.Join(append([]string{root, "/"}, elem...)...)
	}
	return Paths{
		Root:          root,
		Config:        at("etc/iwx/iwx.toml"),
		Lib:           at("var/lib/iwx"),
		State:         at("var/lib/iwx/state.db"),
		StateClaim:    at("run/iwx/state.open"),
		PKI:           at("var/lib/iwx/pki"),
		AccountTools:  at("var/lib/iwx/account-tools"),
		Attempts:      at("var/lib/iwx/attempts"),
		Replaced:      at("var/lib/iwx/replaced"),
		Execs:         at("var/lib/iwx/exec"),
		Work:          at("var/lib/iwx/work"),
		Backups:       at("var/lib/iwx/backups"),
		Cache:         at("var/cache/iwx"),
		HAProxy:       at("var/lib/iwx/haproxy"),
		HAProxyRun:    at("run/iwx-haproxy"),
		Panics:        at("var/lib/iwx/panics"),
		Traffic:       at("var/lib/iwx/traffic.json"),
		Reserve:       at("var/lib/iwx-reserve"),
		DiskUsage:     at("var/lib/iwx/disk.json"),
		StandbySeen:   at("var/lib/iwx/standby.seen"),
		Witnessed:     at("var/lib/iwx/failover.begun"),
		Replica:       at("var/lib/iwx/replica.json"),
		MailNodes:     at("var/lib/iwx/mail-nodes"),
		Received:      at("var/lib/iwx/received.json"),
		Failover:      at("var/lib/iwx/failover.json"),
		StandbyKey:    at("var/lib/iwx/standby.key"),
		Run:           at("run/iwx"),
		Served:        at("run/iwx/served"),
		DaemonLock:    at("run/iwx/queued.lock"),
		ProfileLock:   at("run/iwx/profile.lock"),
		API:           at("run/iwx-api"),
		Health:        at("run/iwx-health"),
		Relay:         at("run/iwx-relay"),
		Clients:       at("var/lib/iwx/clients"),
		Templates:     at("etc/iwx/templates"),
		Certificates:  at("var/lib/iwx/certificates"),
		UserLock:      at("run/iwx/user.lock"),
		SiteLock:      at("run/iwx/site.lock"),
		Reloads:       at("run/iwx/reloads"),
		ReloadLock:    at("run/iwx/reloads/lock"),
		JobLease:      at("run/iwx-jobs/lease"),
		ManagerLease:  at("run/iwx-jobs/manager"),
		NodeMark:      at("var/lib/iwx/node"),
		JobServer:     at("run/iwx-jobs/server"),
		Balance:       at("run/iwx/lb"),
		Addresses:     at("run/iwx/addresses.json"),
		PathTests:     at("var/lib/iwx/paths.json"),
		EngineOpen:    at("var/lib/iwx/engine-open"),
		SelfTest:      at("run/iwx/self-test.json"),
		Conditions:    at("run/iwx/conditions.json"),
		AlertTested:   at("run/iwx/alert-tested"),
		DaemonAlerted: at("run/iwx/daemon-alerted"),
		SelfTestOut:   at("run/iwx/self-test-out.json"),
		NoDatabase:    at("run/iwx/no-database"),
		BalanceLock:   at("run/iwx/lb/lock"),
		SiteUnits:     at("var/lib/iwx-sited"),
		SiteRush:      at("run/iwx-rush"),
		SiteRun:       at("run/iwx-web"),
		SiteScratch:   at("run/iwx-web/scratch"),
		SiteJobs:      at("run/iwx-web/jobs"),
		SiteCache:     at("var/cache/iwx-sites"),
		SiteLog:       at("var/log/iwx-sited.log"),
		SiteDatabase:  at("run/iwx-web/database"),
		Localhost:     at("etc/iwx-localhost"),
		MachineID:     at("etc/machine-id"),
		Hostname:      at("etc/hostname"),
		OSRelease:     at("etc/os-release"),
		Passwd:        at("etc/passwd"),
		Group:         at("etc/group"),

		PageCache:     at("run/iwx-web/cache"),
		PageCacheWork: at("var/cache/iwx-pages"),
	}
}

// SiteCLI returns the directory with the php(1) and the PHP settings of a site's service.
func (p Paths) SiteCLI(service string) string { return filepath.Join(p.SiteRun, service+".cli") }

// SiteSocket returns the socket of a site's service.
func (p Paths) SiteSocket(service string) string { return filepath.Join(p.SiteRun, service+".sock") }

// Sandboxed reports whether the server's files are below another directory than / (--root). Such a
// server has its own identity and addresses, and changes nothing outside of that directory.
func (p Paths) Sandboxed() bool { return p.Root != "" }

// HasSystemd reports whether systemd runs the units of this server, which it never does for a sandboxed one.
func (p Paths) HasSystemd() bool { return !p.Sandboxed() && SystemdRunning() }

// Within reports whether a clean absolute path is dir or lies below it.
func Within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}
