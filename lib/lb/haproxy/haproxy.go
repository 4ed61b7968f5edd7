// Package haproxy balances with HAProxy 2.4 or later, in an instance of its own. It changes no other
// instance on the server.
//
// It adds and changes servers through HAProxy's runtime socket (management guide, "Unix Socket
// commands"), which loses no connection. Only changes of virtual services need a reload: the new worker
// takes over the listening sockets, and the old one keeps its connections. The configuration file
// always matches the running worker, so that a reload, a crash or a boot restores the same.
//
// Package health decides whether a server works. Until it does, HAProxy helps itself: it retries a
// failed connection with another server, and checks a server that failed three times in a row. If that fails
// too, the server gets no new connections until a check passes. Observe does not report that, so nobody tries to
// undo it.
//
// The instance outlives this process. It is the unit iwx-haproxy.service. Below a root directory, or
// without systemd, it is a process in the background.
package haproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Engine is HAProxy, as an lb.Engine. It is safe for concurrent use.
type Engine struct {
	layout
	stats  commandSocket
	master master
	runner launcher

	changing sync.Mutex        // held by Apply
	unsaved  bool              // the worker has changes that the configuration lacks
	sites    *lb.Sites         // what the maps have
	maps     map[string]string // their texts, by file name
}

var _ lb.Engine = (*Engine)(nil)

// New returns the engine with its files at paths. It starts HAProxy when Apply sets up the first
// virtual service.
func New(paths host.Paths) *Engine {
	l := layoutAt(paths)
	e := &Engine{layout: l, stats: commandSocket(l.stats), master: master{commandSocket(l.master)}, maps: map[string]string{}}
	if !paths.HasSystemd() {
		e.runner = backgroundLauncher{l, e.master}
	} else {
		e.runner = unitLauncher{e.master, new(wait.Calls)}
	}
	return e
}

// layout has the paths of an instance.
type layout struct {
	programs []string // HAProxy, by any of these names
	dir      string   // of the configuration
	run      string   // of the sockets
	config   string
	draft    string // a configuration that HAProxy has not accepted yet
	stats    string // socket of the worker
	master   string // socket of the master
	peer     string // socket over which a worker gives its tables to the next
	states   string // file with the state of the servers, for the next worker
	user     string // of the worker; "" for that of this process
}

// layoutAt returns the layout of the instance on the server of paths.
func layoutAt(paths host.Paths) layout {
	l := layout{
		// The directories of daemons are not in everybody's PATH.
		programs: []string{"haproxy", "/usr/sbin/haproxy", "/usr/local/sbin/haproxy"},
		dir:      paths.HAProxy,
		run:      paths.HAProxyRun,
		config:   filepath.Join(paths.HAProxy, "haproxy.cfg"),
		draft:    filepath.Join(paths.HAProxy, "draft.cfg"),
		stats:    filepath.Join(paths.HAProxyRun, "stats"),
		master:   filepath.Join(paths.HAProxyRun, "master"),
		peer:     filepath.Join(paths.HAProxyRun, "peer"),
		states:   filepath.Join(paths.HAProxyRun, "states"),
	}
	if !paths.Sandboxed() {
		l.user = "haproxy"
	}
	return l
}

// Observe implements lb.Engine. It returns the services and servers of the running worker; none if
// HAProxy does not run. After an interrupted reload, only the services' addresses are known.
func (e *Engine) Observe(ctx context.Context) (lb.Table, error) {
	w, err := e.observe(ctx)
	if err != nil {
		return nil, err
	}
	table := w.table()
	if !w.running || w.services != nil {
		return table, nil
	}
	names, err := e.stats.ask(ctx, "show backend")
	if err != nil && !errors.Is(err, errNotRunning) {
		return nil, err
	}
	for name := range strings.FieldsSeq(names) {
		if key, err := parsePlain(name); err == nil {
			table[key] = lb.Virtual{Name: key.String(), Unknown: true}
		}
	}
	return table, nil
}

