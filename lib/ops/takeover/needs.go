package takeover

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/cluster/standby"
	"iwx/lib/converge/firewall"
	"iwx/lib/converge/storage"
	"iwx/lib/database"
	"iwx/lib/database/replication"
	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/caches"
	"iwx/lib/ops/setup"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// The manager and the standby make the same checks, both with the manager's settings. What passes on the manager and
// fails on the standby is missing there. What every node needs, such as the web server and BIND, is in the nodes' own
// conditions.

// UsesShare is the name under which the standby asks for Uses. No share has it: their names are paths.
const UsesShare = "uses"

// Uses describes what the manager works with.
type Uses struct {
	Settings string   `json:"settings"` // its iwx.toml
	Needs    []string `json:"needs"`    // by name
	Units    []string `json:"units"`    // optional ones that are enabled
	Redis    string   `json:"redis"`    // the login in php.redis_login

	Public  netip.Addr       `json:"public,omitzero"` // its address in DNS records
	Move    string           `json:"move,omitempty"`  // how a promotion would change the addresses of the sites and mail
	Proxied []netip.AddrPort `json:"proxied"`         // where HAProxy listens, without the mail ports that a takeover frees
	Ports   []uint16         `json:"ports"`           // that a firewall must open
	Peers   []netip.Addr     `json:"peers"`           // all servers but the standby

	MariaDB database.Behaviour `json:"mariadb,omitempty"` // if the sites use the manager's

	Caches caches.Configurations `json:"caches,omitempty"` // those that the nodes forward

	Stationary
}

// AskUses asks the manager what it works with. The result is nil if its version cannot tell.
func AskUses(open func(share string) (io.ReadWriteCloser, error)) (*Uses, error) {
	conn, err := open(UsesShare)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	uses := &Uses{}
	if err := json.NewDecoder(io.LimitReader(conn, 16<<20)).Decode(uses); err != nil {
		return nil, fmt.Errorf("ask the manager what it uses: %w", err)
	}
	return uses, nil
}

// vital reports whether a takeover without this would take the sites or mail down.
func (n need) vital() bool {
	return slices.Contains([]string{prereq.NameNFSServer, "haproxy", preflight.NameListeners, "lmtp", "redis", "memcached", "standby.address_command"}, n.name)
}

// need is something that the manager's work may depend on.
type need struct {
	name    string
	without string                                          // what does not work then
	check   func(ctx context.Context) (ok bool, fix string) // on this server
	remote  bool                                            // the manager skips the check, which makes a connection or binds a port
}

// survey makes the checks on one server. Config is the manager's.
type survey struct {
	*local.Server
	cluster *desired.Cluster // nil on the standby, which gets the names of the needs instead
	redis   string
	proxied []netip.AddrPort
	ports   []uint16
}

