package health

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// converse speaks the protocol of the service: one request for HTTP; greeting, capabilities and goodbye for
// mail. To check the certificate of a mail service without implicit TLS, it uses STARTTLS. The service has
// answered by then, so a failure of STARTTLS is only a warning.
func (d *dialog) converse() error {
	greet, startTLS, readTLSReady := d.smtp, "STARTTLS", func() error { _, err := d.reply("220"); return err }
	switch d.check.Kind {
	case TCP:
		return nil
	case HTTP, HTTPS:
		return d.http()
	case POP3, POP3S:
		greet, startTLS, readTLSReady = d.pop3, "STLS", d.ok
	case IMAP, IMAPS:
		greet, readTLSReady = d.imap, func() error { _, err := d.tagged(); return err }
	}
	d.expect("greeting")
	capabilities, err := greet()
	switch {
	case err != nil:
		return err
	case d.check.Level != Certificate || d.check.Kind.TLS() || d.warning != "":
	case !strings.Contains(strings.ToUpper(strings.Join(capabilities, "\n")), startTLS):
		d.warning = "does not offer " + startTLS
	default:
		if err = d.ask(startTLS); err == nil {
			err = readTLSReady()
		}
		if err == nil {
			err = d.handshake()
		}
		if err != nil {
			d.warning = startTLS + ": " + err.Error()
			return nil
		}
	}

	// Say goodbye. The answer does not matter: wait for it only so that the service ends the connection without an
	// error.
	goodbye := "QUIT" // RFC 5321 §4.1.1.10, RFC 1939 §6
	if d.check.Kind == IMAP || d.check.Kind == IMAPS {
		goodbye = "LOGOUT" // RFC 9051 §6.1.3
	}
	if d.ask(goodbye) == nil {
		d.conn.SetDeadline(d.now().Add(min(goodbyeWait, d.check.Timeout)))
		d.readLine()
	}
	return nil
}

const mostInterim = 5 // answers 1xx before the final one (RFC 9110 §15.2)

// http requests a page, and reads only the header of the answer (RFC 9112).
func (d *dialog) http() error {
	request := "GET " + d.check.Path + " HTTP/1.1\r\nHost: " + d.addr +
		"\r\nUser-Agent: iwx-lb\r\nAccept: */*\r\nConnection: close\r\n\r\n"
	if err := d.send("answer to GET", request); err != nil {
		return err
	}
	for range mostInterim {
		// A server that speaks only HTTP/2 begins with a SETTINGS frame: type 4, and a length below
		// 64 KiB (RFC 9113 §3.4, §4.1).
		if first, _ := d.text.Peek(1); string(first) == "\x00" {
			if frame, _ := d.text.Peek(4); len(frame) == 4 && frame[3] == 4 {
				return d.onlyHTTP2()
			}
		}
		line, err := d.readLine()
		if err != nil {
			return err
		}
		version, rest, _ := strings.Cut(line, " ")
		code, reason, _ := strings.Cut(rest, " ")
		status, err := strconv.Atoi(code)
		if !strings.HasPrefix(version, "HTTP/1.") || len(code) != 3 || err != nil || status < 100 {
			return &probeError{Failed, "answered with " + quote(line) + ", which is not HTTP"}
		}
		if _, err := d.readLines(""); err != nil { // the header's fields
			return err
		}
		if status < 200 {
			continue
		}
		if !d.check.accepts(status) {
			return &probeError{Failed, strings.TrimSpace("answered " + strconv.Itoa(status) + " " + quoteBare(reason))}
		}
		return nil
	}
	return &probeError{Failed, "sent only 1xx responses"}
}

// onlyHTTP2 returns the result for a server that does not speak HTTP/1.1. Over TLS it works for
// browsers. Without TLS it works neither for them nor for proxies.
func (d *dialog) onlyHTTP2() error {
	if d.check.Kind == HTTPS {
		return &probeError{Warning, "speaks HTTP/2 only: no page was requested"}
	}
	return &probeError{Failed, "speaks HTTP/2 only, not HTTP/1.1"}
}

// goodbyeWait limits the wait for the answer to QUIT or LOGOUT.
const goodbyeWait = 500 * time.Millisecond

// smtpName is the name in EHLO: an address in brackets, which any server has to accept from a
// client without a name (RFC 5321 §4.1.3).
const smtpName = "[127.0.0.1]"

// Screened limits the rest of a greeting whose first line has come. Postfix's postscreen(8) sends the last
// line after 6 s, to find clients that speak before. After that, it lets them pass for a day.
const Screened = 10 * time.Second

