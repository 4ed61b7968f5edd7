package guard

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// The kinds of questions. Dovecot names the first two.
const (
	Allow  = "allow"  // may this login attempt proceed?
	Report = "report" // this was its outcome
	Quota  = "quota"  // does this mailbox have room?
	List   = "list"   // which logins have failed?
	Clear  = "clear"  // forget the failures of this login or client
)

// Question is a request to the guard. The JSON keys are those of Dovecot's authentication policy protocol.
type Question struct {
	Kind     string     `json:"kind"`
	Login    string     `json:"login"`  // or the recipient, for Quota
	Password string     `json:"pwhash"` // a hash of it
	Client   netip.Addr `json:"remote"`
	Success  bool       `json:"success"`
	Size     int64      `json:"size"` // of the message in bytes; 0 if unknown

	Peer     netip.Addr `json:"peer"`      // what has connected to Dovecot: the client, or a proxy
	Port     string     `json:"peer_port"` // to which it has connected
	ID       string     `json:"device_id"` // the arguments of the client's IMAP command ID
	FromNode bool       `json:"-"`         // a node's Service has relayed the question
}

func (q *Question) pair() pair {
	const longest = 254 // RFC 5321 §4.5.3.1
	addr := q.Client.Unmap()
	client, _ := addr.Prefix(min(addr.BitLen(), 64)) // a subscriber has a whole IPv6 network
	login := strings.ToLower(q.Login[:min(len(q.Login), longest)])
	if stored, err := mail.Parse(login); err == nil { // Both spellings of an internationalized domain share their tries.
		login = stored
	}
	return pair{client, login}
}

// Answer is the reply to a Question.
type Answer struct {
	Status   int       `json:"status"` // Allow: seconds of delay, or -1 to refuse. Clear: how many entries
	Message  string    `json:"msg"`    // Allow: why it is refused. Quota: an action of access(5)
	Failures []Failure `json:"failures,omitempty"`
}

// Endpoints say where a Service listens.
type Endpoints struct {
	Logins netip.AddrPort `json:"logins"` // for Dovecot and iwx-mail
	Quota  string         `json:"quota"`  // Unix socket: Dovecot's on the manager, the Service's own on a node
}

// Service answers the questions of one server.
type Service struct {
	Manager func(context.Context, *Question) (*Answer, error) // nil on the manager itself
	Now     func() time.Time
	Log     *slog.Logger

	// Only the manager has these.
	IsNode     func(netip.Addr) bool
	WebmailKey func() string // conf.Mail.WebmailKey

	logins logins

	mu     sync.Mutex // also keeps a node to one question at a time
	failed time.Time  // when the manager last did not answer
	quota  string     // Endpoints.Quota
}

// Time limits. Dovecot waits 2 s for an answer.
const (
	askLimit   = time.Second
	retryAfter = 10 * time.Second
)

// Answer answers a question. While the manager is unreachable, a node throttles logins by itself and assumes that
// mailboxes have room.
func (s *Service) Answer(ctx context.Context, q *Question) *Answer {
	if a := s.relay(ctx, q); a != nil {
		return a
	}
	a := &Answer{}
	switch now := s.Now(); {
	case q.Kind == Quota:
		a.Message = s.askDovecot(ctx, q)
	case q.Kind == List:
		a.Failures = s.logins.failures(now)
	case q.Kind == Clear:
		a.Status = s.logins.clear(q, now)
	case !q.Client.IsValid(): // doveadm
	case q.Kind == Allow, q.Kind == Report:
		if a.Status = s.judge(q, now); a.Status < 0 {
			a.Message = "Too many wrong passwords, try again in 15 minutes"
		}
	}
	return a
}

// relay returns the manager's answer, or nil if this server has to decide.
func (s *Service) relay(ctx context.Context, q *Question) *Answer {
	if s.Manager == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil || s.Now().Sub(s.failed).Abs() < retryAfter {
		return nil
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), askLimit)
	defer cancel()
	a, err := s.Manager(limited, q)
	if err != nil {
		s.Log.Debug("the manager is not responding to mail queries", "error", err)
		s.failed = s.Now()
		return nil
	}
	return a
}

