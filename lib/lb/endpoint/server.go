package endpoint

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/filewatch"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// Limits on what clients may use.
const (
	maxConns   = 256 // open connections, in all
	maxAddress = 32  // and from one address
	maxHeader  = 4 << 10
	readWait   = 5 * time.Second
	writeWait  = 5 * time.Second
	idleWait   = time.Minute
)

// The files are read again when they change, and at these intervals.
const (
	safetyNet = 10 * time.Second
	readEvery = time.Second // if they cannot be watched
)

// Server checks the services and serves the endpoint.
type Server struct {
	Files Files
	Probe func(ctx context.Context, t health.Target) health.Result
	Now   func() time.Time
	Log   *slog.Logger
	Ready func() // called once, when it answers
	Alive func() // called at least every 10 seconds; may be nil

	mu        sync.Mutex
	spec      Spec
	readiness Readiness
	checker   *health.Checker
	refusals  map[Service][]time.Time // the latest requests for each drained service
	ready     sync.Once
}

// Run checks the services in the background and serves the results over HTTP, until ctx is done or one of the
// two fails.
func (s *Server) Run(ctx context.Context) error {
	s.refusals = map[Service][]time.Time{}
	s.checker = &health.Checker{Probe: s.Probe, Now: s.Now, Log: s.Log, Changed: func(string, health.Verdict, health.Verdict) {}}
	if err := s.read(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	checked := panics.Start(func() error { // Without the checks, the answers would be out of date.
		defer cancel()
		return panics.Try(s.Log, "service checks", func() error { return s.checker.Run(ctx) })
	})
	var err error
	for err == nil && ctx.Err() == nil {
		err = s.serve(ctx) // returns nil when there is another address to listen at
	}
	cancel()
	return errors.Join(err, <-checked)
}

// serve serves at the address in the settings, until that changes or ctx is done.
func (s *Server) serve(ctx context.Context) error {
	addr := s.view().spec.Listen
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", addr.String())
	if err != nil {
		return fault.Hint(fmt.Errorf("cannot serve the health endpoint: %w", err),
			"find the process that uses the port: ss -ltnp 'sport = :%d'; or change [lb] endpoint_port in iwx.toml(5) on the manager", addr.Port())
	}
	server := &http.Server{
		Handler:           panics.Handler(s.Log, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.view().ServeHTTP(w, r) })),
		ReadHeaderTimeout: readWait, ReadTimeout: readWait, WriteTimeout: writeWait, IdleTimeout: idleWait, MaxHeaderBytes: maxHeader,
		ErrorLog: panics.ErrorLog(s.Log),
	}
	allows := func(from netip.Addr) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.spec.allows(from)
	}
	serving, stop := context.WithCancel(ctx)
	defer stop()
	served := panics.Start(func() error {
		defer stop()
		return server.Serve(&sockets.Limited{Listener: l, PerAddress: maxAddress, Total: maxConns, Allows: allows})
	})
	s.Log.Info("answering health checks", "address", addr)
	s.ready.Do(s.Ready)
	defer server.Close()
	err = s.follow(serving, addr)
	if ctx.Err() != nil {
		return nil
	}
	if serving.Err() != nil {
		return <-served
	}
	return err
}

// follow keeps the settings and the server's readiness up to date, until ctx is done or the address is no longer addr.
func (s *Server) follow(ctx context.Context, addr netip.AddrPort) error {
	files := filewatch.New()
	defer files.Close()
	for {
		files.Add(s.Files.spec(), s.Files.readiness())
		if err := s.read(); err != nil {
			return err
		}
		if s.Alive != nil {
			s.Alive()
		}
		if s.view().spec.Listen != addr || files.Wait(ctx, readEvery, safetyNet) != nil {
			return nil
		}
	}
}

// read reads the files, and has the checker check the services in them.
func (s *Server) read() error {
	spec, err := s.Files.Spec()
	if err != nil {
		return err
	}
	readiness, err := s.Files.Readiness()
	if err != nil {
		return err
	}
	s.mu.Lock()
	changed := !reflect.DeepEqual(spec, s.spec)
	s.spec, s.readiness = spec, readiness
	s.mu.Unlock()
	if changed {
		s.checker.Set(lists.Map(spec.Services, func(service Service) health.Target { return target(&service) }), nil)
	}
	return nil
}

