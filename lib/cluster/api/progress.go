package api

import (
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// A body may take any time while it makes progress: minBytes in each progressWait,
// which is 17 kbit/s. A slower peer is cut off: it must not hold a connection forever.
const (
	progressWait = 30 * time.Second
	minBytes     = 64 << 10

	// writeChunk is the size of one write. It is small, so that a slow peer that
	// reads its answer shows progress every few seconds.
	writeChunk = 16 << 10
)

// pace renews the deadline of a transfer while bytes move.
type pace struct {
	renew      func() error // sets the deadline to progressWait from now
	onProgress func()       // called for each transfer after the first minBytes; may be nil
	moved      int64        // bytes
	renewAt    int64        // the value of moved at which to renew the deadline
}

// before renews the deadline if enough has moved since it was last renewed.
func (p *pace) before() error {
	if p.moved < p.renewAt {
		return nil
	}
	p.renewAt = p.moved + minBytes
	return p.renew()
}

// after counts n bytes that have moved. The first minBytes do not prove that the peer
// is alive: this server's kernel buffers them even if the peer is dead.
func (p *pace) after(n int) {
	p.moved += int64(n)
	if p.onProgress != nil && n > 0 && p.moved > minBytes {
		p.onProgress()
	}
}

// pacedReader reads a body with a deadline on progress.
type pacedReader struct {
	io.ReadCloser
	pace
}

// Read implements io.Reader.
func (r *pacedReader) Read(p []byte) (int, error) {
	if err := r.before(); err != nil {
		return 0, err
	}
	n, err := r.ReadCloser.Read(p)
	r.after(n)
	return n, err
}

// pacedWriter writes a body with a deadline on progress.
type pacedWriter struct {
	io.Writer
	pace
}

// Write implements io.Writer.
func (w *pacedWriter) Write(p []byte) (written int, err error) {
	for len(p) > 0 {
		if err := w.before(); err != nil {
			return written, err
		}
		n, err := w.Writer.Write(p[:min(len(p), writeChunk)])
		w.after(n)
		written += n
		if err != nil {
			return written, err
		}
		p = p[n:]
	}
	return written, nil
}

// answerBody is the body of a response. Closing it ends the request.
type answerBody struct {
	pacedReader
	end func()
}

// Close implements io.Closer.
func (b *answerBody) Close() error {
	defer b.end()
	return b.ReadCloser.Close()
}

// lowWater limits the unsent data in the kernel's buffer, see TCP_NOTSENT_LOWAT in
// tcp(7). Without a limit the buffer holds megabytes, and the writer does not notice
// whether the peer reads anything.
const lowWater = 16 << 10

// limitUnsent limits the unsent data of a TCP connection to lowWater. It ignores other
// connections.
func limitUnsent(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok { // if this fails, a peer that stopped reading a large answer is noticed later
		_ = sockets.Control(tcp, func(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, lowWater) })
	}
}
