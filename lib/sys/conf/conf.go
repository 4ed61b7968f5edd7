// Package conf reads the settings file, iwx.toml(5). The tags of the structs below hold each
// key's type, range, default and description. The default file, the checks, and the list
// that the manual page is tested against are derived from them.
//
// The file is strict TOML (toml.io, v1.0). An unknown key is an error, since a
// mistyped one would otherwise be a setting that silently does nothing.
package conf

import (
	"net"
	"net/netip"
	"path"
	"strings"
	"time"

	"iwx/lib/sys/host"
)

// Config is the whole settings file. A zero Config is not usable: take one from
// Default, Parse or Load.
type Config struct {
	Cluster Cluster `toml:"cluster" doc:"How the servers of the cluster reach each other."`
	Storage Storage `toml:"storage" doc:"The storage that all servers share. The manager's settings apply to all nodes."`
	Queue   Queue   `toml:"queue" doc:"The command queue, iwx-queue(8)."`
	Backup  Backup  `toml:"backup" doc:"The daily backup of the manager, iwx-cluster-setup(8), and the snapshots of files, iwx-site(8). The manager's settings apply to all nodes."`
	Standby Standby `toml:"standby" doc:"The node that takes over for a lost manager, iwx-cluster-setup(8). The manager's settings apply to it."`
	LB      LB      `toml:"lb" doc:"Load balancing, iwx-lb(8). The manager's settings apply to all nodes."`
	Site    Site    `toml:"site" doc:"Site accounts, iwx-site(8). The manager's settings apply to all nodes."`
	PHP     PHP     `toml:"php" doc:"PHP of sites, iwx-php(7). The manager's settings apply to all nodes."`
	DNS     DNS     `toml:"dns" doc:"Zones, iwx-site(8). The manager's settings apply to all nodes."`
	Mail    Mail    `toml:"mail" doc:"Mail, iwx-mail(8). The manager's settings apply."`
	ACME    ACME    `toml:"acme" doc:"Certificates of sites from a certificate authority, iwx-site(8). The manager's settings apply."`
	Alert   Alert   `toml:"alert" doc:"Messages to the administrators when something fails, and when it is over, iwx-node(8). The manager's settings apply."`
	Metrics Metrics `toml:"metrics" doc:"What iwx-metrics(8) shows to Prometheus, and to whom."`
	Log     Log     `toml:"log" doc:"What iwx-queued(8) writes to the journal."`

	Database Database `toml:"database" doc:"Databases of sites, iwx-site(8). The manager's settings apply."`
}

// Cluster is the [cluster] table.
type Cluster struct {
	Port int `toml:"port" default:"2480" min:"1" max:"65535" doc:"TCP port of the manager's API on the quorum IP. The same on every server of a cluster."`
}

// Queue is the [queue] table.
type Queue struct {
	RetryInterval time.Duration `toml:"retry_interval" default:"5m" min:"1s" max:"24h" doc:"How long a node waits before it tries a failed command again, plus or minus up to a tenth."`
	HistoryDays   int           `toml:"history_days" default:"30" min:"1" max:"3650" doc:"How many days to keep finished attempts, and the texts of entries that every node has done. Pending entries always keep their first and last attempt, and the baseline all its texts."`
	HistoryMax    int           `toml:"history_max" default:"10000" min:"1" max:"10000000" doc:"How many finished attempts to keep for each node. The oldest are deleted."`
	Timeout       time.Duration `toml:"timeout" default:"1h" min:"0" max:"30d" doc:"Time limit of a command that was queued without --timeout. 0 sets no limit."`
	PollWait      time.Duration `toml:"poll_wait" default:"50s" min:"1s" max:"2m" doc:"How long the manager holds a node's poll open if there is nothing to send. Set less if a firewall drops idle connections sooner."`
	DrainLimit    time.Duration `toml:"drain_limit" default:"10m" min:"0" max:"24h" doc:"How long an entry with --rolling waits for the connections of a draining node to end."`
	Lint          bool          `toml:"lint" default:"true" doc:"Ask before queueing a command that does harm if every node runs it."`
}

// Backup is the [backup] table.
type Backup struct {
	Keep int `toml:"keep" default:"7" min:"0" max:"365" doc:"How many daily backups to keep on the manager, and copies of them on each node. 0 makes none."`

	Repository  string `toml:"repository" default:"" rule:"repository" doc:"Where restic(1) stores hourly snapshots of the files of sites and mailboxes: a path, or another repository that it knows, such as sftp:backup@store.example:/srv/iwx. Empty: nowhere."`
	Environment string `toml:"environment" default:"" rule:"path" doc:"File with the login for the repository, if it needs one: a variable of restic(1) on each line, such as AWS_ACCESS_KEY_ID=NAME."`
	KeepHourly  int    `toml:"keep_hourly" default:"24" min:"1" max:"10000" doc:"For how many hours to keep each snapshot."`
	KeepDaily   int    `toml:"keep_daily" default:"14" min:"1" max:"10000" doc:"For how many days to keep one snapshot of each day."`
	KeepWeekly  int    `toml:"keep_weekly" default:"8" min:"1" max:"10000" doc:"For how many weeks to keep one snapshot of each week."`
}