// view returns the present state.
func (s *Server) view() *snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &snapshot{spec: s.spec, readiness: s.readiness, verdicts: s.checker.Verdicts(), noteCheck: s.noteCheck}
}

// Answer is the state of one service.
type Answer struct {
	Service string `json:"service"`
	Up      bool   `json:"up"`
	Reason  string `json:"reason,omitempty"` // why not
}

// statusJSON is the JSON of GET /, version 1. A field is only ever added.
type statusJSON struct {
	Version  int      `json:"version"`
	Services []Answer `json:"services"`
	Noticed  []string `json:"noticed,omitempty"` // the drained services that a balancer keeps checking
}

// snapshot holds everything that answers depend on, at one moment.
type snapshot struct {
	spec      Spec
	readiness Readiness
	verdicts  map[string]health.Verdict
	noteCheck func(path string) []string
}

// target returns the service for the checker.
func target(s *Service) health.Target {
	return health.Target{ID: fmt.Sprintf("%s %s %+v", s.Name, s.Addr, s.Check), Host: s.Addr.Addr().String(), Name: s.Name, Addr: s.Addr, Check: s.Check}
}

// answers returns the answer for every service, by name. A service that is checked in several ways
// is up if all checks pass.
func (v *snapshot) answers() []Answer {
	var list []Answer
	for i := range v.spec.Services {
		s := &v.spec.Services[i]
		reason, verdict := "", v.verdicts[target(s).ID]
		broken, judged := v.readiness.Broken[s.Name]
		switch {
		case v.readiness.Reason != "":
			reason = v.readiness.Reason
		case broken != "":
			reason = broken
		case s.Drained:
			reason = "drained"
		case verdict.Works():
		case judged && !verdict.Hard: // The manager knows of no healthier server.
		case verdict.State == health.Down:
			reason = cmp.Or(verdict.Last.Reason, "down")
		default:
			reason = "not checked yet"
		}
		listed := slices.IndexFunc(list, func(a Answer) bool { return a.Service == s.Name })
		if listed < 0 {
			list = append(list, Answer{s.Name, reason == "", reason})
		} else if list[listed].Up {
			list[listed] = Answer{s.Name, reason == "", reason}
		}
	}
	slices.SortFunc(list, func(a, b Answer) int { return cmp.Compare(a.Service, b.Service) })
	return list
}

// ServeHTTP answers GET / with the states of all services as JSON, and GET /SERVICE with status 200 or 503. It
// checks the client's address again: it may have left the allow-list since the connection was accepted.
func (v *snapshot) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	switch {
	case err != nil || !v.spec.allows(from.Addr().Unmap()):
		w.Header().Set("Connection", "close")
		http.Error(w, "access denied for this address", http.StatusForbidden)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "only GET and HEAD are allowed", http.StatusMethodNotAllowed)
	case r.URL.Path == "/":
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(statusJSON{1, append([]Answer{}, v.answers()...), v.noteCheck("/")}) // the client may be gone
	default:
		// One service: the status is for programs, and the line for people.
		v.noteCheck(r.URL.Path)
		list := v.answers()
		i := slices.IndexFunc(list, func(a Answer) bool { return "/"+a.Service == r.URL.Path })
		switch {
		case i < 0:
			http.Error(w, "no such service is balanced here", http.StatusNotFound)
		case list[i].Up:
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			fmt.Fprintln(w, "up")
		default:
			http.Error(w, list[i].Reason, http.StatusServiceUnavailable)
		}
	}
}

// allows reports whether an address may connect: it is on the list, or the server's own.
func (s *Spec) allows(from netip.Addr) bool {
	return from.IsLoopback() || from == s.Listen.Addr() ||
		slices.ContainsFunc(s.Allow, func(p netip.Prefix) bool { return p.Contains(from) })
}
