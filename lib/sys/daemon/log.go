package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/journal"
	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
)

// NewLogger returns the log of the daemon with this name, which writes to w, its stderr. If that is the journal,
// it gets the attributes as fields too: those of "node" as IWX_NODE. Other lines have time and level, which the
// journal adds. level can be a *slog.LevelVar, to change with a reload. While the reader of the log
// hangs, lines are left out.
func NewLogger(name string, w io.Writer, level slog.Leveler, getenv func(string) string) *slog.Logger {
	return newLogger(name, w, level, getenv, journal.Send)
}

// newLogger returns a logger that writes text lines to w. If w is the stream of the systemd journal, it
// passes them to send instead, with their attributes as journal fields.
func newLogger(name string, w io.Writer, level slog.Leveler, getenv func(string) string, send sender) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	// Processes inherit JOURNAL_STREAM also if their stderr goes elsewhere (systemd.exec(5)).
	var st unix.Stat_t
	f, isFile := w.(*os.File)
	if !isFile || unix.Fstat(int(f.Fd()), &st) != nil || getenv("JOURNAL_STREAM") != fmt.Sprintf("%d:%d", st.Dev, st.Ino) {
		return slog.New(slog.NewTextHandler(&patientWriter{w: w}, options))
	}
	options.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr {
		if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey) {
			return slog.Attr{}
		}
		return a
	}
	out := &journalWriter{patientWriter: patientWriter{w: w}, send: send, name: name}
	return slog.New(&journalHandler{Handler: slog.NewTextHandler(out, options), out: out})
}

// HasJournal reports whether the server below root has a journal. With --root, the journal of the machine is only the
// server's if /run/systemd/journal there is a link to it.
func HasJournal(root string) bool { return atomicfile.Exists(root + "/run/systemd/journal/socket") }

// Record sends a notice to the journal. It gives up after logPatience.
func Record(message string, fields map[string]string) error {
	var w patientWriter
	_, err := w.try(nil, func([]byte) error { return journal.Send(message, journal.PriNotice, fields) })
	if w.hung != nil {
		return errors.New("systemd-journald is not responding")
	}
	return err
}

// sender is the type of journal.Send.
type sender func(message string, priority journal.Priority, fields map[string]string) error

// journalHandler gives each record its priority and its fields.
type journalHandler struct {
	slog.Handler
	out   *journalWriter
	attrs []slog.Attr // of WithAttrs
}

// Handle implements slog.Handler. It stores the priority and the journal fields of the record in h.out,
// then has the text handler write the line there. The lock keeps both together.
func (h *journalHandler) Handle(ctx context.Context, r slog.Record) error {
	h.out.handling.Lock()
	defer h.out.handling.Unlock()
	switch {
	case r.Level >= slog.LevelError:
		h.out.priority = journal.PriErr
	case r.Level >= slog.LevelWarn:
		h.out.priority = journal.PriWarning
	case r.Level >= slog.LevelInfo:
		h.out.priority = journal.PriInfo
	default:
		h.out.priority = journal.PriDebug
	}
	h.out.fields = map[string]string{"SYSLOG_IDENTIFIER": h.out.name}
	add := func(a slog.Attr) bool {
		h.out.fields["IWX_"+fieldName(a.Key)] = a.Value.Resolve().String()
		return true
	}
	for _, a := range h.attrs {
		add(a)
	}
	r.Attrs(add)
	return h.Handler.Handle(ctx, r)
}

// fieldName returns a key in capitals, and _ for what cannot stand in the name of a field,
// systemd.journal-fields(7).
func fieldName(key string) string {
	return strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(key))
}

// WithAttrs implements slog.Handler.
func (h *journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &journalHandler{Handler: h.Handler.WithAttrs(attrs), out: h.out, attrs: slices.Concat(h.attrs, attrs)}
}

// WithGroup implements slog.Handler. The fields have no groups.
func (h *journalHandler) WithGroup(name string) slog.Handler {
	return &journalHandler{Handler: h.Handler.WithGroup(name), out: h.out, attrs: h.attrs}
}

// journalWriter sends the line that the handler writes to the journal. If the journal's socket is not there,
// as in a container, the line goes to stderr, after its priority as in sd-daemon(3).
type journalWriter struct {
	patientWriter
	send sender
	name string // of the daemon, for journalctl -t

	handling sync.Mutex // held by Handle, for the line that it writes
	priority journal.Priority
	fields   map[string]string
}

// Write implements io.Writer for one line.
func (j *journalWriter) Write(line []byte) (int, error) {
	priority, fields := j.priority, j.fields // a write that hangs goes on beside the next one
	return j.try(line, func(text []byte) error {
		if j.send(strings.TrimSuffix(string(text), "\n"), priority, fields) == nil {
			return nil
		}
		_, err := j.w.Write(fmt.Appendf(nil, "<%d>%s", priority, text))
		return err
	})
}

// logPatience is the time that the daemon waits for the reader of its log.
const logPatience = time.Second

// patientWriter gives up a write that hangs. A daemon has to work without a reader of its log.
type patientWriter struct {
	w io.Writer

	mu   sync.Mutex
	hung chan struct{} // of a write that was given up: closed when it has ended
	lost int           // lines since then
}

// Write implements io.Writer.
func (p *patientWriter) Write(line []byte) (int, error) {
	return p.try(line, func(text []byte) error {
		_, err := p.w.Write(text)
		return err
	})
}

// try calls write with the line, and waits for it at most logPatience. While an abandoned write still
// hangs, it drops further lines; the next line that is written says how many. It returns an error only
// from a write that has failed in time.
func (p *patientWriter) try(line []byte, write func([]byte) error) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hung != nil {
		select {
		case <-p.hung:
			p.hung = nil
		default:
			p.lost++
			return len(line), nil
		}
	}
	text := bytes.Clone(line) // the caller uses it again
	if p.lost > 0 {
		text = fmt.Appendf(nil, "level=WARN msg=\"log lines were dropped because the reader was not responding\" lines=%d\n%s", p.lost, line)
		p.lost = 0
	}
	done := make(chan struct{})
	var err error
	go func() {
		defer close(done)
		err = write(text)
	}()
	select {
	case <-done:
		return len(line), err
	case <-time.After(logPatience):
		p.hung = done
		return len(line), nil
	}
}
