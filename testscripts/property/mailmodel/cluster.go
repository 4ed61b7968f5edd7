package mailmodel

import (
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/smtp"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
)

const password = "correct-horse"

// anyCertificate accepts the cluster's self-signed certificate.
var anyCertificate = &tls.Config{InsecureSkipVerify: true}

func (t *test) mail(input string, args ...string) string {
	return feed(input, "on", append([]string{"manager", "iwx-mail"}, args...)...)
}

// setUp creates the directory with the tools, and waits until the node has it.
func (t *test) setUp() {
	for _, name := range t.domains {
		t.addDomain(name)
	}
	t.hosted = strings.Fields(t.mail("", "domain", "list", "-H", "-o", "domain"))
	var accounts string
	for _, a := range t.mailboxes() {
		accounts += a.name + ":" + password + "\n"
	}
	t.mail(accounts, "add", "--from", "-", "--plain")
	for _, name := range t.names {
		if a := t.addresses[name]; !a.account {
			t.mail("", append([]string{"alias", "add", name}, a.targets...)...)
		}
	}
	for _, name := range t.domains {
		if main := t.customers[name]; main != name {
			t.mail("", "alias", "add", "@"+name, "@"+main)
		} else if a := t.addresses["@"+name]; a != nil {
			t.mail("", append([]string{"alias", "add", a.name}, a.targets...)...)
		}
	}
	for _, a := range t.accounts {
		t.setUpAccount(a)
	}
	for _, owner := range slices.Sorted(maps.Keys(t.lists)) {
		senders := map[verdict][]string{}
		for sender, v := range t.lists[owner] {
			senders[v] = append(senders[v], sender)
		}
		for v, list := range senders {
			t.mail("", append([]string{"sender", string(v), owner}, list...)...)
		}
	}
	last := "last@" + t.domains[0]
	t.mail(password, "add", last)
	t.awaitNode(last)
}

func (t *test) addDomain(name string) {
	t.keys[name] = regexp.MustCompile(`v=DKIM1;.*p=[\w+/=]+`).FindString(t.mail("", "domain", "add", "--yes", name))
	if t.keys[name] == "" {
		log.Fatalf("iwx-mail domain add %s printed no key", name)
	}
}

// awaitNode waits until the node has the address that was added last.
func (t *test) awaitNode(last string) {
	t.until("the node has the directory", func() bool {
		return strings.Contains(feed("", "on", "web1", "sh", "-c", `cat "$(postconf -h config_directory)"/iwx/addresses || true`), last)
	})
}

func (t *test) setUpAccount(a *address) {
	t.upload(a.name, a.filter())
	if a.vacation == "administrator" {
		t.mail(a.name+" is away", "vacation", a.name)
	}
	var flags []string
	if a.full {
		c := t.logIn(a.name)
		filler := "Subject: filler\r\n\r\n" + strings.Repeat(strings.Repeat("x", 78)+"\r\n", 15_000)
		command := c.Append("Sent", int64(len(filler)), nil)
		must(io.WriteString(command, filler))
		check(command.Close())
		must(command.Wait())
		c.Close()
		flags = append(flags, "--quota", "1M")
	}
	for _, target := range a.targets {
		flags = append(flags, "--forward", target)
	}
	if a.spamToInbox {
		flags = append(flags, "--spam", "inbox")
	}
	if a.sendAs != "" && a.sendAs != a.name {
		flags = append(flags, "--send-as", a.sendAs)
	}
	if flags != nil {
		t.mail("", append([]string{"edit", a.name}, flags...)...)
	}
}

// mailboxes returns all accounts, also those that only get redirects.
func (t *test) mailboxes() (list []*address) {
	for _, name := range slices.Sorted(maps.Keys(t.addresses)) {
		if a := t.addresses[name]; a.account {
			list = append(list, a)
		}
	}
	return list
}

func (t *test) dial(client, server, port string) net.Conn {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(client)}}
	conn := must(dialer.Dial("tcp", t.servers[server]+":"+port))
	check(conn.SetDeadline(time.Now().Add(t.wait)))
	return conn
}

// upload activates a filter by ManageSieve (RFC 5804).
func (t *test) upload(account, script string) {
	conn := t.dial(t.block+homeHost, "manager", "4190")
	defer conn.Close()
	c := textproto.NewConn(conn)
	say := func(command string) { // An empty one only reads the greeting.
		if command != "" {
			check(c.PrintfLine("%s", command))
		}
		for line := ""; !strings.HasPrefix(line, "OK"); {
			if line = must(c.ReadLine()); strings.HasPrefix(line, "NO") {
				log.Fatalf("ManageSieve of %s: %s: %s", account, command, line)
			}
		}
	}
	say("")
	say("STARTTLS")
	c = textproto.NewConn(tls.Client(conn, anyCertificate))
	say("")
	say(fmt.Sprintf(`AUTHENTICATE "PLAIN" %q`, base64.StdEncoding.EncodeToString([]byte("\x00"+account+"\x00"+password))))
	say(fmt.Sprintf("PUTSCRIPT \"mine\" {%d+}\r\n%s", len(script), script))
	say(`SETACTIVE "mine"`)
}

