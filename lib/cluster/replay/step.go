// Package replay runs the command queue on a node: every entry that is for the node, in order, one
// at a time. It halts at a failure, and tries the entry again until it succeeds. MySQL's
// replication works alike: a log, a position for each replica, a halt at the first error, and a way
// to skip an entry.
//
// The rules are one pure function, State.Step. It gets a state and an event, and returns the next
// state and the actions. Replayer connects it to the time, the network, the journal and the
// commands, so that simulations can test the rules without these.
package replay

import (
	"time"

	"iwx/lib/cluster"
	"iwx/lib/queue"
)

// Pending is a received record that is not settled yet, in the form that the rules use.
type Pending struct {
	queue.OpID
	Addressed  bool              // this node replays it
	Void       queue.Disposition // of the void record that names it, "" for none
	Rerun      bool              // may run again if its outcome is unknown
	Erased     bool              // its text was erased: it is sensitive, and older than this node
	Unreadable bool              // a newer iwx wrote it
}

// replays reports whether the record has to run on this node.
func (p *Pending) replays() bool { return p.Addressed && p.Void == "" && !p.Erased }

// needsUpgrade reports whether the node has to wait for an upgrade before the record.
func (p *Pending) needsUpgrade() bool { return p.Unreadable && p.Void == "" }

// Phase is the state of the first pending entry.
type Phase uint8

// The phases.
const (
	Idle           Phase = iota // nothing runs; nothing has been tried
	Running                     // an attempt is running
	Halted                      // the last attempt failed; the next is at RetryAt
	UnknownOutcome              // the last attempt's outcome is unknown
)

// State is the state of a node's queue. The zero State is that of a node that has received nothing.
type State struct {
	Done  uint64    // every record up to this one is settled
	Head  uint64    // every record up to this one has been received
	Ahead []Pending // the records after Done, in order: all of them, or a first part

	Phase     Phase
	Attempt   int       // attempts begun on Ahead[0]
	RetryAt   time.Time // with Halted
	RetrySeen uint64    // the last request to retry that the node has followed

	More    bool   // the manager has records that are not received yet
	Paused  bool   // an operator has paused this node
	StopSeq uint64 // not 0: an operator has stopped this entry, which is not tried again without a request to retry
	StopBy  string // who did
	WaitAt  uint64 // not 0: this entry, and those after it, wait for this node's turn
	Trouble string // cluster.Orders.Trouble: why the manager lets this node run nothing; see also State.Blocked
}

// Event is an event that changes the state.
type Event interface{ event() }

// The events.
type (
	// Answered: the manager has answered. Its orders and the received records are one event, since
	// an order to pause has to take effect before a new record runs. Received void records are
	// already applied to the entries that they name.
	Answered struct {
		Orders cluster.Orders
		Refilled
		More bool // the manager has records that are not received yet
	}
	// Refilled: the next pending records are in memory.
	Refilled struct {
		Head  uint64
		Ahead []Pending // all pending records, or the first ones
	}
	// Finished: the result of the attempt is known.
	Finished struct {
		Outcome    Outcome
		RetryAfter time.Duration // the wait after a failure
	}
	// Repaired: this node has removed a likely cause of an entry's failure, so its retry need not wait.
	Repaired struct{ Seq uint64 }
	// Tick: time has passed, and a retry may be due.
	Tick struct{}
)

func (Answered) event() {}
func (Refilled) event() {}
func (Finished) event() {}
func (Repaired) event() {}
func (Tick) event()     {}

// Outcome is the outcome of an attempt.
type Outcome uint8

// The outcomes.
const (
	Succeeded  Outcome = iota + 1
	Failed             // the node tries again
	Unknown            // it was cut short, and may have done a part of its work
	NeverBegan         // it is in the journal, but the command was never started
)

// Action is something to do. The actions of one step are saved to the journal together, before any
// of them has another effect.
type Action interface{ action() }

// The actions.
type (
	// Settle: note that every record up to Seq was replayed or skipped.
	Settle struct{ Seq uint64 }
	// Begin: save the attempt, then run it.
	Begin struct {
		queue.OpID
		Attempt int
	}
	// Stop: end the running attempt. It is repeated until that has ended.
	Stop struct{}
	// Refill: send a Refilled with the next received records.
	Refill struct{}
	// Retried: save that the node has followed the requests to retry up to this one.
	Retried struct{ Retry uint64 }
)

func (Settle) action()  {}
func (Begin) action()   {}
func (Stop) action()    {}
func (Refill) action()  {}
func (Retried) action() {}

