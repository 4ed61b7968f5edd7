package health

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/lists"
)

const (
	maxRead   = 32 << 10 // bytes that a dialog reads in all
	maxQuoted = 60       // bytes of an answer that a reason quotes
)

// dialog is a conversation with a service. Timeout limits each answer as a whole, however
// slowly it arrives. The dialog always expects something: first the service's first message.
type dialog struct {
	conn  net.Conn // the TLS connection, once there is one
	check Check
	addr  string // of the service, for a Host field
	now   func() time.Time

	fields    []byte // of the PROXY header, after the addresses
	asksRelay bool

	input    *io.LimitedReader // what may still be read from the service
	text     *bufio.Reader
	expected string // "greeting", "answer to EHLO"; never ""
	before   int64  // input.N when it was first expected
	warning  string // about its certificate
}

// newDialog begins a conversation on a connection to the target.
func newDialog(conn net.Conn, t Target, now func() time.Time) *dialog {
	d := &dialog{check: t.Check, now: now, addr: t.Addr.String(), fields: relayFields(t), asksRelay: t.AsksRelay}

	// The Host field has the port only if it is not the usual one (RFC 9110 §7.2).
	usual := t.Check.Kind == HTTP && t.Addr.Port() == 80 || t.Check.Kind == HTTPS && t.Addr.Port() == 443 || t.RelayKey != ""
	switch addr := t.Addr.Addr(); {
	case t.Check.Host != "":
		d.addr = t.Check.Host
	case usual && addr.Is6():
		d.addr = "[" + addr.String() + "]"
	case usual:
		d.addr = addr.String()
	}

	d.use(conn)
	switch {
	case t.Check.Kind.TLS():
		d.expect("TLS handshake")
	case t.Check.Kind == HTTP:
		d.expect("answer to GET")
	case t.Check.Kind == TCP:
		d.expect("answer")
	default:
		d.expect("greeting")
	}
	return d
}

// use continues the conversation on another connection.
func (d *dialog) use(conn net.Conn) {
	d.conn = conn
	d.input = &io.LimitedReader{R: conn, N: maxRead}
	d.text = bufio.NewReaderSize(d.input, 1<<10)
}

// expect begins to wait for something, with a new deadline.
func (d *dialog) expect(what string) {
	d.expected, d.before = what, d.input.N
	d.conn.SetDeadline(d.now().Add(d.check.Timeout))
}

// open sends the PROXY header, if the service expects one, and does the TLS handshake, if the
// protocol begins with one.
func (d *dialog) open() error {
	if d.check.Proxy {
		if err := d.sendHeader(); err != nil {
			return err
		}
	}
	if d.check.Kind.TLS() {
		return d.handshake()
	}
	return nil
}

// proxyHeader returns a header of version 2 with the connection's own addresses ("The PROXY protocol", §2.2). The command
// LOCAL means the same, but Apache 2.4.68 and earlier refuse it.
func proxyHeader(conn net.Conn, fields []byte) []byte {
	from, _ := netip.ParseAddrPort(conn.LocalAddr().String())
	to, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	kind := "\x21\x11" // command PROXY, TCP over IPv4
	if from.Addr().Is6() {
		kind = "\x21\x21"
	}
	rest := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	rest = binary.BigEndian.AppendUint16(rest, from.Port())
	rest = binary.BigEndian.AppendUint16(rest, to.Port())
	return appendWithLength([]byte(proxySignature+kind), append(rest, fields...))
}

// proxySignature begins each header of version 2.
const proxySignature = "\r\n\r\n\x00\r\nQUIT\n"

// RelayQuestion returns the header with which an external balancer asks a relay whether a stranger can reach its service.
func RelayQuestion() []byte {
	const local = "\x20\x00" // the command LOCAL, without addresses
	return appendWithLength([]byte(proxySignature+local), relayFields(Target{OnlyAsks: true}))
}

// relayFields returns the fields of the header that a target's relay needs.
func relayFields(t Target) (fields []byte) {
	if t.RelayKey != "" {
		fields = appendWithLength(append(fields, KeyField), []byte(t.RelayKey))
	}
	switch {
	case t.OnlyAsks:
		fields = appendWithLength(append(fields, AskField), []byte{1})
	case t.AsksRelay:
		fields = appendWithLength(append(fields, AskField), []byte{0})
	}
	return fields
}

func appendWithLength(message, value []byte) []byte {
	return append(binary.BigEndian.AppendUint16(message, uint16(len(value))), value...)
}

// sendHeader sends the PROXY header. If that asks the relay, it fails unless that can reach the service.
func (d *dialog) sendHeader() error {
	if _, err := d.conn.Write(proxyHeader(d.conn, d.fields)); err != nil {
		return d.failed(err)
	}
	if !d.asksRelay {
		return nil
	}
	var answer []byte
	for next := make([]byte, 1); len(answer) < maxQuoted; answer = append(answer, next[0]) { // What follows may be TLS.
		if _, err := io.ReadFull(d.conn, next); err != nil {
			return d.failed(err)
		}
		if next[0] == '\n' {
			break
		}
	}
	switch string(answer) {
	case Reachable:
		return nil
	case Absent:
		return &probeError{Refused, "connection refused"}
	case Unanswered:
		return &probeError{TimedOut, "its relay gets no answer: the service is overloaded, or the server's firewall or routing drops the replies"}
	}
	return &probeError{Failed, "is not iwx's relay: it answered " + quote(string(answer))}
}

// send sends text, and begins to wait for something.
func (d *dialog) send(expected, text string) error {
	d.expect(expected)
	if _, err := io.WriteString(d.conn, text); err != nil {
		return d.failed(err)
	}
	return nil
}