// Standby is the [standby] table.
type Standby struct {
	Interval  time.Duration `toml:"interval" default:"5m" min:"1s" max:"24h" doc:"How long the standby waits after it has copied the files of the sites and the mailboxes, before it copies them again."`
	Directory string        `toml:"directory" default:"/srv/iwx-mirror" rule:"path" doc:"Where the standby keeps these files, best on a file system of its own."`
	Fence     string        `toml:"fence" default:"" doc:"Shell command that switches the manager off. promote runs it on the standby. Empty: promote asks."`
}

// LB is the [lb] table.
type LB struct {
	EndpointPort  int    `toml:"endpoint_port" default:"2481" min:"1024" max:"65535" doc:"TCP port at which every server reports its services to an external balancer, over HTTP. It is closed unless external balancing is on."`
	EndpointAllow string `toml:"endpoint_allow" default:"" rule:"prefixes" doc:"Addresses and networks that may connect to endpoint_port, besides the manager, separated by spaces: those of the external balancer."`
	ClientAddress bool   `toml:"client_address" default:"true" doc:"With HAProxy, the servers log the addresses of clients instead of the manager's."`
	Proxies       string `toml:"proxies" default:"" rule:"prefixes" doc:"Addresses from which an external balancer connects, separated by spaces. The servers log the client addresses that it reports."`
}

// Storage is the [storage] table.
type Storage struct {
	Enabled bool    `toml:"enabled" default:"true" doc:"Share storage between the servers. If false, iwx exports and mounts nothing, and undoes what it has exported and mounted."`
	Server  string  `toml:"server" default:"" rule:"server" doc:"Address or name of an NFS server outside the cluster, from which the manager and the nodes mount the shares. Empty: the manager exports the shares itself."`
	Shares  []Share `toml:"share" doc:"A directory that all servers share. Repeat the table for each share. The default is one share, /srv/iwx."`
}

// Share is one [[storage.share]] table.
type Share struct {
	Path   string `toml:"path" default:"/srv/iwx" rule:"share" doc:"Absolute path of the share, the same on every server. It cannot be in another share, or a system directory."`
	Export string `toml:"export" default:"" rule:"path" doc:"Path of the share on storage.server, if it differs."`
}

// Site is the [site] table.
type Site struct {
	UIDRange       string        `toml:"uid_range" default:"20000-29999" rule:"uids" doc:"Range of IDs for the users and groups of sites, the same on every server: FIRST-LAST."`
	WebServer      string        `toml:"web_server" default:"" rule:"web_server" doc:"Web server of the sites: apache2, httpd, nginx or none. Empty: the installed one."`
	ReloadInterval time.Duration `toml:"reload_interval" default:"5s" min:"0" max:"10m" doc:"Least time between two reloads of a web server. Changes in between share the next reload. 0 reloads after each change."`
	Home           string        `toml:"home" default:"" rule:"share" doc:"Directory for the homes of sites, on a share. Empty: home in the first share."`
}

// PHP is the [php] table.
type PHP struct {
	MaxChildren   int    `toml:"max_children" default:"10" min:"1" max:"1000" doc:"How many requests of a site PHP handles at the same time on each server. Others wait. After a change: iwx-site template apply."`
	Sessions      string `toml:"sessions" default:"files" enum:"files,redis,sticky,memcached" doc:"Where PHP stores sessions: in files on the share, in Redis, in files of each server, or in Memcached. See SESSIONS in iwx-php(7). After a change: iwx-site template apply."`
	SessionServer string `toml:"session_server" default:"" rule:"endpoint" doc:"Address and port of Redis or Memcached, such as 192.0.2.5:6379."`
	RedisLogin    string `toml:"redis_login" default:"" rule:"path" doc:"File with the name and the password, separated by a space, of the Redis user with which iwx creates one for each site."`
	OneOwner      bool   `toml:"one_owner" default:"false" doc:"All sites have the same owner. Memcached requires this, since each site can read the sessions of all others."`
}

// Database is the [database] table.
type Database struct {
	Server string `toml:"server" default:"" rule:"database" doc:"Address or name of the MariaDB or MySQL server for the databases of sites, with :PORT unless that is 3306. All servers connect to it: if it runs on the manager, this is the quorum IP. Empty: none."`
	Login  string `toml:"login" default:"" rule:"path" doc:"File with the login of its administrator, as mariadb --defaults-extra-file takes it. Empty: it runs on the manager, where root needs none."`
}

// Endpoint returns the name or address of the server, and its port.
func (d Database) Endpoint() (name, port string) {
	if name, port, err := net.SplitHostPort(d.Server); err == nil {
		return name, port
	}
	return d.Server, "3306"
}