func (t *test) logIn(account string) *imapclient.Client {
	c := imapclient.New(tls.Client(t.dial(t.block+homeHost, "manager", "993"), anyCertificate), nil)
	check(c.Login(account, password).Wait())
	return c
}

// stored returns the messages in all mailboxes, except for what fills them.
func (t *test) stored() (list []delivery) {
	whole := &imap.FetchItemBodySection{Peek: true}
	for _, a := range t.mailboxes() {
		c := t.logIn(a.name)
		for _, folder := range must(c.List("", "*", nil).Collect()) {
			if folder.Mailbox == "Sent" || must(c.Select(folder.Mailbox, nil).Wait()).NumMessages == 0 {
				continue
			}
			for _, m := range must(c.Fetch(imap.SeqSet{{Start: 1}}, &imap.FetchOptions{BodySection: []*imap.FetchItemBodySection{whole}}).Collect()) {
				list = append(list, delivery{to: a.name, folder: folder.Mailbox, text: strings.ReplaceAll(string(m.FindBodySection(whole)), "\r\n", "\n")})
			}
		}
		c.Close()
	}
	return list
}

// send passes a message to its server, and returns the status codes of the recipients that were refused.
func (t *test) send(m *message) map[string]int {
	refused := map[string]int{}
	if m.source == "program" {
		feed(m.text, "on", append([]string{m.server, "sendmail", "-i", "-f", m.sender}, m.to...)...)
		return refused
	}
	conn := t.dial(m.client, m.server, m.port)
	if m.port == "465" {
		conn = tls.Client(conn, anyCertificate)
	}
	c := must(smtp.NewClient(conn, "localhost"))
	defer c.Close()
	if m.source == "login" {
		check(c.Hello("[" + m.client + "]"))
		if m.port == "587" {
			check(c.StartTLS(anyCertificate))
		}
		check(c.Auth(smtp.PlainAuth("", m.login, password, "localhost")))
	} else {
		check(c.Hello("mx." + domain(m.sender)))
	}
	sender := c.Mail(m.sender)
	for _, to := range m.to {
		err := sender
		if err == nil {
			err = c.Rcpt(to)
		}
		if reply, is := errors.AsType[*textproto.Error](err); is {
			refused[to] = reply.Code
		} else {
			check(err)
		}
	}
	if len(refused) < len(m.to) {
		w := must(c.Data())
		must(io.WriteString(w, m.text))
		if err := w.Close(); err != nil {
			log.Fatalf("%s: %v", m, err)
		}
	}
	_ = c.Quit() // The message is accepted already.
	return refused
}

// queueFiles returns a line for each queued message that is not held. It changes with each attempt.
func (t *test) queueFiles() (lines []string) {
	const list = `cd "$(postconf -h queue_directory)" && find maildrop incoming active deferred -ignore_readdir_race -type f -printf '%p %C@\n'`
	for _, server := range []string{"web1", "manager"} {
		lines = slices.AppendSeq(lines, strings.Lines(feed("", "on", server, "sh", "-c", list)))
	}
	return lines
}

// settle waits until all queued mail is held or deferred, and the messages in stale have been tried again. One look is not
// enough, since a message can move to a directory that has been read already.
func (t *test) settle(stale []string) {
	previous, quiet := []string(nil), 0
	t.until("the queues rest", func() bool {
		lines := t.queueFiles()
		busy := slices.ContainsFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "deferred/") || slices.Contains(stale, line) })
		if quiet++; busy || !slices.Equal(lines, previous) {
			quiet = 0
		}
		previous = lines
		return quiet == 2
	})
}

// retry has the manager try all deferred mail once more.
func (t *test) retry() {
	stale := t.queueFiles()
	feed("", "on", "manager", "postqueue", "-f")
	t.settle(stale)
}

func (t *test) until(what string, done func() bool) {
	deadline := time.Now().Add(t.wait)
	for poll := time.Tick(200 * time.Millisecond); !done(); {
		if (<-poll).After(deadline) {
			log.Fatalf("not within %v: %s\n%s", t.wait, what, t.mail("", "queue"))
		}
	}
}
