// Package conf reads the settings file, iwx.toml(5). The tags of the structs below hold each
// key's type, scope, range, default and description. The default file, the checks and the keys
// in the manual page are derived from them.
//
// The file is strict TOML (toml.io, v1.0). An unknown key is an error, since a
// mistyped one would otherwise be a setting that silently does nothing.
package conf

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"path"
	"strings"
	"time"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Config is the whole settings file. A zero Config is not usable: take one from
// Default, Parse or Load.
type Config struct {
	Cluster Cluster `toml:"cluster" doc:"How the servers of the cluster reach each other."`
	Storage Storage `toml:"storage" doc:"Shared storage; see iwx-storage(7)."`
	Queue   Queue   `toml:"queue" doc:"The command queue; see iwx-queue(8)."`
	Backup  Backup  `toml:"backup" doc:"Daily backups of the manager and hourly snapshots of site data; see iwx-backup(7)."`
	Standby Standby `toml:"standby" doc:"The node that can replace the manager; see iwx-takeover(7)."`
	LB      LB      `toml:"lb" doc:"Load balancing; see iwx-lb(8)."`
	Site    Site    `toml:"site" doc:"Sites; see iwx-site(8)."`
	PHP     PHP     `toml:"php" doc:"PHP for sites; see iwx-php(7)."`
	DNS     DNS     `toml:"dns" doc:"DNS zones; see iwx-dns(8)."`
	Mail    Mail    `toml:"mail" doc:"Mail; see iwx-mail-server(7)."`
	ACME    ACME    `toml:"acme" doc:"The certificate authority (CA) for site certificates; see iwx-certificates(7)."`
	Alert   Alert   `toml:"alert" doc:"Alerts to administrators when something fails or recovers; see ALERTS in iwx-node(8)."`
	Metrics Metrics `toml:"metrics" doc:"Prometheus metrics; see iwx-metrics(8)."`
	Log     Log     `toml:"log" doc:"What iwx-queued(8) writes to the journal."`

	Database Database `toml:"database" doc:"Site databases; see iwx-database(7)."`
}

// Cluster is the [cluster] table.
type Cluster struct {
	Port int `toml:"port" scope:"cluster" default:"2480" min:"1" max:"65535" doc:"TCP port of the manager's API on the quorum IP. It must be the same on every server. To change it after setup, use iwx-cluster-setup quorum-ip --port."`

	PublicAddresses string `toml:"public_addresses" scope:"cluster" default:"" rule:"mappings" doc:"Space-separated pairs such as 10.0.0.1=203.0.113.1: a server's cluster address or a virtual IP, and an address to publish for it. Set this behind NAT. Without a pair, a server's public addresses are those of its default routes. See iwx-network(7)."`
	CloseOwnPorts   bool   `toml:"close_own_ports" scope:"cluster" default:"false" doc:"Close the ports that iwx itself has opened to hosts outside the cluster: those of rpcbind, NFS, MariaDB and the relays. Setting up a new cluster turns this on. See FIREWALL in iwx-network(7)."`
	Firewall        bool   `toml:"firewall" scope:"cluster" default:"false" doc:"Close those ports on every server, even where you have opened them yourself. iwx-cluster-setup enable firewall sets this."`
	FirewallAllow   string `toml:"firewall_allow" scope:"cluster" default:"" rule:"prefixes" doc:"Space-separated addresses and networks that may also connect to those ports."`

	RestartTime time.Duration `toml:"restart_time" scope:"server" default:"40s" min:"2s" max:"5m" doc:"How long a service may be down before it counts as a problem. Raise it on a server where restarts take longer."`
}

// Public returns the addresses that cluster.public_addresses lists for addr.
func (c Cluster) Public(addr netip.Addr) []netip.Addr {
	pairs, _ := parseMappings(c.PublicAddresses)
	return pairs[addr]
}

// Prefixes returns the networks in a valid setting, such as lb.cdn.
func Prefixes(setting string) []netip.Prefix {
	list, _ := parsePrefixes(setting)
	return list
}

