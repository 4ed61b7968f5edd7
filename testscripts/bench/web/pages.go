package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/testscripts/fixtures/load"
)

// The parameters of the measurement of pages.
const (
	pageTurns     = 5 // that each side gets for one figure
	pagesPerTurn  = 10
	filesPerTurn  = 400
	stoppedSites  = 10
	stoppedRounds = 3
)

// side is one way to host sites. Its sites are requested in turn.
type side struct {
	*server
	domains []string
	next    int
}

// visit requests a page n times, from the first few sites in turn, and returns the CPU time and the elapsed time.
func (s *side) visit(ctx context.Context, p page, n, sites int) (cpu, elapsed time.Duration, err error) {
	before, begin := s.cpu(), time.Now()
	for range n {
		s.next = (s.next + 1) % min(sites, len(s.domains))
		if err := s.get(ctx, s.domains[s.next], p); err != nil {
			return 0, 0, err
		}
	}
	elapsed = time.Since(begin)
	return s.cpu() - before, elapsed, nil
}

// pages measures what WordPress pages cost, and writes the README's tables. Without parts, it measures all of them.
func (f *field) pages(ctx context.Context, readme io.Writer, parts ...string) error {
	all := []string{"static", "warm", "stopped", "cache", "floods", "many"}
	for _, part := range parts {
		if !slices.Contains(all, part) {
			return fmt.Errorf("pages has no part %q; choose from %s", part, strings.Join(all, ", "))
		}
	}
	wanted := func(part string) bool { return len(parts) == 0 || slices.Contains(parts, part) }
	readme = io.MultiWriter(readme, os.Stderr)
	c, err := f.newSites()
	if err != nil {
		return err
	}
	defer c.stop()
	const single = "single.example"
	debian, err := c.plainServer(ctx, webs()[0], fmt.Sprintf(plainHost, single, f.wordpress()), fmt.Sprintf(debianPool, single))
	if err != nil {
		return err
	}
	if err := c.installWordPress(ctx, debian.host); err != nil {
		return err
	}
	if wanted("static") {
		if err := f.static(ctx, readme, &side{server: debian, domains: []string{single}}); err != nil {
			return err
		}
	}
	if wanted("warm") || wanted("stopped") {
		if err := f.compare(ctx, readme, &side{server: debian, domains: []string{single}}, wanted); err != nil {
			return err
		}
	}
	if wanted("cache") {
		if err := f.pageCache(ctx, readme, c); err != nil {
			return err
		}
	}
	if wanted("floods") && (len(parts) > 0 || !load.Quick()) { // The scripts site-floods and site-cache-rules run the same programs.
		if err := f.floods(ctx, readme); err != nil {
			return err
		}
	}
	if wanted("many") {
		return f.many(ctx, readme)
	}
	return nil
}

// compare measures the parts warm and stopped, which use the same sites.
func (f *field) compare(ctx context.Context, readme io.Writer, debian *side, wanted func(part string) bool) error {
	c, err := f.newSites()
	if err != nil {
		return err
	}
	defer c.stop()
	sizes := slices.Compact([]int{1, load.Count(30), load.Count(100)})
	if !wanted("warm") {
		sizes = []int{load.Count(stoppedSites)}
	}
	limited, own, err := c.wordpressSites(ctx, slices.Max(sizes))
	if err == nil && wanted("warm") {
		err = c.warm(ctx, readme, sizes, debian, limited, own)
	}
	if err == nil && wanted("stopped") {
		err = stopped(ctx, readme, limited, own)
	}
	return err
}

// wordpressSites creates n WordPress sites with the default settings, and n with their own Apache, on two servers.
func (c *cluster) wordpressSites(ctx context.Context, n int) (limited, own *side, err error) {
	create := func(on host, quorumIP, htaccess string) (*side, error) {
		s, err := c.iwxServer(ctx, on, quorumIP, "")
		if err != nil {
			return nil, err
		}
		list := domains("blog", n)
		err = s.add(ctx, list, "htaccess="+htaccess)
		for i := 0; i < n && err == nil; i++ {
			err = c.f.copyWordPress(ctx, s.root(list[i]))
		}
		return &side{server: s, domains: list}, err
	}
	if limited, err = create(host{"manager", manager}, quorum, "limited"); err != nil {
		return nil, nil, err
	}
	own, err = create(webs()[2], bridgeNet+"23", "own")
	return limited, own, err
}

// panel serves the files of iwx's sites as a control panel does, with the same users.
func (c *cluster) panel(ctx context.Context, of *side) (*side, error) {
	var hosts, pools string
	for _, domain := range of.domains {
		var root syscall.Stat_t
		if err := syscall.Stat(of.root(domain), &root); err != nil {
			return nil, err
		}
		hosts += fmt.Sprintf(plainHost, domain, of.root(domain))
		pools += fmt.Sprintf(panelPool, domain, root.Uid, filepath.Dir(of.root(domain)))
	}
	s, err := c.plainServer(ctx, webs()[1], hosts, pools)
	return &side{server: s, domains: of.domains}, err
}

