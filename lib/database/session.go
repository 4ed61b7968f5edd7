package database

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Nobody is the UID of programs that handle customers' SQL on behalf of no particular site.
const Nobody = 65534

// A Session runs a customer's SQL. It logs in as the customer, or as a loader: an account with privileges on one
// database only. Its client runs without root privileges, too.
type Session struct {
	Server         *Server
	Database       string
	User, Password string
	UID            uint32
	Siblings       []string // the databases into which it may create foreign keys
}

// LoaderPrefix is how the names of a site's loaders begin. They are hashes because MySQL allows only 32 characters.
func LoaderPrefix(owner string) string { return fmt.Sprintf("iwx.%.6x.", sha256.Sum256([]byte(owner))) }

// NewLoader returns a session on the database name, which belongs to the site with the database owner, and the
// statements that create its account.
func (s *Server) NewLoader(owner, name string, uid uint32) (*Session, []string) {
	l := &Session{s, name, fmt.Sprintf("%s%.6x", LoaderPrefix(owner), sha256.Sum256([]byte(name))), "Iwx-" + rand.Text(), uid, nil}
	identified := " IDENTIFIED BY '" + l.Password + "'"
	statements := append(l.ForAccounts("DROP USER IF EXISTS %s"), l.ForAccounts("CREATE USER %s"+identified)...)
	if s.Mysql { // It refuses to drop the definer of what an earlier restore has created.
		statements = append(lists.Map(s.From, func(from string) string { return s.createUser(l.User, from, identified) }), l.ForAccounts("ALTER USER %s"+identified+" ACCOUNT UNLOCK")...)
	}
	return l, append(statements, s.Grant("ALL", name, l.User)...)
}

// ForAccounts returns a statement for each account of the session's user; format has a %s for the account.
func (l *Session) ForAccounts(format string) []string {
	return lists.Map(l.Server.From, func(from string) string { return fmt.Sprintf(format, AccountName(l.User, from)) })
}

// Retire returns the statements that end all logins of a loader. If it has created views or stored programs, it is
// only locked, since they run as their definer. MySQL refuses to drop a definer, so drop its database first.
func (l *Session) Retire(definer bool) []string {
	if definer {
		return l.ForAccounts("ALTER USER %s ACCOUNT LOCK")
	}
	return l.ForAccounts("DROP USER IF EXISTS %s")
}

// Customer returns a session as the site's own user, or nil if the customer has changed the password.
func (s *Server) Customer(ctx context.Context, of *site.Database) (*Session, error) {
	l := &Session{s, "", of.Name, s.Password(of), of.Site.UID, SiblingsOf(of)}
	ctx, cancel := fault.WithTimeout(ctx, AskLimit, s.String())
	defer cancel()
	if err := l.Exec(ctx, "DO 1"); slices.Contains([]string{"1045", "1698", "3118", "4151"}, ErrorNumber(err)) { // The last two mean locked.
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	l.Database = of.Name
	return l, nil
}

// Command returns the session's client.
func (l *Session) Command(ctx context.Context, args ...string) *exec.Cmd {
	s := l.Server
	connect := append([]string{"--host=" + s.Name, "--port=" + s.Port, "--protocol=tcp"}, s.TLS...)
	if s.Own {
		connect = s.options()
	} else if s.TLS == nil {
		connect = append(connect, "--"+optionalTLS)
	}
	args = append(append(append(connect, BatchOptions()...), "--comments", "--user="+l.User), args...)
	if l.Database != "" {
		// In strict mode, InnoDB refuses tables that older servers have accepted, because a row might not fit.
		args = append(args, "--database="+l.Database, "--init-command=SET @iwx = 1 /*M! , innodb_strict_mode = 0 */")
	}
	cmd := command.New(ctx, ClientProgram, args...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), noHome, "MYSQL_PWD=" + l.Password}
	cmd.SysProcAttr = Unprivileged(l.UID)
	return cmd
}

// Unprivileged makes a child process run as uid, and end with this process.
func Unprivileged(uid uint32) *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		attr.Credential = &syscall.Credential{Uid: uid, Gid: uid}
	}
	return attr
}

// Run runs the SQL that feed writes, and stops at the first error.
func (l *Session) Run(ctx context.Context, feed func(io.Writer) error) error {
	return BlameDump(l.Server.RunClient(ctx, l.Command(ctx), feed))
}

// OutsideHint says what to do about a dump that reaches beyond its database.
const OutsideHint = "the usual cause is a view that reads another database, or a foreign key into another user's\n" +
	"remove it from a copy of the dump and use iwx-database load; for an import or a clone, see iwx-accounts(7)"

// BlameDump corrects the explanation of a session's error.
func BlameDump(err error) error {
	if e := (*SQLError)(nil); errors.As(err, &e) && e.Denied() { // not the administrator's privileges, as explain assumes
		return fault.Hint(fault.Errorf("the dump requires privileges outside its own database: %w", e), OutsideHint)
	}
	return err
}

// RunAll runs the SQL that feed writes, and returns the errors of the statements that failed.
func (l *Session) RunAll(ctx context.Context, feed func(io.Writer) error) ([]*SQLError, error) {
	var messages strings.Builder
	cmd := l.Command(ctx, "--force", "--skip-reconnect")
	cmd.Stderr = &messages
	err := l.Server.RunClient(ctx, cmd, feed)
	failed := sqlErrors(messages.String())
	for _, e := range failed {
		if !strings.Contains(e.Text, " at line ") || e.Number == "2006" || e.Number == "2013" { // the connection, not a statement
			return nil, l.Server.Explain(e, e.Text)
		}
	}
	if e := (*SQLError)(nil); errors.As(err, &e) && failed != nil {
		err = nil
	}
	return failed, err
}

// Exec runs statements.
func (l *Session) Exec(ctx context.Context, statements ...string) error {
	return l.Run(ctx, func(to io.Writer) error {
		_, err := io.WriteString(to, shortLockWait+";\n"+strings.Join(statements, ";\n")+";\n")
		return err
	})
}

// Drop drops objects from the session's database.
func (l *Session) Drop(ctx context.Context, list []Object) error {
	if len(list) == 0 {
		return nil
	}
	statements := append([]string{"SET foreign_key_checks = 0"}, lists.Map(list, Object.Drop)...)
	return l.Exec(ctx, statements...)
}

// SiblingsOf returns the other databases of a site's user, as far as one account can reach them.
func SiblingsOf(of *site.Database) []string {
	names := of.Site.DatabaseNames()
	for _, u := range of.Site.DatabaseUsers {
		names = slices.AppendSeq(names, maps.Keys(u.Grants))
	}
	return slices.DeleteFunc(lists.Unique(names), func(name string) bool { return name == of.Name })
}
