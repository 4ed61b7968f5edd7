package api

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"os"
	"sync"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/mail/guard"
	"iwx/lib/sys/lists"
)

// question is the head of a message to iwx-queued. The body of the message is the request's.
type question struct {
	Call        uint64     `json:"call,omitempty"` // its number; 0: there is no answer
	Path        string     `json:"path,omitempty"` // of package cluster, or one of those below
	Certificate []byte     `json:"certificate,omitempty"`
	Remote      netip.Addr `json:"remote,omitzero"`
	Name        string     `json:"name,omitempty"` // what follows the path; the id of a token; the id of a node
	Secret      []byte     `json:"secret,omitempty"`
	Begun       time.Time  `json:"begun,omitzero"` // when a request to join began to arrive

	from pki.Member // the sender, by Certificate; the zero Member is a stranger
}

// Paths beside those of package cluster.
const (
	pathEnd      = "end"     // the node no longer waits for the call, or its answer was sent
	pathAdmits   = "admits"  // Rules.Authenticate
	pathMayJoin  = "mayjoin" // Rules.MayJoin
	pathRefused  = "refused" // Rules.Refused; the body is the reason
	pathProgress = "heard"   // Rules.NoteProgress
)

// answerHead is the head of a message to iwx-api. Its body is the answer as JSON, or settings.
type answerHead struct {
	Call     uint64           `json:"call,omitempty"` // 0: settings
	Refusal  *cluster.Refusal `json:"refusal,omitempty"`
	NeedsEnd bool             `json:"held,omitempty"` // iwx-queued waits for pathEnd
	Files    int              `json:"files,omitempty"`
	Size     int64            `json:"size,omitempty"` // of a backup

	body []byte
	file *os.File // a backup, or a connection to rsync(1)
}

// needsEnd reports whether the next answer of this kind has to wait until the node has received
// this one, which may be a large page of the log.
func (q *question) needsEnd(a *answerHead) bool {
	return q.Path == cluster.PathPoll && len(a.body) >= minBytes
}

// apiSettings tell iwx-api what to serve.
type apiSettings struct {
	CA       []byte           `json:"ca"` // DER
	Serve    pki.Pair         `json:"serve"`
	Listen   []netip.AddrPort `json:"listen"`
	Members  []netip.Addr     `json:"members"`  // addresses from which members connect
	Revision uint64           `json:"revision"` // after a change, ask again about each certificate
	Level    string           `json:"level"`    // of the log
	Claim    *cluster.Claim   `json:"claim,omitempty"`
}

// remote forwards requests from iwx-api to iwx-queued, which checks them again.
type remote struct {
	link *link

	mu      sync.Mutex
	last    uint64
	calls   map[uint64]chan *answerHead
	members map[netip.Addr]bool

	revision uint64          // of the members
	admitted map[string]bool // certificates that iwx-queued has admitted in this revision, by DER
}

// run receives the answers until ctx ends, or iwx-queued closes the connection. It calls apply with
// the first settings and whenever they have changed, with a listening socket for each address.
// apply has to close the sockets.
func (r *remote) run(ctx context.Context, apply func(apiSettings, []*os.File) error) error {
	defer context.AfterFunc(ctx, func() { r.link.conn.Close() })()
	defer r.link.conn.Close()
	for {
		a := &answerHead{}
		length, err := r.link.readHead(a)
		if err == io.EOF { // between two messages
			return nil
		}
		if err == nil {
			a.body, err = r.link.readBody(length)
		}
		var files []*os.File
		if err == nil {
			files, err = r.link.takeFiles(a.Files)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("connection to iwx-queued: %w", err)
		}

		if a.Call != 0 {
			r.deliver(a, files)
			continue
		}
		var s apiSettings
		if err := json.Unmarshal(a.body, &s); err != nil {
			return err
		}
		r.useMembers(&s)
		if err := apply(s, files); err != nil {
			return err
		}
	}
}

// deliver passes an answer, with its file, to the call that waits for it. If the call was cancelled, it
// closes the file.
func (r *remote) deliver(a *answerHead, files []*os.File) {
	if len(files) == 1 {
		a.file = files[0]
	}
	r.mu.Lock()
	waits := r.calls[a.Call]
	delete(r.calls, a.Call)
	r.mu.Unlock()
	if waits != nil {
		waits <- a
	} else if a.file != nil {
		a.file.Close()
	}
}

// useMembers saves the addresses of the members. With a new revision, it forgets which certificates were
// admitted.
func (r *remote) useMembers(s *apiSettings) {
	members := lists.Set(s.Members)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members = members
	if r.revision != s.Revision {
		r.revision, r.admitted = s.Revision, map[string]bool{}
	}
}

// ask sends a request to iwx-queued, and waits for the answer. The caller closes the answer's file, if it has
// one. If the connection ends, ask waits for the end of ctx: iwx-api ends too, and the nodes repeat their
// requests.
func (r *remote) ask(ctx context.Context, q *question, body []byte) (*answerHead, error) {
	if q.from.Certificate != nil {
		q.Certificate = q.from.Certificate.Raw
	}
	waits := make(chan *answerHead, 1)
	r.mu.Lock()
	r.last++
	q.Call = r.last
	r.calls[q.Call] = waits
	r.mu.Unlock()
	_ = r.link.send(q, body) // run reports a broken connection
	end := func() { _ = r.link.send(&question{Call: q.Call, Path: pathEnd}, nil) }
	select {
	case a := <-waits:
		if a.NeedsEnd {
			context.AfterFunc(ctx, end)
		}
		if a.Refusal != nil {
			return nil, a.Refusal
		}
		return a, nil
	case <-ctx.Done():
		r.mu.Lock()
		answered := r.calls[q.Call] == nil // deliver has removed the call, and sends its answer
		delete(r.calls, q.Call)
		r.mu.Unlock()
		if answered {
			if a := <-waits; a.file != nil {
				a.file.Close()
			}
		}
		end()
		return nil, ctx.Err()
	}
}

