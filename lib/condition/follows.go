package condition

import (
	"slices"
	"strings"
)

// This file says which conditions follow from which, so that an alert can name the cause first.

// The items of a self-test whose failure can have a cause that is a condition itself.
const (
	PartWeb      = "web server"
	PartShare    = "share"
	PartDatabase = "database"
)

// Pattern describes conditions. An empty list of states or items matches all.
type Pattern struct {
	Kind   string
	States []string
	Items  []string // An item may be followed by " on " and an address, as that of a pool is. For a profile, these are kinds of items.
	Own    bool     // only those of the server that has collected them, which is the manager for alerts
}

// Matches reports whether the pattern describes c.
func (p Pattern) Matches(c Condition) bool {
	item, _, _ := strings.Cut(c.Item, " on ")
	if c.Kind == KindProfile {
		item, _, _ = strings.Cut(item, " ")
	}
	return c.Kind == p.Kind && (!p.Own || c.Node == "") &&
		(p.States == nil || slices.Contains(p.States, c.State)) &&
		(p.Items == nil || slices.Contains(p.Items, item))
}

// The conditions that take part in the ordinary incidents.
var (
	FailedManager   = Pattern{Kind: KindManager, States: []string{"does not answer", "broken"}}
	UnreachableNode = Pattern{Kind: KindQueue, States: []string{"unreachable"}}
	FullDisk        = Pattern{Kind: KindDisk, States: []string{"full"}}
	BrokenMount     = Pattern{Kind: KindStorage, States: []string{"hung", "missing"}}
	StoppedNFS      = Pattern{Kind: KindStorage, States: []string{"not served"}}
	OpenHomes       = Pattern{Kind: KindStorage, States: []string{"unsafe"}}
	SilentWebServer = Pattern{Kind: KindWebServer}
	FailedSelfTest  = Pattern{Kind: KindSelfTest, States: []string{"failed"}}
	FailedSelfTests = Pattern{Kind: KindSelfTest, States: []string{"failed on all servers"}}
	WebPool         = Pattern{Kind: KindPool, Items: []string{"http", "https"}}
	FailedPoolCheck = Pattern{Kind: KindPool, States: []string{"failed on all servers"}}
	EmptyWebPool    = Pattern{Kind: KindPool, States: []string{"failed"}, Items: WebPool.Items}

	// The item of an external database server is its name. The manager's MariaDB has none.
	UnwritableDatabase = Pattern{Kind: KindDatabases, States: []string{"not writable"}}
	UnwritableMariaDB  = Pattern{Kind: KindDatabases, States: UnwritableDatabase.States, Items: []string{""}}
)

// The services of sites and of mail, by their names in Debian and in Enterprise Linux.
var (
	StoppedWebServer   = service("apache2", "httpd", "nginx")
	StoppedSiteService = service("apache2", "httpd", "nginx", "iwx-sited", "php-fpm", "iwx-locks", "iwx-cache", "iwx-localhost", "cron", "crond")
	StoppedMailService = service("postfix", "dovecot", "rspamd", "postsrsd")
)

var (
	smtpPool    = Pattern{Kind: KindPool, Items: []string{"smtp", "submission", "submissions"}}
	loginPool   = Pattern{Kind: KindPool, Items: []string{"imap", "imaps", "pop3", "pop3s", "4190", "submission", "submissions"}}
	lateMail    = Pattern{Kind: KindLateMail}
	anySelfTest = Pattern{Kind: KindSelfTest}
	anyDuty     = Pattern{Kind: KindDuty}
	anyCheck    = Pattern{Kind: KindCheck}
)

