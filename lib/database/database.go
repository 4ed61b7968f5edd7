// Package database connects to the cluster's MariaDB or MySQL server, and manages the sites' databases and accounts on
// it. It sends SQL through mariadb(1), and starts a throwaway server, a Sandbox, with mariadb-install-db(1) and mariadbd(8).
// Only the daemon's polls bypass the client: see Poller.
// The packages below it also run mariadb-dump(1), mariadb-binlog(1) and mariadb-backup(1).
//
// A site can have a database of its own, and its user can have more: see site.Site.EachDatabase. Each has an account
// with the same name and all privileges on it. These names contain only letters, digits, - and _, so statements can
// simply quote them. All other names (tables, views, triggers) are chosen by customers and go through QuoteName.
// A customer's SQL never runs as the administrator: see Session.
//
// Three packages build on this one: sqldump writes and loads dumps, recovery brings a database to a point in time, and
// replication keeps a replica on the standby.
package database

import (
	"context"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Server is the database server of the cluster.
type Server struct {
	Name   string // as the sites connect to it
	Port   string
	Login  string   // option file of the administrator, "" for root at the socket
	Socket string   // "" for the client's default
	Own    bool     // see AtSocket; Name is that of this server
	alone  bool     // Name is the only address of a single server, and changes when the cluster grows
	From   []string // hosts from which the sites connect, as accounts have them
	key    []byte   // makes the passwords
	Homes  account.Homes
	Dialect

	TLS      []string      // the TLS options in login
	Locks    string        // directory of the lock files of restores
	private  bool          // a Sandbox: the option files of this machine do not apply
	Patience time.Duration // how long a dump may stall before a table counts as locked

	Now func() time.Time

	pauses map[string]state.DatabasePause // by user, as they were when the server was opened
}

// String returns what to call the server in a message.
func (s *Server) String() string {
	if s.Own {
		return "MariaDB on " + s.Name
	}
	return "database server " + s.Name
}

// Open returns the server that the settings name. It does not connect to it.
func Open(ctx context.Context, here *local.Server) (*Server, error) {
	settings := here.Config.Database
	if settings.Server == "" {
		return nil, fault.Hint(fault.New(fault.Failed, "no database server is configured: database.server is not set in %s", here.Paths.Config),
			"to run MariaDB on this server: iwx-cluster-setup enable database; for another server, see iwx-database(7)")
	}
	s := &Server{Homes: account.Homes{Root: here.Root}, Locks: here.Run, Patience: StallLimit, Now: here.Now}
	s.Name, s.Port = settings.Endpoint()
	s.alone = here.Identity.Address == here.Identity.Manager.Addr() && s.Name == here.Identity.Address.String()
	var err error
	if s.key, err = os.ReadFile(pki.Store{Dir: here.PKI}.CAKeyFile()); err != nil {
		return nil, err
	}
	if s.pauses, err = here.Store.DatabasePauses(ctx); err != nil {
		return nil, err
	}
	source, remote, err := s.Route(ctx)
	if err != nil {
		return nil, err
	}
	own, err := host.Addresses()
	if err != nil {
		return nil, err
	}

	// Choose how the administrator logs in: by database.login, or as root at the socket of this machine.
	// Comparing source with remote would miss a second address of this machine in the same network.
	_, isOwn := host.Facts{Addresses: own}.Find(remote)
	switch {
	case settings.Login != "":
		s.Login = filepath.Join("/", here.Root, settings.Login)
		text, err := os.ReadFile(s.Login)
		if err != nil {
			return nil, fault.New(fault.Usage, "database.login: %w", err)
		}
		s.TLS = tlsOptions(string(text))
		if slices.Equal(s.TLS, []string{"--" + optionalTLS}) { // The sites' own clients then get this option too.
			s.TLS = nil
		}
	case !isOwn && !remote.IsLoopback():
		return nil, fault.Hint(fault.New(fault.Usage, "%s is a remote server, but database.login is not set in %s", s, here.Paths.Config),
			"put the administrator's user= and password= in the [client] section of a file, and point database.login at that file")
	case here.Sandboxed():
		s.Socket = filepath.Join(here.Root, "run/mysqld/mysqld.sock")
	}
	return s, s.findClients(ctx, here, source, own)
}

// Ping checks that the administrator can log in to the server that the settings name.
func Ping(ctx context.Context, here *local.Server) error {
	s, err := Open(ctx, here)
	if err == nil {
		_, err = s.Query(ctx, "SELECT 1")
	}
	return err
}

// Route returns the local and the remote address of a connection to the database server. It connects a UDP
// socket, which sends nothing.
func (s *Server) Route(ctx context.Context) (source, remote netip.Addr, err error) {
	conn, err := (&net.Dialer{Timeout: AskLimit}).DialContext(ctx, "udp", net.JoinHostPort(s.Name, s.Port))
	if err != nil {
		return source, remote, fault.Hint(fault.New(fault.Busy, "%s: %w", s, err), "check database.server in iwx.toml(5)")
	}
	defer conn.Close()
	address := func(a net.Addr) netip.Addr { return a.(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("") }
	return address(conn.LocalAddr()), address(conn.RemoteAddr()), nil
}

// findClients sets s.from, the hosts from which the accounts of sites may connect. For each server of the
// cluster that is its whole network, if the manager is in it too, so that new nodes need no new account; else
// it is its address. source is the address from which the manager connects, and own are the manager's
// addresses.
func (s *Server) findClients(ctx context.Context, here *local.Server, source netip.Addr, own []host.Address) error {
	nodes, err := here.Store.Members(ctx)
	if err != nil {
		return err
	}
	servers := []netip.Addr{source, here.Identity.Address, here.Identity.Manager.Addr()}
	for i := range nodes {
		servers = append(servers, nodes[i].Address)
	}
	for _, addr := range servers {
		from := addr.String()
		for _, a := range own {
			if addr.Is4() && a.Prefix.Contains(addr) && !a.Prefix.IsSingleIP() { // accounts have no networks of IPv6
				from = a.Prefix.Masked().Addr().String() + "/" + net.IP(net.CIDRMask(a.Prefix.Bits(), 32)).String()
			}
		}
		s.From = append(s.From, from)
	}
	s.From = lists.Unique(s.From)
	return nil
}

// Sites returns the databases of all sites, as site.AllDatabases does.
func Sites(ctx context.Context, store *state.Store) ([]*site.Database, error) {
	rows, err := store.Sites(ctx)
	return site.AllDatabases(state.PresentSites(rows)), err
}

// Selector returns the arguments of iwx-backup restore that choose the database of a site.
func Selector(of *site.Database) string {
	if !of.IsMain() {
		return of.Site.Domain + " --database-name " + of.Name
	}
	return of.Site.Domain + " --database"
}