// worker has the configuration of the running worker.
type worker struct {
	running      bool
	mark         string       // identifies its configuration, see layout.configText
	addsNoChecks bool         // it can add only servers without checks: HAProxy 2.4
	wrongID      bool         // a new server could not get its ID, which takes a reload
	services     lb.Table     // without servers
	servers      []realServer // also deleted ones that still have connections
}

// table returns the worker's services with their servers. It leaves out deleted servers that only finish their
// connections.
func (w *worker) table() lb.Table {
	table := lb.Table{}
	for key, v := range w.services {
		v.Servers = map[netip.AddrPort]lb.Real{}
		table[key] = v
	}
	for _, s := range w.servers {
		if v, there := table[s.key]; there && !s.isDeleted() {
			v.Servers[s.addr] = s.reported()
		}
	}
	return table
}

// observe returns the state of the running worker, or a zero worker if HAProxy does not run. The servers come
// from its socket. The services come from the configuration file, but only if the worker has loaded that file,
// which the mark shows. Otherwise, as after a crash during a change, they stay nil, and are set up again.
func (e *Engine) observe(ctx context.Context) (worker, error) {
	answer, err := e.stats.ask(ctx, "show info; "+showStates)
	if errors.Is(err, errNotRunning) {
		return worker{}, nil
	}
	if err != nil {
		return worker{}, err
	}
	info, states, _ := strings.Cut(answer, "\n\n")
	w := worker{running: true, mark: infoField(info, "description"), addsNoChecks: olderThan(info, 5)}
	text, err := atomicfile.ReadText(e.config)
	if err != nil {
		return worker{}, err
	}
	if markOf(text) == w.mark {
		w.services = parseConfig(text)
	}
	w.servers, err = parseStates(states)
	return w, err
}

// Sessions implements lb.Engine. It counts a connection until both sides have closed it, also in
// workers from before a reload. Total is that of the present worker: a sum would fall when a worker ends.
func (e *Engine) Sessions(ctx context.Context) ([]lb.Sessions, error) {
	counts := map[[2]netip.AddrPort]lb.Sessions{}
	err := e.everyWorker(ctx, func(_ int, servers []realServer) error {
		for _, s := range servers {
			pair := [2]netip.AddrPort{s.key, s.addr}
			count, known := counts[pair]
			if !known {
				count = lb.Sessions{Key: s.key, Addr: s.addr, Total: s.total}
			}
			count.Active += s.sessions
			counts[pair] = count
		}
		return nil
	})
	list := slices.SortedFunc(maps.Values(counts), func(a, b lb.Sessions) int {
		return cmp.Or(a.Key.Compare(b.Key), a.Addr.Compare(b.Addr))
	})
	return list, err
}

// End implements lb.Engine. It closes the connections to a server in every service and every worker. A
// worker from before a reload would keep those to a dead server for as long as the clients wait.
func (e *Engine) End(ctx context.Context, dead netip.AddrPort) error {
	return e.everyWorker(ctx, func(pid int, servers []realServer) error {
		for _, s := range servers {
			if s.addr != dead || s.sessions == 0 {
				continue
			}
			if err := e.master.endSessions(ctx, pid, s); err != nil {
				return err
			}
		}
		return nil
	})
}

// everyWorker calls f with the servers of each worker, also of those from before a reload. It skips
// workers that end meanwhile.
func (e *Engine) everyWorker(ctx context.Context, f func(pid int, servers []realServer) error) error {
	status, err := e.master.status(ctx)
	if errors.Is(err, errNotRunning) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, pid := range status.workers {
		stat, err := e.master.askWorker(ctx, pid, showSessions)
		if err != nil {
			return err
		}
		servers, err := parseSessions(stat)
		if err != nil {
			continue // the answer is a message of the master: the worker has ended
		}
		if err := f(pid, servers); err != nil {
			return fmt.Errorf("worker %d: %w", pid, err)
		}
	}
	return nil
}
