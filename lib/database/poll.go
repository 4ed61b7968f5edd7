package database

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/sys/wait"
)

// Result is the output of one statement.
type Result struct {
	Names []string // of the columns
	Rows  [][]string
}

// A Poller answers the questions that a daemon keeps asking the MariaDB of its own server. Starting the client would cost
// far more than the answers. It only serves a server that works: after any failure, the client takes over for a while,
// with its option files, its patience and its error messages.
type Poller struct {
	Ask func(ctx context.Context, socket, statements string) ([]Result, error) // direct.Ask

	mu           sync.Mutex
	socket       string               // "" until the client has said where it connects
	sinceFailure func() time.Duration // nil before the first
	denied       bool                 // Root needs a password, and each try would leave a warning in MariaDB's log.
}

const (
	pollLimit = time.Second
	pollPause = time.Minute // after a failure
)

type pollerKey struct{}

// WithPoller returns a context in which Server.Poll and Server.ReplicaStatus use p.
func WithPoller(ctx context.Context, p *Poller) context.Context {
	return context.WithValue(ctx, pollerKey{}, p)
}

// Poll is Query for statements that a daemon runs again and again. They must change nothing, because they may run twice.
func (s *Server) Poll(ctx context.Context, statements ...string) ([]string, error) {
	results, answered := s.poll(ctx, strings.Join(statements, "; "))
	if !answered {
		return s.pollByClient(ctx, statements)
	}
	var rows []string
	for _, result := range results {
		for _, row := range result.Rows {
			rows = append(rows, batchRow(row))
		}
	}
	return rows, nil
}

// batchRow returns a row as the client prints it. It is the reverse of Columns.
func batchRow(values []string) string {
	fields := slices.Clone(values)
	for i, field := range fields {
		if strings.ContainsAny(field, "\\\n\t\x00") {
			fields[i] = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\t", `\t`, "\x00", `\0`).Replace(field)
		}
	}
	return strings.Join(fields, "\t")
}

// poller returns the context's Poller, or nil if there is none or s is not this server's own MariaDB.
func (s *Server) poller(ctx context.Context) *Poller {
	if s.Login != "" || s.private {
		return nil
	}
	p, _ := ctx.Value(pollerKey{}).(*Poller)
	return p
}

// poll runs statements through the Poller. If it returns false, the caller has to use the client.
func (s *Server) poll(ctx context.Context, statements string) (results []Result, answered bool) {
	p := s.poller(ctx)
	if p == nil {
		return nil, false
	}
	p.mu.Lock()
	socket := p.socket
	p.mu.Unlock()
	if socket == "" {
		return nil, false
	}
	limited, cancel := context.WithTimeout(ctx, pollLimit)
	defer cancel()
	results, err := p.Ask(limited, socket, statements)
	if err == nil {
		return results, true
	}
	if ctx.Err() != nil { // That says nothing about MariaDB.
		return nil, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.socket, p.sinceFailure = "", wait.Stopwatch()
	p.denied = slices.Contains([]string{"1045", "1698"}, ErrorNumber(err))
	return nil, false
}

// learnSocket tells the Poller where the client has just had an answer, unless the Poller has failed recently.
func (s *Server) learnSocket(ctx context.Context, socket string) {
	p := s.poller(ctx)
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.denied && (p.sinceFailure == nil || p.sinceFailure() >= pollPause) {
		p.socket = socket
	}
}

// pollByClient is Query, but also asks for the socket if a Poller could use it.
func (s *Server) pollByClient(ctx context.Context, statements []string) ([]string, error) {
	if s.poller(ctx) == nil {
		return s.Query(ctx, statements...)
	}
	rows, err := s.Query(ctx, append([]string{"SELECT @@socket"}, statements...)...)
	if len(rows) == 0 {
		return nil, err
	}
	s.learnSocket(ctx, Columns(rows[0])[0])
	if len(rows) == 1 {
		return nil, nil
	}
	return rows[1:], nil
}