// Queue is the [queue] table.
type Queue struct {
	RetryInterval time.Duration `toml:"retry_interval" scope:"server" default:"5m" min:"1s" max:"24h" doc:"How long a node waits before retrying a failed command, plus or minus 10%."`
	HistoryDays   int           `toml:"history_days" scope:"server" inherit:"larger" default:"30" min:"1" max:"3650" doc:"Number of days to keep finished attempts with their output, and the contents of entries that all nodes have completed. A push of the baseline is kept for this long after another has superseded it. Other baseline entries, and the first and last attempt of a pending entry, are always kept."`
	HistoryMax    int           `toml:"history_max" scope:"server" inherit:"larger" default:"10000" min:"1" max:"10000000" doc:"Maximum number of finished attempts to keep per node. The oldest are deleted first. The manager also keeps at most 32 MiB per node."`
	Timeout       time.Duration `toml:"timeout" scope:"cluster" default:"1h" min:"0" max:"30d" doc:"Time limit for commands queued without --timeout. 0 means no limit."`
	PollWait      time.Duration `toml:"poll_wait" scope:"server" default:"50s" min:"1s" max:"2m" doc:"How long the manager holds a node's request open when there is nothing to send. This does not delay entries. Lower it if a firewall drops idle connections sooner."`
	DrainLimit    time.Duration `toml:"drain_limit" scope:"cluster" default:"10m" min:"0" max:"24h" doc:"How long a node waits for its connections to close before it runs a --rolling entry."`
	Lint          bool          `toml:"lint" scope:"cluster" default:"true" doc:"Ask before queueing a command that is known to be harmful when run on every node."`
}

// Backup is the [backup] table.
type Backup struct {
	Keep int `toml:"keep" scope:"cluster" default:"7" min:"0" max:"365" doc:"Number of daily backups to keep on the manager and on each node. 0 disables them, and deletes the nodes' copies."`

	Repository  string `toml:"repository" scope:"cluster" default:"" rule:"repository" doc:"The restic(1) repository for hourly snapshots of site files, databases and mailboxes: a path, or a location such as sftp:backup@store.example:/srv/iwx or s3:s3.example.net/iwx. The first snapshot creates it. If empty, no snapshots are taken."`
	Environment string `toml:"environment" scope:"cluster" default:"" rule:"path" doc:"File with the repository's credentials, if it needs any: one restic(1) environment variable per line, such as AWS_ACCESS_KEY_ID=NAME. The manager's backups include this file."`
	KeepHourly  int    `toml:"keep_hourly" scope:"cluster" default:"24" min:"1" max:"10000" doc:"Number of hours for which every snapshot is kept."`
	KeepDaily   int    `toml:"keep_daily" scope:"cluster" default:"14" min:"1" max:"10000" doc:"Number of days for which one snapshot per day is kept."`
	KeepWeekly  int    `toml:"keep_weekly" scope:"cluster" default:"8" min:"1" max:"10000" doc:"Number of weeks for which one snapshot per week is kept."`
	KeepMonthly int    `toml:"keep_monthly" scope:"cluster" default:"0" min:"0" max:"10000" doc:"Number of months for which one snapshot per month is kept."`

	Exclude []string `toml:"exclude" scope:"cluster" rule:"exclusion" doc:"Files and directories of sites that snapshots leave out, at any depth, such as wp-content/cache or *.log."`
	Follow  []string `toml:"follow" scope:"cluster" rule:"path" doc:"Directories outside the shares that snapshots include, because symbolic links lead there from homes or mailboxes."`

	ExcludeDatabases []string `toml:"exclude_databases" scope:"cluster" doc:"Databases on the manager's MariaDB that snapshots leave out, or * for all. It applies only to those that iwx did not create."`

	SkipCaches bool          `toml:"skip_caches" scope:"cluster" default:"true" doc:"Leave out the content of directories with a CACHEDIR.TAG, except for virtual environments, homes, document roots and the directories of site programs."`
	AppendOnly bool          `toml:"append_only" scope:"cluster" default:"false" doc:"Never delete from the repository. Set this if its server does not allow deletions, and remove old snapshots there."`
	Timeout    time.Duration `toml:"timeout" scope:"cluster" default:"10m" min:"1s" max:"24h" doc:"Give up when restic(1) has made no progress for this long."`
}

