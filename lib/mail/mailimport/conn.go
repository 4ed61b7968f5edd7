package mailimport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os/exec"
	"sync"
	"time"

	"github.com/emersion/go-imap/v2/imapclient"

	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/fault"
)

// stallLimit is how long an import may make no progress. It replaces the client library's deadlines, which would cut
// off a large message on a slow line, and not notice a server that never answers.
const stallLimit = 10 * time.Minute

type watchdogKey struct{}

// watch returns a context that ends if alive is not called for stallLimit.
func watch(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(stallLimit, func() {
		cancel(fault.Hint(fault.Errorf("the import made no progress for %d minutes", stallLimit/time.Minute), repeatHint))
	})
	return context.WithValue(ctx, watchdogKey{}, timer), func() { timer.Stop(); cancel(nil) }
}

func alive(ctx context.Context) {
	if timer, found := ctx.Value(watchdogKey{}).(*time.Timer); found {
		timer.Reset(stallLimit)
	}
}

// stream is a connection, or the pipes of a process, as the client library needs it. It ends with its context.
type stream struct {
	net.Conn // nil for pipes; only for the addresses, which nobody asks for
	r        io.ReadCloser
	w        io.WriteCloser
	alive    func()
	release  func() bool
}

func newStream(ctx context.Context, r io.ReadCloser, w io.WriteCloser) *stream {
	s := &stream{r: r, w: w, alive: func() { alive(ctx) }}
	s.release = context.AfterFunc(ctx, func() { w.Close(); r.Close() })
	return s
}

func (s *stream) Read(p []byte) (int, error) {
	defer s.alive()
	return s.r.Read(p)
}

func (s *stream) Write(p []byte) (int, error) { return s.w.Write(p) }

func (s *stream) Close() error {
	s.release()
	s.w.Close()
	s.r.Close()
	return nil
}

func (*stream) SetDeadline(time.Time) error      { return nil }
func (*stream) SetReadDeadline(time.Time) error  { return nil }
func (*stream) SetWriteDeadline(time.Time) error { return nil }

// openAccount starts a session in an account of the cluster. It needs no password, and obeys the quota.
func openAccount(ctx context.Context, root, account string) (*session, error) {
	config := mailserver.Config(root)
	s, err := startIMAP(ctx, exec.Command("doveadm", "-c", config, "exec", "imap", "-c", config, "-o", "log_path=/dev/stderr", "-u", account))
	if err != nil {
		return nil, fault.Hint(fault.Errorf("cannot open the mailbox of %s: %w", account, err), "systemctl status dovecot")
	}
	return s, nil
}

// startIMAP runs Dovecot's imap program, which talks on its standard streams and exits when they close.
func startIMAP(ctx context.Context, cmd *exec.Cmd) (*session, error) {
	var log bytes.Buffer
	cmd.Stderr = &log
	w, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	r, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	conn := newStream(ctx, r, w)
	s := &session{Client: imapclient.New(conn, nil), end: sync.OnceValue(func() string {
		conn.Close()
		_ = cmd.Wait() // its log says more than its exit code
		return log.String()
	})}
	if err := s.WaitGreeting(); err != nil {
		return nil, errors.New(s.explain(err))
	}
	return s, nil
}
