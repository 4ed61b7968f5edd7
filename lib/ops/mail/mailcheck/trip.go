package mailcheck

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/smtp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"iwx/lib/condition"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/mail/mailserver"
	mailops "iwx/lib/ops/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// checkServers tests delivery with a temporary account. It sends two messages through each server, by SMTP
// and by submission, and then looks for all of them by IMAP on each server. Each of the two steps may take
// limit.
func (d *domainChecker) checkServers(ctx context.Context, limit time.Duration) (err error) {
	defer d.server.AnnounceIfSlow("sending messages through all servers")()
	// The account is deleted with its mailbox. With a random name, it is nobody else's, nor that of another check.
	name := "iwx-check-" + strings.ToLower(rand.Text()) + "@" + d.domain
	t := &trip{now: d.server.Now, name: name, host: mail.Host(d.domain), password: rand.Text()}
	hash, err := mail.Hash(ctx, t.password)
	if err != nil {
		return err
	}
	err = d.server.Store.ChangeMailAddress(ctx, t.name, func(*mail.Address) (*mail.Address, error) {
		return &mail.Address{Name: t.name, Hash: hash}, nil
	})
	if err != nil {
		return err
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(limit, 30*time.Second)) // the daemon may be applying the profile
		defer cancel()
		err = errors.Join(err, d.server.Store.ChangeMailAddress(end, t.name, func(*mail.Address) (*mail.Address, error) { return nil, nil }),
			mailops.Serve(end, d.server, d.server.Now), os.RemoveAll(filepath.Join(d.server.Root, mailserver.Mailbox(t.name))))
	}()
	if err := mailops.Serve(ctx, d.server, d.server.Now); err != nil {
		return err
	}
	d.server.WarnIfDown("the nodes do not get the test account")
	// Dovecot looks at the file of accounts once a second. Until then, Postfix would accept a message and bounce it.
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return err
	}

	// Send, and retry until the limit: a node knows the account only once it has its next profile.
	var lock sync.Mutex
	sent := map[string]string{} // Message-ID of each message, and the server that has accepted it
	err = d.eachServer(ctx, limit, func(limited context.Context, found *domainChecker, server dns.Host) {
		t := *t
		for _, way := range []struct {
			item string
			port uint16
		}{{"SMTP", 25}, {"submission", 465}} {
			id := strings.ToLower(rand.Text()) + "@" + t.host
			err := t.until(limited, func() error { return t.send(limited, server.Addrs[0], way.port, id) })
			found.serverCheck(way.item, server.Name, "does not accept a message", err)
			if err == nil {
				lock.Lock()
				sent[id] = server.Name
				lock.Unlock()
			}
		}
		if t.untrusted != nil {
			found.add("TLS "+server.Name, "warning", condition.Warning, fmt.Sprintf("mail clients will not trust the certificate at %s: %v", server.Name, t.untrusted),
				fmt.Sprintf("iwx-site edit %s --alias %s --tls auto, if that is a site", d.domain, t.host))
		}
	})
	if err != nil {
		return err
	}
	err = d.eachServer(ctx, limit, func(limited context.Context, found *domainChecker, server dns.Host) {
		t := *t
		err := t.until(limited, func() error { return t.find(limited, server.Addrs[0], sent) })
		found.serverCheck("IMAP", server.Name, "does not show a message", err)
	})
	return errors.Join(err, ctx.Err())
}

// entrances returns the servers, and the virtual IPs at which the world is told to connect.
func (d *domainChecker) entrances() []dns.Host {
	list := slices.Clone(d.inside.Servers)
	for _, addr := range d.inside.Mail {
		if !slices.ContainsFunc(list, func(server dns.Host) bool { return slices.Contains(server.Addrs, addr) }) {
			list = append(list, dns.Host{Name: addr.String(), Addrs: []netip.Addr{addr}})
		}
	}
	return list
}

// eachServer runs check for all entrances in parallel, each with its own time limit. check adds its results to
// the checker found, and eachServer appends them to d.list in the order of the servers.
func (d *domainChecker) eachServer(ctx context.Context, limit time.Duration, check func(ctx context.Context, found *domainChecker, server dns.Host)) error {
	servers := d.entrances()
	found := make([]domainChecker, len(servers))
	failed := panics.Each(len(servers), len(servers), func(i int) error {
		if len(servers[i].Addrs) > 0 {
			limited, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			check(limited, &found[i], servers[i])
		}
		return nil
	})
	for i := range found {
		d.list = append(d.list, found[i].list...)
	}
	return errors.Join(failed...)
}

// serverCheck adds the result of a check of a server.
func (d *domainChecker) serverCheck(item, server, what string, err error) {
	if err != nil {
		hint := "iwx-node status"
		if _, notAddress := netip.ParseAddr(server); notAddress == nil {
			hint = "iwx-lb status mail; to balance the mail ports: iwx-lb add mail"
		}
		d.add(item+" "+server, "failed", condition.Failed, fmt.Sprintf("%s %s: %s", server, what, fault.Message(err)), hint)
		return
	}
	d.add(item+" "+server, "ok", condition.OK, "", "")
}