// Standby is the [standby] table.
type Standby struct {
	Interval  time.Duration `toml:"interval" scope:"cluster" default:"5m" min:"1s" max:"24h" doc:"Longest time between the standby's copies of site files and mailboxes, and the time between its checks of the database replica."`
	Directory string        `toml:"directory" scope:"cluster" default:"/srv/iwx-mirror" rule:"path" doc:"Where the standby keeps its copy. It needs room for the shares and mailboxes, preferably on a separate file system."`
	Fence     string        `toml:"fence" scope:"cluster" default:"" doc:"Shell command that powers the manager off. The standby runs it, with the manager's name in $IWX_TARGET and its address in $IWX_TARGET_ADDRESS. If it fails, the promotion stops. If empty, promote asks you instead. Other users can see its arguments, so keep passwords in a file. See FENCING in iwx-failover(7)."`

	FenceTest      string        `toml:"fence_test" scope:"cluster" default:"" doc:"Shell command that reaches the fence device of $IWX_TARGET without using it, for example by asking for the power state. Automatic failover requires it; see iwx-failover(7)."`
	FenceTimeout   time.Duration `toml:"fence_timeout" scope:"cluster" default:"2m" min:"1s" max:"10m" doc:"Time limit for standby.fence and standby.fence_test."`
	FailoverDelay  time.Duration `toml:"failover_delay" scope:"cluster" default:"3m" min:"5s" max:"1h" doc:"How long the manager must be gone before an automatic failover. If a reboot after a crash takes longer, the manager is fenced and replaced."`
	FailoverPort   int           `toml:"failover_port" scope:"cluster" default:"2484" min:"1024" max:"65535" doc:"TCP port on which the standby and the witness listen while automatic failover is armed."`
	AddressCommand string        `toml:"address_command" scope:"cluster" default:"" doc:"Shell command that has your provider route $IWX_ADDRESS to the server $IWX_TARGET. A takeover runs it for the quorum IP and each virtual IP. If empty, they are only announced on the local network."`
	DrainTimeout   time.Duration `toml:"drain_timeout" scope:"cluster" default:"5s" min:"1s" max:"1m" doc:"How long a switchover, reboot, shutdown or upgrade waits for open requests."`
	OnShutdown     string        `toml:"on_shutdown" scope:"cluster" default:"none" enum:"none,switchover" doc:"What the manager does before a reboot or a poweroff. With switchover, it waits up to three minutes for the standby to take over, and rejoins as the standby after its boot. With none, the sites are down until it is back. See REBOOTS in iwx-takeover(7)."`
	Continuous     bool          `toml:"continuous" scope:"cluster" default:"true" doc:"Copy changed files to the standby within seconds. If false, the standby scans all files at each interval."`
}

// LB is the [lb] table.
type LB struct {
	EndpointPort  int    `toml:"endpoint_port" scope:"cluster" default:"2481" min:"1024" max:"65535" doc:"TCP port of the HTTP health endpoint that each server offers to an external balancer. The port is closed unless external balancing is on."`
	EndpointAllow string `toml:"endpoint_allow" scope:"cluster" default:"" rule:"prefixes" doc:"Space-separated addresses and networks of the external balancer. Only they and the manager may connect to lb.endpoint_port."`
	ClientAddress bool   `toml:"client_address" scope:"cluster" default:"true" doc:"With HAProxy, run a relay on each server, so that its services see their clients' addresses. Without it, every client appears as the manager, and passes the rules that admit the manager."`
	FollowUFW     bool   `toml:"follow_ufw" scope:"cluster" default:"false" doc:"Apply each server's allow-lists and rate limits in ufw to the clients that its relay brings. The setup of a new cluster turns this on. See iwx-balancing(7)."`
	Proxies       string `toml:"proxies" scope:"cluster" default:"" rule:"prefixes" doc:"Space-separated addresses and networks from which an external balancer, or another proxy in front of the cluster, connects. The servers trust and log the client addresses that it reports. If it terminates TLS, list it in lb.cdn too; see iwx-balancing(7)."`
	CDN           string `toml:"cdn" scope:"cluster" default:"" rule:"cdn" doc:"Space-separated networks of a CDN in front of the cluster: at most 500, and none larger than /8. Sites take the visitor's address and scheme from its X-Forwarded-For and X-Forwarded-Proto headers. See iwx-network(7)."`
	SharePorts    bool   `toml:"share_ports" scope:"cluster" default:"false" doc:"Have nftables divert visitors to HAProxy, so that the web and mail servers can keep their ports. iwx-lb engine haproxy sets this."`
	PathTest      bool   `toml:"path_test" scope:"cluster" default:"true" doc:"Test the paths that visitors take, and keep a node out of the pool if its path fails. Turn this off only if the test is wrong about your network. See iwx-network(7)."`
}