// noOpinion is the action with which Postfix continues with its next restriction.
const noOpinion = "DUNNO"

// askDovecot returns what the manager's quota-status service says about a recipient.
func (s *Service) askDovecot(ctx context.Context, q *Question) string {
	if s.Manager != nil || strings.ContainsAny(q.Login, "\r\n") {
		return noOpinion
	}
	s.mu.Lock()
	socket := s.quota
	s.mu.Unlock()
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", socket)
	if err != nil {
		return noOpinion
	}
	defer conn.Close()
	_ = conn.SetDeadline(s.Now().Add(askLimit / 2))
	fmt.Fprintf(conn, "protocol_state=RCPT\nrecipient=%s\nsize=%d\n\n", q.Login, q.Size)
	reply, _ := readAttributes(bufio.NewScanner(conn))
	if action := reply["action"]; strings.HasPrefix(action, "4") || strings.HasPrefix(strings.ToUpper(action), "DEFER") {
		return action
	}
	return noOpinion
}

// readAttributes reads one message of Postfix's policy protocol; see its SMTPD_POLICY_README.
func readAttributes(lines *bufio.Scanner) (attributes map[string]string, complete bool) {
	attributes = map[string]string{}
	for lines.Scan() {
		if lines.Text() == "" {
			return attributes, true
		}
		name, value, _ := strings.Cut(lines.Text(), "=")
		attributes[name] = value
	}
	return nil, false
}

// Serve listens at the endpoints until ctx ends. Only root and Dovecot may connect to Endpoints.Logins: anyone else
// could report failures in another's name.
func (s *Service) Serve(ctx context.Context, at Endpoints) error {
	dovecot, err := host.LookupUser(ctx, "dovecot")
	if err != nil {
		return err
	}
	var open sync.WaitGroup
	defer open.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", at.Logins.String())
	if err != nil {
		return err
	}
	defer l.Close()
	s.mu.Lock()
	s.quota = at.Quota
	s.mu.Unlock()
	if s.Manager != nil {
		_ = os.Remove(at.Quota) // left by a daemon that was killed
		postfix, err := (&net.ListenConfig{}).Listen(ctx, "unix", at.Quota)
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { postfix.Close() })
		if err := os.Chmod(at.Quota, 0o666); err != nil { // only Postfix can enter the directory
			return err
		}
		open.Go(func() { _ = panics.Try(s.Log, "mail quota", func() error { return s.serveQuota(ctx, postfix, &open) }) })
	}
	server := &http.Server{Handler: panics.Handler(s.Log, s), ErrorLog: panics.ErrorLog(s.Log)}
	gate := sockets.Gate{Listener: l, Admits: func(conn net.Conn) bool {
		uid, found := sockets.PeerUser(conn)
		return found && (uid == 0 || uid == dovecot.UID)
	}}
	return sockets.ServeHTTP(ctx, server, func() error { return server.Serve(gate) })
}

// serveQuota answers Postfix until l is closed.
func (s *Service) serveQuota(ctx context.Context, l net.Listener, open *sync.WaitGroup) error {
	for conn := range sockets.Accepted(ctx, l) {
		open.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			_ = panics.Try(s.Log, "mail quota", func() error {
				for lines := bufio.NewScanner(conn); ; {
					request, complete := readAttributes(lines)
					if !complete {
						return nil
					}
					size, _ := strconv.ParseInt(request["size"], 10, 64)
					fmt.Fprintf(conn, "action=%s\n\n", s.Answer(ctx, &Question{Kind: Quota, Login: request["recipient"], Size: size}).Message)
				}
			})
		})
	}
	return nil
}

// ServeHTTP answers a Question in JSON, whose kind is the parameter "command".
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := &Question{}
	if err := json.NewDecoder(io.LimitReader(r.Body, 64<<10)).Decode(q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	q.Kind = r.URL.Query().Get("command")
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.Answer(r.Context(), q))
}

// Ask puts a question to the Service at an address of this server.
func Ask(ctx context.Context, at netip.AddrPort, q *Question) (*Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	body, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+at.String()+"/?command="+q.Kind, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	a := &Answer{}
	return a, json.NewDecoder(response.Body).Decode(a)
}
