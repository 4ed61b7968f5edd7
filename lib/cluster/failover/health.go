package failover

import (
	"cmp"
	"time"

	"iwx/lib/sys/human"
)

// A manager can answer and still be broken, which its test writes show; see writes.go. It reports their outcome every few
// seconds as its Health, together with what it knows about the cause. That can shorten the wait, or hold the failover off.

// Vitals is what the manager sees of itself at one moment. The zero value is a manager that works.
type Vitals struct {
	ReadOnly string // a directory whose disk is read-only or has failed
	Full     string // a directory whose disk is full
	Paused   bool   // failover is paused, so an administrator may be working on MariaDB
	Writes   Writes // without Held and Lasting

	// The rest describes MariaDB.
	Silent   bool   // it does not answer
	Absent   bool   // it does not even listen
	PID      int    // 0 if it has no process
	Work     string // changes as long as that process computes, reads or writes
	Start    string // changes with each start of its unit
	Success  string // changes with each start that succeeds
	Stopped  bool   // its unit was stopped on purpose
	NoMemory bool   // the kernel has killed it for lack of memory
	Busy     bool   // it has turned the test write away, for example because a backup holds a lock

	UnitUnknown bool // systemd cannot be asked about it
}

// Health is the manager's report.
type Health struct {
	Fault    string  `json:"fault,omitempty"`     // what is broken
	ReadOnly bool    `json:"read_only,omitempty"` // the manager cannot record anything, so it has to be fenced
	Lasting  bool    `json:"lasting,omitempty"`   // the fault has lasted for patience
	Wait     string  `json:"wait,omitempty"`      // why it may still recover
	Veto     Problem `json:"veto,omitzero"`       // why a takeover would be wrong
	Writes   Writes  `json:"writes,omitzero"`

	Serving bool   `json:"serving,omitempty"` // MariaDB answers
	Sealed  bool   `json:"sealed,omitempty"`  // MariaDB accepts no more writes, so Log is final
	Log     LogEnd `json:"log,omitzero"`
}

// LogEnd is the end of MariaDB's binary log, as read from the disk. Every confirmed commit comes before it.
type LogEnd struct {
	Known    bool   `json:"known"`
	Position string `json:"position"`        // a GTID for each replication domain
	Error    string `json:"error,omitempty"` // why it is not known

	// Confirmed is set if commits were waiting for the replica when MariaDB failed. Transactions after this position
	// that the replica has not received were still waiting, so no client has seen them succeed.
	Confirmed string `json:"confirmed,omitempty"`
}

// Due reports whether the manager asks to be replaced.
func (h Health) Due() bool { return h.Lasting && h.Wait == "" && h.Veto.Reason == "" }

const (
	patience     = 30 * time.Second // for a fault to pass, and for a silent MariaDB to show any activity
	restartPause = 5 * time.Second
	restarts     = 2 // have to fail

	// A fault comes and goes once it has passed flaps times, until nothing has changed for calm.
	flaps = 3
	calm  = 5 * time.Minute
)

// History is what Diagnose keeps between calls. Times are since the boot, and 0 is never.
type History struct {
	Last      Vitals
	Began     time.Duration // the present fault
	Ended     time.Duration // the previous one
	Faults    int           // in short succession
	Worked    time.Duration // when MariaDB last showed activity
	Wrote     time.Duration // when the test writes last passed, or were held
	Restarted time.Duration
	Restarts  int  // during the present fault
	Failing   bool // a test write, at the last call
	Asked     bool // the last call has asked for one
}