// Storage is the [storage] table.
type Storage struct {
	Enabled bool   `toml:"enabled" scope:"cluster" default:"true" doc:"Share storage between the servers. If false, existing exports and mounts are removed."`
	Type    string `toml:"type" scope:"cluster" default:"nfs" enum:"nfs,ceph" doc:"The file system of the shares: nfs, or ceph for CephFS."`
	Server  string `toml:"server" scope:"cluster" default:"" doc:"Address or host name of an external NFS server from which all servers mount the shares, or a comma-separated list of Ceph monitors. If empty, the manager exports the shares itself."`
	Options string `toml:"options" scope:"cluster" default:"" doc:"Further mount options for storage.server, such as nfsvers=4.1,noresvport. They apply from each server's next boot. Options that can lose data are refused."`

	CephKey     string `toml:"ceph_key" scope:"cluster" default:"" rule:"path" doc:"File with the keyring with which the manager and the standby mount CephFS."`
	CephNodeKey string `toml:"ceph_node_key" scope:"cluster" default:"" rule:"path" doc:"File with the keyring with which the other nodes mount CephFS. It must have root_squash."`

	Delegations bool `toml:"delegations" scope:"cluster" default:"false" doc:"Let nodes cache files under NFS delegations, which makes pages faster. Sessions and flock() in a site's PHP stay correct, but SQLite and other users of record locks can lose writes."`

	Shares []Share `toml:"share" doc:"A directory that all servers share. Repeat the table for each share. The default is one share, /srv/iwx."`
}

// Share is one [[storage.share]] table.
type Share struct {
	Path   string `toml:"path" scope:"cluster" default:"/srv/iwx" rule:"share" doc:"Absolute path of the share, the same on every server. It must not be inside another share or a system directory. /home is allowed. It must be empty on a node, unless that joins with --move-aside."`
	Export string `toml:"export" scope:"cluster" default:"" rule:"path" doc:"Path of the share on storage.server, if different."`
}

