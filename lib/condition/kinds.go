package condition

// This file declares every kind of condition. The values appear in JSON, alerts and metrics, so they must not change.

// A server and its place in the cluster.
const (
	KindSetup       = "setup"       // the server is not set up, or only in part
	KindSettings    = "settings"    // iwx.toml is invalid, or not in effect
	KindDaemon      = "daemon"      // whether iwx-queued runs and responds
	KindDuty        = "duty"        // work of iwx-queued keeps failing, or hangs; the item names it
	KindCheck       = "check"       // the status could not check something; the item names it
	KindState       = "state"       // the state database is damaged or missing
	KindService     = "service"     // a unit that iwx relies on is down; the item names it
	KindPanics      = "panics"      // a daemon has recovered from a bug
	KindDisk        = "disk"        // a file system is running out of space or inodes
	KindDiskUsage   = "disk usage"  // the accounts that have filled it
	KindReserve     = "reserve"     // customers could take the memory or disk space of shared services
	KindClock       = "clock"       // a node's clock differs from the manager's
	KindManager     = "manager"     // whether the manager answers and accepts the node
	KindCertificate = "certificate" // the certificate with which a server identifies itself
	KindAddress     = "address"     // a node connects from a new address
	KindQuorumIP    = "quorum ip"   // the quorum IP is being moved
	KindQueue       = "queue"       // the state of a node's queue, or that the node is unreachable
	KindHeld        = "held"        // iwx-queue run was interrupted on the manager, so the nodes lack its command
	KindBacklog     = "backlog"     // the manager has not run entries from before it took over
	KindBaseline    = "baseline"    // tracked files differ between servers, or a new node would get others
	KindUsers       = "users"       // a node cannot have a shared user, or the manager holds back its changes
	KindJournal     = "journal"     // a node has lost its record of the entries that it has run
	KindChanges     = "changes"     // the nodes store too much of the manager's state
	KindProfile     = "profile"     // an item of the desired state
	KindStorage     = "storage"     // a share's mount or export
	KindReboot      = "reboot"      // a reboot is needed, running or stopped
	KindUpgrade     = "upgrade"     // the same for an upgrade, or services run replaced code
	KindAlert       = "alert"       // a channel cannot send, or a server is silenced; the item names it
)

// The network and the load balancer.
const (
	KindAddresses = "addresses"  // the published addresses are private
	KindFirewall  = "firewall"   // iwx's firewall is off on a public network
	KindUFW       = "ufw"        // ufw blocks ports that the cluster needs, or restricts the visitors of the port that the item names
	KindProxies   = "lb.proxies" // that setting has no effect
	KindEngine    = "engine"     // IPVS or HAProxy is not configured as it should be
	KindPool      = "pool"       // a policy, or one server in its pool
	KindPath      = "path"       // whether the network carries direct routing
	KindSelfTest  = "self-test"  // a server cannot serve iwx's test page

	KindNFTables      = "nftables"         // its configuration file deletes iwx's tables
	KindConnections   = "connection table" // that of the kernel is nearly full
	KindClientAddress = "client address"   // all visitors of a service appear as the balancer
	KindVirtualHost   = "virtual host"     // it behaves differently behind the balancer
)

// Sites.
const (
	KindSites           = "sites"            // a server's sites differ from the manager's, or one needs attention
	KindSiteErrors      = "site errors"      // one server answers a site with far more errors than the others
	KindSiteCertificate = "site certificate" // a site's certificate is about to expire, or cannot be renewed
	KindWebServer       = "web server"       // the web server of the sites has stopped answering
	KindReload          = "reload"           // the reload of a web server or PHP
	KindFiles           = "files"            // site files or mailboxes are missing
	KindDatabases       = "databases"        // sites cannot use their databases
	KindBufferPool      = "buffer pool"      // the database server reads too much from the disk
	KindCaches          = "caches"           // the nodes cannot use a Redis, Valkey or Memcached of the manager; the item names it
	KindCron            = "cron"             // no server runs the sites' jobs
	KindZones           = "zones"            // their records disagree with the cluster, or an outside secondary lacks them
	KindDNSSEC          = "dnssec"           // the keys of a signed zone, and its DS record
)

// Mail.
const (
	KindMail         = "mail"          // a result of iwx-mail check
	KindSiteMail     = "site mail"     // a site has reached its sending limit
	KindAccountMail  = "account mail"  // a mail account has reached its sending limit
	KindMailLimit    = "mail limit"    // the mail server is close to one of its own limits
	KindHeldMail     = "held mail"     // messages are waiting for the administrator
	KindLateMail     = "late mail"     // messages have been deferred for too long
	KindMailGrant    = "mail grant"    // sites are not signed for the mail domain that they are in, or a grant has lost its user
	KindBackupMX     = "backup mx"     // the only backup MX is the manager itself
	KindSmartHost    = "smart host"    // the smart host does not accept mail
	KindRejectedMail = "rejected mail" // a provider rejects most of the cluster's mail
	KindMailMove     = "mail move"     // a domain's mail moves away or here, and waits for its MX record to change
	KindMailRoute    = "mail route"    // a domain's public MX record disagrees with its route, or cannot be looked up
	KindMailbox      = "mailbox"       // a mailbox has reached its quota
)

// Protection against the loss of the manager.
const (
	KindBackup     = "backup"     // the daily backup of the state
	KindRepository = "repository" // no repository is set for snapshots
	KindSnapshot   = "snapshot"   // the hourly snapshot of sites, databases and mailboxes
	KindVerify     = "verify"     // the nightly verification of the snapshots
	KindStandby    = "standby"    // there is no standby, or it lacks something
	KindMirror     = "mirror"     // the standby's copy of the files
	KindReplica    = "replica"    // the standby's copy of the databases
	KindFailover   = "failover"   // whether automatic failover would work now
)
