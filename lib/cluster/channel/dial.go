package channel

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/sockets"
)

// socketName is the name of the socket for tools in the run directory of the manager's daemon.
const socketName = "channel"

// Call says whom a tool calls.
type Call struct {
	Node     string `json:"node"` // its ID; "" is the manager
	Service  string `json:"service"`
	Expected bool   `json:"expected"` // the node should have a channel, so it is worth waiting for one
}

// Dial calls a service of a node, or of the manager if n is nil. dir is the run directory of the manager's daemon. The
// service is at work when Dial returns. An error says in a few words why the server cannot be reached.
func Dial(ctx context.Context, dir string, n *cluster.Node, service string) (*net.UnixConn, error) {
	call, reachable := Call{Service: service}, false
	if n != nil {
		reachable = n.QueueState() != cluster.StateUnreachable
		call.Node, call.Expected = n.ID, reachable && !n.Status.Once
	}
	ctx, cancel := context.WithTimeout(ctx, reconnectWait+AnswerWait+5*time.Second)
	defer cancel()
	conn, err := sockets.DialUnix(context.WithoutCancel(ctx), dir, socketName) // It does not block.
	if err != nil {
		return nil, errors.New("iwx-queued is not running on the manager")
	}
	keep := context.AfterFunc(ctx, func() { conn.Close() })
	var refusal string
	if err = WriteJSON(conn, call); err == nil {
		err = ReadJSON(conn, &refusal)
	}
	switch {
	case !keep() || err != nil:
		refusal = "iwx-queued on the manager does not respond"
	case refusal == "":
		return conn, nil
	case reachable && !call.Expected:
		refusal = "it only runs iwx-queued --once"
	}
	conn.Close()
	return nil, errors.New(refusal)
}

// Ask sends a question to a service that Answering has made, and decodes the answer.
func Ask(ctx context.Context, dir string, n *cluster.Node, service string, question, answer any) error {
	conn, err := Dial(ctx, dir, n, service)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err = WriteJSON(conn, question); err == nil {
		err = ReadJSON(conn, answer)
	}
	return fault.Wrap(err, "it has not answered")
}

// Answering returns a service with one question and one answer, both in JSON.
func Answering[Q, A any](answer func(context.Context, Q) A) Service {
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		var question Q
		if err := ReadJSON(in, &question); err != nil {
			return err
		}
		return WriteJSON(out, answer(ctx, question))
	}
}

// A call consists of frames. Each begins with its kind (one byte) and the length of its data (uint32, big-endian).
const (
	HeaderSize = 5
	KindJSON   = 'j'

	maxFrame = 4 << 20 // The longest command line fits, in base64.
)

// WriteFrame sends a frame with one write. The first HeaderSize bytes of frame are for the header, the rest is the data.
func WriteFrame(w io.Writer, kind byte, frame []byte) error {
	frame[0] = kind
	binary.BigEndian.PutUint32(frame[1:], uint32(len(frame)-HeaderSize))
	_, err := w.Write(frame)
	return err
}

// ReadFrame reads the next frame. The data is in buf if it fits.
func ReadFrame(r io.Reader, buf []byte) (kind byte, data []byte, err error) {
	var header [HeaderSize]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, buf, err
	}
	size := binary.BigEndian.Uint32(header[1:])
	if size > maxFrame {
		return 0, buf, fmt.Errorf("a message of %d bytes exceeds the limit of %d", size, maxFrame)
	}
	data = slices.Grow(buf[:0], int(size))[:size]
	_, err = io.ReadFull(r, data)
	return header[0], data, err
}

// WriteJSON sends a value as a frame.
func WriteJSON(w io.Writer, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return WriteFrame(w, KindJSON, append(make([]byte, HeaderSize), text...))
}

// ReadJSON reads a frame that WriteJSON has sent.
func ReadJSON(r io.Reader, v any) error {
	_, text, err := ReadFrame(r, nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}
