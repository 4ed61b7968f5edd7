package main

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/testscripts/load"
)

// mail loads the whole cluster, and then compares the manager's mail server with a plain one.
func (b *bench) mail() error {
	names, err := net.ListenPacket("udp", nameServer+":53")
	if err != nil {
		return err
	}
	defer names.Close()
	go denyNames(names)
	b.quorum = mailQuorum
	started, err := b.startCluster("mail", 2, "")
	if started != nil {
		defer started.stop()
	}
	if err != nil {
		return err
	}
	c := &mailCluster{started, map[string]int{}}
	accounts, batch := max(load.Count(2000), 8), max(load.Count(300), 8)
	if err := c.startMail(accounts); err != nil {
		return err
	}
	if err := c.capacity(accounts, 20*load.Count(30)); err != nil {
		return err
	}
	return c.compare(batch)
}

// compare measures both servers in turns, after a round that creates the mailboxes.
func (c *mailCluster) compare(batch int) error {
	for _, m := range []struct {
		what string
		do   func(server, addr string, batch int) (float64, error)
	}{
		{"IMAP logins a second, with TLS, SELECT and LOGOUT", c.logins},
		{"deliveries a second, from SMTP to the mailbox", c.deliveries},
		{"KiB of memory for each idle IMAP connection", c.connectionMemory},
	} {
		var iwx, plain []float64
		for range 1 + load.Count(3) {
			ours, err := m.do("manager", mailManager, batch)
			theirs, failed := m.do("plain", plainServer, batch)
			if err := errors.Join(err, failed); err != nil {
				return fmt.Errorf("%s: %w", m.what, err)
			}
			iwx, plain = append(iwx, ours), append(plain, theirs)
		}
		iwx, plain = slices.Sorted(slices.Values(iwx[1:])), slices.Sorted(slices.Values(plain[1:]))
		middle := len(iwx) / 2
		c.b.report(m.what, "90 %", "iwx %.0f, plain %.0f: %.0f %%  (%.0f, %.0f)", iwx[middle], plain[middle], 100*iwx[middle]/plain[middle], iwx, plain)
	}
	return nil
}

// inParallel calls do for the numbers below n, eight at a time, and returns the first error.
func inParallel(n int, do func(i int) error) error {
	var next atomic.Int64
	var workers sync.WaitGroup
	failures := make([]error, 8)
	for w := range failures {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && failures[w] == nil; i = int(next.Add(1)) - 1 {
				failures[w] = do(i)
			}
		})
	}
	workers.Wait()
	return errors.Join(failures...)
}

// fromOutside connects from an address that no server trusts.
func fromOutside() *net.Dialer {
	return &net.Dialer{Timeout: time.Minute, LocalAddr: &net.TCPAddr{IP: net.IPv4(198, 18, 0, 1)}}
}

// openInbox logs in to an account, selects its inbox, and sends a last command.
func openInbox(addr string, account int, last string) (*textproto.Conn, error) {
	conn, err := tls.DialWithDialer(fromOutside(), "tcp", addr+":993", &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	imap := textproto.NewConn(conn)
	for _, command := range []string{"LOGIN " + mailAccount(account) + " " + mailPassword, "SELECT INBOX", last} {
		err := imap.PrintfLine("a %s", command)
		line := "*"
		for err == nil && strings.HasPrefix(line, "*") {
			line, err = imap.ReadLine()
		}
		if err != nil || !strings.HasPrefix(line, "a OK") && !strings.HasPrefix(line, "+") {
			conn.Close()
			return nil, fmt.Errorf("%s at %s: %q, %v", mailAccount(account), addr, line, err)
		}
	}
	return imap, conn.SetDeadline(time.Time{})
}

func (c *mailCluster) logins(_, addr string, n int) (float64, error) {
	begin := time.Now()
	err := inParallel(n, func(i int) error {
		imap, err := openInbox(addr, i, "LOGOUT")
		if err == nil {
			imap.Close()
		}
		return err
	})
	return float64(n) / time.Since(begin).Seconds(), err
}

// sendMail sends a message of 5 KB over a new connection.
func sendMail(addr string, account int) error {
	conn, err := fromOutside().Dial("tcp", addr+":25")
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	client, err := smtp.NewClient(conn, addr)
	if err != nil {
		return err
	}
	if err := errors.Join(client.Hello("mx.sender.example"), client.Mail("eve@sender.example"), client.Rcpt(mailAccount(account))); err != nil {
		return err
	}
	w, err := client.Data()
	if err != nil {
		return err
	}
	now := time.Now()
	fmt.Fprintf(w, "From: Eve <eve@sender.example>\nTo: %s\nSubject: Minutes\nDate: %s\nMessage-ID: <%d@sender.example>\nMIME-Version: 1.0\nContent-Type: text/plain\n\n%s",
		mailAccount(account), now.Format(time.RFC1123Z), now.UnixNano(), strings.Repeat("Here are the minutes of the meeting that we had last Thursday.\n", 80))
	return errors.Join(w.Close(), client.Quit())
}

func (c *mailCluster) deliveries(server, addr string, n int) (float64, error) {
	delivered := func() int {
		log, _ := os.ReadFile(filepath.Join(c.dir, server, "mail.log"))
		return bytes.Count(log, []byte(" status=sent "))
	}
	before, begin := delivered(), time.Now()
	err := inParallel(n, func(i int) error { return sendMail(addr, i) })
	if err == nil {
		err = eventually("all messages are delivered", func() bool { return delivered() >= before+n })
	}
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(c.dir, server, "mail.log"))
		return 0, fmt.Errorf("%s: %w\n%s", server, err, log[max(len(log)-2000, 0):])
	}
	return float64(n) / time.Since(begin).Seconds(), err
}

