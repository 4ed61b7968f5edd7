package relay

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// The files in the relay's directory.
const (
	socketFile   = "control"
	settingsFile = "settings.json" // for the next process, after a crash
)

// controlLimit is how long a conversation on the socket may take.
const controlLimit = 10 * time.Second

// Settings are what the relay is told to do. An upgrade does not restart it, so it ignores fields that it does not know.
type Settings struct {
	Version string `json:"version"` // identifies the Spec
	Spec    Spec   `json:"spec"`
}

// Order is a message to the relay. An empty one only asks for its State.
type Order struct {
	Settings *Settings `json:"settings,omitempty"`
	Exit     bool      `json:"exit,omitempty"`
}

// State is the relay's answer.
type State struct {
	Version string `json:"version"`         // of its Settings
	Error   string `json:"error,omitempty"` // why some of their ports are not open
}

// Send gives an order to the relay whose directory is dir, and returns its state afterwards.
func Send(ctx context.Context, dir string, order Order) (state State, err error) {
	conn, err := sockets.DialUnix(ctx, dir, socketFile)
	if err != nil {
		return state, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, controlLimit)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := json.NewEncoder(conn).Encode(order); err != nil {
		return state, err
	}
	const longestAnswer = 64 << 10
	err = json.NewDecoder(io.LimitReader(conn, longestAnswer)).Decode(&state)
	return state, err
}

// Relay is the daemon.
type Relay struct {
	Dir string // private; has its socket and its settings
	Log *slog.Logger
	Now func() time.Time

	// Unsupervised makes it exit when its socket has been deleted, since nothing could stop it then.
	Unsupervised bool

	loop   *loop
	spec   atomic.Pointer[Spec]
	logged atomic.Int64 // the minute in which a refusal was last logged
	state  State
	ports  map[netip.AddrPort]*port // by the address of the service
}

// Run relays and takes orders until ctx ends, or it is told to exit. It calls ready once it takes orders.
func (r *Relay) Run(ctx context.Context, ready func()) error {
	control, err := sockets.ListenUnix(r.Dir, socketFile)
	if err != nil {
		return err
	}
	defer control.Close()
	r.loop, err = newLoop(r.Log)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	relayed := panics.Start(func() error {
		defer stop()
		return r.loop.run(ctx)
	})
	if r.Unsupervised {
		panics.Start(func() error {
			defer stop()
			return awaitRemoval(ctx, filepath.Join(r.Dir, socketFile))
		})
	}
	r.ports = map[netip.AddrPort]*port{}

	var saved Settings
	_ = atomicfile.ReadJSON(filepath.Join(r.Dir, settingsFile), &saved) // Without them, it waits for its first order.
	r.apply(ctx, saved)
	ready()

	for conn := range sockets.Accepted(ctx, control) {
		var exit bool
		_ = panics.Try(r.Log, "an order", func() (err error) { // The sender sees the error.
			exit, err = r.obey(ctx, conn)
			return err
		})
		if exit {
			break
		}
	}
	stop()
	return <-relayed
}

// awaitRemoval returns when a file has been deleted or replaced, or ctx has ended.
func awaitRemoval(ctx context.Context, path string) error {
	original, err := os.Stat(path)
	if err != nil {
		return err
	}
	return wait.Until(ctx, wait.Every(time.Second), func() (bool, error) {
		present, err := os.Stat(path)
		return err != nil || !os.SameFile(original, present), nil
	})
}

// obey carries out the order on a connection, and reports whether that is to exit.
func (r *Relay) obey(ctx context.Context, conn net.Conn) (exit bool, err error) {
	defer conn.Close()
	if err := conn.SetDeadline(r.Now().Add(controlLimit)); err != nil {
		return false, err
	}
	var order Order
	if err := json.NewDecoder(conn).Decode(&order); err != nil {
		return false, err
	}
	if order.Exit {
		order.Settings = &Settings{}
	}
	if order.Settings != nil {
		r.apply(ctx, *order.Settings)
		if err := r.save(order.Settings); err != nil {
			r.Log.Error("cannot save the settings", "error", err)
		}
	}
	return order.Exit, json.NewEncoder(conn).Encode(r.state)
}

// save writes the settings for the next process. Package atomicfile would call fchown(2), which the unit forbids.
func (r *Relay) save(settings *Settings) error {
	data, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.Dir, settingsFile), data, 0o600)
}

// apply opens and closes ports to match the settings. It cuts no connection.
func (r *Relay) apply(ctx context.Context, settings Settings) {
	spec := &settings.Spec
	r.spec.Store(spec)
	r.state = State{Version: settings.Version}
	for service, p := range r.ports {
		if service.Addr() != spec.Addr || !slices.Contains(spec.Ports, service.Port()) {
			p.close()
			delete(r.ports, service)
		}
	}
	for _, number := range spec.Ports {
		service := netip.AddrPortFrom(spec.Addr, number)
		if r.ports[service] != nil {
			continue
		}
		p, err := r.open(ctx, service)
		if err != nil {
			r.state.Error = err.Error()
			continue
		}
		r.ports[service] = p
	}
}

// logRefusal logs why a connection was refused, unless that is a mere probe or this minute already has a message.
func (r *Relay) logRefusal(peer, service netip.AddrPort, why error) {
	if errors.Is(why, errKeylessCheck) {
		return
	}
	minute := r.Now().Truncate(time.Minute).Unix()
	if r.logged.Swap(minute) == minute {
		return
	}
	r.Log.Warn("refused a connection", "from", peer, "service", service.Port(), "reason", why)
}
