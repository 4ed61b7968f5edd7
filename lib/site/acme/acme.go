// Package acme has the messages between iwx-site(8) and iwx-acme(8). iwx-site stores keys and
// certificates, and answers challenges. iwx-acme talks to the certificate authority, without
// privileges, by RFC 8555 and RFC 9773 (package authority).
//
// A process issues one certificate: it reads an Order, writes a Challenge for each name, waits
// for an Answer to each, and ends with a Result.
//
// iwx-queued runs iwx-site renew when a certificate is due. That writes the answers to challenges to
// the share and waits until all servers give them; for a wildcard, BIND serves them. The new
// certificate is stored before anything else happens, so that a run that is killed does not request
// it again.
package acme

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Order asks for a certificate.
type Order struct {
	Directory string `json:"directory"`         // URL of the authority's directory
	Email     string `json:"email,omitempty"`   // for a new account
	KeyID     string `json:"key_id,omitempty"`  // for a new account: external account binding, RFC 8555 §7.3.4
	HMAC      string `json:"hmac,omitempty"`    // its key, in base64url
	Key       []byte `json:"key"`               // of the account, PKCS #8
	Account   string `json:"account,omitempty"` // its URL, "" before it is registered
	Request   []byte `json:"request"`           // PKCS #10: the names and the key of the certificate
	Current   []byte `json:"current,omitempty"` // PEM: renew this certificate if it is time; nil: issue one
}

// Challenge is a file that the authority requests next (RFC 8555 §8.3), or a record in DNS (§8.4).
type Challenge struct {
	Domain string `json:"domain"`
	Token  string `json:"token"`         // name of the file
	Text   string `json:"text"`          // the key authorization
	DNS    bool   `json:"dns,omitempty"` // it is a record, for the wildcard of the domain
}

// Record returns the name and the text of the TXT record that answers the challenge.
func (c *Challenge) Record() (name, text string) {
	sum := sha256.Sum256([]byte(c.Text))
	return "_acme-challenge." + c.Domain, base64.RawURLEncoding.EncodeToString(sum[:])
}

// Answer reports whether a challenge is answered on all servers.
type Answer struct {
	Error string `json:"error,omitempty"` // why not
}

// Result ends the conversation.
type Result struct {
	Account     string    `json:"account,omitempty"`
	Certificate []byte    `json:"certificate,omitempty"` // PEM, with the certificates that signed it; nil: it is not time to renew
	Next        time.Time `json:"next,omitzero"`         // when to ask again
	Error       string    `json:"error,omitempty"`
	AffectsAll  bool      `json:"general,omitempty"` // the next certificate would get the same error: the authority is down, or it limits us
	Retry       time.Time `json:"retry,omitzero"`    // the authority refuses requests before this time
}

// message is a message of iwx-acme. It has one of the two.
type message struct {
	Challenge *Challenge `json:"challenge,omitempty"`
	Result    *Result    `json:"result,omitempty"`
}

// Limits of what is read from iwx-acme, in bytes.
const (
	maxMessages = 4 << 20
	maxError    = 1000 // it is stored, and shown in a line
)

// Tokens and key authorizations, RFC 8555 §8.1 and §8.3. A token is the name of a file.
var (
	tokenText = input.Pattern(`^[A-Za-z0-9_-]{1,200}$`)
	keyText   = input.Pattern(`^[A-Za-z0-9_-]{1,200}\.[A-Za-z0-9_-]{1,100}$`)
)

// Place sends the order to iwx-acme, at the other end of conn, and returns the result. For each challenge it
// calls answer, which makes the servers answer it, and tells iwx-acme whether that worked. An attacker may
// control iwx-acme, so the caller has to check the certificate.
func (o *Order) Place(ctx context.Context, conn io.ReadWriteCloser, answer func(context.Context, *Challenge) error) (*Result, error) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	out, in := json.NewEncoder(conn), json.NewDecoder(io.LimitReader(conn, maxMessages))
	if err := out.Encode(o); err != nil {
		return nil, broken(ctx, err)
	}
	for {
		var m message
		if err := in.Decode(&m); err != nil {
			return nil, broken(ctx, err)
		}
		if m.Result != nil {
			text := m.Result.Error
			m.Result.Error = strings.ToValidUTF8(text[:min(len(text), maxError)], "")
			return m.Result, nil
		}
		if m.Challenge == nil || !tokenText().MatchString(m.Challenge.Token) || !keyText().MatchString(m.Challenge.Text) {
			return nil, fault.New(fault.Failed, "iwx-acme sent an invalid challenge")
		}
		var a Answer
		if err := answer(ctx, m.Challenge); err != nil {
			a.Error = fault.Message(err)
		}
		if err := out.Encode(a); err != nil {
			return nil, broken(ctx, err)
		}
	}
}

func broken(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return fault.New(fault.Failed, "iwx-acme exited: %w", err)
}

// Conversation is the side of iwx-acme.
type Conversation struct {
	in  *json.Decoder
	out *json.Encoder
}

// Converse reads an order.
func Converse(r io.Reader, w io.Writer) (*Conversation, *Order, error) {
	c := &Conversation{json.NewDecoder(r), json.NewEncoder(w)}
	o := &Order{}
	if err := c.in.Decode(o); err != nil {
		return nil, nil, fault.New(fault.Usage, "standard input does not contain an order from iwx-site(8): %w", err)
	}
	return c, o, nil
}

// Present sends a challenge to iwx-site, and blocks until that reports that all servers answer it. If they
// do not, the error is ErrUnanswered.
func (c *Conversation) Present(ch *Challenge) error {
	if err := c.out.Encode(message{Challenge: ch}); err != nil {
		return err
	}
	var a Answer
	if err := c.in.Decode(&a); err != nil {
		return err
	}
	if a.Error != "" {
		return fmt.Errorf("%w: %s", ErrUnanswered, a.Error)
	}
	return nil
}

// ErrUnanswered is the error of Present if a server does not answer the challenge.
var ErrUnanswered = fault.New(fault.Failed, "the certificate authority was not contacted")

// End sends the result.
func (c *Conversation) End(r *Result) error { return c.out.Encode(message{Result: r}) }

// ParseEAB reads an external account binding: a key ID and an HMAC key in base64url.
func ParseEAB(text []byte) (keyID, hmac string, err error) {
	words := bytes.Fields(text)
	if len(words) != 2 || !regexp.MustCompile(`^[A-Za-z0-9_-]+=*$`).Match(words[1]) {
		return "", "", fault.New(fault.Usage, "expected the key ID and the base64url HMAC key, separated by a space")
	}
	return string(words[0]), string(words[1]), nil
}

// Pause returns how long to wait after a number of failures in a row. Authorities allow five failures an
// hour for a name (letsencrypt.org/docs/rate-limits).
func Pause(failures int) time.Duration {
	const first, most = 15 * time.Minute, 12 * time.Hour
	return min(most, first<<min(failures-1, 10))
}
