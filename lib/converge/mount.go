package converge

import (
	"slices"
	"strings"
)

// The states of a mount.
const (
	MountOK      = "healthy" // in messages, as earlier versions have it; pages show "ok"
	MountHung    = "hung"    // it is mounted, and the server does not answer
	MountMissing = "missing" // it is not mounted, or the mount cannot be used
)

// MountHealth is the state of a mount. Nodes send its JSON form to the manager.
type MountHealth struct {
	Path  string `json:"path"`
	State string `json:"word"`
	Error string `json:"error,omitempty"` // one line, with MountMissing; with MountOK, a remark
	Since int64  `json:"since"`           // since when it is in this state, unix milliseconds
}

// Stale reports whether the server no longer knows the mount's file handle: ESTALE, with the
// text of strerror(3).
func (h MountHealth) Stale() bool {
	return h.State == MountMissing && strings.HasSuffix(h.Error, "Stale file handle")
}

// WorstMount returns the first mount that is hung, else the first that is missing;
// nil if all are healthy.
func WorstMount(list []MountHealth) *MountHealth {
	for _, word := range []string{MountHung, MountMissing} {
		if i := slices.IndexFunc(list, func(h MountHealth) bool { return h.State == word }); i >= 0 {
			return &list[i]
		}
	}
	return nil
}
