package database

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// dialect is how a server differs from MariaDB in its handling of accounts. Server.Read finds it out.
type dialect struct {
	version       string
	mysql         bool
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
func (d dialect) createUser(user, host, clauses string) string {
	create := "CREATE USER IF NOT EXISTS " + accountName(user, host) + clauses
	if !d.mysql {
		return create
	}
	return fmt.Sprintf("SET @iwx = IF(EXISTS (SELECT 1 FROM mysql.user WHERE User = %s AND Host = %s), 'DO 1', %s); PREPARE iwx FROM @iwx; EXECUTE iwx",
		quoteText(user), quoteText(host), quoteText(create))
}

// hashOf returns the hash of a database user that the server can check, or "" if it has none.
func (d dialect) hashOf(u site.DatabaseUser) string {
	switch {
	case d.mysql && u.SHA2 != "":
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
	return " IDENTIFIED WITH mysql_native_password AS " + quoteText(hash)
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
	case s.mysql && len(password) > site.MaxSHA2Password:
		return fault.New(fault.Usage, "the password is longer than the %d bytes that MySQL accepts", site.MaxSHA2Password)
	case s.mysql:
		u.SHA2 = site.HashSHA2(password)
	}
	return nil
}

// alterOwnEvent runs the statement that enables or disables an event. If the administrator may not name a definer, it
// runs it as the definer, provided that this is the own account of one of the databases.
func (s *Server) alterOwnEvent(ctx context.Context, definer, statement string, databases []*site.Database) error {
	if _, err := s.query(ctx, statement); errorNumber(err) != "1227" {
		return err
	}
	if i := slices.Index(Names(databases), definer); i >= 0 {
		if owner, _ := s.customer(ctx, databases[i]); owner != nil && owner.exec(ctx, statement) == nil {
			return nil
		}
	}
	return fault.Errorf("the administrator account needs SET_ANY_DEFINER to disable or enable an event of %s on %s", definer, s)
}

// translate replaces the collations and the sql_mode that a server may lack in a statement of a dump, other than rows.
func translate(text []byte, version string) []byte {
	if isMySQL(version) && settingStart().Match(text) { // That mode is in MariaDB's default sql_mode, which each stored program records.
		text = []byte(strings.NewReplacer(",NO_AUTO_CREATE_USER", "", "NO_AUTO_CREATE_USER,", "", "NO_AUTO_CREATE_USER", "").Replace(string(text)))
	}
	return replaceCode(text, newCollation(), func(m []string) string { return m[1] + closestCollation(m[2], version) + m[3] })
}

// fromMySQL reports whether the header of a dump names MySQL as its server.
func fromMySQL(dump io.ReaderAt) bool {
	start, _ := io.ReadAll(io.NewSectionReader(dump, 0, 64<<10)) // Whoever reads the rest reports an error.
	m := serverComment().FindSubmatch(start)
	return m != nil && isMySQL(string(m[1]))
}

var serverComment = input.Pattern(`(?m)^-- Server version\t(.+)`)