// needs returns what the manager may use, given its settings and its cluster.
func (s *survey) needs() (list []need) {
	const install = "iwx-cluster-setup install "
	config := &s.Config
	uses := func(used func(*desired.Cluster) bool) bool { return s.cluster == nil || used(s.cluster) }
	program := func(name, packages, without string) {
		list = append(list, need{name: name, without: without, check: func(context.Context) (bool, string) {
			_, err := exec.LookPath(name)
			return err == nil, install + packages
		}})
	}
	fromPreflight := func(name, without string) {
		list = append(list, need{name: name, without: without, check: func(ctx context.Context) (bool, string) { return passes(ctx, s.asManager(ctx).Probes(), name) }})
	}
	mailPart := func(name string, part mailserver.Part, packages, without string) {
		list = append(list, need{name: name, without: without, check: func(ctx context.Context) (bool, string) {
			return mailserver.Has(ctx, s.Root, part), install + packages
		}})
	}
	if ownShares(config) != nil {
		fromPreflight(prereq.NameNFSServer, "the nodes would have no shared files")
	}
	if uses(func(c *desired.Cluster) bool { return len(c.Balancing.VIPs) > 0 && !c.Balancing.External }) {
		program("nft", "nftables", "SFTP customers would get a host key warning")
		if uses(func(c *desired.Cluster) bool { return c.Balancing.Engine == "haproxy" }) {
			program("haproxy", "haproxy", "no service would be balanced")
		}
	}
	if len(s.proxied) > 0 {
		list = append(list, need{name: preflight.NameListeners, without: "another program would block a port that HAProxy needs", check: s.listeners, remote: true})
	}
	if uses(func(c *desired.Cluster) bool { return c.Mail.Revision != "" }) {
		mailPart("lmtp", mailserver.LMTP, "dovecot", "no mail would be delivered")
		mailPart("sieve", mailserver.Filters, "dovecot", "mail filters and vacation replies would stop")
		mailPart("rspamd", mailserver.Signer, "rspamd", "mail would be neither signed nor checked for spam")
		mailPart("postsrsd", mailserver.Rewriter, "postsrsd", "forwarded mail would fail SPF checks")
	}
	if uses(func(c *desired.Cluster) bool { return c.Mail.LogsIn }) {
		mailPart("sasl", mailserver.SASL, "sasl", "the smart host would accept no mail")
	}
	if config.Database.Server != "" {
		program("mariadb", "mariadb-client", "databases could be neither created nor dumped")
	}
	if config.Backup.Repository != "" {
		program("restic", "restic", "snapshots would stop")
		list = append(list, need{name: "repository", without: "snapshots would fail: " + snapshot.Redact(config.Backup.Repository) + " cannot be reached from there", check: s.repository, remote: true})
	}
	if at, err := netip.ParseAddrPort(config.PHP.SessionServer); err == nil && at.Addr() == s.Identity.Manager.Addr() && (config.PHP.Sessions == "redis" || config.PHP.Sessions == "memcached") {
		list = append(list, need{name: config.PHP.Sessions, without: "PHP sessions would fail", check: s.sessions, remote: true})
	}
	if homes := config.Homes(); homes != "" && ownShares(config) != nil {
		list = append(list, need{name: "quotas", without: "disk quotas would not be enforced", check: s.quotas})
	}
	if config.Storage.IsCeph() {
		list = append(list, need{name: "ceph key", without: "it could not create sites, because it has mounted CephFS with the key of the nodes", remote: true,
			check: func(context.Context) (bool, string) {
				return !storage.HasFormerKey(config.Homes()), "iwx-node reboot " + s.Identity.Name
			}})
	}
	list = append(list, need{name: "ufw", without: "its firewall would block visitors or nodes", check: s.ufw, remote: true})
	return append(list, s.files()...)
}

// files returns a need for each file that the settings name and backups do not contain, and for each command's program.
func (s *survey) files() (list []need) {
	here, paths := &setup.Host{Server: s.Server}, s.Config.Paths()
	for _, key := range slices.Sorted(maps.Keys(paths)) {
		path := filepath.Join("/", s.Root, paths[key])
		if key == "metrics.textfile" {
			path = filepath.Dir(path)
		}
		if key == "standby.directory" || strings.HasPrefix(key, "storage.") || slices.ContainsFunc(setup.PasswordFiles(), func(name string) bool { return here.PathOf(name) == path }) {
			continue
		}
		list = append(list, need{name: key, without: path + " is missing", check: func(context.Context) (bool, string) {
			return !atomicfile.IsMissing(path), fmt.Sprintf("scp -rp %s:%s %s/", s.Identity.Manager.Addr(), path, filepath.Dir(path))
		}})
	}
	for _, setting := range [][2]string{{"alert.command", s.Config.Alert.Command}, {"standby.address_command", s.Config.Standby.AddressCommand}} {
		if words := strings.Fields(setting[1]); len(words) > 0 {
			list = append(list, need{name: setting[0], without: words[0] + " is not installed", check: func(context.Context) (bool, string) {
				_, err := exec.LookPath(words[0])
				return err == nil, "install " + words[0] + " as on the manager"
			}})
		}
	}
	return list
}

// asManager describes this server for the manager's preflight checks.
func (s *survey) asManager(ctx context.Context) preflight.Host {
	here := &setup.Host{Server: s.Server, Ctx: ctx}
	here.Facts, _ = host.Read(s.Root)
	return here.PreflightHost(preflight.Manager)
}