// Site is the [site] table.
type Site struct {
	UIDRange       string        `toml:"uid_range" scope:"cluster" default:"20000-29999" rule:"uids" doc:"UIDs and GIDs for sites, as FIRST-LAST, between 1000 and 64999. The range is the same on every server, and no server may have other users or groups in it."`
	WebServer      string        `toml:"web_server" scope:"cluster" default:"" rule:"web_server" doc:"The web server for sites: apache2 (Debian), httpd (RHEL), nginx, or none to create no virtual hosts. If empty, the installed one is used."`
	ReloadInterval time.Duration `toml:"reload_interval" scope:"cluster" default:"5s" min:"0" max:"10m" doc:"Minimum time between web server reloads. The first change is loaded immediately, and later ones within the interval share the next reload. 0 reloads after every change."`
	ReloadGrace    time.Duration `toml:"reload_grace" scope:"server" default:"1m" min:"1s" max:"10m" doc:"How long a WebSocket, event stream or slow request is safe after a reload, if the web server has too many old processes. Further reloads wait that long. See iwx-vhosts(7)."`
	Home           string        `toml:"home" scope:"cluster" default:"" rule:"share" doc:"Parent directory of the site homes. It must be on a share. If empty, the directory home in the first share is used."`

	Htaccess string `toml:"htaccess" scope:"cluster" default:"auto" enum:"auto,limited,own" doc:"The --htaccess value of new and imported sites. With own, each site gets its own Apache, and all .htaccess rules work. auto means own, but limited with nginx or a template that does not support own. If this key is unset, iwx-cluster-setup enable web sets it to own. See iwx-htaccess(7)."`

	SFTPPasswords bool `toml:"sftp_passwords" scope:"cluster" default:"false" doc:"Let site users log in with the password that iwx-site password has set. This adds two lines to /etc/pam.d/sshd on every server. See iwx-site-files(7)."`

	HideProcesses bool `toml:"hide_processes" scope:"cluster" default:"false" doc:"Once there are sites, let only root see other users' processes, whose arguments can contain passwords. A new cluster sets this to true. See iwx-limits(7)."`

	Memory              string `toml:"memory" scope:"cluster" default:"" rule:"size" doc:"Default memory limit of a site on each server, such as 1G. Empty means no limit. Run iwx-site template apply after a change. See iwx-limits(7)."`
	CPUPercent          int    `toml:"cpu_percent" scope:"cluster" default:"0" min:"0" max:"1000000" doc:"Default CPU limit of a site on each server, in percent of one processor. 0 means no limit. Run iwx-site template apply after a change."`
	Tasks               int    `toml:"tasks" scope:"cluster" default:"0" min:"0" max:"1000000" doc:"Default limit on a site's processes and threads on each server. 0 means no limit. Run iwx-site template apply after a change."`
	DatabaseConnections int    `toml:"database_connections" scope:"cluster" default:"0" min:"0" max:"1000000" doc:"Default limit on a site's database connections. 0 means no limit. Run iwx-site template apply after a change."`

	QueryTimeout time.Duration `toml:"query_timeout" scope:"cluster" default:"0" min:"0" max:"24h" doc:"Default time limit for a database query; 0 for none."`

	MemoryPercent int           `toml:"memory_percent" scope:"server" default:"50" min:"1" max:"100" doc:"Share of this server's memory for the PHP and Apache processes of sites. Above it, the least recently used idle ones are stopped. Reload iwx-sited(8) after a change."`
	IdleStop      time.Duration `toml:"idle_stop" scope:"server" default:"15m" min:"1s" max:"365d" doc:"Stop a site's PHP and Apache after this long without a request. Reload iwx-sited(8) after a change."`
	CacheMemory   string        `toml:"cache_memory" scope:"server" default:"512M" rule:"cache" doc:"Memory limit of the page cache on this server, at least 128M. A third of it holds compressed pages; see iwx-cache(7). Restart iwx-cache.service after a change."`
}

// PHP is the [php] table.
type PHP struct {
	MaxChildren   int    `toml:"max_children" scope:"cluster" default:"10" min:"1" max:"1000" doc:"Maximum concurrent PHP requests per site on each server. Further requests wait."`
	Sessions      string `toml:"sessions" scope:"cluster" default:"files" enum:"files,redis,sticky,memcached" doc:"Where PHP stores sessions: in files on the share, in Redis, in local files on each server (sticky), or in Memcached. See SESSIONS in iwx-php(7)."`
	SessionServer string `toml:"session_server" scope:"cluster" default:"" rule:"endpoint" doc:"Address and port of Redis or Memcached, such as 192.0.2.5:6379."`
	RedisLogin    string `toml:"redis_login" scope:"cluster" default:"" rule:"path" doc:"File containing USER PASSWORD for the Redis account that iwx uses to create an account for each site."`
	OneOwner      bool   `toml:"one_owner" scope:"cluster" default:"false" doc:"Declare that all sites have the same owner. Required for Memcached, where every site can read the sessions of all others."`
}