// MemberAt implements backend.
func (r *remote) MemberAt(addr netip.Addr) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.members[addr]
}

// Authenticate implements backend. It asks once for each certificate in a revision of the members.
func (r *remote) Authenticate(ctx context.Context, _ string, shown *x509.Certificate) error {
	r.mu.Lock()
	admitted := r.admitted // an answer counts for the revision in which it was asked for
	known := admitted[string(shown.Raw)]
	r.mu.Unlock()
	if known {
		return nil
	}
	if _, err := r.ask(ctx, &question{Path: pathAdmits, Certificate: shown.Raw}, nil); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	admitted[string(shown.Raw)] = true
	return nil
}

// MayJoin implements backend.
func (r *remote) MayJoin(ctx context.Context, remote netip.Addr, tokenID string, secret []byte) (invited bool, err error) {
	a, err := r.ask(ctx, &question{Path: pathMayJoin, Remote: remote, Name: tokenID, Secret: secret}, nil)
	return err == nil && bytes.Equal(a.body, []byte("true")), err
}

// Refused implements backend.
func (r *remote) Refused(id string, why error) {
	text := why.Error()
	_ = r.link.send(&question{Path: pathRefused, Name: id}, []byte(text[:min(len(text), maxReason)]))
}

// NoteProgress implements backend.
func (r *remote) NoteProgress(id string, remote netip.Addr) {
	_ = r.link.send(&question{Path: pathProgress, Name: id, Remote: remote}, nil)
}

// direct answers requests by the rules in this process.
type direct struct{ Rules }

// ask implements backend. Bodies and answers are the messages of package cluster in JSON.
func (d direct) ask(ctx context.Context, q *question, body []byte) (*answerHead, error) {
	if q.Path == cluster.PathBackup {
		f, size, err := d.Backup(ctx, q.from.ID, q.Name)
		return &answerHead{file: f, Size: size}, err
	}
	if q.Path == cluster.PathMirror || q.Path == cluster.PathSwitch || q.Path == cluster.PathFeed {
		req := cluster.MirrorRequest{Switch: q.Path == cluster.PathSwitch, Feed: q.Path == cluster.PathFeed}
		if err := parse(body, &req); err != nil {
			return nil, err
		}
		f, err := d.OpenMirror(ctx, q.from.ID, q.from.Certificate, &req)
		return &answerHead{file: f}, err
	}
	if q.Path == cluster.PathChannel {
		var req cluster.ChannelRequest
		if err := parse(body, &req); err != nil {
			return nil, err
		}
		f, err := d.OpenChannel(ctx, q.from.ID, q.Remote, &req)
		return &answerHead{file: f}, err
	}
	result, err := d.answer(ctx, q, body)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(result)
	return &answerHead{body: text}, err
}

// answer passes a request to the rule for its path.
func (d direct) answer(ctx context.Context, q *question, body []byte) (any, error) {
	id, shown := q.from.ID, q.from.Certificate
	switch q.Path {
	case cluster.PathJoin:
		return with(body, func(r *cluster.JoinRequest) (any, error) {
			r.Begun = q.Begun
			return d.Join(ctx, q.Remote, r)
		})
	case cluster.PathHello:
		return d.Hello(ctx, id)
	case cluster.PathPoll:
		return with(body, func(r *cluster.PollRequest) (any, error) {
			answer, err := d.Poll(ctx, id, q.Remote, r)
			if err == nil { // the certificate may have been replaced while the poll was held open
				err = d.Authenticate(ctx, id, shown)
			}
			return answer, err
		})
	case cluster.PathReport:
		return with(body, func(r *cluster.Report) (any, error) { return empty{}, d.Report(ctx, id, q.Remote, r) })
	case cluster.PathPulse:
		return with(body, func(r *cluster.PulseRequest) (any, error) { return d.ReceivePulse(ctx, id, q.Remote, r) })
	case cluster.PathTraffic:
		return with(body, func(r *cluster.TrafficRequest) (any, error) { return empty{}, d.ReceiveTraffic(ctx, id, q.Remote, r) })
	case cluster.PathReload:
		return with(body, func(r *cluster.ReloadRequest) (any, error) { return d.Reload(ctx, id, r) })
	case cluster.PathTail:
		return with(body, func(r *cluster.TailRequest) (any, error) { return d.Tail(ctx, id, q.Remote, r) })
	case cluster.PathFence:
		return with(body, func(r *cluster.TailRequest) (any, error) { return empty{}, d.Fence(ctx, id, r) })
	case cluster.PathRenew:
		return with(body, func(r *cluster.RenewRequest) (any, error) { return d.Renew(ctx, id, shown, r) })
	case cluster.PathLeave:
		return with(body, func(r *cluster.LeaveRequest) (any, error) { return empty{}, d.Leave(ctx, id, shown, r) })
	case cluster.PathSite:
		return d.Certificate(ctx, id, q.Name)
	case cluster.PathSecrets:
		return d.Secrets(ctx, id, q.Name)
	case cluster.PathMail:
		return d.Mail(ctx, id)
	case cluster.PathGuard:
		return with(body, func(r *guard.Question) (any, error) { return d.MailGuard(ctx, id, r) })
	}
	return nil, cluster.Refuse(cluster.RefusedMalformed, "", "not found: %.80q", q.Path)
}

// empty is the answer to a request that only reports something.
type empty struct{}

// with parses a body for do.
func with[R any](body []byte, do func(*R) (any, error)) (any, error) {
	var req R
	if err := parse(body, &req); err != nil {
		return nil, err
	}
	return do(&req)
}
