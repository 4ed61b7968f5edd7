// Package database makes databases for sites on the MariaDB or MySQL server of the cluster, dumps them, and brings them
// back. If that server is the manager's MariaDB, it keeps a Replica on the standby. The server's own client does it,
// mariadb(1) and mariadb-dump(1); no other package runs that.
//
// A site has one database, and a user who can do everything in it. Both have the name of the site's system user, which
// has only lower-case letters, digits, - and _. Passwords have no other characters than these and capitals, so no
// statement needs more than quotes.
package database

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Server is the database server of the cluster.
type Server struct {
	Name   string // as the sites connect to it
	Port   string
	login  string   // option file of the administrator, "" for root at the socket
	socket string   // "" for the client's default
	own    bool     // see atSocket; Name is that of this server
	from   []string // hosts from which the sites connect, as accounts have them
	key    []byte   // makes the passwords
	homes  account.Homes

	patience time.Duration // how long a dump may bring nothing: then a session has locked a table
}

// String returns what to call the server in a message.
func (s *Server) String() string {
	if s.own {
		return "MariaDB on " + s.Name
	}
	return "database server " + s.Name
}

// Open returns the server that the settings name. It does not connect to it.
func Open(ctx context.Context, here *local.Server) (*Server, error) {
	settings := here.Config.Database
	if settings.Server == "" {
		return nil, fault.Hint(fault.New(fault.Failed, "there is no server for databases: database.server is not set in %s", here.Paths.Config),
			"name one there, see iwx.toml(5); to have it on this server: %s", host.FamilyOf("").Install(host.MariaDBServer))
	}
	s := &Server{homes: account.Homes{Root: here.Root}, patience: 5 * time.Minute}
	s.Name, s.Port = settings.Endpoint()
	var err error
	if s.key, err = os.ReadFile(pki.Store{Dir: here.PKI}.CAKeyFile()); err != nil {
		return nil, err
	}
	source, remote, err := s.route(ctx)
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
		s.login = filepath.Join("/", here.Root, settings.Login)
		if _, err := os.Stat(s.login); err != nil {
			return nil, fault.New(fault.Usage, "database.login: %w", err)
		}
	case !isOwn && !remote.IsLoopback():
		return nil, fault.Hint(fault.New(fault.Usage, "%s is another machine, and database.login is not set in %s", s, here.Paths.Config),
			"write user= and password= of its administrator below [client] into a file, and name that there")
	case here.Sandboxed():
		s.socket = filepath.Join(here.Root, "run/mysqld/mysqld.sock")
	}
	return s, s.findClients(ctx, here, source, own)
}

// route returns the local and the remote address of a connection to the database server. It connects a UDP
// socket, which sends nothing.
func (s *Server) route(ctx context.Context) (source, remote netip.Addr, err error) {
	conn, err := (&net.Dialer{Timeout: askLimit}).DialContext(ctx, "udp", net.JoinHostPort(s.Name, s.Port))
	if err != nil {
		return source, remote, fault.Hint(fault.New(fault.Busy, "%s: %w", s, err), "is database.server in iwx.toml(5) right?")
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
		s.from = append(s.from, from)
	}
	slices.Sort(s.from)
	s.from = slices.Compact(s.from)
	return nil
}

// password derives the password of a site's database user from the CA key, the user and the time at which the
// site was made. So it need not be stored, and a manager that was restored from a backup knows it.
func (s *Server) password(of *site.Site) string {
	sum := hmac.New(sha256.New, s.key)
	fmt.Fprintf(sum, "database of %s %d", of.User, of.CreatedAt.UnixMilli())
	return fmt.Sprintf("Iwx-%x", sum.Sum(nil)[:20]) // some servers require capitals and other characters
}

// incomplete is the name of a table that a database has until all of its dump is back.
const incomplete = "iwx_incomplete"

// Content lists the databases and accounts of a server.
type Content struct {
	server    *Server
	tables    map[string]string   // by database: their number
	unfilled  map[string]bool     // databases whose dump is not back completely
	accounts  map[string][]string // by user: the hosts
	databases []string
}

// Read lists the databases of the server, with their number of tables, and its accounts.
func (s *Server) Read(ctx context.Context) (*Content, error) {
	rows, err := s.query(ctx, `SELECT 'database', schema_name, COUNT(table_name), COALESCE(MAX(table_name = '`+incomplete+`'), 0)
		FROM information_schema.schemata LEFT JOIN information_schema.tables ON table_schema = schema_name GROUP BY schema_name`,
		`SELECT 'account', User, Host, 0 FROM mysql.user`)
	c := &Content{server: s, tables: map[string]string{}, unfilled: map[string]bool{}, accounts: map[string][]string{}}
	for _, row := range rows {
		fields := strings.Split(row, "\t")
		if fields[0] == "account" {
			c.accounts[fields[1]] = append(c.accounts[fields[1]], fields[2])
			continue
		}
		c.databases = append(c.databases, fields[1])
		c.tables[fields[1]], c.unfilled[fields[1]] = fields[2], fields[3] != "0"
	}
	return c, err
}

// Has reports whether there is a database with all of its tables. One without any can be new, or lost.
func (c *Content) Has(name string) bool {
	return c.tables[name] != "" && c.tables[name] != "0" && !c.unfilled[name]
}

// Incomplete reports whether a database has only a part of the dump that Recover was loading when it was killed.
func (c *Content) Incomplete(name string) bool { return c.unfilled[name] }