// Database is the [database] table.
type Database struct {
	Server string `toml:"server" scope:"cluster" default:"" rule:"database" doc:"Address or host name of the MariaDB or MySQL server for site databases, with :PORT if it is not 3306. All servers connect to it, so use the quorum IP if it runs on the manager. If empty, sites have no databases."`
	Login  string `toml:"login" scope:"cluster" default:"" rule:"path" doc:"File with the database administrator's credentials, in the format of mariadb --defaults-extra-file. This user needs all privileges, with GRANT OPTION; for MySQL, see iwx-database(7). Leave it empty if the server runs on the manager, where root needs no password."`

	Localhost bool `toml:"localhost" scope:"cluster" default:"false" doc:"Forward MariaDB's standard socket and 127.0.0.1:3306 on the nodes to database.server, for your own applications. iwx-cluster-setup enable localhost sets this."`

	LocalhostCaches []string `toml:"localhost_caches" scope:"cluster" rule:"local_cache" doc:"Caches on the manager's loopback that the nodes forward, such as [\"redis:6379\"]. Each is redis, valkey or memcached, with its port. iwx-cluster-setup enable localhost sets this."`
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
	Provider    string `toml:"provider" scope:"cluster" default:"" rule:"provider" doc:"Name server for the zones: bind, or none to disable DNS management. If empty, BIND is used once the first zone is created, provided that it is installed on the manager."`
	Nameservers string `toml:"nameservers" scope:"cluster" default:"" rule:"nameservers" doc:"Space-separated host names for the zones' NS records. If empty, each zone gets one name for the manager and one for each node."`
	Hostmaster  string `toml:"hostmaster" scope:"cluster" default:"" rule:"email" doc:"The administrator's email address for SOA records. If empty, hostmaster at the zone's domain is used."`

	Secondaries []string `toml:"secondaries" scope:"cluster" rule:"address" doc:"Addresses of secondary name servers outside the cluster. They are notified of changes, and may transfer the zones with dns.transfer_key."`
	TransferKey string   `toml:"transfer_key" scope:"cluster" default:"" rule:"path" doc:"File with the TSIG key for dns.secondaries, as tsig-keygen(8) prints it."`

	UnsignedTransfers bool `toml:"unsigned_transfers" scope:"cluster" default:"false" doc:"Let dns.secondaries transfer the zones by their addresses alone, for providers that do not support TSIG."`
}

// CheckTransfers fails if the secondaries have no way to get the zones.
func (d DNS) CheckTransfers() error {
	if len(d.Secondaries) > 0 && d.TransferKey == "" && !d.UnsignedTransfers {
		return errors.New("cannot send zones to dns.secondaries: dns.transfer_key is not set; without TSIG, set dns.unsigned_transfers")
	}
	return nil
}

// Mail is the [mail] table.
type Mail struct {
	SiteHourly int `toml:"site_hourly" scope:"cluster" default:"200" min:"0" max:"1000000" doc:"Maximum recipients per hour for mail sent by a site's programs, across all servers. Further mail is deferred. 0 means no limit."`

	ExpireJunk  time.Duration `toml:"expire_junk" scope:"cluster" default:"0" min:"0" max:"3650d" doc:"Delete mail this long after it was put into an account's Junk folder. 0 keeps it."`
	ExpireTrash time.Duration `toml:"expire_trash" scope:"cluster" default:"0" min:"0" max:"3650d" doc:"Delete mail this long after it was put into an account's Trash folder. 0 keeps it."`

	BlockDirectSMTP bool `toml:"block_direct_smtp" scope:"cluster" default:"false" doc:"Block connections from site programs to port 25 of hosts outside the cluster, which would bypass the limits and sender checks. Ports 465 and 587 stay open. Setting up a new cluster turns this on. It requires nft(8) on all servers."`
	SendmailOnly    bool `toml:"sendmail_only" scope:"cluster" default:"false" doc:"Force site programs to send mail through sendmail(1) by blocking their connections to ports 25, 465 and 587 on any host. This also blocks webmail that sends by SMTP. It takes effect once a domain has mailboxes, and requires nft(8) on all servers."`

	AccountHourly int      `toml:"account_hourly" scope:"cluster" default:"-1" min:"-1" max:"1000000" doc:"Maximum recipients per hour for each account. Further mail is held. 0 disables the limit. -1 means 500, but in a cluster that hosted mail before this setting existed, it only raises an alert; see iwx-upgrade(7)."`
	MessageMiB    int      `toml:"message_mib" scope:"cluster" default:"50" min:"1" max:"1024" doc:"Maximum size of a message in MiB. Encoding adds a third to the size of attachments."`
	BackupMX      []string `toml:"backup_mx" scope:"cluster" doc:"Nodes that are published as backup MX, so that mail is accepted while the manager is down."`
	SRSDomain     string   `toml:"srs_domain" scope:"cluster" default:"" doc:"Domain used in the envelope sender of forwarded mail; it must have mailboxes. If empty, the domain of the manager's host name is used if it has mailboxes, and otherwise the domain of the forwarding address."`
	WebmailKey    string   `toml:"webmail_key" scope:"cluster" default:"" rule:"key" doc:"Secret of 16 to 64 letters and digits that lets webmail pass on its users' addresses, so that wrong passwords count against each user instead of the web server. See iwx-mail-users(7)."`
}