// warm prints the CPU time of a page that has been requested before, for each number of sites.
func (c *cluster) warm(ctx context.Context, readme io.Writer, sizes []int, debian, limited, own *side) error {
	panel, err := c.panel(ctx, limited)
	if err != nil {
		return err
	}
	sides := []*side{debian, panel, limited, own}
	row := func(name string, cpu []time.Duration) {
		fmt.Fprintf(readme, "| %s | %s |", name, milliseconds(cpu[0]))
		for _, used := range cpu[1:] {
			fmt.Fprintf(readme, " %s (%.2f) |", milliseconds(used), float64(used)/float64(cpu[0]))
		}
		fmt.Fprintln(readme)
	}
	fmt.Fprint(readme, "| CPU time per request | Debian, one site | panel | iwx | iwx, `--htaccess own` |\n|---|---|---|---|---|\n")
	var first, again []time.Duration
	compiled := 0
	for _, sites := range sizes {
		for _, s := range sides {
			for _, domain := range s.domains[min(compiled, len(s.domains)):min(sites, len(s.domains))] {
				if err := s.get(ctx, domain, post()); err != nil {
					return err
				}
			}
		}
		compiled = sites
		if first, again, err = alternate(ctx, sides, post(), load.Count(pagesPerTurn), sites); err != nil {
			return err
		}
		row(fmt.Sprintf("warm page, sites: %d", sites), again)
	}
	row(fmt.Sprintf("page after a pause, sites: %d", compiled), first)
	return nil
}

// alternate lets the sides take turns, and returns the mean CPU time of a request for each. In its turn, a side
// requests a page from its next n sites, and then from the same ones again. Only the second pass is sure to be warm:
// idle PHP workers exit and their caches expire while the other sides have their turns.
func alternate(ctx context.Context, sides []*side, p page, n, sites int) (first, again []time.Duration, err error) {
	first, again = make([]time.Duration, len(sides)), make([]time.Duration, len(sides))
	turns := load.Count(pageTurns)
	for range turns {
		for i, s := range sides {
			from := s.next
			for _, mean := range []*time.Duration{&first[i], &again[i]} {
				s.next = from
				cpu, _, err := s.visit(ctx, p, n, sites)
				if err != nil {
					return nil, nil, err
				}
				*mean += cpu / time.Duration(turns*n)
			}
		}
	}
	return first, again, nil
}

// stopped prints what the first page of a stopped site costs, compared with the next one.
func stopped(ctx context.Context, readme io.Writer, limited, own *side) error {
	fmt.Fprint(readme, "\n| stopped site | first page: CPU time | elapsed | next page: CPU time | elapsed | ratio: CPU time | elapsed |\n|---|---|---|---|---|---|---|\n")
	sites := load.Count(stoppedSites)
	for i, s := range []*side{limited, own} {
		if _, _, err := s.visit(ctx, post(), sites, sites); err != nil {
			return err
		}
		var cpu, elapsed [2]time.Duration
		for range load.Count(stoppedRounds) {
			if err := s.stopSites(ctx); err != nil {
				return err
			}
			for nth := range 2 {
				used, took, err := s.visit(ctx, post(), sites, sites)
				if err != nil {
					return err
				}
				cpu[nth], elapsed[nth] = cpu[nth]+used, elapsed[nth]+took
			}
		}
		n := time.Duration(load.Count(stoppedRounds) * sites)
		fmt.Fprintf(readme, "| %s | %s | %s | %s | %s | %.1f | %.1f |\n", []string{"iwx", "iwx, `--htaccess own`"}[i],
			milliseconds(cpu[0]/n), milliseconds(elapsed[0]/n), milliseconds(cpu[1]/n), milliseconds(elapsed[1]/n),
			float64(cpu[0])/float64(cpu[1]), float64(elapsed[0])/float64(elapsed[1]))
	}
	return nil
}

// stopSites reloads iwx-sited, which stops the programs of all sites, and waits until they have exited.
func (s *server) stopSites(ctx context.Context) error {
	sited := s.c.sited(s.host)
	for _, pid := range sited {
		if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
			return err
		}
	}
	return await(ctx, "the end of the sites' programs", time.Minute, func() error {
		if left := len(family(sited)) - len(sited); left > 0 {
			return fmt.Errorf("%d are running", left)
		}
		return nil
	})
}

// milliseconds formats a time with at least two significant digits.
func milliseconds(d time.Duration) string {
	if ms := d.Seconds() * 1000; ms < 10 {
		return fmt.Sprintf("%.2g ms", ms)
	}
	return fmt.Sprintf("%.0f ms", d.Seconds()*1000)
}
