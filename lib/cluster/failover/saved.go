package failover

import (
	"os"
	"path/filepath"
	"time"

	"iwx/lib/sys/atomicfile"
)

// Saved is what the standby's daemon keeps below /run, for the next daemon and for the status.
type Saved struct {
	Ring     string   `json:"ring"` // a digest
	Memory   Memory   `json:"memory"`
	Decision Decision `json:"decision"`
	Unfit    Problem  `json:"unfit,omitzero"` // at the last check while the manager answered

	UnfitSince time.Duration `json:"unfit_since,omitempty"` // the first of the checks that have failed in a row, as Facts.Now
	Connected  time.Duration `json:"connected,omitempty"`   // when the replica was last found fit and connected, as Facts.Now
}

func savedFile(run string) string { return filepath.Join(run, "failover.json") }

// ReadSaved returns the zero Saved if there is none.
func ReadSaved(run string) (s Saved) {
	_ = atomicfile.ReadJSON(savedFile(run), &s)
	return s
}

// Write stores it, or removes the file if it has no decision.
func (s Saved) Write(run string) error {
	if s.Decision.State == "" {
		return atomicfile.Remove(savedFile(run))
	}
	return atomicfile.WriteJSON(savedFile(run), s)
}

// Observed is what an Observer keeps below /run. Its times are since the boot.
type Observed struct {
	Ring   string        `json:"ring"` // a digest
	Probed time.Duration `json:"probed"`
	Heard  time.Duration `json:"heard"`
	Away   time.Duration `json:"away"`
	Outage Outage        `json:"outage"`
	Health Health        `json:"health,omitzero"`
	Told   time.Duration `json:"told,omitempty"`  // when the manager has reported that
	Wrote  time.Duration `json:"wrote,omitempty"` // when a test write last passed; 0 if none is expected
}

// Current returns the manager's health, or the zero value if its report is too old or it has fallen silent.
func (o Observed) Current(now time.Duration) Health {
	if now-o.Told > blind || o.Probed-o.Heard > answerLimit*2 {
		return Health{}
	}
	return o.Health
}

func observedFile(run string) string { return filepath.Join(run, "failover.observed") }

// ReadObserved returns the zero Observed if there is none for the ring.
func ReadObserved(run, ring string) (o Observed) {
	if atomicfile.ReadJSON(observedFile(run), &o) != nil || o.Ring != ring {
		return Observed{}
	}
	return o
}

// Write stores it for a ring.
func (o Observed) Write(run, ring string) error {
	o.Ring = ring
	return atomicfile.WriteJSON(observedFile(run), o)
}

// PauseFile returns the file with the end of a pause that was set on the standby itself, in RFC 3339.
func PauseFile(run string) string { return filepath.Join(run, "failover.pause") }

// LocalPause returns that end, the zero time if there is none.
func LocalPause(run string) time.Time {
	text, _ := os.ReadFile(PauseFile(run))
	until, _ := time.Parse(time.RFC3339, string(text))
	return until
}
