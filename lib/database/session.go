package database

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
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

// nobody is the UID of programs that handle customers' SQL on behalf of no particular site.
const nobody = 65534

// A session runs a customer's SQL. It logs in as the customer, or as a loader: an account with privileges on one
// database only. Its client runs without root privileges, too.
type session struct {
	server         *Server
	database       string
	user, password string
	uid            uint32
	siblings       []string // the databases into which it may create foreign keys
}

// loaderPrefix is how the names of a site's loaders begin. They are hashes because MySQL allows only 32 characters.
func loaderPrefix(owner string) string { return fmt.Sprintf("iwx.%.6x.", sha256.Sum256([]byte(owner))) }

// loader returns a session on the database name, which belongs to the site with the database owner, and the
// statements that create its account.
func (s *Server) loader(owner, name string, uid uint32) (*session, []string) {
	l := &session{s, name, fmt.Sprintf("%s%.6x", loaderPrefix(owner), sha256.Sum256([]byte(name))), "Iwx-" + rand.Text(), uid, nil}
	identified := " IDENTIFIED BY '" + l.password + "'"
	statements := append(l.forAccounts("DROP USER IF EXISTS %s"), l.forAccounts("CREATE USER %s"+identified)...)
	if s.mysql { // It refuses to drop the definer of what an earlier restore has created.
		statements = append(lists.Map(s.from, func(from string) string { return s.createUser(l.user, from, identified) }), l.forAccounts("ALTER USER %s"+identified+" ACCOUNT UNLOCK")...)
	}
	return l, append(statements, s.grant("ALL", name, l.user)...)
}

// forAccounts returns a statement for each account of the session's user; format has a %s for the account.
func (l *session) forAccounts(format string) []string {
	return lists.Map(l.server.from, func(from string) string { return fmt.Sprintf(format, accountName(l.user, from)) })
}

// retire returns the statements that end all logins of a loader. If it has created views or stored programs, it is
// only locked, since they run as their definer. MySQL refuses to drop a definer, so drop its database first.
func (l *session) retire(definer bool) []string {
	if definer {
		return l.forAccounts("ALTER USER %s ACCOUNT LOCK")
	}
	return l.forAccounts("DROP USER IF EXISTS %s")
}

// customer returns a session as the site's own user, or nil if the customer has changed the password.
func (s *Server) customer(ctx context.Context, of *site.Database) (*session, error) {
	l := &session{s, "", of.Name, s.Password(of), of.Site.UID, siblingsOf(of)}
	ctx, cancel := fault.WithTimeout(ctx, askLimit, s.String())
	defer cancel()
	if err := l.exec(ctx, "DO 1"); slices.Contains([]string{"1045", "1698", "3118", "4151"}, errorNumber(err)) { // The last two mean locked.
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	l.database = of.Name
	return l, nil
}

// command returns the session's client.
func (l *session) command(ctx context.Context, args ...string) *exec.Cmd {
	s := l.server
	connect := append([]string{"--host=" + s.Name, "--port=" + s.Port, "--protocol=tcp"}, s.tls...)
	if s.own {
		connect = s.options()
	} else if s.tls == nil {
		connect = append(connect, "--"+optionalTLS)
	}
	args = append(append(append(connect, batchOptions()...), "--comments", "--user="+l.user), args...)
	if l.database != "" {
		// In strict mode, InnoDB refuses tables that older servers have accepted, because a row might not fit.
		args = append(args, "--database="+l.database, "--init-command=SET @iwx = 1 /*M! , innodb_strict_mode = 0 */")
	}
	cmd := command.New(ctx, shell, args...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), noHome, "MYSQL_PWD=" + l.password}
	cmd.SysProcAttr = unprivileged(l.uid)
	return cmd
}

// unprivileged makes a child process run as uid, and end with this process.
func unprivileged(uid uint32) *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() == 0 {
		attr.Credential = &syscall.Credential{Uid: uid, Gid: uid}
	}
	return attr
}

// run runs the SQL that feed writes, and stops at the first error.
func (l *session) run(ctx context.Context, feed func(io.Writer) error) error {
	return blameDump(l.server.runClient(ctx, l.command(ctx), feed))
}

// outsideHint says what to do about a dump that reaches beyond its database.
const outsideHint = "the usual cause is a view that reads another database, or a foreign key into another user's\n" +
	"remove it from a copy of the dump and use iwx-database load; for an import or a clone, see iwx-accounts(7)"

// blameDump corrects the explanation of a session's error.
func blameDump(err error) error {
	if e := (*sqlError)(nil); errors.As(err, &e) && e.denied() { // not the administrator's privileges, as explain assumes
		return fault.Hint(fault.Errorf("the dump requires privileges outside its own database: %w", e), outsideHint)
	}
	return err
}

// runAll runs the SQL that feed writes, and returns the errors of the statements that failed.
func (l *session) runAll(ctx context.Context, feed func(io.Writer) error) ([]*sqlError, error) {
	var messages strings.Builder
	cmd := l.command(ctx, "--force", "--skip-reconnect")
	cmd.Stderr = &messages
	err := l.server.runClient(ctx, cmd, feed)
	failed := sqlErrors(messages.String())
	for _, e := range failed {
		if !strings.Contains(e.text, " at line ") || e.number == "2006" || e.number == "2013" { // the connection, not a statement
			return nil, l.server.explain(e, e.text)
		}
	}
	if e := (*sqlError)(nil); errors.As(err, &e) && failed != nil {
		err = nil
	}
	return failed, err
}

// exec runs statements.
func (l *session) exec(ctx context.Context, statements ...string) error {
	return l.run(ctx, func(to io.Writer) error {
		_, err := io.WriteString(to, shortLockWait+";\n"+strings.Join(statements, ";\n")+";\n")
		return err
	})
}

// drop drops objects from the session's database.
func (l *session) drop(ctx context.Context, list []object) error {
	if len(list) == 0 {
		return nil
	}
	statements := append([]string{"SET foreign_key_checks = 0"}, lists.Map(list, object.drop)...)
	return l.exec(ctx, statements...)
}
