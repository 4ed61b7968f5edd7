package database

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// The programs of the client.
const (
	shell  = "mariadb"
	dumper = "mariadb-dump"
)

// Time limits of a few statements, and of a dump or its way back.
const (
	askLimit  = time.Minute
	dumpLimit = 12 * time.Hour
	slowDisk  = 5 * time.Minute // to write what the client printed before it ended
)

// maxPacket lets the client send and read statements of 1 GiB, the most that a server can be set to accept.
const maxPacket = "--max-allowed-packet=1G"

// options returns the arguments with which the administrator connects.
func (s *Server) options() []string {
	switch {
	case s.login != "":
		return []string{"--defaults-extra-file=" + s.login, "--host=" + s.Name, "--port=" + s.Port}
	case s.socket != "":
		return []string{"--socket=" + s.socket}
	case s.own:
		return []string{"--protocol=socket"}
	}
	return nil
}

// noHome keeps the client from ~/.my.cnf, which it reads after the option file of the administrator.
const noHome = "HOME=/nonexistent"

// asAdmin returns a program of the client that connects as the administrator.
func (s *Server) asAdmin(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, append(s.options(), args...)...)
	if s.login != "" {
		cmd.Env = append(os.Environ(), noHome)
	}
	return cmd
}

// ByHand returns a command of the client for an administrator.
func (s *Server) ByHand(program string, args ...string) string {
	words := append([]string{program}, s.options()...)
	if s.login != "" {
		words = append([]string{noHome}, words...)
	}
	for _, arg := range args {
		words = append(words, queue.Quote(arg))
	}
	return strings.Join(words, " ")
}

// query runs statements of the administrator, and returns the rows that they print, with a tab between columns.
func (s *Server) query(ctx context.Context, statements ...string) ([]string, error) {
	ctx, cancel := fault.WithTimeout(ctx, askLimit, s.String())
	defer cancel()
	cmd := s.asAdmin(ctx, shell, "--connect-timeout=10", "--batch", "--skip-column-names")
	cmd.Stdin = strings.NewReader(strings.Join(statements, ";\n") + ";\n") // others can read arguments, and these have passwords
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := s.runClient(ctx, cmd, nil); err != nil || out.Len() == 0 {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(out.String(), "\n"), "\n"), nil
}

// asUser returns a client that connects as the user of a site does, and runs as that user: what a dump makes it do,
// the user could have done.
func (s *Server) asUser(ctx context.Context, of *site.Site, name string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, shell, "--host="+s.Name, "--port="+s.Port, "--user="+of.Database, "--connect-timeout=10", maxPacket, "--batch", name)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), noHome, "MYSQL_PWD=" + s.password(of)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: of.UID, Gid: of.UID}}
	return cmd
}

// runClient runs cmd, a MariaDB client, and turns a failure into an error with a hint. If feed is not nil, it
// writes the client's standard input.
func (s *Server) runClient(ctx context.Context, cmd *exec.Cmd, feed func(io.Writer) error) error {
	var messages bytes.Buffer
	cmd.Stderr, cmd.WaitDelay = &messages, slowDisk
	var in io.WriteCloser
	var err error
	if feed != nil {
		if in, err = cmd.StdinPipe(); err != nil {
			return err
		}
	}
	if err := cmd.Start(); err != nil {
		if errors.Is(err, exec.ErrNotFound) && s.own {
			return s.notRunningError()
		}
		if errors.Is(err, exec.ErrNotFound) {
			return fault.Hint(fault.New(fault.Failed, "%s(1), which talks to %s, is not installed here", filepath.Base(cmd.Path), s), "%s", host.FamilyOf("").Install(host.MariaDB))
		}
		return err
	}
	var feedErr error
	if feed != nil {
		feedErr = errors.Join(feed(in), in.Close())
	}
	err = cmd.Wait()
	switch {
	case ctx.Err() != nil:
		return fault.ExplainTimeout(ctx, ctx.Err())
	case err == nil:
		return feedErr
	}
	return s.explain(err, messages.String())
}

// explain turns the failure err of a client, and its standard error messages, into an error with a hint. The
// error numbers are those of mariadb.com/kb/en/mariadb-error-code-reference.
func (s *Server) explain(err error, messages string) error {
	text := strings.TrimSpace(messages)
	if at := strings.LastIndex(text, "\n"); at >= 0 { // warnings come first
		text = text[at+1:]
	}
	if text == "" {
		text = err.Error()
	}
	number := ""
	if found := regexp.MustCompile(`(?i)error:? (\d+)`).FindStringSubmatch(text); found != nil {
		number = found[1]
	}
	try := s.ByHand(shell)
	full := strings.Contains(text, "No space left") || strings.Contains(text, "Disk quota exceeded")
	switch {
	case full || number == "1021" || number == "1114":
		return fault.Hint(fault.New(fault.Failed, "the disk of %s is full: %s", s, text), "make room there: df -h; du -sh /var/lib/mysql/*")
	case s.own && number == "2002":
		return s.notRunningError()
	case s.own && (number == "1045" || number == "1698"):
		return fault.Hint(fault.New(fault.Failed, "%s refuses root at its socket: %s", s, text), "there: GRANT ALL ON *.* TO root@localhost IDENTIFIED VIA unix_socket WITH GRANT OPTION")
	case number == "1290" && strings.Contains(text, "read-only"):
		return fault.Hint(fault.New(fault.Failed, "%s is read only: %s", s, text), "if it is a replica: iwx-cluster-setup promote; else there: SET GLOBAL read_only = 0")
	case number == "1045" || number == "1130" || number == "1698":
		return fault.Hint(fault.New(fault.Failed, "%s refuses the login: %s", s, text), "correct it in database.login of iwx.toml(5); to try it: %s", try)
	case number == "1044" || number == "1142" || number == "1227":
		return fault.Hint(fault.New(fault.Failed, "%s does not let the administrator do that: %s", s, text), "there: GRANT ALL ON *.* TO the user in database.login WITH GRANT OPTION")
	case number == "1040" || number == "1203":
		return fault.Hint(fault.New(fault.Busy, "%s has no connection left: %s", s, text), "try again; or there: SET GLOBAL max_connections = 500")
	case number == "1153" || number == "2006":
		return fault.Hint(fault.New(fault.Failed, "%s has ended the connection: %s", s, text),
			"if a row is too large for it, there: SET GLOBAL max_allowed_packet = 1073741824; else: systemctl status mariadb")
	case number == "2002" || number == "2003" || number == "2005" || number == "2013":
		return fault.Hint(fault.New(fault.Busy, "%s does not answer: %s", s, text), "there: systemctl status mariadb; it has to listen at %s: bind-address", net.JoinHostPort(s.Name, s.Port))
	}
	return fault.Hint(fault.New(fault.Failed, "%s: %s", s, text), "to look: %s", try)
}