// ACME is the [acme] table.
type ACME struct {
	Directory string `toml:"directory" scope:"cluster" default:"https://acme-v02.api.letsencrypt.org/directory" rule:"https" doc:"URL of the CA's ACME directory (RFC 8555)."`
	Email     string `toml:"email" scope:"cluster" default:"" rule:"email" doc:"Email address for notices from the CA (optional)."`
	Terms     bool   `toml:"terms" scope:"cluster" default:"false" doc:"Accept the CA's terms of service. No certificates are issued until you do."`
	EAB       string `toml:"eab" scope:"cluster" default:"" rule:"path" doc:"File with the external account binding, if the CA requires one: the key ID and the base64url HMAC key, separated by a space."`
}

// Alert is the [alert] table.
type Alert struct {
	Mail    []string      `toml:"mail" scope:"cluster" rule:"recipient" doc:"Email addresses that receive alerts, such as [\"ops@example.org\"]. Alerts are sent with sendmail(1)."`
	Command string        `toml:"command" scope:"cluster" default:"" doc:"Shell command that receives each alert on standard input, for example to notify a chat room or a pager. It runs as root."`
	Repeat  time.Duration `toml:"repeat" scope:"cluster" default:"1d" min:"0" max:"365d" doc:"Interval between reminders about an ongoing problem. 0 disables reminders."`
	Delay   time.Duration `toml:"delay" scope:"cluster" default:"1m" min:"1s" max:"1h" doc:"How long a change must persist before it is reported. Changes within this time are combined into one alert. The time starts again when the server reboots."`
}

// Metrics is the [metrics] table.
type Metrics struct {
	Listen   string `toml:"listen" scope:"cluster" default:"" rule:"endpoint" doc:"Address and port on which to serve metrics over HTTPS, such as 192.0.2.10:2482. If empty, they are not served."`
	Token    string `toml:"token" scope:"cluster" default:"" rule:"path" doc:"File with the token that Prometheus must send. It must be readable only by root."`
	ClientCA string `toml:"client_ca" scope:"cluster" default:"" rule:"path" doc:"PEM file with CA certificates. Clients with a certificate from one of these CAs need no token."`
	Textfile string `toml:"textfile" scope:"cluster" default:"" rule:"path" doc:"File to write for node_exporter's textfile collector, such as /var/lib/prometheus/node-exporter/iwx.prom. If empty, none is written. The file is readable by the group of its directory, which therefore must not be root: run chgrp prometheus DIR."`
}

// Log is the [log] table.
type Log struct {
	Level string `toml:"level" scope:"server" default:"info" enum:"debug,info,warn,error" doc:"Minimum level of messages to log. With debug, every request is logged."`
}

// TrustedProxies returns the networks whose reports about the addresses of clients are
// trusted, beside the cluster's own balancer.
func (l LB) TrustedProxies() []netip.Prefix { return Prefixes(l.Proxies) }

// Allowed returns the networks that may send requests to the health endpoint.
func (l LB) Allowed() []netip.Prefix { return Prefixes(l.EndpointAllow) }

// Source returns the path of the share on the server that exports it.
func (s Share) Source() string { return cmp.Or(s.Export, s.Path) }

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
	return lists.Map(strings.Fields(d.Nameservers), func(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) })
}
