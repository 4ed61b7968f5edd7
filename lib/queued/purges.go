package queued

import (
	"context"
	"errors"
	"io"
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
	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// A site empties its page cache with a PURGE request. Varnish redirects that to the loopback address, so it arrives on the
// server on which the site's program runs, and the kernel tells whose that is. This server's cache is emptied at once.
// The manager keeps a call open to each node, in which both sides send the keys of the sites to purge.
const purgeService = "purges"

// purges has the keys that wait to be sent, by the ID of a node; a node has only the manager, as "". A site that
// purges all the time takes no more room than one that has purged once.
type purges struct {
	sync.Mutex
	outboxes map[string]*outbox
}

type outbox struct {
	keys  map[string]bool
	added wait.Signal
	open  bool // the manager has a call for it
}

const maxPurges = 10000 // keys in an outbox

// of returns the outbox for a server. The caller holds the lock.
func (p *purges) of(id string) *outbox {
	if p.outboxes == nil {
		p.outboxes = map[string]*outbox{}
	}
	if p.outboxes[id] == nil {
		p.outboxes[id] = &outbox{keys: map[string]bool{}, added: wait.NewSignal()}
	}
	return p.outboxes[id]
}

// add puts keys into the outboxes for which to returns true.
func (p *purges) add(keys []string, to func(id string) bool) {
	p.Lock()
	defer p.Unlock()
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

// askCache answers a tool. The manager also passes a purge on, for the nodes that the tool cannot reach at the moment.
func (d *daemonBase) askCache(ctx context.Context, r unit.CacheRequest) unit.CacheAnswer {
	if d.IsManager() {
		d.purges.Lock()
		open := maps.Clone(d.purges.outboxes)
		maps.DeleteFunc(open, func(_ string, box *outbox) bool { return !box.open })
		d.purges.Unlock()
		d.purges.add(r.Purge, func(id string) bool { return open[id] == nil })
	}
	return unit.On(d.Root, nil).AskCache(ctx, r)
}

// takePurges serves the PURGE requests of this server's sites once the page cache runs, until ctx ends.
func (d *daemonBase) takePurges(ctx context.Context) error {
	units, address := unit.On(d.Root, nil), unit.PurgeAddress
	if d.Sandboxed() {
		address = "127.0.0.1:0"
	}
	if !d.IsManager() {
		d.purges.Lock()
		d.purges.of("")
		d.purges.Unlock()
	}
	pause := func(err error) time.Duration {
		return map[bool]time.Duration{true: time.Second, false: time.Minute}[err == nil]
	}
	return d.repeat(ctx, "cannot take the sites' PURGE requests", pause, func(ctx context.Context) error {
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
			ReadTimeout: 2 * time.Second, MaxHeaderBytes: 16 << 10, ErrorLog: panics.ErrorLog(d.log),
			ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
				return context.WithValue(ctx, connKey{}, conn)
			},
			Handler: panics.Handler(d.log, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				one.Lock()
				took := wait.Stopwatch()
				status, text := d.purge(ctx, r, r.Context().Value(connKey{}).(net.Conn), listener.Addr().String())
				time.AfterFunc(3*took(), one.Unlock) // This work does not count against the site's CPU limit.
				http.Error(w, text, status)
			})),
		}
		server.SetKeepAlivesEnabled(false)
		return sockets.ServeHTTP(ctx, server, func() error { return server.Serve(netutil.LimitListener(listener, 256)) })
	})
}

// purge handles a site's request. It names the site by its key in the path, or by its Host header.
func (d *daemonBase) purge(ctx context.Context, r *http.Request, conn net.Conn, address string) (status int, text string) {
	if !slices.Contains([]string{"PURGE", "URLPURGE", "BAN"}, r.Method) {
		return http.StatusMethodNotAllowed, "This address only takes PURGE requests."
	}
	uid, found := sockets.PeerUser(conn)
	if !found {
		return http.StatusForbidden, "The sender is unknown."
	}
	name, _, _ := strings.Cut(strings.ToLower(r.Host), ":")
	answer := unit.On(d.Root, nil).AskCache(ctx, unit.CacheRequest{Purge: []string{strings.TrimPrefix(r.URL.Path, "/")}, By: &uid, Host: name, PurgeAt: address})
	switch {
	case answer.Error != "" || answer.Stopped:
		return http.StatusServiceUnavailable, "The page cache is not running on this server."
	case answer.Purged == nil:
		return http.StatusForbidden, "A site can only empty its own page cache."
	}
	d.purges.add(answer.Purged, everyServer)
	return http.StatusOK, "Purged."
}

// exchangePurges is a node's end of the manager's call.
func (d *daemonBase) exchangePurges(ctx context.Context, in io.Reader, out io.Writer) error {
	return d.exchange(ctx, "", in, out)
}

// exchange sends the keys in the outbox for a server, and purges those that it sends, until its input or ctx ends.
func (d *daemonBase) exchange(ctx context.Context, id string, in io.Reader, out io.Writer) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() {
		stop(panics.Catch(func() error {
			for {
				var keys []string
				if err := channel.ReadJSON(in, &keys); err != nil {
					return err
				}
				d.purges.add(keys, func(other string) bool { return other != id })
				unit.On(d.Root, nil).AskCache(ctx, unit.CacheRequest{Purge: keys}) // One that fails loses its pages.
			}
		}))
	}()
	d.purges.Lock()
	box := d.purges.of(id)
	d.purges.Unlock()
	for {
		if _, err := wait.For(reading, box.added, time.Hour); err != nil {
			return nil
		}
		d.purges.Lock()
		keys := slices.Collect(maps.Keys(box.keys))
		clear(box.keys)
		d.purges.Unlock()
		if err := channel.WriteJSON(out, keys); err != nil {
			d.purges.add(keys, func(other string) bool { return other == id })
			return err
		}
		_ = wait.Sleep(reading, 100*time.Millisecond) // A plugin sends dozens of requests for one edit.
	}
}

// relayPurges keeps a call open to each node once the page cache runs, until ctx ends.
func (m *managerDaemon) relayPurges(ctx context.Context) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	calling, cached := sync.Map{}, false
	return m.repeat(ctx, "cannot pass purges on to the nodes", func(error) time.Duration { return time.Second }, func(ctx context.Context) error {
		if cached = cached || unit.On(m.Root, nil).CacheActive(); !cached {
			return nil
		}
		for _, n := range m.rules.Members() {
			if _, is := calling.LoadOrStore(n.ID, true); !is {
				calls.Go(func() {
					defer calling.Delete(n.ID)
					_ = panics.Try(m.log, "purge relay", func() error { return m.callForPurges(ctx, n) }) // The status reports a node that is down.
				})
			}
		}
		return nil
	})
}

// callForPurges exchanges purges with a node for a while. The next call checks its certificate again.
func (m *managerDaemon) callForPurges(ctx context.Context, n cluster.Registration) error {
	setOpen := func(open bool) {
		m.purges.Lock()
		defer m.purges.Unlock()
		m.purges.of(n.ID).open = open
	}
	if setOpen(false); !n.SelfTests { // The same version has brought both.
		return errors.ErrUnsupported
	}
	conn, err := channel.Dial(ctx, m.Run, &cluster.Node{ID: n.ID}, purgeService)
	if err != nil {
		return err
	}
	defer conn.Close()
	setOpen(true)
	defer time.AfterFunc(time.Minute, func() { _ = conn.CloseWrite() }).Stop()
	return m.exchange(ctx, n.ID, conn, conn)
}
