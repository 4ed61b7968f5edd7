// Package logs reads the logs of all servers, for iwx-site log and iwx-mail. It asks the nodes page by page, over
// their channels.
package logs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Read answers a request on this server.
func Read(ctx context.Context, s *local.Server, r weblog.Request, now time.Time) (*weblog.Page, error) {
	if r.Usage {
		return measure(ctx, s, now)
	}
	if r.Mail != "" {
		return mailserver.Read(ctx, s.Root, !s.IsManager(), r, now)
	}
	return weblog.Read(ctx, s.Root, r)
}

// Service is the name of the service in a channel that Serve returns.
const Service = "logs"

// Serve returns the service that answers requests on a node.
func Serve(s *local.Server) channel.Service {
	return channel.Answering(func(ctx context.Context, r weblog.Request) cluster.LogPage {
		page, err := Read(ctx, s, r, s.Now())
		if err != nil {
			return cluster.LogPage{Error: err.Error()}
		}
		return cluster.LogPage{Page: page}
	})
}

// Line is a line of a server's log.
type Line struct {
	weblog.Line
	Server string
}

// Reader reads the lines for a request on all servers.
type Reader struct {
	Failed func(error) error // gets the error of nodes whose logs cannot be read, and returns nil if the others suffice

	*local.Server
	ctx     context.Context
	first   weblog.Request
	sources []*source
	follow  bool
}

// source is a server whose logs are read.
type source struct {
	name, id    string // id is "" for this server
	after       string // weblog.Page.Next of its last page
	complete    bool   // all lines until the start have come
	unreachable bool
	reply       chan *cluster.LogPage // of the open call, nil if there is none; it yields nil if the node cannot be reached
	user        *weblog.UserLog       // it is this log, not a server
	failed      bool                  // it cannot read its log
}

// isLocal reports whether the source is this server, whose logs are read without a request.
func (s *source) isLocal() bool { return s.id == "" }

// Open returns a reader for the logs of the manager and of all nodes. Call it on the manager.
func Open(ctx context.Context, server *local.Server, request weblog.Request) (*Reader, error) {
	nodes, err := server.Store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	r := &Reader{ctx: ctx, Server: server, first: request, Failed: func(err error) error { return err }}
	r.sources = []*source{{name: server.Identity.Name}}
	for i := range nodes {
		r.sources = append(r.sources, &source{name: nodes[i].Name, id: nodes[i].ID})
	}
	return r, nil
}

// Add adds a log to which all servers write. Its lines have this name in place of a server's.
func (r *Reader) Add(name string, l weblog.UserLog) {
	r.sources = append(r.sources, &source{name: name, user: &l})
}

// Servers returns the names of all servers.
func (r *Reader) Servers() []string {
	return lists.Map(r.sources, func(s *source) string { return s.name })
}

// Begin returns the lines that the logs have so far, sorted by time. It waits until all reachable servers
// have sent theirs, or no line has come for limit. missing names the servers that have not sent all.
func (r *Reader) Begin(limit time.Duration) (lines []Line, missing []string, err error) {
	sinceLastLine := wait.Stopwatch()
	err = wait.Until(r.ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		more, err := r.exchange()
		if len(more) > 0 {
			lines, sinceLastLine = append(lines, more...), wait.Stopwatch()
		}
		waits := slices.ContainsFunc(r.sources, func(s *source) bool { return !s.complete && !s.unreachable && !s.failed })
		return !waits || sinceLastLine() > limit, err
	})
	if err != nil {
		return nil, nil, err
	}
	for _, s := range r.sources {
		if !s.complete && !s.failed {
			missing = append(missing, s.name)
		}
	}
	return inOrder(lines), missing, nil
}

// Follow calls use with the lines that come after Begin, until ctx ends.
func (r *Reader) Follow(use func([]Line) error) error {
	r.follow = true
	return wait.Until(r.ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		lines, err := r.exchange()
		if err == nil {
			err = use(inOrder(lines))
		}
		return false, err
	})
}

// inOrder sorts lines by their time.
func inOrder(lines []Line) []Line {
	slices.SortStableFunc(lines, func(a, b Line) int { return cmp.Compare(a.At, b.At) })
	return lines
}

// exchange does one round with all servers: it returns the lines that have arrived, and asks the nodes for
// their next pages. It reads the log of this server directly.
func (r *Reader) exchange() (lines []Line, err error) {
	nodes, err := r.Store.Statuses(r.ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range r.sources {
		if s.failed || s.isLocal() && s.complete && !r.follow {
			continue
		}
		request := r.first
		request.User = s.user
		if s.after != "" {
			request.Lines, request.After = 0, s.after
		}
		var page *weblog.Page
		if s.isLocal() {
			request.Whole = true
			if page, err = Read(r.ctx, r.Server, request, r.Now()); err != nil {
				return nil, err
			}
		} else if page, err = r.answer(s); err != nil {
			return nil, err
		}
		if page != nil {
			for _, line := range page.Lines {
				// If the clock was set back, hiding too much is better than showing another customer's lines.
				if s.user != nil || request.Selects(line) && wait.Ago(time.UnixMilli(line.At), request.Since) == 0 {
					lines = append(lines, Line{line, s.name})
				}
			}
			s.after, s.complete = page.Next, s.complete || !page.More
			request.Lines, request.After = 0, s.after
		}

		if s.isLocal() || s.failed || s.complete && !r.follow || s.reply != nil {
			continue
		}
		if n := lists.Find(nodes, func(n cluster.Node) bool { return n.ID == s.id }); n != nil {
			s.reply = r.call(n, request)
		} else {
			s.unreachable = true // It has left the cluster.
		}
	}
	return lines, nil
}

// call asks a node for a page in the background; see source.reply.
func (r *Reader) call(n *cluster.Node, request weblog.Request) chan *cluster.LogPage {
	reply := make(chan *cluster.LogPage, 1)
	go func() {
		page := &cluster.LogPage{}
		if panics.Catch(func() error { return channel.Ask(r.ctx, r.Run, n, Service, request, page) }) != nil {
			page = nil
		}
		reply <- page
	}()
	return reply
}

// answer returns the page with which the node s has answered its open request, or nil if there is none yet. It updates
// s.unreachable. If the answer is an error, it marks s as failed and returns the result of r.Failed.
func (r *Reader) answer(s *source) (*weblog.Page, error) {
	var page *cluster.LogPage
	select {
	case page = <-s.reply:
		s.reply, s.unreachable = nil, page == nil
	default:
	}
	if page == nil {
		return nil, nil
	}
	if page.Error != "" || page.Page == nil {
		s.failed = true
		return nil, r.Failed(fault.New(fault.Failed, "logs of %s: %s", s.name, cmp.Or(page.Error, "no log lines were returned")))
	}
	return page.Page, nil
}
