package bind

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// Limits of how long named takes.
const (
	startLimit = 10 * time.Second // to start, which takes a second or two
	loadLimit  = 10 * time.Second // to load new zones
	fetchLimit = 10 * time.Second // to fetch the catalog for the first time
)

// programError is the error of a program, with its output.
type programError struct {
	output string
	err    error
}

func (e *programError) Error() string {
	if e.output == "" {
		return e.err.Error()
	}
	return e.output
}

func (e *programError) Unwrap() error { return e.err }

// killed reports whether a signal has ended the program, so that it has no result.
func (e *programError) killed() bool {
	exit, ok := errors.AsType[*exec.ExitError](e.err)
	return ok && !exit.Exited()
}

// Command runs a program for Server.Command, with an empty standard input and in the C locale. It
// kills the program when ctx ends. Its error has the output of the program.
func Command(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := command.Clean(ctx, name, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := command.Execute(cmd)
	if errors.Is(err, exec.ErrNotFound) {
		return nil, Missing()
	}
	if late := fault.ExplainTimeout(ctx, err); late != err {
		return nil, late
	}
	if err != nil {
		return nil, &programError{strings.TrimSpace(stdout.String() + stderr.String()), fmt.Errorf("%s: %w", name, err)}
	}
	return stdout.Bytes(), nil
}

// run runs a program, and returns its output without space around it.
func (s *Server) run(ctx context.Context, name string, args ...string) (string, error) {
	out, err := s.Command(ctx, name, args...)
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return strings.TrimSpace(string(out)), nil
}

// ask sends named a command, rndc(8), and returns the answer.
func (s *Server) ask(ctx context.Context, words ...string) (string, error) {
	if atomicfile.Exists(s.rndc) {
		words = append([]string{"-c", s.rndc}, words...)
	}
	return s.run(ctx, "rndc", words...)
}

// retryUntil calls try until it succeeds, with growing pauses, since each try may run a process. When limit
// is over, it returns the last error of try.
func retryUntil(ctx context.Context, limit time.Duration, try func() error) error {
	tries := wait.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond}
	err := wait.Retry(ctx, limit, tries.Failed, func(context.Context) error { return try() })
	return fault.Hint(err, "journalctl -u %s", Unit)
}

// Start starts named by systemd unless it runs, and waits until it answers rndc(8). started is true if it
// had to start it.
func (s *Server) Start(ctx context.Context) (started bool, err error) {
	if _, err = s.ask(ctx, "status"); err == nil {
		return false, nil
	}
	if !s.Systemd {
		return false, fault.Hint(fmt.Errorf("named is not running: %w", err), "named -c %s", s.config)
	}
	active, err := systemd.IsActive(ctx, Unit)
	if err == nil && !active {
		started, err = true, systemd.EnableNow(ctx, Unit)
	}
	if err != nil {
		return started, fault.Hint(fmt.Errorf("cannot start named: %w", err), "journalctl -u %s", Unit)
	}
	return started, s.keepAsking(ctx, startLimit, "status")
}

// load makes named load the files that a plan has written, and waits until it serves them.
func (s *Server) load(ctx context.Context, p *fileChanges) (err error) {
	started := false
	if !p.loaded { // else named has just answered
		if started, err = s.Start(ctx); err != nil {
			return err
		}
	}
	const most = 20 // zones to reload one by one
	switch {
	case started: // it has just read all files
	case p.pending || len(p.changed) > most:
		if _, err := s.ask(ctx, "reload"); err != nil {
			return err
		}
	default:
		if !p.loaded && (p.conf || len(p.fresh)+len(p.gone) > 0) {
			if _, err := s.ask(ctx, "reconfig"); err != nil {
				return err
			}
		}
		for _, name := range p.changed {
			if err := s.keepAsking(ctx, loadLimit, "reload", name); err != nil {
				return err
			}
		}
	}

	if err := s.awaitZones(ctx, p); err != nil {
		return err
	}

	// The catalog comes last: a node asks for new zones at once, and waits for minutes if one is
	// not there.
	if !p.catalog || started {
		return nil
	}
	if err := s.keepAsking(ctx, loadLimit, "reload", Catalog); err != nil {
		return err
	}
	// A node whose transfer is refused after a notify does not ask again by itself.
	_, err = s.ask(ctx, "notify", Catalog)
	return err
}

// awaitZones waits until named serves each written zone with its new serial, since rndc reload returns
// before that. It asks by DNS, because running rndc for each of thousands of zones would take minutes. It
// asks rndc if DNS does not show the serial within a second. Once dnsErr is set, DNS is of no use from this
// server, and only rndc is asked.
func (s *Server) awaitZones(ctx context.Context, p *fileChanges) error {
	const (
		perZone  = 10 * time.Millisecond // to load one of many zones
		patience = time.Second           // until rndc is asked about a zone
	)
	limit := loadLimit + time.Duration(len(p.write))*perZone
	c, dnsErr := s.dial(ctx, s.Address, dnsitem.Key{})
	if dnsErr == nil {
		defer c.Close()
	}
	for _, w := range p.write {
		if w.zone == "" {
			continue
		}
		serial, waited := serialOf(w.zone, w.text), wait.Stopwatch()
		err := retryUntil(ctx, limit, func() error {
			if dnsErr == nil {
				current, err := c.serial(ctx, w.zone)
				if err == nil && current == serial {
					return nil
				}
				if err != nil && !isUnserved(err) {
					dnsErr = err
				} else if waited() < patience {
					return fmt.Errorf("named is not serving the zone %s yet", w.zone)
				}
			}
			out, err := s.ask(ctx, "zonestatus", w.zone)
			if err == nil && !strings.Contains(out+"\n", fmt.Sprintf("serial: %d\n", serial)) {
				err = errors.New("not loaded")
			}
			if err != nil {
				return fmt.Errorf("named is not serving the zone %s: %w", w.zone, err)
			}
			// named has the zone. If DNS still does not show it, named hides it from this server.
			if dnsErr == nil {
				if current, err := c.serial(ctx, w.zone); err != nil || current != serial {
					dnsErr = errors.New("it only serves the zone to other clients")
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// keepAsking sends named a command until it succeeds or limit is over.
func (s *Server) keepAsking(ctx context.Context, limit time.Duration, words ...string) error {
	return retryUntil(ctx, limit, func() error {
		_, err := s.ask(ctx, words...)
		return err
	})
}
