package database

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// The programs of the client.
const (
	ClientProgram = "mariadb"
	DumpProgram   = "mariadb-dump"
)

// Time limits.
const (
	AskLimit   = time.Minute      // for a few quick statements
	ExecLimit  = 30 * time.Minute // for statements that drop or rename tables
	DumpLimit  = 12 * time.Hour   // for one dump, or one restore
	StallLimit = 5 * time.Minute  // for a dump that writes nothing
)

// MaxPacket lets the client send and read statements of 1 GiB, the most that a server can be set to accept.
const MaxPacket = "--max-allowed-packet=1G"

// optionalTLS makes clients since MariaDB 11.4 behave like earlier ones, which also accept a server without TLS or
// with a self-signed certificate.
const optionalTLS = "skip-ssl-verify-server-cert"

// tlsOptions returns the settings of an option file that say how to verify the server, as command-line options.
// A client certificate is left out: it belongs to the administrator.
func tlsOptions(file string) (options []string) {
	setting := regexp.MustCompile(`(?m)^[ \t]*((?:loose[-_])?(?:skip[-_]|disable[-_])?ssl(?:[-_](?:ca|capath|fp|verify[-_]server[-_]cert))?)[ \t]*(?:=[ \t]*["']?([^"'#\r\n]*?)["']?)?[ \t]*(?:#.*)?\r?$`)
	return lists.Map(setting.FindAllStringSubmatch(file, -1), func(m []string) string { return strings.TrimSuffix("--"+m[1]+"="+m[2], "=") })
}

// options returns the arguments with which the administrator connects.
func (s *Server) options() (args []string) {
	switch {
	case s.Login != "":
		args = []string{"--defaults-extra-file=" + s.Login, "--host=" + s.Name, "--port=" + s.Port}
	case s.private:
		args = []string{"--no-defaults", "--socket=" + s.Socket}
	case s.Socket != "":
		args = []string{"--socket=" + s.Socket}
	case localhost.OwnServer() != nil:
		args = localhost.OwnServer()
	case s.Own:
		args = []string{"--protocol=socket"}
	}
	if s.TLS == nil {
		args = append(args, "--"+optionalTLS)
	}
	return args
}

// noHome keeps the client from ~/.my.cnf, which it reads after the option file of the administrator.
const noHome = "HOME=/nonexistent"

// AsAdmin returns a program of the client that connects as the administrator.
func (s *Server) AsAdmin(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := command.New(ctx, program, append(s.options(), args...)...)
	if s.Login != "" {
		cmd.Env = append(cmd.Env, noHome)
	} else if s.Own && s.TLS == nil { // Loading the system's CAs, which it would not use, takes longer than a query.
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+os.DevNull)
	}
	return cmd
}

// ByHand returns a command of the client for an administrator.
func (s *Server) ByHand(program string, args ...string) string {
	words := append([]string{program}, s.options()...)
	if s.Login != "" {
		words = append([]string{noHome}, words...)
	}
	return strings.Join(append(words, lists.Map(args, queue.Quote)...), " ")
}

// BatchOptions make mariadb(1) run its input and nothing else: --binary-mode disables its own commands, such as
// "system" and "source".
func BatchOptions() []string {
	return []string{"--connect-timeout=10", "--batch", "--binary-mode", "--local-infile=0", "--default-character-set=utf8mb4", MaxPacket}
}

// Query runs statements as the administrator, and returns the rows that they print, with a tab between columns.
func (s *Server) Query(ctx context.Context, statements ...string) ([]string, error) {
	return s.QueryWithin(ctx, AskLimit, statements...)
}

// Exec runs statements as the administrator that may take long, such as dropping a large database. It does not wait
// long for a lock, since the site's own queries would queue up behind it.
func (s *Server) Exec(ctx context.Context, statements ...string) error {
	_, err := s.QueryWithin(ctx, ExecLimit, append([]string{shortLockWait}, statements...)...)
	return err
}

const shortLockWait = "SET lock_wait_timeout = 20"

