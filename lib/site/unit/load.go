package unit

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// BusySites returns the domains of the sites whose requests have recently waited for a worker: true for those
// that still do.
func (u Units) BusySites() (busy map[string]bool) {
	_ = json.Unmarshal([]byte(u.Noted(Busy, "", 5*time.Second)), &busy) // The daemon renews it every second while there are any.
	return busy
}

// RunMark returns the file that exists while a service runs.
func (u Units) RunMark(service string) string { return filepath.Join(u.SiteRun, "started", service) }

// RunningService is the service of a server's channel that takes a domain, and answers with the server's name if it Runs
// that site, or else with "".
const RunningService = "site-running"

// Runs reports whether a service of a site runs on this server.
func (u Units) Runs(domain string) bool {
	site, _ := u.Read(domain) // The daemon cannot run an unreadable unit either.
	return site != nil && slices.ContainsFunc(site.Services, func(svc Service) bool {
		_, err := os.Stat(u.RunMark(svc.Name))
		return err == nil
	})
}
