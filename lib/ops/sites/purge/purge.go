// Package purge empties a site's page cache on all servers when the site sends a PURGE request.
//
// Varnish redirects the request to the loopback address, so it arrives on the server on which the site's program runs,
// and the kernel tells who has sent it. That server's cache is emptied at once. The manager keeps a call open to each
// node, in which both sides send the keys of the sites to purge.
package purge

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/local"
	"iwx/lib/site/unit"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Service is the name of Relay.Serve in the channel.
const Service = "purges"

// Relay receives purge requests from this server's sites, and exchanges them with the other servers.
type Relay struct {
	Server *local.Server
	Log    *slog.Logger

	mu       sync.Mutex
	outboxes map[string]*outbox // by node ID; a node has only one, "", for the manager
}

// outbox has the keys that wait to be sent. A site that purges all the time still takes only one place.
type outbox struct {
	keys  map[string]bool
	added wait.Signal
	open  bool // the manager has a call for it
}

const maxPurges = 10000 // keys in an outbox

// of returns the outbox for a server. The caller holds the lock.
func (p *Relay) of(id string) *outbox {
	if p.outboxes == nil {
		p.outboxes = map[string]*outbox{}
	}
	if p.outboxes[id] == nil {
		p.outboxes[id] = &outbox{keys: map[string]bool{}, added: wait.NewSignal()}
	}
	return p.outboxes[id]
}

// add puts keys into the outboxes for which to returns true.
func (p *Relay) add(keys []string, to func(id string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, box := range p.outboxes {
		for _, key := range keys {
			if to(id) && len(box.keys) < maxPurges && len(key) < 64 {
				box.keys[key] = true
				box.added.Set()
			}
		}
	}
}

func everyServer(string) bool { return true }

// AskCache answers a tool. The manager also passes a purge on, for the nodes that the tool cannot reach at the moment.
func (p *Relay) AskCache(ctx context.Context, r unit.CacheRequest) unit.CacheAnswer {
	if p.Server.IsManager() {
		p.mu.Lock()
		open := maps.Clone(p.outboxes)
		maps.DeleteFunc(open, func(_ string, box *outbox) bool { return !box.open })
		p.mu.Unlock()
		p.add(r.Purge, func(id string) bool { return open[id] == nil })
	}
	return unit.On(p.Server.Root, nil).AskCache(ctx, r)
}

// Listen serves the PURGE requests of this server's sites once the page cache runs, until ctx ends.
func (p *Relay) Listen(ctx context.Context) error {
	units, address := unit.On(p.Server.Root, nil), unit.PurgeAddress
	if p.Server.Sandboxed() {
		address = "127.0.0.1:0"
	}
	if !p.Server.IsManager() {
		p.mu.Lock()
		p.of("")
		p.mu.Unlock()
	}
	pause := daemon.Every(time.Second).OnError(time.Minute)
	return daemon.Repeat(ctx, p.Log, "cannot take the sites' PURGE requests", pause, func(ctx context.Context) error {
		if !units.CacheActive() {
			return nil
		}
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
		if err != nil {
			return err
		}
		units.AskCache(ctx, unit.CacheRequest{PurgeAt: listener.Addr().String()})
		type connKey struct{}
		var one sync.Mutex
		server := &http.Server{
			ReadTimeout: 2 * time.Second, MaxHeaderBytes: 16 << 10, ErrorLog: panics.ErrorLog(p.Log),
			ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
				return context.WithValue(ctx, connKey{}, conn)
			},
			Handler: panics.Handler(p.Log, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				one.Lock()
				took := wait.Stopwatch()
				status, text := p.purge(ctx, r, r.Context().Value(connKey{}).(net.Conn), listener.Addr().String())
				time.AfterFunc(3*took(), one.Unlock) // This work does not count against the site's CPU limit.
				http.Error(w, text, status)
			})),
		}
		server.SetKeepAlivesEnabled(false)
		return sockets.ServeHTTP(ctx, server, func() error { return server.Serve(netutil.LimitListener(listener, 256)) })
	})
}

