package failover

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// Nodes have no other connection to each other, so the standby and the witness listen on a TCP port for three short
// messages. The last two end in an HMAC, with the ring's key, of all that came before:
//
//	server  a nonce
//	client  a nonce, and a request
//	server  a Testimony
//
// After the request Tell, the client sends two more in the same way: a length, and a Health in JSON. After any other
// request, the server sends one more, Testimony.Unwritten.

// shortTestimony is the part of a Testimony that answers every request.
type shortTestimony struct {
	Answers       bool
	Silence, Away time.Duration
}

// Request is what a client wants beside the testimony.
type Request byte

// The requests.
const (
	Ask          Request = iota
	Leave                // the manager shuts down
	Back                 // it has started
	DatabaseDown         // its MariaDB is not running
	DatabaseUp
	Boot    // the manager has booted, and asks whether it may serve
	Begin   // the standby is about to fence the manager
	Abandon // the standby is not taking over
	Tell    // the manager reports its Health
)

// denied is the Testimony.Away that stands for ErrDenied, since the size of the message is fixed.
const denied = -1

// answerLimit limits a probe of the manager, and an exchange of messages.
const answerLimit = 2 * time.Second

// Answers reports whether the manager's server reacts to a connection to its API. A refused connection counts:
// that server is running, and may well be serving the sites.
func Answers(ctx context.Context, api netip.AddrPort) bool {
	err := sockets.TryDial(ctx, "tcp", api.String(), answerLimit)
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}

// Observer has this server's view of the manager. It is safe for concurrent use.
type Observer struct {
	Clock  func() time.Duration   // since the boot
	Begun  func() bool            // reports whether a failover has begun
	Record func(begun bool) error // stores that on the witness's disk

	mu      sync.Mutex
	before  Observed // by the previous daemon
	seen    Observed // by this one
	answers bool
}

// NewObserver returns an observer that continues where the previous daemon has stopped.
func NewObserver(clock func() time.Duration, before Observed) *Observer {
	seen := Observed{Away: before.Away, Outage: before.Outage, Health: before.Health, Told: before.Told}
	return &Observer{Clock: clock, before: before, seen: seen}
}

// Note records the result of a probe.
func (o *Observer) Note(answers bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := o.Clock()
	if o.seen.Heard == 0 { // the first probe
		o.seen.Heard = now
		// Starting the silence over would look as if the manager had outlived its contact with the standby. But it may
		// really have, if it was answering before a long gap.
		if b := o.before; b.Heard != 0 && b.Probed <= now && (b.Heard < b.Probed || now-b.Probed <= outOfTouch) {
			o.seen.Heard = b.Heard
		}
		// The manager's daemon may have signed off while nobody listened here, unless it was already in trouble.
		if b := o.before; o.seen.Told == b.Told && b.Unwritten(b.Probed) >= WriteSuspect && b.Unwritten(now) > 0 {
			o.seen.Wrote = b.Wrote
		}
	} else if now-o.seen.Probed > blind || now-o.seen.Heard > outOfTouch && !o.answers {
		o.seen.Wrote = 0 // It may have signed off or rebooted meanwhile, so only its next report can promise more.
	}
	if o.seen.Probed, o.answers = now, answers; answers {
		o.seen.Heard = now
	}
}

// Observed returns what the next daemon needs to continue.
func (o *Observer) Observed() Observed {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.seen
}

// Probed reports whether there has been a probe.
func (o *Observer) Probed() bool { return o.Observed().Heard != 0 }

// Testify follows a request, and returns the view.
func (o *Observer) Testify(r Request) Testimony {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := o.Clock()
	switch r {
	case Leave:
		o.seen.Away = now + Shutdown
	case Boot:
		if o.Begun() {
			return Testimony{Away: denied}
		}
		o.seen.Away = max(o.seen.Away, now+blind) // no failover may begin while it starts to serve
	case Begin, Abandon:
		if o.Record(r == Begin) != nil {
			return Testimony{Away: denied}
		}
	case Tell:
		if o.Begun() {
			return Testimony{Away: denied}
		}
	case Back:
		o.seen.Away = 0
	case DatabaseDown, DatabaseUp:
		o.seen.Outage.note(r == DatabaseDown, now)
	}
	if o.seen.Heard == 0 {
		return Testimony{Answers: true}
	}
	return Testimony{o.answers, now - o.seen.Heard, max(0, o.seen.Away-now), o.seen.Unwritten(now)}
}