func (s *Server) QueryWithin(ctx context.Context, limit time.Duration, statements ...string) ([]string, error) {
	ctx, cancel := fault.WithTimeout(ctx, limit, s.String())
	defer cancel()
	cmd := s.AsAdmin(ctx, ClientProgram, append(BatchOptions(), "--skip-column-names")...)
	cmd.Stdin = strings.NewReader(strings.Join(statements, ";\n") + ";\n") // others can read arguments, and these have passwords
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := s.RunClient(ctx, cmd, nil); err != nil || out.Len() == 0 {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n"), nil
}

// Columns splits a row of query, and undoes the client's escaping.
func Columns(row string) []string {
	fields := strings.Split(row, "\t")
	for i, field := range fields {
		if strings.Contains(field, `\`) {
			fields[i] = strings.NewReplacer(`\\`, `\`, `\n`, "\n", `\t`, "\t", `\0`, "\x00").Replace(field)
		}
	}
	return fields
}

// QuoteName quotes the name of a database or table for SQL.
func QuoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// QuoteText quotes a string for SQL.
func QuoteText(text string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(text) + "'"
}

// RunClient runs cmd, a MariaDB client, and turns a failure into an error with a hint. If feed is not nil, it
// writes the client's standard input. If cmd.Stderr is set, it gets a copy of the messages.
func (s *Server) RunClient(ctx context.Context, cmd *exec.Cmd, feed func(io.Writer) error) error {
	var messages bytes.Buffer
	cmd.Stderr = io.MultiWriter(&messages, cmp.Or(cmd.Stderr, io.Discard))
	var in io.WriteCloser
	var err error
	if feed != nil {
		if in, err = cmd.StdinPipe(); err != nil {
			return err
		}
	}
	ended, err := command.Start(cmd)
	if err != nil {
		if errors.Is(err, exec.ErrNotFound) && s.Own {
			return s.NotRunningError()
		}
		if errors.Is(err, exec.ErrNotFound) {
			return fault.Hint(fault.New(fault.Failed, "%s(1) is required to connect to %s, but is not installed", filepath.Base(cmd.Path), s), "%s", host.FamilyOf("").Install(host.MariaDB))
		}
		return err
	}
	var feedErr error
	if feed != nil {
		feedErr = cmp.Or(feed(in), in.Close())
	}
	err = ended()
	switch {
	case ctx.Err() != nil:
		return fault.ExplainTimeout(ctx, ctx.Err())
	case err == nil:
		return feedErr
	}
	return s.Explain(err, messages.String())
}

// SQLError is an error that a client has printed. The numbers are those of
// mariadb.com/kb/en/mariadb-error-code-reference.
type SQLError struct{ Number, Text string }

// Error implements error.
func (e *SQLError) Error() string { return e.Text }

// ErrorNumber returns the number of the SQLError in err, or "".
func ErrorNumber(err error) string {
	if e, is := errors.AsType[*SQLError](err); is {
		return e.Number
	}
	return ""
}

// Denied reports whether the account lacks a privilege for the statement.
func (e *SQLError) Denied() bool {
	return slices.Contains([]string{"1044", "1142", "1143", "1227", "1370"}, e.Number)
}

// Stale reports whether a trigger names a column that was dropped later. It was already broken when it was dumped.
func (e *SQLError) Stale() bool { return e.Number == "1054" }

// sqlErrors returns the errors among the messages of a client.
func sqlErrors(messages string) (list []*SQLError) {
	line := regexp.MustCompile(`(?m)^(?:ERROR (\d+) .*|\S*` + DumpProgram + `: (?:.*?[Ee]rror:? (\d+).*|.*\((\d+)\)|Couldn't .*))$`)
	for _, m := range line.FindAllStringSubmatch(messages, -1) {
		list = append(list, &SQLError{cmp.Or(m[1:]...), fault.Shorten(m[0], 400)})
	}
	return list
}

// earlyRefusal matches an error that the server has sent before the TLS handshake, such as "Too many connections". The
// client reports it under the same number as a server that does not listen.
var earlyRefusal = input.Pattern(`error cannot be verified:\s+(\d+) - (.*)`)

// ConnectionErrors are the numbers with which a client reports that it cannot reach the server.
var ConnectionErrors = []string{"2002", "2003", "2005", "2013"}

// Explain turns the failure err of a client, and its standard error messages, into an error with a hint.
func (s *Server) Explain(err error, messages string) error {
	text := strings.TrimSpace(messages)
	e := &SQLError{Text: fault.Shorten(cmp.Or(text[strings.LastIndex(text, "\n")+1:], err.Error()), 400)} // warnings come first
	if list := sqlErrors(messages); list != nil {
		e = list[len(list)-1]
	}
	if m := earlyRefusal().FindStringSubmatch(messages); m != nil && e.Number == "2002" {
		e = &SQLError{m[1], fault.Shorten("ERROR "+m[1]+": "+m[2], 400)}
	}
	is := func(numbers ...string) bool { return slices.Contains(numbers, e.Number) }
	try := s.ByHand(ClientProgram)
	switch {
	case is("1021", "1114") || strings.Contains(e.Text, "No space left") || strings.Contains(e.Text, "Disk quota exceeded"):
		return fault.Hint(fault.New(fault.Failed, "no disk space left for %s: %w", s, e), "free up space on that server: df -h; du -sh \"$(mariadb -NBe 'SELECT @@datadir')\"*")
	case s.Own && is("2002"):
		return s.NotRunningError()
	case s.Login == "" && is("1045", "1698") && strings.Contains(e.Text, "'root'@"):
		return fault.Hint(fault.New(fault.Failed, "%s denied root access through its socket: %w", s, e), "run this on the database server: GRANT ALL ON *.* TO root@localhost IDENTIFIED VIA unix_socket WITH GRANT OPTION")
	case is("1290") && strings.Contains(e.Text, "read-only"):
		return fault.Hint(fault.New(fault.Failed, "%s is read-only: %w", s, e), "if it is a replica, promote it: iwx-standby promote; otherwise run this on it: SET GLOBAL read_only = 0")
	case s.Login == "" && is("1045", "1130", "1698"): // A site's own login has failed.
		rejected := fault.New(fault.Failed, "%s rejected the login: %w", s, e)
		return fault.Hint(rejected, "to list the accounts: %s", s.ByHand(ClientProgram, "-e", "SELECT user, host FROM mysql.user"))
	case is("1045", "1130", "1698"):
		return fault.Hint(fault.New(fault.Failed, "%s rejected the login: %w", s, e), "check the file that database.login in iwx.toml(5) points to; to test it: %s", try)
	case s.Login == "" && e.Denied():
		denied := fault.New(fault.Failed, "the administrator account is missing a privilege on %s: %w", s, e)
		return fault.Hint(denied, "run this on the database server: GRANT ALL ON *.* TO root@localhost WITH GRANT OPTION")
	case e.Denied():
		return fault.Hint(fault.New(fault.Failed, "the administrator account is missing a privilege on %s: %w", s, e), "on the database server, grant the user in database.login ALL ON *.* WITH GRANT OPTION")
	case is("1418", "1419"):
		return fault.Hint(fault.New(fault.Failed, "%s does not let sites create triggers or functions: %w", s, e), "set log_bin_trust_function_creators = 1 on the database server")
	case is("4006") && strings.Contains(e.Text, "definer"):
		return fault.Hint(fault.New(fault.Failed, "%s: %w", s, e), "drop what that account has defined, or grant the user in database.login ALLOW_NONEXISTENT_DEFINER")
	case is("1040", "1203"):
		return fault.Hint(fault.New(fault.Busy, "%s has too many connections: %w", s, e), "try again, or raise the limit on the database server: SET GLOBAL max_connections = 500")
	case is("1205"):
		return fault.Hint(fault.New(fault.Busy, "another session on %s holds a lock: %w", s, e), "try again, or find the session: %s", s.ByHand(ClientProgram, "-e", "SHOW FULL PROCESSLIST"))
	case is("1153", "2006"):
		return fault.Hint(fault.New(fault.Failed, "%s closed the connection: %w", s, e),
			"if a row is too large, raise the limit on the database server: SET GLOBAL max_allowed_packet = 1073741824; otherwise check: systemctl status mariadb")
	case is("2026"):
		return fault.Hint(fault.New(fault.Failed, "cannot connect to %s with TLS: %w", s, e), "check the ssl options in the database.login file; to test them: %s", try)
	case is(ConnectionErrors...):
		return fault.Hint(fault.New(fault.Busy, "%s is not responding: %w", s, e), "check the database server: systemctl status mariadb; its bind-address must include %s", net.JoinHostPort(s.Name, s.Port))
	}
	return fault.Hint(fault.New(fault.Failed, "%s: %w", s, e), "to investigate: %s", try)
}
