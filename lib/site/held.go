package site

import (
	"path/filepath"
	"slices"
)

// The cron jobs, workers and database events of an imported site wait for the administrator, because the old server still
// runs them.

// LiveMark is the name of an empty file in the directory of an imported user whose jobs have been started. From then on, an
// archive from the old server is out of date. A rollback leaves the file in place.
const LiveMark = ".imported-live"

// LiveMarkPath returns the path of that file for the site's user, on the server below root.
func (s *Site) LiveMarkPath(root string) string { return filepath.Join("/", root, s.Dir, LiveMark) }

// An Event is a scheduled event in a database.
type Event struct {
	Database string `json:"database"`
	Name     string `json:"name"`
}

// HoldJobs keeps the site's own crontab and its workers from running. With shared, that includes its user's crontab.
func (s *Site) HoldJobs(shared bool) {
	if shared {
		s.CrontabHeld = s.Crontab != ""
	}
	s.OwnCrontabHeld = s.OwnCrontab != ""
	s.Programs = slices.Clone(s.Programs)
	for i, p := range s.Programs {
		if p.IsActiveWorker() {
			s.Programs[i].Stopped = true
			s.HeldWorkers = append(s.HeldWorkers, p.Name)
		}
	}
}

// HasHeldJobs reports whether the site has anything that StartJobs would start.
func (s *Site) HasHeldJobs() bool {
	if len(s.HeldEvents) > 0 {
		return true
	}
	isHeld := func(p Program) bool { return p.Stopped && slices.Contains(s.HeldWorkers, p.Name) }
	return s.CrontabHeld && s.Crontab != "" || s.OwnCrontabHeld && s.OwnCrontab != "" || slices.ContainsFunc(s.Programs, isHeld)
}

// StartJobs undoes HoldJobs, and forgets the held events. The caller has to enable those.
func (s *Site) StartJobs() {
	s.Programs = slices.Clone(s.Programs)
	for i, p := range s.Programs {
		if slices.Contains(s.HeldWorkers, p.Name) {
			s.Programs[i].Stopped = false
		}
	}
	s.CrontabHeld, s.OwnCrontabHeld, s.HeldWorkers = false, false, nil
	s.HeldEvents = nil
}