// Serve answers the other servers of the ring on l until ctx ends.
func (o *Observer) Serve(ctx context.Context, l net.Listener, ring Ring) {
	var running sync.WaitGroup
	defer running.Wait()
	busy := map[netip.Addr]chan struct{}{} // limits the connections from each
	for _, s := range ring.Servers {
		busy[s.Address] = make(chan struct{}, 16)
	}
	for conn := range sockets.Accepted(ctx, l) {
		from := busy[conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()]
		select {
		case from <- struct{}{}:
			running.Go(func() {
				_ = panics.Catch(func() error { return o.answer(conn, ring) }) // the client reports a failure
				<-from
			})
		default:
			conn.Close()
		}
	}
}

const nonceSize = 16

func nonce() []byte { return []byte(rand.Text()[:nonceSize]) }

// exchange is a connection and everything that has been said on it.
type exchange struct {
	net.Conn
	key, said []byte
}

func (e *exchange) sign(message []byte) []byte {
	e.said = append(e.said, message...)
	mac := hmac.New(sha256.New, e.key)
	mac.Write(append([]byte("iwx failover v1"), e.said...))
	return mac.Sum(nil)
}

func (e *exchange) send(message []byte) error {
	_, err := e.Write(append(message, e.sign(message)...))
	return err
}

func (e *exchange) receive(size int) ([]byte, error) {
	data := make([]byte, size+sha256.Size)
	if _, err := io.ReadFull(e, data); err != nil {
		return nil, err
	}
	if !hmac.Equal(data[size:], e.sign(data[:size])) {
		return nil, errors.New("the other server has a different key")
	}
	return data[:size], nil
}

func (o *Observer) answer(conn net.Conn, ring Ring) error {
	defer conn.Close()
	defer time.AfterFunc(answerLimit, func() { conn.Close() }).Stop()
	e := &exchange{conn, ring.Key, nonce()}
	if _, err := conn.Write(e.said); err != nil {
		return err
	}
	request, err := e.receive(nonceSize + 1)
	if err != nil {
		return err
	}
	view := o.Testify(Request(request[nonceSize]))
	message, _ := binary.Append(nil, binary.BigEndian, shortTestimony{view.Answers, view.Silence, view.Away})
	fromManager := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap() == ring.Servers[Manager-1].Address
	if err := e.send(message); err != nil {
		return err
	}
	if Request(request[nonceSize]) != Tell {
		return e.send(binary.BigEndian.AppendUint64(nil, uint64(view.Unwritten)))
	}
	if !fromManager {
		return nil
	}
	if message, err = e.receive(2); err == nil {
		message, err = e.receive(int(binary.BigEndian.Uint16(message)))
	}
	var health Health
	if err != nil || json.Unmarshal(message, &health) != nil {
		return err
	}
	o.NoteReport(health)
	return nil
}

// NoteReport records a report of the manager.
func (o *Observer) NoteReport(h Health) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.seen.noteReport(h, o.Clock())
}

// Tell sends the manager's health to the standby or the witness. It returns ErrDenied if a failover has begun.
func (s *Spec) Tell(ctx context.Context, to Role, h Health) error {
	text, _ := json.Marshal(h)
	_, err := s.Call(ctx, to, Tell, binary.BigEndian.AppendUint16(nil, uint16(len(text))), text)
	return err
}

// Call sends a request to the standby or the witness, and returns its testimony. It then sends any further messages.
func (s *Spec) Call(ctx context.Context, to Role, r Request, more ...[]byte) (*Testimony, error) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: s.At(s.Role).Addr().AsSlice()}}
	conn, err := dialer.DialContext(ctx, "tcp", s.At(to).String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	e, t := &exchange{conn, s.Key, make([]byte, nonceSize)}, &shortTestimony{}
	if _, err := io.ReadFull(conn, e.said); err != nil {
		return nil, err
	}
	if err := e.send(append(nonce(), byte(r))); err != nil {
		return nil, err
	}
	message, err := e.receive(binary.Size(t))
	if err == nil {
		_, err = binary.Decode(message, binary.BigEndian, t)
	}
	for _, message := range more {
		_ = e.send(message) // A report that is lost is repeated, and the testimony holds without it.
	}
	if err != nil || t.Away == denied {
		return nil, cmp.Or(err, ErrDenied)
	}
	view := &Testimony{Answers: t.Answers, Silence: t.Silence, Away: t.Away}
	if r == Tell {
		return view, nil
	}
	if message, err := e.receive(8); err == nil { // The rest of the testimony holds without it.
		view.Unwritten = time.Duration(binary.BigEndian.Uint64(message))
	}
	return view, nil
}

// Caller returns Call with a context.
func (s *Spec) Caller(ctx context.Context) Caller {
	return func(to Role, r Request) (*Testimony, error) { return s.Call(ctx, to, r) }
}
