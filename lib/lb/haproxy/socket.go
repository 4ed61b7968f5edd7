package haproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/sockets"
)

// Limits on one command. An answer is a line for each server.
const (
	answerLimit = 5 * time.Second
	answerBytes = 16 << 20
)

// errNotRunning means that no HAProxy listens on the socket.
var errNotRunning = errors.New("haproxy is not running")

// commandSocket is the path of a socket for commands (management guide, "Unix Socket commands").
type commandSocket string

// ask sends a command and returns the answer, which may be empty. It takes some tenths of a
// millisecond. The error is errNotRunning if HAProxy does not listen, or ends before it has answered.
func (s commandSocket) ask(ctx context.Context, command string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	dir, base := filepath.Split(string(s))
	conn, err := sockets.DialUnix(ctx, dir, base)
	if err != nil {
		return "", commandError(command, err)
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err = conn.SetDeadline(deadline); err == nil {
		_, err = io.WriteString(conn, command+"\n")
	}
	if err == nil { // else the master would wait for more commands
		err = conn.CloseWrite()
	}
	var answer []byte
	if err == nil {
		answer, err = io.ReadAll(io.LimitReader(conn, answerBytes))
	}
	if err != nil {
		return "", commandError(command, err)
	}
	return string(answer), nil
}

// commandError returns the error of a command: errNotRunning if HAProxy does not listen, or has ended the
// connection.
func commandError(command string, err error) error {
	for _, gone := range []error{syscall.ENOENT, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE, syscall.ENOTCONN} {
		if errors.Is(err, gone) {
			return errNotRunning
		}
	}
	return fmt.Errorf("ask haproxy: %s: %w", command, err)
}

// do sends a command that changes something. It fails if HAProxy answers, unless the answer begins with
// one of good.
func (s commandSocket) do(ctx context.Context, command string, good ...string) error {
	answer, err := s.ask(ctx, command)
	if err != nil {
		return err
	}
	return answerError(command, answer, good)
}

// answerError returns HAProxy's answer to a command as an error. It returns nil if the answer is empty or
// begins with one of the texts in good.
func answerError(command, answer string, good []string) error {
	answer = strings.Join(strings.Fields(answer), " ")
	if answer == "" || slices.ContainsFunc(good, func(g string) bool { return strings.HasPrefix(answer, g) }) {
		return nil
	}
	return fault.New(fault.Failed, "haproxy: %s: %s", command, strings.TrimRight(answer, "."))
}

// infoField returns the value of a "name: value" line of show info.
func infoField(text, name string) string { return lineAfter(text, name+": ") }

// lineAfter returns the rest of the first line that begins with prefix, "" if there is none.
func lineAfter(text, prefix string) string {
	for line := range strings.Lines(text) {
		if value, found := strings.CutPrefix(line, prefix); found {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// master is the socket of the master process, management guide, "Master CLI".
type master struct{ commandSocket }

// masterInfo describes the master and its workers.
type masterInfo struct {
	pid     int
	reloads int
	failed  bool  // the last reload has failed, and the former worker still serves
	workers []int // process ids: the current one first, then those from before a reload
}

// status asks the master. The error is errNotRunning if there is none.
func (m master) status(ctx context.Context) (masterInfo, error) {
	answer, err := m.ask(ctx, "show proc")
	if err != nil {
		return masterInfo{}, err
	}
	return parseStatus(answer)
}

// parseStatus reads the answer to "show proc", a table that begins
//
//	#<PID>  <type>  <reloads>      <uptime>     <version>
//	1162    master  5 [failed: 0]  0d00h02m07s  2.6.12
//
// HAProxy 2.4 has another column before the reloads.
func parseStatus(text string) (masterInfo, error) {
	var s masterInfo
	reloadsColumn := 2
	if strings.Contains(text, "<relative PID>") {
		reloadsColumn = 3
	}
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) <= reloadsColumn {
			continue
		}
		pid, err := strconv.Atoi(fields[0])
		if err != nil {
			continue
		}
		switch fields[1] {
		case "master":
			s.pid = pid
			s.reloads, _ = strconv.Atoi(fields[reloadsColumn])
			s.failed = strings.Contains(line, "[failed: ") && !strings.Contains(line, "[failed: 0]")
		case "worker":
			s.workers = append(s.workers, pid)
		}
	}
	if s.pid <= 0 {
		return masterInfo{}, fmt.Errorf("unexpected response from haproxy's master process: %q", text)
	}
	return s, nil
}

// askWorker sends a command to a worker.
func (m master) askWorker(ctx context.Context, pid int, command string) (string, error) {
	return m.ask(ctx, fmt.Sprintf("@!%d %s", pid, command))
}

// endSessions has the worker with this pid close its connections to a server.
func (m master) endSessions(ctx context.Context, pid int, s realServer) error {
	command := "shutdown sessions server " + s.path()
	answer, err := m.askWorker(ctx, pid, command)
	if err != nil || !strings.HasPrefix(strings.TrimSpace(answer), "Proxy is disabled") {
		return cmp.Or(err, answerError(command, answer, nil))
	}
	// A worker from before a reload has disabled its proxies and refuses that command. End its sessions one
	// by one.
	list, err := m.askWorker(ctx, pid, "show sess")
	if err != nil {
		return err
	}
	// The lines are: 0x5571: proto=tcpv4 src=192.0.2.1:40000 fe=PROXY be=PROXY srv=SERVER …
	for line := range strings.Lines(list) {
		id, rest, _ := strings.Cut(line, ": ")
		words := strings.Fields(rest)
		if !slices.Contains(words, "be="+proxyName(s.key)) || !slices.Contains(words, "srv="+s.name) {
			continue
		}
		// The session may have ended meanwhile.
		if _, err := m.askWorker(ctx, pid, "shutdown session "+id); err != nil {
			return err
		}
	}
	return nil
}
