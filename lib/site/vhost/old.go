package vhost

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// After a reload, each old worker stays for as long as one of its connections does. Apache has no setting that limits
// this, and stops answering when old workers fill its slots. nginx has worker_shutdown_timeout, which cuts downloads off
// as readily as idle WebSockets. So iwx limits them itself: a reload waits while there are too many (IsCrowded), and EndOld
// ends those that are too old or in the way. The kernel's counters tell which of them still transfer something, whatever
// the protocol and the site's template. iwx-vhosts(7) states these limits.
const (
	quietLimit    = 10 * time.Minute // An old process ends after so long without a transfer, unless a request may take longer.
	transferLimit = 6 * time.Hour    // It ends at this age in any case.
	transferGrace = 10 * time.Minute // From this age, it gives way to a reload in spite of its transfers.
	starvedLimit  = 3 * time.Second  // Visitors wait so long for a slot of Apache before an old process gives up its own.

	// A connection is a transfer if it moves this many bytes a second, or if its peer cannot keep up.
	transferRate = 500
	sampleEvery  = 2 * time.Second
)

// room is how many workers a server can have.
type room struct {
	old   int // A reload waits while there are this many old ones.
	slots int // for old and current ones together; 0 if there is no limit
}

func (s *Server) room(p *processes) room {
	if s.Syntax == "nginx" {
		return room{old: max(16, 4*p.current)}
	}
	slots := s.slots(p.main)
	// A reload makes the current workers old too, and their successors need slots.
	const forSuccessors = 3
	return room{old: max(1, slots/4, min(slots/2, slots-p.current-forSuccessors)), slots: slots}
}

// IsCrowded reports whether the server has so many old processes that it should not be reloaded yet. EndOld makes room.
// If the processes cannot be examined, nothing is held up, and EndOld returns the error.
func (s *Server) IsCrowded() bool {
	p, err := s.processes(s.readHistory())
	return err == nil && len(p.old) > 0 && len(p.old) >= s.room(&p).old
}

// HadOld reports whether the last call of EndOld has found old processes.
func (s *Server) HadOld() bool { return atomicfile.Exists(s.aging) }

// history is what EndOld remembers between its calls. It is in a file, so that it outlasts the daemon.
type history struct {
	Sampled   time.Time         `json:"sampled"`
	Moved     map[uint32]uint64 `json:"moved"`            // the bytes of each connection at that time, by its inode
	Starved   time.Time         `json:"starved,omitzero"` // since when visitors have been waiting for a slot
	Processes []*aging          `json:"processes"`
}

func (s *Server) readHistory() *history {
	var h history
	if atomicfile.ReadJSON(s.aging, &h) != nil {
		return &history{} // Without it, the processes only get more time.
	}
	return &h
}

// find returns the history of a process, or nil.
func (h *history) find(id string) *aging {
	for _, a := range h.Processes {
		if a.ID == id {
			return a
		}
	}
	return nil
}

// aging is the history of one old process.
type aging struct {
	oldProcess `json:"-"`

	ID       string    `json:"id"`
	Since    time.Time `json:"since"`             // when it was first seen to be old
	Transfer time.Time `json:"transfer,omitzero"` // when it last had one
	Ended    bool      `json:"ended,omitempty"`   // it has been sent a signal

	LongestWait time.Duration `json:"longest_wait,omitempty"` // see Server.longestWait; 0 until it has been quiet for quietLimit
}

func (a *aging) age(now time.Time) time.Duration { return wait.Ago(a.Since, now) }

// quiet returns for how long the process has had no transfer.
func (a *aging) quiet(now time.Time) time.Duration { return min(a.age(now), wait.Ago(a.Transfer, now)) }

// Ending describes an old process that EndOld has ended.
type Ending struct {
	PID    int
	Age    time.Duration
	Reason string

	Connections int // of visitors, which were cut
}

// Pressure is what EndOld has to know besides the processes.
type Pressure struct {
	Now         time.Time
	Grace       time.Duration // how long a process without transfers is safe when room is needed
	ReloadWaits bool
}