// Exists reports whether there is a database, with tables or without.
func (c *Content) Exists(name string) bool { return c.tables[name] != "" }

// CheckFree fails if a database or a user has the name. The hint has the command that drops it.
func (c *Content) CheckFree(name string) error {
	what, drop := "", ""
	switch {
	case c.Exists(name):
		what, drop = "a database", "DROP DATABASE `"+name+"`"
	case c.accounts[name] != nil:
		what, drop = "a user", "DROP USER '"+name+"'@'"+c.accounts[name][0]+"'"
	default:
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "%s has %s %s already", c.server, what, name),
		"add the site with another user: --user NAME; or, if nothing needs it: %s", c.server.ByHand(shell, "-e", drop))
}

// Create makes the database of a site, and its user unless that exists, and writes the login into the site's
// home. The database must not exist: call CheckFree first, unless it was lost. stay is as with PutLogin.
func (s *Server) Create(ctx context.Context, of *site.Site) (stay []string, err error) {
	statements := append([]string{"CREATE DATABASE `" + of.Database + "` CHARACTER SET utf8mb4"}, s.letIn(of)...)
	if _, err := s.query(ctx, statements...); err != nil {
		return nil, err
	}
	return s.PutLogin(of)
}

// LetIn makes the accounts of a site's user, or renews their password and rights: one for each network or address of the
// cluster. Others stay until Drop: triggers can run as them.
func (s *Server) LetIn(ctx context.Context, of *site.Site) error {
	_, err := s.query(ctx, s.letIn(of)...)
	return err
}

// LetInIfMissing is LetIn, unless the server has all of these accounts.
func (s *Server) LetInIfMissing(ctx context.Context, of *site.Site, c *Content) error {
	missing := func(from string) bool { return !slices.Contains(c.accounts[of.Database], from) }
	if !slices.ContainsFunc(s.from, missing) {
		return nil
	}
	return s.LetIn(ctx, of)
}

// letIn returns the statements of LetIn.
func (s *Server) letIn(of *site.Site) (statements []string) {
	for _, from := range s.from {
		user := "'" + of.Database + "'@'" + from + "'"
		statements = append(statements, "CREATE USER IF NOT EXISTS "+user+" IDENTIFIED BY '"+s.password(of)+"'",
			"ALTER USER "+user+" IDENTIFIED BY '"+s.password(of)+"'", "GRANT ALL ON "+grantPattern(of.Database)+" TO "+user)
	}
	return statements
}

// grantPattern returns a database as GRANT takes it, where _ stands for any character.
func grantPattern(name string) string { return "`" + strings.ReplaceAll(name, "_", `\_`) + "`.*" }

// Drop removes the database of a site, the copies of it that Recover has made, and its user. Repeating it is safe.
func (s *Server) Drop(ctx context.Context, of *site.Site, c *Content) error {
	var statements []string
	copies := regexp.MustCompile("^" + regexp.QuoteMeta(of.Database) + `_\d{8}_\d{6}$`)
	for _, name := range c.databases {
		if name == of.Database || copies.MatchString(name) && c.accounts[name] == nil {
			statements = append(statements, "DROP DATABASE `"+name+"`")
		}
	}
	for _, from := range c.accounts[of.Database] {
		statements = append(statements, "DROP USER '"+of.Database+"'@'"+from+"'")
	}
	if statements == nil {
		return nil
	}
	_, err := s.query(ctx, statements...)
	return err
}

// The files with the login, in the home of the site's user.
const (
	LoginPHP = "database.php"
	loginCnf = ".my.cnf"
	mark     = "made by iwx-site(8)"
)

// PutLogin writes database.php and .my.cnf, with the login to the site's database, into the home of its user.
// It does not replace files that the user has made, and returns their paths in stay.
func (s *Server) PutLogin(of *site.Site) (stay []string, err error) {
	address := s.Name
	if s.Port != "3306" {
		address = net.JoinHostPort(s.Name, s.Port)
	}
	password := s.password(of)
	return s.putFiles(of, map[string]string{
		LoginPHP: fmt.Sprintf(`<?php
// The database of %s, %s.
// In wp-config.php, this line replaces the four definitions:
// require __DIR__ . '/../home/%s';
define('DB_NAME', '%s');
define('DB_USER', '%[4]s');
define('DB_PASSWORD', '%s');
define('DB_HOST', '%s');
`, of.Domain, mark, LoginPHP, of.Database, password, address),
		loginCnf: fmt.Sprintf(`# The database of %s, %s.
[client]
host = %s
port = %s
user = %s
password = %s

[mysql]
database = %[5]s
`, of.Domain, mark, s.Name, s.Port, of.Database, password),
	})
}

// RemoveLogin removes the files with the login.
func (s *Server) RemoveLogin(of *site.Site) error {
	_, err := s.putFiles(of, map[string]string{LoginPHP: "", loginCnf: ""})
	return err
}

// putFiles writes the login files, by name in texts, into the home of the site's user; "" removes a file. It
// returns the paths of the files that it leaves alone because the user has made them.
func (s *Server) putFiles(of *site.Site, texts map[string]string) (stay []string, err error) {
	for _, name := range []string{LoginPHP, loginCnf} {
		stays, err := s.homes.PutFile(of, name, texts[name], mark)
		if err != nil {
			return nil, err
		}
		if stays {
			stay = append(stay, filepath.Join("/", s.homes.Root, of.Home, name))
		}
	}
	return stay, nil
}