// Diagnose returns the next history and the manager's health, and whether to restart MariaDB now.
func Diagnose(m History, v Vitals, now time.Duration) (_ History, h Health, restart bool) {
	if v.Silent { // A stop may end in a crash, and systemd forgets the cause of a failure during the next start.
		v.Stopped = v.Stopped || m.Last.Stopped && v.Start == m.Last.Start
		v.NoMemory = v.NoMemory || m.Last.NoMemory && v.PID != 0
	}
	// Without systemd's word, MariaDB may have been stopped on purpose, unless a failed disk keeps systemctl from running.
	stopped := v.Stopped || v.UnitUnknown && !v.Writes.Disk
	broken := v.ReadOnly != "" || v.Silent && !stopped
	m.note(v, broken, now)
	diskFails := v.ReadOnly != "" || v.Writes.Disk
	active := v.PID != 0 && now-m.Worked < patience
	h = Health{Serving: !v.Silent, ReadOnly: v.ReadOnly != "", Lasting: broken && now-m.Began >= patience}
	switch {
	case h.ReadOnly:
		h.Fault = "the manager's disk with " + v.ReadOnly + " is read-only"
	case broken:
		h.Fault = "the manager's MariaDB is not responding"
	}
	switch {
	case stopped:
		h.Wait = "MariaDB was stopped on purpose"
	case (broken || v.Writes.Failure != "") && v.Full != "" && !diskFails:
		h.Veto = Problem{"its disk is full, and the standby's would fill up too", "free up space on the manager: df -h " + v.Full}
	case v.NoMemory && !diskFails:
		h.Veto = Problem{"it has run out of memory, and the load would follow it to the standby", "on the manager: journalctl -k -g oom"}
	case m.Faults >= flaps && (!broken || now-m.Began < calm):
		h.Fault, h.Lasting = "the manager keeps failing and recovering", true
		h.Veto = Problem{"the cause may follow it to the standby", "on the manager: journalctl -u mariadb; dmesg\nto hand over anyway, on the standby: iwx-standby promote"}
	case !broken:
	case active && !h.ReadOnly:
		h.Wait = "it is busy, starting or recovering from a crash"
	case !h.Lasting || m.Restarts < restarts && !h.ReadOnly:
		h.Wait = "it may still recover, so it gets at least " + human.Duration(patience)
	}
	// MariaDB's state is no excuse for a disk that fails, unless an administrator is at work or the fault comes and goes.
	h.Writes = m.judgeWrites(v.Writes, stopped || h.Veto.Reason != "" || !diskFails && (h.Wait != "" || v.Busy), now)
	pause := restartPause
	if h.Due() {
		pause *= 3 // The standby needs a moment in which no start is under way.
	}
	spared := v.PID != 0 && (v.Full != "" || v.Paused) // It may be waiting for space, or under repair.
	m.Asked = v.Silent && !stopped && !active && !spared && now-max(m.Worked, m.Restarted) >= pause
	if m.Asked {
		m.Restarted = now
	}
	return m, h, m.Asked
}

// judgeWrites completes the report on the test writes. excused says that a failure would be no reason for a failover.
func (m *History) judgeWrites(w Writes, excused bool, now time.Duration) Writes {
	w.Held = w.Failure != "" && excused
	if w.Failure == "" || w.Held || !m.Failing {
		m.Wrote = now
	}
	m.Failing = w.Failure != ""
	w.Lasting = now-m.Wrote >= WriteSuspect
	return w
}

// note adds one observation.
func (m *History) note(v Vitals, broken bool, now time.Duration) {
	switch {
	case !broken && m.Began != 0:
		if m.Began = 0; m.Restarts > 0 || m.Last.PID == 0 { // A slow answer or a planned restart is not a failure.
			m.Ended, m.Faults = now, m.Faults+1
		}
	case !broken && now-m.Ended >= calm:
		m.Faults = 0
	case !broken:
	case m.Began == 0, v.Full == "" && m.Last.Full != "", !v.Paused && m.Last.Paused:
		// Restarts on a full disk or during a repair prove nothing.
		m.Began, m.Restarts = now, 0
	case v.Silent && m.Last.Silent && v.Success != m.Last.Success: // It was up between two observations.
		m.Began, m.Restarts, m.Ended, m.Faults = now, 0, now, m.Faults+1
	case m.Asked || v.Start != m.Last.Start:
		m.Restarts++
	}
	if !v.Silent || v.PID != 0 && (v.PID != m.Last.PID || v.Work != m.Last.Work) {
		m.Worked = now
	}
	m.Last = v
}

// whileBroken decides while the manager answers, but something is wrong with it. Its own report decides as long as the
// standby and the witness have not both seen its test writes fail for WriteLimit.
func whileBroken(f Facts) Decision {
	h, ready, cause := f.Health, readiness(f), f.cause()
	// A manager that cannot read its binary log does not shorten the wait, since the replica cannot be checked against it.
	unproven := h.Log.unreadable() && f.Unwritten() > 0
	if f.Unwritten() >= WriteLimit || h.Veto.Reason == "" && (h.Fault == "" || unproven) {
		return whileUnwritten(f)
	}
	obstacle := cmp.Or(h.Veto, f.Unfit)
	if obstacle.Reason == "" && ready.State != Ready {
		obstacle = ready.Problem
	}
	switch {
	case h.Lasting && obstacle.Reason != "":
		return decision(Refused, obstacle.Hint, "%s, but %s", cause, obstacle.Reason)
	case h.Veto.Reason != "":
		return decision(Waiting, h.Veto.Hint, "%s; %s", cause, h.Veto.Reason)
	case !h.Due() && h.Writes.Disk && !h.Writes.Held && !h.ReadOnly:
		return whileUnwritten(f)
	case !h.Due():
		return decision(Waiting, "", "%s; %s", cause, h.Wait)
	}
	return decision(Promote, "", "%s, and has not recovered", h.Fault)
}