// listeners checks that HAProxy could listen here where it does on the manager.
func (s *survey) listeners(ctx context.Context) (ok bool, fix string) {
	b := preflight.Balance{Host: s.asManager(ctx), Setup: lb.Setup{Engine: "haproxy"}}
	for _, at := range s.proxied {
		b.Setup.VIPs = append(b.Setup.VIPs, lb.VIP{Addr: at.Addr()})
		b.Setup.Policies = append(b.Setup.Policies, lb.Policy{VIP: at.Addr(), Port: at.Port()})
	}
	return passes(ctx, b.Probes(), preflight.NameListeners)
}

// ufw checks that the manager's ports are open here too.
func (s *survey) ufw(ctx context.Context) (ok bool, fix string) {
	if s.Sandboxed() || firewall.UFW("/") == nil {
		return true, ""
	}
	h := s.asManager(ctx)
	h.Services = s.ports
	found := h.Firewall(ctx)
	return found.Status != prereq.Warn, found.Remedy
}

// passes runs the probe of that name.
func passes(ctx context.Context, probes []preflight.Probe, name string) (ok bool, fix string) {
	probes = slices.DeleteFunc(probes, func(p preflight.Probe) bool { return p.Name != name })
	for _, check := range preflight.Run(ctx, probes, setup.CheckLimit) {
		if check.Remedy != "" {
			return false, check.Remedy
		}
	}
	return true, ""
}

// repository checks the access that is not in backup.environment: a local disk, an SSH key, or rclone's settings.
func (s *survey) repository(ctx context.Context) (ok bool, fix string) {
	location := s.Config.Backup.Repository
	switch kind, place, _ := strings.Cut(location, ":"); {
	case filepath.IsAbs(location), kind == "local":
		dir := filepath.Join("/", s.Root, strings.TrimPrefix(location, "local:"))
		return !atomicfile.IsMissing(filepath.Join(dir, "config")), "mount the manager's repository at " + dir + ", or use one that both servers can reach"
	case kind == "sftp":
		login, _, _ := strings.Cut(place, ":")
		args := []string{"--", login}
		if authority, is := strings.CutPrefix(place, "//"); is {
			authority, _, _ = strings.Cut(authority, "/")
			args, login = []string{"--", "sftp://" + authority}, "ssh://"+authority
		}
		_, err := command.Output(ctx, "sftp", append([]string{"-b", os.DevNull, "-o", "ConnectTimeout=10"}, args...)...)
		return err == nil, "ssh-keygen; ssh-copy-id " + login
	case kind == "rclone":
		_, err := command.Output(ctx, "rclone", "lsf", "--max-depth", "1", "--", place)
		return err == nil, "install rclone, and copy its configuration from the manager"
	}
	return true, ""
}

