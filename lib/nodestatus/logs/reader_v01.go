package logs

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"golang.org/x/crypto/nacl/box"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// readerV01 asks nodes older than 0.1.2619, which have no channel, through the state.
type readerV01 struct {
	run             string                        // prefix of its request IDs
	public, private *[32]byte                     // the nodes encrypt their lines for this key
	requests        int                           // made so far
	unsent          map[string]cluster.LogRequest // by node ID
}

// sourceV01 is the open request to such a node.
type sourceV01 struct {
	asked string // its ID, or "" if there is none
	until time.Time
}

func (r *Reader) openV01() (err error) {
	r.run, r.unsent = pki.NewID(), map[string]cluster.LogRequest{}
	r.public, r.private, err = box.GenerateKey(rand.Reader)
	return err
}

// Close withdraws the requests.
func (r *Reader) Close() {
	if r.requests > 0 {
		_ = r.Store.AskLogs(context.WithoutCancel(r.ctx), r.run, nil, r.Now()) // they end by themselves too
	}
}

// askV01 prepares a request. It repeats an open one at half of its life, before the manager withdraws it.
func (r *Reader) askV01(s *source, request weblog.Request) {
	now := r.Now()
	if s.asked != "" && s.until.Sub(now) > cluster.OrderLasts/2 {
		return
	}
	if request.Errors && request.Lines > 0 { // Such a node does not filter its lines.
		request.Lines = weblog.MaxLines
	}
	r.requests++
	s.asked, s.until = fmt.Sprint(r.run, ".", r.requests), now.Add(cluster.OrderLasts)
	r.unsent[s.id] = cluster.LogRequest{Request: request, ID: s.asked, Until: s.until.UnixMilli(), Follow: s.complete, Key: r.public}
}

// sendV01 stores the prepared requests, and wakes the daemon.
func (r *Reader) sendV01() error {
	defer clear(r.unsent)
	if len(r.unsent) == 0 {
		return nil
	}
	defer r.Poke()
	err := r.Store.AskLogs(r.ctx, r.run, r.unsent, r.Now())
	if fault.CodeOf(err) == fault.Busy {
		var names []string
		for _, s := range r.sources {
			if _, asked := r.unsent[s.id]; asked {
				s.failed, names = true, append(names, s.name)
			}
		}
		err = r.Failed(fault.New(fault.Busy, "logs of %s: %w", strings.Join(names, ", "), err))
	}
	return err
}

// answerV01 returns the answer in the node's status, or nil if there is none yet.
func (r *Reader) answerV01(s *source, n *cluster.Node) (*cluster.LogPage, error) {
	s.unreachable = n.QueueState() == cluster.StateUnreachable
	report := lists.Find(n.Status.Logs, func(l cluster.LogReport) bool { return l.ID == s.asked })
	if report == nil {
		return nil, nil
	}
	page, err := report.Open(r.public, r.private)
	return &page, err
}