// idle opens n connections in IDLE, to the addresses in turn.
func idle(n int, addrs ...string) (open []*textproto.Conn, closeAll func(), err error) {
	open = make([]*textproto.Conn, n)
	err = inParallel(n, func(i int) (err error) {
		open[i], err = openInbox(addrs[i%len(addrs)], i, "IDLE")
		return err
	})
	return open, func() {
		for _, imap := range open {
			if imap != nil {
				imap.Close()
			}
		}
	}, err
}

// dovecotMemory returns the proportional set size of a Dovecot's processes in KiB, and their number.
func (c *mailCluster) dovecotMemory(addr string) (kib, processes int) {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", c.dovecots[addr]))
	for pid := range strings.FieldsSeq(string(children)) {
		text, _ := os.ReadFile("/proc/" + pid + "/smaps_rollup")
		_, rest, _ := strings.Cut(string(text), "\nPss:")
		size := 0
		_, _ = fmt.Sscan(rest, &size)
		kib, processes = kib+size, processes+1
	}
	return kib, processes
}

func (c *mailCluster) connectionMemory(_, addr string, n int) (float64, error) {
	before, processes := c.dovecotMemory(addr)
	_, closeAll, err := idle(n, addr)
	after, _ := c.dovecotMemory(addr)
	closeAll()
	return float64(after-before) / float64(n), errors.Join(err, eventually("the sessions end", func() bool {
		_, left := c.dovecotMemory(addr)
		return left <= processes+8
	}))
}

// capacity keeps a connection to every mailbox open through the nodes, sends 20 messages a second through them, and
// measures how long it takes from the SMTP connection until IMAP announces the message.
func (c *mailCluster) capacity(accounts, messages int) error {
	nodes := []string{"127.0.1.1", "127.0.1.2"}
	begin := time.Now()
	open, closeAll, err := idle(accounts, nodes...)
	defer closeAll()
	if err != nil {
		return err
	}
	manager, _ := c.dovecotMemory(mailManager)
	node, _ := c.dovecotMemory(nodes[0])
	c.b.report(fmt.Sprintf("%d idle IMAP connections through 2 nodes", accounts), "", "open after %s; Dovecot has %d MiB on the manager, %d MiB on a node", short(time.Since(begin)), manager>>10, node>>10)

	// A real manager raises this limit; below another root directory, iwx leaves the kernel alone.
	text, _ := os.ReadFile("/proc/sys/fs/inotify/max_user_instances")
	watched, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	messages = min(messages, accounts, watched*9/10)
	delays, failures := make(spread, messages), make([]error, messages)
	var all sync.WaitGroup
	tick := time.NewTicker(time.Second / 20)
	defer tick.Stop()
	for i := range messages {
		<-tick.C
		all.Go(func() {
			sent := time.Now()
			defer time.AfterFunc(time.Minute, func() { open[i].Close() }).Stop()
			err := sendMail(nodes[i/2%2], i)
			for line := ""; err == nil && !strings.HasSuffix(line, " EXISTS"); {
				line, err = open[i].ReadLine()
			}
			delays[i], failures[i] = time.Since(sent), err
		})
	}
	all.Wait()
	slices.Sort(delays)
	c.b.report("a message is announced, at 20 a second", "2 s", "%s; 99 %% within %s", delays, short(delays[len(delays)*99/100]))
	return errors.Join(cmp.Or(failures...), inParallel(accounts, func(i int) error { // no connection has stalled
		defer time.AfterFunc(time.Minute, func() { open[i].Close() }).Stop()
		err := open[i].PrintfLine("DONE")
		for line := ""; err == nil && !strings.HasPrefix(line, "a OK"); {
			line, err = open[i].ReadLine()
		}
		return err
	}))
}