// readLine reads a line, without its end. It does not use net/textproto, which accepts half a line
// if the rest does not come.
func (d *dialog) readLine() (string, error) {
	line, err := d.text.ReadString('\n')
	if err != nil {
		return "", d.failed(err)
	}
	return strings.TrimSuffix(line[:len(line)-1], "\r"), nil
}

// readLines reads up to and including the line that equals last, and returns the lines before it.
func (d *dialog) readLines(last string) ([]string, error) {
	var list []string
	for {
		line, err := d.readLine()
		if err != nil || line == last {
			return list, err
		}
		list = append(list, line)
	}
}

// handshake does the TLS handshake and continues over TLS. It does not check who signed the
// certificate: many clusters sign their own, and their clients know that.
func (d *dialog) handshake() error {
	config := &tls.Config{
		InsecureSkipVerify: true,
		CurvePreferences:   []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}, // no post-quantum keys: nothing is secret, and they cost
	}
	if net.ParseIP(d.check.Host) == nil {
		config.ServerName = d.check.Host
	}
	if d.check.Kind == HTTPS {
		config.NextProtos = []string{"http/1.1"}
	}
	d.expect("TLS handshake")
	conn := tls.Client(d.conn, config)
	if err := conn.Handshake(); err != nil {
		if record, ok := errors.AsType[tls.RecordHeaderError](err); ok {
			return &probeError{Failed, "does not speak TLS: it started with " + quote(string(record.RecordHeader[:]))}
		}
		alert, isAlert := strings.CutPrefix(err.Error(), "remote error: tls: ")
		switch {
		case !isAlert:
			return d.failed(err)
		case d.check.Kind == HTTPS && alert == "no application protocol":
			return d.onlyHTTP2()
		}
		return &probeError{Failed, "refused the TLS handshake: " + alert}
	}
	if d.check.Level == Certificate {
		d.warning = d.certificateWarning(conn.ConnectionState().PeerCertificates)
	}
	d.use(conn)
	return nil
}

// expiresSoon is the rest of a certificate's life below which it gets a warning. Certificates
// are normally renewed at two thirds of their life, long before that. A short-lived one gets
// the warning in its last sixth.
const expiresSoon = 14 * 24 * time.Hour

// certificateWarning returns what is wrong with a certificate, or soon will be; "" for
// nothing.
func (d *dialog) certificateWarning(chain []*x509.Certificate) string {
	if len(chain) == 0 {
		return "presents no certificate"
	}
	leaf, now := chain[0], d.now()
	left := leaf.NotAfter.Sub(now)
	switch {
	case left <= 0:
		return "certificate expired " + days(-left) + " ago"
	case now.Before(leaf.NotBefore):
		return "certificate is not valid for another " + days(leaf.NotBefore.Sub(now))
	case d.check.Host != "" && leaf.VerifyHostname(d.check.Host) != nil:
		names := slices.Concat(leaf.DNSNames, lists.Map(leaf.IPAddresses, net.IP.String))
		if len(names) == 0 {
			names = []string{"no name"}
		}
		return fmt.Sprintf("certificate is not valid for %s, only for %s", d.check.Host, quoteBare(strings.Join(names, ", ")))
	case left < min(expiresSoon, leaf.NotAfter.Sub(leaf.NotBefore)/6):
		return "certificate expires in " + days(left)
	}
	return ""
}

// days returns a duration in days, or in hours if it is short.
func days(d time.Duration) string {
	switch hours := int(d.Hours()); {
	case hours >= 48:
		return fmt.Sprintf("%d days", hours/24)
	case hours == 1:
		return "1 hour"
	default:
		return fmt.Sprintf("%d hours", hours)
	}
}

// wrongAnswer returns the failure for a wrong answer.
func (d *dialog) wrongAnswer(answer string) error {
	if command, isAnswer := strings.CutPrefix(d.expected, "answer to "); isAnswer {
		return &probeError{Failed, "answered " + command + " with " + quote(answer)}
	}
	return &probeError{Failed, "greeted with " + quote(answer)}
}

// failed converts an error of reading or writing to the outcome of the probe. Its reason names the message that
// was expected, and says whether a part of it arrived.
func (d *dialog) failed(err error) error {
	noun := "a " + d.expected
	if strings.IndexAny(d.expected, "aeiou") == 0 {
		noun = "an " + d.expected
	}
	got := "no " + d.expected
	if d.input.N < d.before {
		got = "only part of " + noun
	}
	switch {
	case d.input.N <= 0:
		return &probeError{Failed, fmt.Sprintf("%s of more than %d KiB", noun, maxRead>>10)}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return &probeError{TimedOut, fmt.Sprintf("connected, %s within %s", got, durationText(d.check.Timeout))}
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return &probeError{Failed, "connected, then reset: no " + d.expected}
	case errors.Is(err, os.ErrClosed), errors.Is(err, net.ErrClosed):
		return &probeError{Unprobed, "the probe was interrupted: no " + d.expected}
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return &probeError{Failed, "connected, then closed: " + got}
	}
	return &probeError{Failed, d.expected + ": " + err.Error()}
}

// quote returns text of a service for a sentence: quoted, and not too long.
func quote(text string) string {
	if len(text) > maxQuoted {
		text = text[:maxQuoted] + "…"
	}
	return strconv.QuoteToASCII(text)
}

// quoteBare is quote without the quotes.
func quoteBare(text string) string { return strings.Trim(quote(text), `"`) }

// durationText returns a duration for people: "2 s", "250 ms".
func durationText(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return strconv.FormatFloat(d.Seconds(), 'g', 3, 64) + " s"
}
