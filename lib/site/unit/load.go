package unit

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// RunMark returns the file that exists while a service runs.
func (u Units) RunMark(service string) string { return filepath.Join(u.SiteRun, "started", service) }

// MarkRun creates the RunMark. It is empty unless the service is a web application that is still starting.
func (u Units) MarkRun(service string, starting bool) {
	_ = os.WriteFile(u.RunMark(service), map[bool][]byte{true: []byte("starting")}[starting], 0o600) // The service runs without it.
}

// StartService is the service of a server's channel that calls AwaitStart.
const StartService = "site-start"

// AwaitStart waits for the trial of a site's web application on this server, and returns why it has failed, or "". If the
// application is not running, or only its previous release is, an earlier trial says nothing about its present files, so
// it starts once more.
func (u Units) AwaitStart(ctx context.Context, domain string) string {
	if _, err := site.ParseDomain(domain); err != nil {
		return err.Error()
	}
	hasFailed := u.Noted(NotStarted, domain, NoticeLasts) != ""
	if u.DaemonRuns() && (hasFailed || !u.runsApplication(domain)) {
		if err := u.load(ctx, []string{domain}); err != nil {
			return err.Error()
		}
	}
	if wait.Soon(ctx, 100*time.Millisecond, func() (bool, error) { return !u.marked(domain, 1), nil }) != nil {
		return "its web application is still starting"
	}
	return u.Noted(NotStarted, domain, NoticeLasts)
}

func (u Units) runsApplication(domain string) bool {
	site, _ := u.Read(domain) // The daemon reports an unreadable unit.
	return site != nil && slices.ContainsFunc(site.Services, func(svc Service) bool {
		return svc.Own != nil && atomicfile.Exists(u.RunMark(svc.Name))
	})
}

// RunningService is the service of a server's channel that takes a domain, and answers with the server's name if it Runs
// that site, or else with "".
const RunningService = "site-running"

// Runs reports whether a service of a site runs on this server.
func (u Units) Runs(domain string) bool { return u.marked(domain, 0) }

func (u Units) marked(domain string, minSize int64) bool {
	site, _ := u.Read(domain) // The daemon cannot run an unreadable unit either.
	return site != nil && slices.ContainsFunc(site.Services, func(svc Service) bool {
		info, err := os.Stat(u.RunMark(svc.Name))
		return err == nil && info.Size() >= minSize
	})
}
