package database

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// Dialect is how a server differs from MariaDB in its handling of accounts. Server.Read finds it out.
type Dialect struct {
	Version       string
	Mysql         bool
	lacksNative   bool // it has no mysql_native_password, which is the default since MySQL 8.4
	literalGrants bool // with partial_revokes, the name of a database in a grant has no wildcards and no escapes
}

// dialectQueries return the rows for Server.Read from which the dialect follows.
const dialectQueries = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'partial_revokes');\n" +
	"SELECT 'native', COUNT(*) FROM information_schema.plugins WHERE plugin_name = 'mysql_native_password' AND plugin_status = 'ACTIVE'"

// passwordHash is the expression for the hash of a row in mysql.user, as site.MatchesDatabaseHash takes it. It is empty
// for other ways to log in.
const passwordHash = "CASE WHEN plugin = 'mysql_native_password' THEN authentication_string WHEN plugin = 'caching_sha2_password' " +
	"AND authentication_string LIKE '$A$0%' THEN CONCAT('0x', HEX(authentication_string)) ELSE '' END"

// createUser returns the statements that create an account unless it exists. Despite IF NOT EXISTS, MySQL refuses an
// existing account that is the definer of a view or a stored program.
func (d Dialect) createUser(user, host, clauses string) string {
	create := "CREATE USER IF NOT EXISTS " + AccountName(user, host) + clauses
	if !d.Mysql {
		return create
	}
	return fmt.Sprintf("SET @iwx = IF(EXISTS (SELECT 1 FROM mysql.user WHERE User = %s AND Host = %s), 'DO 1', %s); PREPARE iwx FROM @iwx; EXECUTE iwx",
		QuoteText(user), QuoteText(host), QuoteText(create))
}

// hashOf returns the hash of a database user that the server can check, or "" if it has none.
func (d Dialect) hashOf(u site.DatabaseUser) string {
	switch {
	case d.Mysql && u.SHA2 != "":
		return u.SHA2
	case d.lacksNative || u.Hash == site.UnknownHash:
		return ""
	}
	return u.Hash
}

// withHash returns the clause that sets a password by its hash. For "", nobody knows the password.
func withHash(hash string) string {
	switch {
	case hash == "":
		return " IDENTIFIED BY '" + site.NewDatabase("").Password + "'"
	case site.IsSHA2(hash):
		return " IDENTIFIED WITH caching_sha2_password AS " + hash
	}
	return " IDENTIFIED WITH mysql_native_password AS " + QuoteText(hash)
}

// PasswordWarnings returns a warning for each database user that cannot log in, because its hash comes from another kind
// of server. It skips those that are unchanged from former. Call Read first.
func (s *Server) PasswordWarnings(of *site.Site, former []site.DatabaseUser) (warnings []string) {
	for _, u := range of.DatabaseUsers {
		if s.hashOf(u) == "" && !slices.ContainsFunc(former, u.SameLogin) {
			warnings = append(warnings, fmt.Sprintf("database user %s cannot log in, because %s cannot check its password hash; set its password: iwx-database user password %s %[1]s", u.Name, s, of.Domain))
		}
	}
	return warnings
}

// SetPassword gives u the hashes of a password. With hashed, the password is already a value for u.Hash, and SetPassword
// fails if the server cannot check that. It changes nothing on the server.
func (s *Server) SetPassword(ctx context.Context, u *site.DatabaseUser, password string, hashed bool) error {
	if _, err := s.Read(ctx, "mysql"); err != nil {
		return err
	}
	switch u.Hash, u.SHA2 = site.HashDatabasePassword(password), ""; {
	case hashed && s.lacksNative:
		return fault.Hint(fault.New(fault.Failed, "%s cannot check this hash, because it lacks mysql_native_password", s), "omit --hash, and enter the password itself")
	case hashed:
		u.Hash = password
	case s.Mysql && len(password) > site.MaxSHA2Password:
		return fault.New(fault.Usage, "the password is longer than the %d bytes that MySQL accepts", site.MaxSHA2Password)
	case s.Mysql:
		u.SHA2 = site.HashSHA2(password)
	}
	return nil
}

// alterOwnEvent runs the statement that enables or disables an event. If the administrator may not name a definer, it
// runs it as the definer, provided that this is the own account of one of the databases.
func (s *Server) alterOwnEvent(ctx context.Context, definer, statement string, databases []*site.Database) error {
	if _, err := s.Query(ctx, statement); ErrorNumber(err) != "1227" {
		return err
	}
	if i := slices.Index(Names(databases), definer); i >= 0 {
		if owner, _ := s.Customer(ctx, databases[i]); owner != nil && owner.Exec(ctx, statement) == nil {
			return nil
		}
	}
	return fault.Errorf("the administrator account needs SET_ANY_DEFINER to disable or enable an event of %s on %s", definer, s)
}

func IsMySQL(version string) bool { return !strings.Contains(version, "MariaDB") }
