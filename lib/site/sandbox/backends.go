package sandbox

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path"
	"strconv"
	"strings"
)

// Keep is the value of the Connection header that asks a site's Apache to stay connected. It only does so after a static
// file, because a script could send more than it has announced, and the next visitor would get the rest.
const Keep = "iwx-keep"

// backends are the connections to a site's Apache. The web server still connects to the relay for each request, since
// iwx-sited counts those connections, and idle ones to thousands of sites would use up the web server's descriptors.
type backends struct {
	address string
	tls     *tls.Config
	idle    chan *backend
}

type backend struct {
	conn net.Conn
	in   *bufio.Reader
}

// send sends the start of a request. If size is positive, the response has that many bytes and must go to deliver.
func (p *backends) send(request []byte) (b *backend, size int, err error) {
	var idle chan *backend
	if asksForFile(string(request)) {
		idle, request = p.idle, bytes.Replace(request, []byte(closing), []byte("\r\nConnection: "+Keep+"\r\n"), 1)
	}
	select {
	case b = <-idle:
		_, _ = b.conn.Write(request)
		if start, _ := b.in.Peek(len("HTTP/")); string(start) == "HTTP/" {
			return b, keptSize(b.in), nil
		}
		b.conn.Close() // Apache may close an idle connection at any time, and a GET is safe to repeat.
	default:
	}
	conn, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", p.address)
	if err != nil {
		return nil, 0, err
	}
	if p.tls != nil {
		conn = tls.Client(conn, p.tls)
	}
	b = &backend{conn, buffered(conn)}
	if _, _ = conn.Write(request); idle != nil { // If the write fails, so does the next read.
		size = keptSize(b.in)
	}
	return b, size, nil
}

// deliver copies a response to the client, and keeps the connection for the next request.
func (p *backends) deliver(b *backend, client io.Writer, size int) error {
	_, err := io.CopyN(client, b.in, int64(size))
	if err == nil && b.in.Buffered() == 0 {
		select {
		case p.idle <- b:
			return nil
		default:
		}
	}
	return errors.Join(err, b.conn.Close())
}

// asksForFile reports whether request is a visitor's complete GET without a body, for a path that looks like a file.
func asksForFile(request string) bool {
	target, isGet := strings.CutPrefix(request, "GET ")
	target, lower := target[:max(0, strings.IndexAny(target, "? "))], strings.ToLower(request)
	return isGet && path.Ext(target) != "" && !strings.Contains(target, ".php") && !strings.Contains(request, Stranger) &&
		strings.Contains(request, closing) && strings.HasSuffix(request, "\r\n\r\n") &&
		!strings.Contains(lower, "\ncontent-length:") && !strings.Contains(lower, "\ntransfer-encoding:")
}

// keptSize waits for a response, and returns its size with the head, or 0 unless the connection can be kept after it.
func keptSize(in *bufio.Reader) int {
	_, _ = in.Peek(1)
	start, _ := in.Peek(in.Buffered())
	head := string(start[:bytes.Index(start, []byte("\r\n\r\n"))+1])
	_, value, _ := strings.Cut(head, "\nContent-Length: ")
	value, _, _ = strings.Cut(value, "\r")
	switch length, err := strconv.ParseUint(value, 10, 18); { // Files from 256 KiB are left to splice(2).
	case strings.Contains(head, "close\r") || strings.Contains(head, SourceHeader):
	case strings.HasPrefix(head, "HTTP/1.1 304 "):
		return len(head) + len("\n\r\n")
	case strings.HasPrefix(head, "HTTP/1.1 200 ") && err == nil:
		return len(head) + len("\n\r\n") + int(length)
	}
	return 0
}