// purge handles a site's request. It names the site by its key in the path, or by its Host header.
func (p *Relay) purge(ctx context.Context, r *http.Request, conn net.Conn, address string) (status int, text string) {
	if !slices.Contains([]string{"PURGE", "URLPURGE", "BAN"}, r.Method) {
		return http.StatusMethodNotAllowed, "This address only takes PURGE requests."
	}
	uid, found := sockets.PeerUser(conn)
	if !found {
		return http.StatusForbidden, "The sender is unknown."
	}
	name, _, _ := strings.Cut(strings.ToLower(r.Host), ":")
	answer := unit.On(p.Server.Root, nil).AskCache(ctx, unit.CacheRequest{Purge: []string{strings.TrimPrefix(r.URL.Path, "/")}, By: &uid, Host: name, PurgeAt: address})
	switch {
	case answer.Error != "" || answer.Stopped:
		return http.StatusServiceUnavailable, "The page cache is not running on this server."
	case answer.Purged == nil:
		return http.StatusForbidden, "A site can only empty its own page cache."
	}
	p.add(answer.Purged, everyServer)
	return http.StatusOK, "Purged."
}

// Serve is a node's end of the manager's call.
func (p *Relay) Serve(ctx context.Context, in io.Reader, out io.Writer) error {
	return p.exchange(ctx, "", in, out)
}

// exchange sends the keys in the outbox for a server, and purges those that it sends, until its input or ctx ends.
func (p *Relay) exchange(ctx context.Context, id string, in io.Reader, out io.Writer) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		stop(panics.Catch(func() error {
			for {
				var keys []string
				if err := channel.ReadJSON(in, &keys); err != nil {
					return err
				}
				p.add(keys, func(other string) bool { return other != id })
				unit.On(p.Server.Root, nil).AskCache(ctx, unit.CacheRequest{Purge: keys}) // One that fails loses its pages.
			}
		}))
	}()
	p.mu.Lock()
	box := p.of(id)
	p.mu.Unlock()
	for {
		if _, err := wait.For(reading, box.added, time.Hour); err != nil {
			return nil
		}
		p.mu.Lock()
		keys := slices.Collect(maps.Keys(box.keys))
		clear(box.keys)
		p.mu.Unlock()
		if err := channel.WriteJSON(out, keys); err != nil {
			p.add(keys, func(other string) bool { return other == id })
			return err
		}
		_ = wait.Sleep(reading, 100*time.Millisecond) // A plugin sends dozens of requests for one edit.
	}
}

// CallNodes keeps a call open to each node once the page cache runs, until ctx ends.
func (p *Relay) CallNodes(ctx context.Context, members func() []cluster.Registration) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	calling, cached := sync.Map{}, false
	return daemon.Repeat(ctx, p.Log, "cannot pass purges on to the nodes", daemon.Every(time.Second), func(ctx context.Context) error {
		if cached = cached || unit.On(p.Server.Root, nil).CacheActive(); !cached {
			return nil
		}
		for _, n := range members() {
			if _, is := calling.LoadOrStore(n.ID, true); !is {
				calls.Go(func() {
					defer calling.Delete(n.ID)
					_ = panics.Try(p.Log, "purge relay", func() error { return p.call(ctx, n) }) // The status reports a node that is down.
				})
			}
		}
		return nil
	})
}

// call exchanges purges with a node for a while. The next call checks its certificate again.
func (p *Relay) call(ctx context.Context, n cluster.Registration) error {
	setOpen := func(open bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.of(n.ID).open = open
	}
	setOpen(false)
	conn, err := channel.Dial(ctx, p.Server.Run, &cluster.Node{ID: n.ID}, Service)
	if err != nil {
		return err
	}
	defer conn.Close()
	setOpen(true)
	defer time.AfterFunc(time.Minute, func() { _ = conn.CloseWrite() }).Stop()
	return p.exchange(ctx, n.ID, conn, conn)
}
