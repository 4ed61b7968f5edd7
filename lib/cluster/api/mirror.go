package api

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"

	"iwx/lib/cluster"
	"iwx/lib/sys/sockets"
)

// mirror answers a request of the standby, or for a channel. If the backend returns a socket, such as
// one to rsync(1), mirror upgrades the HTTP connection and copies between the two until they end.
func (s *Server) mirror(w http.ResponseWriter, r *http.Request, node string) {
	r.Body = http.MaxBytesReader(w, r.Body, maxBody(r.URL.Path))
	c := &call{Request: r, server: s, node: node, limit: w}
	body, err := c.readBody()
	var a *answerHead
	if err == nil {
		a, err = s.backend().ask(r.Context(), c.question(), body)
	}
	if err != nil {
		s.refuseError(w, r, err)
		return
	}
	if a.file == nil {
		s.write(w, http.StatusOK, empty{})
		return
	}
	defer a.file.Close()
	program, err := net.FileConn(a.file)
	if err != nil {
		s.refuseError(w, r, err)
		return
	}
	defer program.Close()
	a.file.Close() // program is a duplicate
	// The connection lasts long, so it does not count towards the node's limit.
	group := sockets.Group{Name: r.URL.Path + " of " + node, Limit: 1}
	if uri := r.URL.RequestURI(); uri == pathExpress || uri == pathTunnel {
		group.Name = uri + " of " + node
	}
	r.Context().Value(peerKey{}).(*rawConn).Move(group)
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: rsync\r\n\r\n"); err != nil {
		conn.Close()
		return
	}
	sockets.Join(program, upgraded{conn, buffered})
}

// upgraded is a hijacked connection. It is read through the HTTP server's buffer, which may hold data.
type upgraded struct {
	net.Conn
	buffered io.Reader
}

// Read implements io.Reader.
func (u upgraded) Read(p []byte) (int, error) { return u.buffered.Read(p) }

// Mirror sends the manager the public half of the standby's key, and connects to rsync(1) for the files
// of a share; with share "", the connection is nil. full says that the mirror has files of it. The
// connection ends with ctx.
func (c *Client) Mirror(ctx context.Context, recipient, share string, full bool) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, &cluster.MirrorRequest{Recipient: recipient, Share: share, Full: full})
}

const pathExpress = cluster.PathMirror + "?express"

// Express is like Mirror, but its connection does not replace that one.
func (c *Client) Express(ctx context.Context, recipient, share string, full bool) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, &cluster.MirrorRequest{Recipient: recipient, Share: share, Full: full, Express: true})
}

// Switch asks the manager to let this standby take over. The connection is for standby.Ask.
func (c *Client) Switch(ctx context.Context, recipient string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, &cluster.MirrorRequest{Recipient: recipient, Switch: true})
}

// Feed asks the manager for new mail. The connection is for mailcopy.Spool.Receive.
func (c *Client) Feed(ctx context.Context, recipient string) (io.ReadWriteCloser, error) {
	return c.upgrade(ctx, &cluster.MirrorRequest{Recipient: recipient, Feed: true})
}

// upgrade sends a signed request of the standby, and returns the connection that the manager has upgraded
// from HTTP; nil if it has sent an ordinary answer.
func (c *Client) upgrade(ctx context.Context, req *cluster.MirrorRequest) (io.ReadWriteCloser, error) {
	c.signing.Lock() // the manager has one challenge for a node
	defer c.signing.Unlock()
	var err error
	if req.Proof, err = c.signRequest(ctx, req.Path(), req.Text()); err != nil {
		return nil, err
	}
	if req.Express {
		return c.connect(ctx, pathExpress, req)
	}
	return c.connect(ctx, req.Path(), req)
}

// Channel opens the connection for this node's channel, which ends with ctx.
func (c *Client) Channel(ctx context.Context, instance string) (io.ReadWriteCloser, error) {
	return c.openChannel(ctx, cluster.PathChannel, &cluster.ChannelRequest{Instance: instance})
}

const pathTunnel = cluster.PathChannel + "?tunnel"

// Tunnel opens the connection for this node's channel.Tunnel, which ends with ctx.
func (c *Client) Tunnel(ctx context.Context, instance string) (io.ReadWriteCloser, error) {
	return c.openChannel(ctx, pathTunnel, &cluster.ChannelRequest{Instance: instance, Tunnel: true})
}

func (c *Client) openChannel(ctx context.Context, path string, req *cluster.ChannelRequest) (io.ReadWriteCloser, error) {
	conn, err := c.connect(ctx, path, req)
	if conn == nil && err == nil {
		err = errors.New("the manager has not upgraded the connection")
	}
	return conn, err
}

// connect sends a request, and returns the connection if the manager has upgraded it.
func (c *Client) connect(ctx context.Context, path string, req any) (io.ReadWriteCloser, error) {
	response, err := c.send(ctx, callWait, http.MethodPost, path, req)
	if err != nil {
		return nil, err
	}
	conn, is := response.Body.(io.ReadWriteCloser)
	if !is {
		return nil, response.Body.Close()
	}
	return conn, nil
}

// connection is the body of an answer that upgrades the connection. Closing it ends the request.
type connection struct {
	io.ReadWriteCloser
	end func()
}

// Close implements io.Closer.
func (c *connection) Close() error {
	defer c.end()
	return c.ReadWriteCloser.Close()
}