// Step returns the state after an event, and the actions. It never fails: it ignores an event that
// does not fit the state.
func (s State) Step(ev Event, now time.Time) (State, []Action) {
	var actions []Action
	switch ev := ev.(type) {
	case Answered:
		s.Head, s.Ahead, s.More = ev.Head, ev.Ahead, ev.More
		s.Paused, s.WaitAt, s.Trouble = ev.Orders.Paused, ev.Orders.WaitAt, ev.Orders.Trouble
		s.StopSeq, s.StopBy = ev.Orders.StopSeq, ev.Orders.StopBy
		// Follow an operator's request to retry, which ends the wait. A request for another entry, or
		// for a running one, has no effect. A request that comes too early stays open: the manager
		// repeats it with each answer.
		if ev.Orders.Retry > s.RetrySeen && !s.More && !s.Paused && s.Trouble == "" {
			s.RetrySeen = ev.Orders.Retry
			halted := s.Phase == Halted || s.Phase == UnknownOutcome
			if halted && len(s.Ahead) > 0 && s.Ahead[0].Seq == ev.Orders.RetrySeq {
				s.Phase = Idle
			}
			actions = append(actions, Retried{Retry: s.RetrySeen})
		}
	case Repaired:
		if s.Phase == Halted && len(s.Ahead) > 0 && s.Ahead[0].Seq == ev.Seq {
			s.RetryAt = now
		}
	case Refilled:
		s.Head, s.Ahead = ev.Head, ev.Ahead
	case Finished:
		if s.Phase != Running || len(s.Ahead) == 0 {
			break
		}
		switch ev.Outcome {
		case Succeeded:
			actions = append(actions, s.settle(1))
		case NeverBegan:
			s.Phase = Idle
			s.Attempt--
		case Unknown:
			s.Phase = UnknownOutcome
		case Failed:
			s.Phase = Halted
			s.RetryAt = now.Add(ev.RetryAfter)
		}
	}

	if s.Phase == Running && s.isStopped() {
		actions = append(actions, Stop{})
	}

	// A void record that has not arrived yet may name the next entry, so wait for all records.
	if s.Phase == Running || s.Trouble != "" || s.More {
		return s, actions
	}
	// Settle the records that this node does not run.
	n := 0
	for n < len(s.Ahead) && !s.Ahead[n].needsUpgrade() && !s.Ahead[n].replays() {
		n++
	}
	if n > 0 {
		actions = append(actions, s.settle(n))
	}
	if len(s.Ahead) == 0 {
		if s.Done < s.Head {
			actions = append(actions, Refill{})
		}
		return s, actions
	}
	if !s.due(now) || s.Paused || s.waits() || s.Ahead[0].needsUpgrade() {
		return s, actions
	}
	s.Phase = Running
	s.Attempt++
	return s, append(actions, Begin{OpID: s.Ahead[0].OpID, Attempt: s.Attempt})
}

// due reports whether the first pending entry is to be tried, for the first time or again.
func (s *State) due(now time.Time) bool {
	switch s.Phase {
	case Halted:
		return !now.Before(s.RetryAt) && !s.isStopped()
	case UnknownOutcome:
		return s.reruns()
	}
	return true
}

// reruns reports whether the first pending entry was cut short, and runs again without an operator.
func (s *State) reruns() bool {
	return s.Phase == UnknownOutcome && len(s.Ahead) > 0 && s.Ahead[0].Rerun && !s.isStopped()
}

// settle removes the first n pending records.
func (s *State) settle(n int) Settle {
	s.Done = s.Ahead[n-1].Seq
	s.Ahead = s.Ahead[n:]
	s.Phase, s.Attempt, s.RetryAt = Idle, 0, time.Time{}
	return Settle{Seq: s.Done}
}

// isStopped reports whether an operator has stopped the first pending entry.
func (s *State) isStopped() bool { return len(s.Ahead) > 0 && s.Ahead[0].Seq == s.StopSeq }

// waits reports whether the first pending entry waits for this node's turn.
func (s *State) waits() bool { return s.WaitAt != 0 && s.Ahead[0].Seq >= s.WaitAt }

// WaitsAt returns the entry at which the node waits for its turn, or 0.
func (s *State) WaitsAt() uint64 {
	if s.Phase != Idle || len(s.Ahead) == 0 || !s.waits() {
		return 0
	}
	return s.Ahead[0].Seq
}

// PresentTrouble returns the trouble that keeps the node from going on, from the manager or because of a
// record that this version cannot read.
func (s *State) PresentTrouble() string {
	if s.Trouble == "" && len(s.Ahead) > 0 && s.Ahead[0].needsUpgrade() {
		return cluster.StateNeedsUpgrade
	}
	return s.Trouble
}

// QueueState returns the state of the queue, or the trouble, the worst first.
func (s *State) QueueState() string {
	failing := s.Phase == Running && s.Attempt > 1
	switch {
	case s.PresentTrouble() != "":
		return s.PresentTrouble()
	case s.Phase == UnknownOutcome && !s.reruns():
		return cluster.StateUnknown
	case s.Phase == Halted || failing:
		return cluster.StateHalted
	case s.Paused:
		return cluster.StatePaused
	case s.More || s.Phase == Running || s.Done < s.Head:
		return cluster.StateReplaying
	}
	return cluster.StateCurrent
}
