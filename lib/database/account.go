package database

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// Offline returns a Server that is only good for Password, and needs neither settings nor a network.
func Offline(here *local.Server) (*Server, error) {
	key, err := os.ReadFile(pki.Store{Dir: here.PKI}.CAKeyFile())
	return &Server{key: key}, err
}

// Password derives the password of a site's database user from the CA key and the site's state. It therefore need
// not be stored, and a manager that was restored from a backup knows it.
func (s *Server) Password(of *site.Database) string {
	if of.Password != "" {
		return of.Password
	}
	sum := hmac.New(sha256.New, s.key)
	fmt.Fprintf(sum, "database of %s %d", of.Site.User, of.Site.CreatedAt.UnixMilli())
	if of.Site.DatabaseSalt != "" {
		fmt.Fprintf(sum, " %s", of.Site.DatabaseSalt)
	}
	return site.GeneratedPassword([20]byte(sum.Sum(nil)))
}

// AccountName returns an account as SQL names it.
func AccountName(user, host string) string { return QuoteText(user) + "@" + QuoteText(host) }

// GrantPattern returns a database as GRANT takes it, where _ and % are wildcards.
func (d Dialect) GrantPattern(name string) string {
	if d.literalGrants {
		return QuoteName(name) + ".*"
	}
	return QuoteName(strings.NewReplacer(`\`, `\\`, "_", `\_`, "%", `\%`).Replace(name)) + ".*"
}

// Grant returns the statements that give a user privileges on a database, from every host of the cluster.
func (s *Server) Grant(privileges, name, user string) (statements []string) {
	return lists.Map(s.From, func(from string) string {
		return "GRANT " + privileges + " ON " + s.GrantPattern(name) + " TO " + AccountName(user, from)
	})
}

// Create creates the database of a site, and its user unless that exists, and writes the login into the site's
// home. The database must not exist: call CheckFree first, unless it was lost. It leaves login files
// that the user has written alone, and returns their paths.
func (s *Server) Create(ctx context.Context, of *site.Database) (stay []string, err error) {
	statements := append([]string{"CREATE DATABASE " + QuoteName(of.Name) + " CHARACTER SET utf8mb4"}, s.letIn(of)...)
	if _, err := s.Query(ctx, statements...); err != nil {
		return nil, err
	}
	return s.PutLogin(of)
}

// LetIn creates the accounts of a site's user, one for each network or address of the cluster, or resets their
// password and privileges. Accounts for other hosts stay until Drop: triggers can run as them.
func (s *Server) LetIn(ctx context.Context, of *site.Database) error {
	_, err := s.Query(ctx, s.letIn(of)...)
	return err
}

// SetHash gives the accounts of a site's user the password with a hash that Hashes has returned.
func (s *Server) SetHash(ctx context.Context, of *site.Database, hash string) error {
	statements := lists.Map(s.From, func(from string) string { return "ALTER USER " + AccountName(of.Name, from) + withHash(hash) })
	_, err := s.Query(ctx, statements...)
	return err
}

// letIn returns the statements of LetIn.
func (s *Server) letIn(of *site.Database) (statements []string) {
	password := " IDENTIFIED BY '" + s.Password(of) + "'"
	if u := of.Site.DatabaseUser(of.Name); u != nil { // the customer has chosen it
		password = withHash(s.hashOf(*u))
	}
	for _, from := range s.From {
		login := password + connectionLimit(&of.Site.Account)
		statements = append(statements, s.createUser(of.Name, from, login), "ALTER USER "+AccountName(of.Name, from)+login)
	}
	return append(statements, s.Grant("ALL", of.Name, of.Name)...)
}

// connectionLimit returns the clause with a site's limit, or "" so that one which was set by hand stays.
func connectionLimit(a *site.Account) string {
	if a.InForce.Connections == 0 {
		return ""
	}
	return fmt.Sprintf(" WITH MAX_USER_CONNECTIONS %d", a.InForce.Connections)
}

// LimitConnections sets or removes the connection limit of all accounts of a site's user. Open connections stay.
func (s *Server) LimitConnections(ctx context.Context, of *site.Database, c *Content) error {
	users := append([]string{of.Name}, lists.Map(of.Site.DatabaseUsers, func(u site.DatabaseUser) string { return u.Name })...)
	statements := []string{"DO 1"}
	for _, user := range users {
		for _, host := range c.Accounts[user] {
			statements = append(statements, fmt.Sprintf("ALTER USER %s WITH MAX_USER_CONNECTIONS %d", AccountName(user, host), of.Site.InForce.Connections))
		}
	}
	_, err := s.Query(ctx, statements...)
	return err
}

// LetInIfMissing creates those accounts of a site's user that the server lacks, such as the one for a node in a new
// network. They get the password that the user has now, which the customer may have changed.
func (s *Server) LetInIfMissing(ctx context.Context, of *site.Database, c *Content) error {
	if statements := s.missingUsers(of, c); statements != nil {
		if _, err := s.Query(ctx, statements...); err != nil {
			return err
		}
	}
	hosts := c.Accounts[of.Name]
	missing := slices.DeleteFunc(slices.Clone(s.From), func(from string) bool { return slices.Contains(hosts, from) })
	if len(missing) == 0 {
		return nil
	}
	identified := " IDENTIFIED BY '" + s.Password(of) + "'"
	if s.Mysql {
		hashes, err := s.Hashes(ctx, []string{of.Name})
		if err != nil {
			return err
		}
		if hash := hashes[of.Name]; hash != "" {
			identified = withHash(hash)
		}
	} else if i := slices.IndexFunc(s.From, func(from string) bool { return slices.Contains(hosts, from) }); i >= 0 {
		rows, err := s.Query(ctx, "SHOW CREATE USER "+AccountName(of.Name, s.From[i]))
		if err != nil {
			return err
		}
		if hash := regexp.MustCompile(` IDENTIFIED BY PASSWORD '\*[0-9A-F]+'`).FindString(strings.Join(rows, "")); hash != "" {
			identified = hash
		}
	}
	var statements []string
	for _, from := range missing {
		statements = append(statements, s.createUser(of.Name, from, identified+connectionLimit(&of.Site.Account)))
	}
	_, err := s.Query(ctx, append(statements, s.Grant("ALL", of.Name, of.Name)...)...)
	return err
}

// LockOut ends all use of earlier passwords: it sets the current one on every account of the site's user, whatever
// its host, and closes the user's connections.
func (s *Server) LockOut(ctx context.Context, of *site.Database, c *Content) error {
	var statements []string
	for _, host := range c.Accounts[of.Name] {
		statements = append(statements, "ALTER USER "+AccountName(of.Name, host)+" IDENTIFIED BY '"+s.Password(of)+"'")
	}
	return s.killConnections(ctx, append(statements, "SELECT id FROM information_schema.processlist WHERE user = "+QuoteText(of.Name))...)
}

// Drop removes the database of a site, its user, and everything that restores have created beside it. Repeating it
// is safe.
func (s *Server) Drop(ctx context.Context, of *site.Database, c *Content) error {
	statements := s.revokeUsers(of, c)
	for name := range c.Collations {
		base := strings.TrimPrefix(strings.TrimPrefix(name, BusyPrefix), StagingPrefix)
		if base == of.Name || base == Stem(of.Name) || name == BusyName(of.Name) || c.OriginalOf(base) == Stem(of.Name) {
			statements = append(statements, DropDatabase(name))
		}
	}
	loaders := LoaderPrefix(of.Name)
	for user, hosts := range c.Accounts {
		if (user != of.Name || of.Site.DatabaseUser(user) != nil) && !strings.HasPrefix(user, loaders) {
			continue
		}
		for _, host := range hosts {
			statements = append(statements, "DROP USER IF EXISTS "+AccountName(user, host))
		}
	}
	if statements == nil {
		return nil
	}
	return s.Exec(ctx, statements...)
}