// EndOld ends the old processes that have reached a limit, and returns them. One process at a time calls it, about once a
// second.
func (s *Server) EndOld(pressure Pressure) ([]Ending, error) {
	h := s.readHistory()
	p, err := s.processes(h)
	if err != nil {
		return nil, err
	}
	if len(p.old) == 0 {
		return nil, atomicfile.Remove(s.aging)
	}
	h.follow(p.old, pressure.Now)
	if wait.Since(h.Sampled, pressure.Now) >= sampleEvery {
		h.sample(p.connections, pressure.Now)
	}
	h.noteLongestWait(sync.OnceValue(s.longestWait), pressure.Now)
	room := s.room(&p)
	h.noteStarving(room.slots > 0 && len(p.old)+p.current >= room.slots && len(p.old) > room.slots/2 && p.hasBacklog(), pressure.Now)

	for _, a := range h.Processes {
		if a.Ended { // It has ignored the first signal.
			err = errors.Join(err, sendSignal(a.pid, syscall.SIGKILL))
		}
	}
	first := syscall.SIGTERM
	if s.Syntax == "apache" { // Its old workers ignore SIGTERM.
		first = syscall.SIGKILL
	}
	endings := h.choose(room.old, pressure)
	for _, ending := range endings {
		err = errors.Join(err, sendSignal(ending.PID, first))
	}
	return endings, errors.Join(err, atomicfile.WriteJSON(s.aging, h))
}

// sendSignal sends a signal to a process, unless that has ended.
func sendSignal(pid int, which syscall.Signal) error {
	if err := syscall.Kill(pid, which); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("end the old web server process %d: %w", pid, err)
	}
	return nil
}

// follow adds the processes that have become old, and forgets those that are gone.
func (h *history) follow(old []oldProcess, now time.Time) {
	var present []*aging
	for _, process := range old {
		a := h.find(process.id)
		if a == nil {
			a = &aging{ID: process.id, Since: now}
		}
		a.oldProcess = process
		present = append(present, a)
	}
	h.Processes = present
}

// sample notes which processes have had a transfer since the previous sample.
func (h *history) sample(connections map[uint32]sockets.TCP, now time.Time) {
	// After a long gap, such as a stop of the daemon, an average would hide a transfer that is going on.
	enough := uint64(transferRate * min(wait.Since(h.Sampled, now), time.Minute).Seconds())
	moved := map[uint32]uint64{}
	for _, a := range h.Processes {
		for _, inode := range a.connections {
			connection := connections[inode]
			before, seen := h.Moved[inode]
			if connection.Unsent > 0 || seen && connection.Moved >= before+enough {
				a.Transfer = now
			}
			moved[inode] = connection.Moved
		}
	}
	h.Sampled, h.Moved = now, moved
}

// noteLongestWait tells each process that has reached quietLimit how long a request may take.
func (h *history) noteLongestWait(longest func() time.Duration, now time.Time) {
	for _, a := range h.Processes {
		if a.LongestWait == 0 && a.quiet(now) >= quietLimit {
			a.LongestWait = longest()
		}
	}
}

func (h *history) noteStarving(starving bool, now time.Time) {
	switch {
	case !starving:
		h.Starved = time.Time{}
	case h.Starved.IsZero():
		h.Starved = now
	}
}

// choose marks the processes that have to end so that fewer than limit remain, or because of their age, and returns them.
func (h *history) choose(limit int, pressure Pressure) (endings []Ending) {
	now := pressure.Now
	var left []*aging
	// end ends each of the first count remaining processes that is due.
	end := func(count int, reason string, due func(*aging) bool) {
		for _, a := range left[:max(count, 0)] {
			if due(a) {
				a.Ended = true
				endings = append(endings, Ending{PID: a.pid, Age: a.age(now), Reason: reason, Connections: len(a.connections)})
			}
		}
		left = slices.DeleteFunc(left, func(a *aging) bool { return a.Ended })
	}
	excess := func() int { return len(left) - limit + 1 }

	// Those whose loss matters least come first: the longest without a transfer, and among equals the oldest.
	left = slices.DeleteFunc(slices.Clone(h.Processes), func(a *aging) bool { return a.Ended })
	slices.SortFunc(left, func(a, b *aging) int { return cmp.Or(a.Transfer.Compare(b.Transfer), a.Since.Compare(b.Since)) })

	end(len(left), "it has reached the maximum age", func(a *aging) bool { return a.age(now) >= transferLimit })
	end(len(left), "it has no transfers", func(a *aging) bool { return a.quiet(now) >= max(quietLimit, a.LongestWait) })
	needed := excess()
	end(len(left), "it has no transfers, and there are too many", func(a *aging) bool {
		if needed <= 0 || a.quiet(now) < pressure.Grace {
			return false
		}
		needed--
		return true
	})
	// While younger processes without transfers come first, the reload waits for those instead.
	if pressure.ReloadWaits {
		end(excess(), "a reload is waiting", func(a *aging) bool { return a.age(now) >= transferGrace })
	}
	if !h.Starved.IsZero() && wait.Ago(h.Starved, now) >= starvedLimit && len(endings) == 0 {
		end(min(1, len(left)), "visitors are waiting for its slot", func(*aging) bool { return true })
	}
	return endings
}
