package api

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"iwx/lib/cluster"
)

// maxTransfers limits the backups that are sent at the same time. All nodes fetch them at about
// the same time, and must not slow down the queue.
const maxTransfers = 4

// A whole transfer may take transferWait, and a second for each transferRate bytes (256 kbit/s):
// a node that is slow on purpose must not keep the others waiting.
const (
	transferWait = 10 * time.Minute
	transferRate = 32 << 10
)

// backup sends one of the manager's backups to a member, at most maxTransfers at a time.
func (s *Server) backup(w http.ResponseWriter, r *http.Request, node string) {
	done, ok := s.limits.acquire(r.Context().Done(), "backup", maxTransfers)
	if !ok {
		panic(http.ErrAbortHandler) // the peer is gone
	}
	defer done()
	c := &call{Request: r, server: s, node: node}
	a, err := s.backend().ask(r.Context(), c.question(), nil)
	if err != nil {
		s.refuseError(w, r, err)
		return
	}
	defer a.file.Close()

	// If it is cut off, the node sees by the header that a part is missing, and asks again.
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(a.Size, 10))
	control, last := http.NewResponseController(w), s.Now().Add(transferWait+time.Duration(a.Size/transferRate)*time.Second)
	renew := func() error {
		deadline := s.Now().Add(progressWait)
		if deadline.After(last) {
			deadline = last
		}
		return control.SetWriteDeadline(deadline)
	}
	if _, err := io.CopyN(&pacedWriter{Writer: w, pace: pace{renew: renew}}, a.file, a.Size); err != nil {
		panic(http.ErrAbortHandler)
	}
}

// Backup writes one of the manager's backups to w. After an error, w has a part of it.
func (c *Client) Backup(ctx context.Context, name string, w io.Writer) error {
	response, err := c.send(ctx, backupWait, http.MethodGet, cluster.PathBackup+url.PathEscape(name), nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	in := &input{Reader: response.Body}
	_, err = io.Copy(w, in)
	if in.failed != nil {
		return c.unreachableError(response.Request.Context(), in.failed)
	}
	return err
}

// input keeps the error of the network, which io.Copy mixes with that of the writer.
type input struct {
	io.Reader
	failed error
}

func (in *input) Read(p []byte) (int, error) {
	n, err := in.Reader.Read(p)
	if err != nil && err != io.EOF {
		in.failed = err
	}
	return n, err
}