// sessions checks that the session server listens on more than loopback, and that Redis accepts the manager's login.
func (s *survey) sessions(ctx context.Context) (ok bool, fix string) {
	name := s.Config.PHP.Sessions
	fix = "install " + name + " with the manager's configuration, listening on all addresses; see SESSIONS in iwx-php(7)"
	own := cmp.Or(s.Identity.Address, host.SourceTo(s.Identity.Manager.Addr()))
	at := netip.AddrPortFrom(own, netip.MustParseAddrPort(s.Config.PHP.SessionServer).Port())
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.String())
	if err != nil {
		return false, fix
	}
	defer conn.Close()
	login := strings.Fields(s.redis)
	if name != "redis" || len(login) != 2 {
		return true, ""
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	fmt.Fprintf(conn, "*3\r\n$4\r\nAUTH\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(login[0]), login[0], len(login[1]), login[1])
	answer, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.HasPrefix(answer, "+OK"), fix
}

// quotas checks the file system that has the sites' homes on this server.
func (s *survey) quotas(context.Context) (ok bool, fix string) {
	dir := filepath.Join("/", s.Root, s.Config.Homes())
	if s.cluster == nil {
		dir = standby.Files(mirrorDir(s.Server), s.Config.Homes())
	}
	return account.CheckQuotas(dir) == nil, "enable user quotas on the file system of " + s.Config.Standby.Directory + "; see QUOTAS in iwx-site-files(7)"
}

// FindUses returns what the manager s of the cluster c works with.
func FindUses(ctx context.Context, s *local.Server, c *desired.Cluster) (u Uses, err error) {
	if u.Settings, err = atomicfile.ReadText(s.Paths.Config); err != nil {
		return u, err
	}
	if file := s.Config.PHP.RedisLogin; file != "" {
		u.Redis, _ = atomicfile.ReadText(filepath.Join("/", s.Root, file))
	}
	u.Public = c.Public(s.Identity.Address)[0]
	if u.Move, err = zonestate.Announcement(ctx, s, c.Published(), c.AfterPromotion()); err != nil {
		return u, err
	}
	if b := &c.Balancing; b.Engine == "haproxy" && !s.Config.LB.SharePorts && !b.External && !s.Sandboxed() { // under --root, both may share one network
		u.Proxied = proxied(c)
	}
	for _, n := range (&survey{Server: s, cluster: c, proxied: u.Proxied}).needs() {
		ok := n.remote
		if !ok {
			ok, _ = n.check(ctx)
		}
		if ok {
			u.Needs = append(u.Needs, n.name)
		}
	}
	if used, _ := replication.OnManager(ctx, s); used {
		u.MariaDB = readBehaviour(ctx, s)
	}
	if u.Caches, err = caches.ReadConfigurations(forwardedCaches(s)); err != nil {
		return u, err
	}
	if u.Stationary, err = findStationary(ctx, s, c); err != nil {
		return u, err
	}
	u.Units, u.Ports, u.Peers = (&setup.Host{Server: s}).OptionalUnits(), c.PortsInUse(), []netip.Addr{s.Identity.Address}
	slices.Sort(u.Ports) // The standby repeats its checks whenever the answer differs.
	for i := range c.Members {
		if n := &c.Members[i]; n.ID != c.Standby.Node {
			u.Peers = append(u.Peers, n.Address)
		}
	}
	u.Peers = slices.DeleteFunc(u.Peers, func(a netip.Addr) bool { return !a.IsValid() })
	return u, ctx.Err()
}

// proxied returns Uses.Proxied.
func proxied(c *desired.Cluster) (list []netip.AddrPort) {
	for _, p := range c.Balancing.Policies {
		if c.Mail.Revision == "" || !slices.Contains(lb.MailPorts(), p.Port) {
			list = append(list, p.Key())
		}
	}
	return list
}

// checkLimit limits one check on the standby.
const checkLimit = 20 * time.Second

// FindLacks returns what the standby s lacks of u.
func FindLacks(ctx context.Context, s *local.Server, u *Uses) (list []cluster.Lack, err error) {
	server := *s
	if server.Config, err = conf.Parse("the manager's iwx.toml", []byte(u.Settings)); err != nil {
		return []cluster.Lack{{Name: "settings", Detail: "it cannot read " + strings.Join(strings.Fields(fault.Message(err)), " "), Hint: "install the manager's version of iwx"}}, nil
	}
	for _, n := range (&survey{Server: &server, redis: u.Redis, proxied: u.Proxied, ports: u.Ports}).needs() {
		if !slices.Contains(u.Needs, n.name) {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, checkLimit)
		if ok, fix := n.check(limited); !ok {
			list = append(list, cluster.Lack{Name: n.name, Detail: "after a takeover, " + n.without, Hint: fix, Vital: n.vital()})
		}
		cancel()
	}
	return append(list, u.Caches.Lacks()...), ctx.Err()
}

// readBehaviour returns nothing for a MariaDB that does not answer, which the check of the replica reports.
func readBehaviour(ctx context.Context, s *local.Server) database.Behaviour {
	if replication.ReplicaOf(s).Examine(ctx).Silent { // The mirror and a promotion would wait for it.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	b, _ := database.ReadBehaviour(ctx, s)
	return b
}

// compareMariaDB returns a lack if the MariaDB of the standby s behaves differently from the manager's.
func compareMariaDB(ctx context.Context, s *local.Server, u *Uses) []cluster.Lack {
	if len(u.MariaDB) == 0 {
		return nil
	}
	own := readBehaviour(ctx, s)
	if list := own.Differences(u.MariaDB); len(own) > 0 && list != nil {
		return []cluster.Lack{{
			Name: "mariadb settings", Detail: "after a takeover, MariaDB would behave differently: " + human.JoinAtMost(list, 10),
			Hint: "copy these settings from the manager's option files to " + filepath.Dir(host.StandbyOptions("")) + ", then: systemctl restart mariadb",
		}}
	}
	return nil
}
