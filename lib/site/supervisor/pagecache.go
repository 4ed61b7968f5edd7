package supervisor

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/filewatch"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// ErrGone is the result of WatchPageCache when the daemon's directory was deleted.
var ErrGone = errors.New("its runtime directory was deleted")

// WatchPageCache bypasses the page cache while Varnish does not answer, until ctx ends. iwx-cache.service does that itself
// when it exits, but cannot if it is killed or frozen. While there is no cache, it waits for its control socket.
func (s *Supervisor) WatchPageCache(ctx context.Context) error {
	const every = 500 * time.Millisecond
	files := filewatch.New()
	defer files.Close()
	for ctx.Err() == nil {
		files.Add(s.SiteRun, s.CacheControl())
		if _, err := os.Stat(s.SiteRun); errors.Is(err, fs.ErrNotExist) {
			return ErrGone
		}
		s.routeCache(ctx)
		if s.CacheActive() || atomicfile.Exists(s.CacheControl()) {
			_ = wait.Sleep(ctx, wait.Beat(every))
		} else {
			_ = files.Wait(ctx, every, safetyNet)
		}
	}
	return nil
}

// routeCache sends the requests through Varnish if it answers, and otherwise past it.
func (s *Supervisor) routeCache(ctx context.Context) {
	active := s.CacheActive() // before the probe, because a stopping cache removes its control socket before the link
	probe := s.ProbeCache(ctx)
	if active == (probe == nil) || ctx.Err() != nil {
		return
	}
	if active {
		s.Log.Warn("bypassing the page cache", "error", probe)
	}
	if err := s.UseCache(!active); err != nil {
		s.Log.Error("cannot switch the page cache", "error", err)
	}
}

// raiseShield tells the page cache that a service is overloaded, if its site has a shield. The caller holds the lock.
func (s *Supervisor) raiseShield(svc *service, perSecond int) {
	const every = 5 * time.Second
	if !svc.site.Shield || s.Now().Sub(svc.raised) < every {
		return
	}
	svc.raised = s.Now()
	s.note(unit.Overloaded, svc.site.Domain, "it cannot keep up with its requests, so its shield was raised")
	request := unit.CacheRequest{Overloaded: svc.site.Key, PerSecond: perSecond}
	go panics.Catch(func() error { s.AskCache(context.Background(), request); return nil }) // The status reports a cache that is down.
}

// WatchReleases empties the page cache of each site whose document root has moved to another release, and starts the
// idle web applications that were deployed, until ctx ends. The site's services cannot be relied on to notice: while all
// its pages are cached, they are idle or stopped.
func (s *Supervisor) WatchReleases(ctx context.Context) error {
	var known map[string]string
	needed := func() bool { return s.census.withReleases > 0 }
	for interval := time.Second; s.pause(ctx, interval, safetyNet, needed) == nil; {
		var sites []*unit.Site
		s.locked("list sites", func() { sites = slices.Collect(maps.Values(s.sites)) })
		took, releases := wait.Stopwatch(), map[string]string{}
		for _, site := range lists.Filter(sites, func(site *unit.Site) bool { return site.Cache > 0 }) {
			before := cmp.Or(known[site.Key], filepath.Join(site.Dir, site.Docroot))
			release, _ := releaseOf(site) // The next start of a service reports the error.
			if releases[site.Key] = before; release != "" && release != before && s.purgeRelease(ctx, site, release) {
				releases[site.Key] = release
			}
		}
		s.findDeploys()
		known, interval = releases, min(wait.PollInterval(time.Second, took()), 10*time.Second)
	}
	return nil
}

// purgeRelease empties a site's cache, and reports whether that has worked. It first stops a PHP that would fill the
// cache from an earlier release again.
func (s *Supervisor) purgeRelease(ctx context.Context, site *unit.Site, release string) bool {
	s.locked("stop a service", func() {
		for svc := range s.running {
			if svc.site.Key == site.Key && svc.PHP != "" && svc.run != nil && svc.run.release != release {
				s.stop(svc)
			}
		}
	})
	return s.AskCache(ctx, unit.CacheRequest{Purge: []string{site.Key}}).Error == ""
}