// smtp reads the greeting, and sends EHLO (RFC 5321 §3.1, §3.2). It returns the answer.
func (d *dialog) smtp() ([]string, error) {
	if first, _ := d.text.Peek(4); string(first) == "220-" {
		d.conn.SetDeadline(d.now().Add(max(Screened, d.check.Timeout)))
	}
	if _, err := d.reply("220"); err != nil {
		return nil, err
	}
	if err := d.ask("EHLO " + smtpName); err != nil {
		return nil, err
	}
	refusals := []string{"500", "501", "502", "504", "550"} // of the command, or of the name in it (§4.2.2, §4.2.3)
	answer, err := d.reply(append(refusals, "250")...)
	if err == nil && !strings.HasPrefix(answer[0], "250") {
		// Old servers know only HELO (§3.2). If the server refuses the name there too, because
		// it is no domain, it still works for clients that have one.
		if err = d.ask("HELO " + smtpName); err == nil {
			answer, err = d.reply(append(refusals[1:], "250")...)
		}
		if err == nil && !strings.HasPrefix(answer[0], "250") {
			d.warning = "rejects an address as the HELO name: " + quote(answer[0])
		}
	}
	return answer, err
}

// reply reads a reply of SMTP that must have one of the codes, and returns its lines:
// "250-first", "250 last" (RFC 5321 §4.2.1).
func (d *dialog) reply(codes ...string) ([]string, error) {
	var lines []string
	for {
		line, err := d.readLine()
		if err != nil {
			return nil, err
		}
		code, rest := line[:min(3, len(line))], line[min(3, len(line)):]
		if !slices.Contains(codes, code) || rest != "" && rest[0] != ' ' && rest[0] != '-' {
			return nil, d.wrongAnswer(line)
		}
		codes = []string{code} // all lines of a reply have the same
		lines = append(lines, line)
		if rest == "" || rest[0] == ' ' {
			return lines, nil
		}
	}
}

// pop3 reads the greeting, and sends CAPA (RFC 1939 §4, RFC 2449 §5). It returns the answer.
func (d *dialog) pop3() ([]string, error) {
	if err := d.ok(); err != nil {
		return nil, err
	}
	if err := d.ask("CAPA"); err != nil {
		return nil, err
	}
	line, err := d.readLine()
	switch {
	case err != nil:
		return nil, err
	case word(line) == "+OK":
		return d.readLines(".")
	case word(line) != "-ERR" || d.check.Proxy:
		// A server without CAPA answers -ERR. But after a PROXY header, that may be the answer
		// to the header, from a service that expects none.
		return nil, d.wrongAnswer(line)
	}
	return nil, nil
}

// ok reads a line of POP3 that must be +OK.
func (d *dialog) ok() error {
	line, err := d.readLine()
	if err == nil && word(line) != "+OK" {
		err = d.wrongAnswer(line)
	}
	return err
}

// imap reads the greeting, and sends CAPABILITY (RFC 9051 §7.1, §6.1.1). It returns the answer.
func (d *dialog) imap() ([]string, error) {
	line, err := d.readLine()
	if err != nil {
		return nil, err
	}
	if greeting := prefix(line, 2); greeting != "* OK" && greeting != "* PREAUTH" {
		return nil, d.wrongAnswer(line)
	}
	if err := d.ask("CAPABILITY"); err != nil {
		return nil, err
	}
	return d.tagged()
}

// tagged reads the answer to an IMAP command up to the tagged OK, and returns the untagged lines before it.
func (d *dialog) tagged() ([]string, error) {
	var before []string
	for {
		line, err := d.readLine()
		switch {
		case err != nil:
			return nil, err
		case prefix(line, 2) == "A OK":
			return before, nil
		case word(line) != "*" || prefix(line, 2) == "* BYE":
			return nil, d.wrongAnswer(line)
		}
		before = append(before, line)
	}
}

// word returns the first word of a line, and prefix its first words, in capitals.
func word(line string) string { return prefix(line, 1) }

func prefix(line string, words int) string {
	fields := strings.SplitN(line, " ", words+1)
	return strings.ToUpper(strings.Join(fields[:min(words, len(fields))], " "))
}

// ask sends a command, and begins to wait for the answer.
func (d *dialog) ask(command string) error {
	verb, _, _ := strings.Cut(command, " ")
	if d.check.Kind == IMAP || d.check.Kind == IMAPS {
		command = "a " + command // its tag
	}
	return d.send("answer to "+verb, command+"\r\n")
}