// causes lists what each cause leads to, on its own server and on any server. It must have no cycle.
var causes = []struct {
	cause          Pattern
	here, anywhere []Pattern
}{
	{cause: FailedManager, anywhere: []Pattern{{Kind: KindFailover}, selfTest(PartShare, PartDatabase)}},
	{cause: FullDisk, here: []Pattern{UnwritableMariaDB, {Kind: KindDiskUsage}, anyDuty, anyCheck}},
	{cause: Pattern{Kind: KindState}, here: []Pattern{{Kind: KindBackup}, anyDuty, anyCheck}},
	{cause: UnwritableMariaDB, here: []Pattern{service("mariadb")}, anywhere: []Pattern{{Kind: KindFailover}, {Kind: KindReplica}}},
	{cause: UnwritableDatabase, anywhere: []Pattern{selfTest(PartDatabase), FailedPoolCheck}},
	{cause: UnwritableDatabase, here: []Pattern{duty("database accounts", "query limit", "primary", "health")}},
	{cause: Pattern{Kind: KindReplica}, here: []Pattern{duty("replica", "relay logs", "mirror")}},
	{cause: FailedSelfTests, anywhere: []Pattern{FailedPoolCheck}},
	{cause: StoppedNFS, here: []Pattern{service("nfs-server")}, anywhere: []Pattern{BrokenMount, selfTest(PartShare), FailedPoolCheck}},
	{
		cause:    BrokenMount,
		here:     []Pattern{selfTest(PartShare), {Kind: KindPool}, {Kind: KindSites}, profile("mount")},
		anywhere: []Pattern{{Kind: KindSelfTest, States: FailedSelfTests.States, Items: []string{PartShare}}, EmptyWebPool},
	},
	{cause: SilentWebServer, here: []Pattern{selfTest(PartWeb), WebPool}, anywhere: []Pattern{EmptyWebPool}},
	{cause: FailedSelfTest, here: []Pattern{WebPool}},
	{cause: UnreachableNode, anywhere: []Pattern{{Kind: KindPool, States: EmptyWebPool.States}}},

	{
		cause:    StoppedWebServer,
		here:     []Pattern{SilentWebServer, anySelfTest, WebPool, {Kind: KindSites}, {Kind: KindReload}, profile("web", "client-address")},
		anywhere: []Pattern{EmptyWebPool, {Kind: KindSelfTest, States: FailedSelfTests.States, Items: []string{PartWeb}}},
	},
	{cause: service("iwx-sited", "php-fpm"), here: []Pattern{anySelfTest, WebPool, {Kind: KindSites}}, anywhere: []Pattern{EmptyWebPool}},
	{cause: service("iwx-cache"), here: []Pattern{{Kind: KindSites}}},
	{cause: service("iwx-localhost"), here: []Pattern{selfTest(PartDatabase), profile("localhost")}},
	{cause: service("cron", "crond"), here: []Pattern{{Kind: KindCron}}},
	{cause: service("iwx-sftp.socket"), here: []Pattern{profile("sftp")}},
	{cause: service("postfix"), here: []Pattern{smtpPool, lateMail, profile("mail", "client-address")}},
	{cause: service("dovecot"), here: []Pattern{loginPool, lateMail, profile("mail", "client-address")}},
	{cause: onManager(service("postfix")), anywhere: []Pattern{lateMail}},
	{cause: onManager(service("dovecot")), anywhere: []Pattern{loginPool, selfTest("IMAP mailboxes", "POP3 mailboxes")}},
	{cause: service("rspamd", "postsrsd"), here: []Pattern{lateMail, profile("mail")}},
	{cause: service("named"), here: []Pattern{profile("dns"), {Kind: KindZones}, {Kind: KindDNSSEC}}},
	{cause: onManager(service("named")), anywhere: []Pattern{profile("dns")}},
	{cause: service("corosync"), here: []Pattern{profile("corosync")}, anywhere: []Pattern{{Kind: KindFailover, States: []string{"not ready"}}}},
	{cause: service("iwx-relay"), here: []Pattern{profile("relay")}},
	{cause: service("iwx-health"), here: []Pattern{profile("endpoint")}},
	{cause: service("iwx-lb", "iwx-haproxy"), here: []Pattern{{Kind: KindEngine}}},
	{cause: service("iwx-backup.timer"), here: []Pattern{{Kind: KindBackup}, {Kind: KindSnapshot}, {Kind: KindVerify}}},
}

func service(names ...string) Pattern { return Pattern{Kind: KindService, Items: names} }

func duty(names ...string) Pattern { return Pattern{Kind: KindDuty, Items: names} }

func profile(kinds ...string) Pattern { return Pattern{Kind: KindProfile, Items: kinds} }

func onManager(p Pattern) Pattern {
	p.Own = true
	return p
}

func selfTest(parts ...string) Pattern { return Pattern{Kind: KindSelfTest, Items: parts} }

// FollowsFrom reports whether c is to be expected while cause lasts. sameServer says whether one server has both.
func (c Condition) FollowsFrom(cause Condition, sameServer bool) bool {
	matches := func(p Pattern) bool { return p.Matches(c) }
	for _, rule := range causes {
		if !rule.cause.Matches(cause) {
			continue
		}
		if slices.ContainsFunc(rule.anywhere, matches) || sameServer && slices.ContainsFunc(rule.here, matches) {
			return true
		}
	}
	return false
}