// trip sends messages to an account, and finds them there.
type trip struct {
	now            func() time.Time
	name, password string
	host           string // that mail clients connect to
	untrusted      error  // what they say of its certificate
}

// until repeats an attempt until it succeeds, or ctx ends. It returns the last error.
func (t *trip) until(ctx context.Context, attempt func() error) (last error) {
	err := wait.Until(ctx, wait.Every(300*time.Millisecond), func() (bool, error) {
		err := attempt()
		if err != nil && ctx.Err() != nil {
			return false, ctx.Err() // the error before says more
		}
		last = err
		return err == nil, nil
	})
	return cmp.Or(last, err)
}

// connectionLimit is the time limit for connecting to a server, and then again for the whole dialogue.
const connectionLimit = 10 * time.Second

// dial connects to a port of a server, with implicit TLS if secure is true. It accepts any certificate, and
// saves in t.untrusted why a mail client would not.
func (t *trip) dial(ctx context.Context, addr netip.Addr, port uint16, secure bool) (net.Conn, error) {
	limited, cancel := context.WithTimeout(ctx, connectionLimit)
	defer cancel()
	dial := (&net.Dialer{}).DialContext
	if secure {
		dial = (&tls.Dialer{Config: &tls.Config{ServerName: t.host, InsecureSkipVerify: true, VerifyConnection: t.verify}}).DialContext
	}
	conn, err := dial(limited, "tcp", netip.AddrPortFrom(addr, port).String())
	if err != nil {
		return nil, err
	}
	return conn, conn.SetDeadline(t.now().Add(connectionLimit))
}

// verify is tls.Config.VerifyConnection. It accepts any certificate, and keeps the fault of one that mail clients
// do not.
func (t *trip) verify(state tls.ConnectionState) error {
	options := x509.VerifyOptions{DNSName: t.host, Intermediates: x509.NewCertPool(), CurrentTime: t.now()}
	for _, cert := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(cert)
	}
	_, t.untrusted = state.PeerCertificates[0].Verify(options)
	return nil
}

// send sends a test message with the Message-ID id from the test account to itself. At port 465 it uses TLS
// and logs in, as a mail client does; at any other port it speaks plain SMTP, as another mail server does.
func (t *trip) send(ctx context.Context, server netip.Addr, port uint16, id string) error {
	conn, err := t.dial(ctx, server, port, port == 465)
	if err != nil {
		return err
	}
	defer conn.Close()
	client, err := smtp.NewClient(conn, t.host)
	if err != nil {
		return err
	}
	if port == 465 {
		if err := client.Auth(smtp.PlainAuth("", t.name, t.password, t.host)); err != nil {
			return err
		}
	}
	if err := client.Mail(t.name); err != nil {
		return err
	}
	if err := client.Rcpt(t.name); err != nil {
		return err
	}
	w, err := client.Data()
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "From: <%[1]s>\r\nTo: <%[1]s>\r\nSubject: iwx-mail check\r\nMessage-ID: <%[2]s>\r\nDate: %[3]s\r\n\r\nA test of the mail servers.\r\n",
		t.name, id, t.now().Format(time.RFC1123Z))
	if err := w.Close(); err != nil {
		return err
	}
	return client.Quit()
}

// find logs in to the test account on a server by IMAP, and fails unless INBOX and Junk together have all
// messages. sent maps each Message-ID to the server that accepted the message.
func (t *trip) find(ctx context.Context, server netip.Addr, sent map[string]string) error {
	conn, err := t.dial(ctx, server, 993, true)
	if err != nil {
		return err
	}
	client := imapclient.New(conn, nil)
	defer client.Close()
	defer time.AfterFunc(connectionLimit, func() { conn.Close() }).Stop() // The client replaces the deadline.
	if err := client.Login(t.name, t.password).Wait(); err != nil {
		return err
	}
	arrived := map[string]bool{}
	for _, folder := range []string{"Junk", "INBOX"} {
		var messages []*imapclient.FetchMessageBuffer
		if _, err = client.Select(folder, nil).Wait(); err == nil {
			messages, err = client.Fetch(imap.UIDSet{{Start: 1}}, &imap.FetchOptions{Envelope: true}).Collect()
		}
		if _, refused := errors.AsType[*imap.Error](err); err != nil && !refused { // Junk may not exist.
			return err
		}
		for _, m := range messages {
			arrived[cmp.Or(m.Envelope, &imap.Envelope{}).MessageID] = true
		}
	}
	for id, from := range sent {
		if !arrived[id] {
			return fault.Errorf("a message accepted by %s has not arrived", from)
		}
	}
	return nil
}