// DNS is the [dns] table.
type DNS struct {
	Provider    string `toml:"provider" default:"" rule:"provider" doc:"Name server for the zones: bind, or none to leave DNS alone. Empty: BIND if the manager has it, from the first zone on."`
	Nameservers string `toml:"nameservers" default:"" rule:"nameservers" doc:"Names of the name servers in the NS records of the zones, separated by spaces. Empty: one name in each zone for the manager and for each node."`
	Hostmaster  string `toml:"hostmaster" default:"" rule:"email" doc:"Mail address of the administrator in the SOA records. Empty: hostmaster in each zone."`
}

// Mail is the [mail] table.
type Mail struct {
	SiteHourly int `toml:"site_hourly" default:"200" min:"0" max:"1000000" doc:"To how many recipients the programs of a site can send mail in an hour. More mail waits. 0 sets no limit."`

	SendmailOnly bool `toml:"sendmail_only" default:"false" doc:"The programs of sites can send mail by sendmail(1) only: the ports for SMTP are closed to them, here and elsewhere."`
}

// ACME is the [acme] table.
type ACME struct {
	Directory string `toml:"directory" default:"https://acme-v02.api.letsencrypt.org/directory" rule:"https" doc:"URL of the certificate authority's ACME directory (RFC 8555)."`
	Email     string `toml:"email" default:"" rule:"email" doc:"Mail address for notices of the authority. Empty: none."`
	Terms     bool   `toml:"terms" default:"false" doc:"You agree to the authority's terms of service. No certificate is issued without it."`
	EAB       string `toml:"eab" default:"" rule:"path" doc:"File with the external account binding, if the authority requires one: the key ID and the HMAC key in base64url, separated by a space."`
}

// Alert is the [alert] table.
type Alert struct {
	Mail    []string      `toml:"mail" rule:"recipient" doc:"Mail addresses for the messages, such as [\"ops@example.org\"]. sendmail(1) sends them."`
	Command string        `toml:"command" default:"" doc:"Command that gets each message on its standard input, such as one that notifies a chat or a pager. sh(1) runs it as root."`
	Repeat  time.Duration `toml:"repeat" default:"1d" min:"0" max:"365d" doc:"Time between two messages about a problem that lasts. 0 sends only the first."`
	Delay   time.Duration `toml:"delay" default:"1m" min:"1s" max:"1h" doc:"How long a change has to last before it is reported. Changes within this time come as one message."`
}

// Metrics is the [metrics] table.
type Metrics struct {
	Listen   string `toml:"listen" default:"" rule:"endpoint" doc:"Address and port at which Prometheus reads the metrics over HTTPS, such as 192.0.2.1:2482. Empty: nowhere."`
	Token    string `toml:"token" default:"" rule:"path" doc:"File with the token that Prometheus has to send."`
	ClientCA string `toml:"client_ca" default:"" rule:"path" doc:"File with certificate authorities in PEM. Clients with a certificate of one of them need no token."`
	Textfile string `toml:"textfile" default:"" rule:"path" doc:"File to write for the textfile collector of node_exporter, such as /var/lib/prometheus/node-exporter/iwx.prom. Empty: none. The group of its directory can read it, so that must not be root: chgrp prometheus DIR."`
}

// Log is the [log] table.
type Log struct {
	Level string `toml:"level" default:"info" enum:"debug,info,warn,error" doc:"Least level of the messages to log."`
}

// TrustedProxies returns the networks whose reports about the addresses of clients are
// trusted, beside the cluster's own balancer.
func (l LB) TrustedProxies() []netip.Prefix {
	list, _ := parsePrefixes(l.Proxies)
	return list
}

// Allowed returns the networks that may send requests to the health endpoint.
func (l LB) Allowed() []netip.Prefix {
	list, _ := parsePrefixes(l.EndpointAllow)
	return list
}

// Source returns the path of the share on the server that exports it.
func (s Share) Source() string {
	if s.Export != "" {
		return s.Export
	}
	return s.Path
}

// Paths returns the paths of the shares, or none if storage is not shared.
func (s Storage) Paths() (paths []string) {
	if s.Enabled {
		for _, share := range s.Shares {
			paths = append(paths, share.Path)
		}
	}
	return paths
}

// Homes returns the directory for the homes of sites, or "" if nothing is shared.
func (c *Config) Homes() string {
	if shares := c.Storage.Paths(); c.Site.Home == "" && len(shares) > 0 {
		return path.Join(shares[0], "home")
	}
	return c.Site.Home
}

// UIDs returns the first and the last id for sites.
func (s Site) UIDs() (first, last uint32) {
	first, last, _ = parseUIDs(s.UIDRange)
	return first, last
}

// WebServers returns the values of site.web_server, except the empty one.
func WebServers() []string { return append(host.WebServers(), "none") }

// Names returns the fixed names of the name servers, without final dots.
func (d DNS) Names() (names []string) {
	for name := range strings.FieldsSeq(d.Nameservers) {
		names = append(names, strings.ToLower(strings.TrimSuffix(name, ".")))
	}
	return names
}
