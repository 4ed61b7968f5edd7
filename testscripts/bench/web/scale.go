package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/site/unit"
)

// The traffic of the measurement of schedulers.
const (
	pagesPerSite  = 30
	pagesPerVisit = 3
	usualVisitors = 2  // at a time
	rushVisitors  = 24 // more than a site has workers on one server
)

// farm is a cluster of four servers with WordPress sites.
type farm struct {
	*cluster
	servers []*server
	caches  []int // PID of each server's page cache
	domains []string
	pools   []string // the names of their PHP services
	seed    uint64
	round   int // part of each URL, so that a new round begins with empty caches
}

// tally is the outcome of some visits.
type tally struct {
	pages, hits, failed, starts int
	cpu                         []time.Duration // by server
	allCPU                      time.Duration
}

// scale compares the schedulers wlc and site on 1, 2 and 4 servers, and writes the README's tables.
func (f *field) scale(ctx context.Context, readme io.Writer, args []string) error {
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	sites := flags.Int("sites", 200, "number of WordPress sites")
	visits := flags.Int("visits", 1000, "length of each measurement, in visits")
	memory := flags.Int("memory", 48, "MiB for a running site; each server has that for a quarter of the sites")
	seed := flags.Uint64("seed", 1, "seed of the traffic")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *sites < 4 || *visits < 10 {
		return errors.New("scale needs at least 4 sites and 10 visits")
	}
	c, err := f.newSites()
	if err != nil {
		return err
	}
	defer c.stop()
	readme = io.MultiWriter(readme, os.Stderr)
	m := &farm{cluster: c, domains: domains("blog", *sites), seed: *seed}
	if err := m.build(ctx, readme, *memory**sites/4); err != nil {
		return err
	}
	fmt.Fprint(readme, "| servers | scheduler | starts of PHP | CPU time per uncached page | cache hits | failed | PHP masters at the end |\n|---|---|---|---|---|---|---|\n")
	for _, servers := range []int{1, 2, 4} {
		for _, scheduler := range []string{"wlc", "site"}[:min(servers, 2)] {
			if err := m.use(ctx, scheduler, servers); err != nil {
				return err
			}
			m.round++
			plan := m.traffic(*visits*2, 0)
			m.play(ctx, plan[:*visits], usualVisitors)
			t := m.play(ctx, plan[*visits:], usualVisitors)
			fmt.Fprintf(readme, "| %d | %s | %d | %s | %d of %d | %d | %d |\n", servers, scheduler, t.starts,
				milliseconds(t.allCPU/time.Duration(max(1, t.pages-t.hits))), t.hits, t.pages, t.failed, len(m.masters(servers)))
		}
	}
	fmt.Fprint(readme, "\n| four servers | failed: server added | drained | cut off | one site has 80%: busiest server / mean | failed |\n|---|---|---|---|---|---|\n")
	for _, scheduler := range []string{"site", "wlc"} { // A site stays spread for a while after a rush.
		if err := m.disturb(ctx, readme, scheduler, *visits); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// build sets up the cluster with a budget in MiB for each server. Every server compiles every site's scripts once, as
// in a cluster that has run for a while.
func (m *farm) build(ctx context.Context, readme io.Writer, budget int) error {
	installer, err := m.f.newSites()
	if err != nil {
		return err
	}
	const single = "single.example"
	if _, err = installer.plainServer(ctx, webs()[0], fmt.Sprintf(plainHost, single, m.f.wordpress()), fmt.Sprintf(debianPool, single)); err == nil {
		err = m.installWordPress(ctx, webs()[0])
	}
	installer.stop()
	var system syscall.Sysinfo_t
	share := filepath.Join(m.dir, "share")
	if err := errors.Join(err, syscall.Sysinfo(&system), os.Mkdir(share, 0o755)); err != nil {
		return err
	}
	total := int(uint64(system.Totalram) * uint64(system.Unit) >> 20)
	percent := max(1, (100*budget+total/2)/total)
	for _, h := range append([]host{{"manager", manager}}, webs()...) {
		s := &server{host: h, c: m.cluster}
		s.web, err = m.startApache(ctx, h, "")
		settings := fmt.Sprintf("[site]\nreload_interval = \"0s\"\nmemory_percent = %d\n", percent)
		if err := errors.Join(err, os.Symlink(share, m.file(h, "srv/iwx")), m.configure(h, "etc/iwx/iwx.toml", settings)); err != nil {
			return err
		}
		m.servers = append(m.servers, s)
	}
	if err := m.setUp(ctx); err != nil {
		return err
	}
	for _, s := range m.servers {
		if err := m.daemon(ctx, s.name, "iwx-sited", "--cache"); err != nil {
			return err
		}
		m.caches = append(m.caches, m.procs[len(m.procs)-1].cmd.Process.Pid)
	}
	if err := m.servers[0].add(ctx, m.domains, "htaccess=own cache=5m"); err != nil {
		return err
	}
	for _, domain := range m.domains {
		fmt.Fprintln(os.Stderr, time.Now().Format(time.TimeOnly), "compiling", domain)
		if err := m.f.copyWordPress(ctx, m.servers[0].root(domain)); err != nil {
			return err
		}
		site, err := unit.On(m.file(m.servers[0].host, ""), nil).Read(domain)
		if err != nil {
			return err
		}
		m.pools = append(m.pools, site.Services[0].Name)
		var all sync.WaitGroup
		failed := make([]error, len(m.servers))
		for i, s := range m.servers {
			all.Go(func() { failed[i] = s.get(ctx, domain, post()) })
		}
		all.Wait()
		if err := errors.Join(failed...); err != nil {
			return err
		}
	}
	fmt.Fprintf(readme, "%d sites, and %d MiB for them on each server\n\n", len(m.domains), total*percent/100)
	return nil
}

func (m *farm) lb(ctx context.Context, args ...string) error {
	_, err := m.tool(ctx, "manager", nil, append([]string{"iwx-lb"}, args...)...)
	return err
}

// use balances across the last n servers, and waits until HAProxy does.
func (m *farm) use(ctx context.Context, scheduler string, n int) error {
	only := []string{"web3", "web2,web3", "web1,web2,web3", "all"}[n-1]
	if err := m.lb(ctx, "edit", "http", "--scheduler", scheduler, "--only", only, "--slow-start", "0"); err != nil {
		return err
	}
	return await(ctx, "the pool", time.Minute, func() error {
		out, err := m.tool(ctx, "manager", nil, "iwx-lb", "status", "-H", "-o", "state,weight")
		if string(out) == strings.Repeat("up\t100\n", n) {
			return nil
		}
		pause(ctx, 300*time.Millisecond)
		return errors.Join(fmt.Errorf("its status is %q", out), err)
	})
}

// traffic returns the URLs of n visits. Sites and pages follow Zipf's law. With rush, the first site gets that share
// of the visits instead, and no page repeats.
func (m *farm) traffic(n int, rush float64) [][]string {
	random := rand.New(rand.NewPCG(m.seed, 0))
	zipf := func(size int) int {
		for {
			if rank := random.IntN(size); random.IntN(rank+1) == 0 {
				return rank
			}
		}
	}
	visits := make([][]string, n)
	for i := range visits {
		site := zipf(len(m.domains))
		if random.Float64() < rush {
			site = 0
		} else if rush > 0 {
			site = 1 + zipf(len(m.domains)-1)
		}
		for range pagesPerVisit {
			number := zipf(pagesPerSite)
			if rush > 0 {
				number = random.Int()
			}
			visits[i] = append(visits[i], fmt.Sprintf("http://%s%s?n=%d-%d", m.domains[site], post().path, m.round, number))
		}
	}
	return visits
}

// masters returns an identifier for each run of PHP on the last n servers.
func (m *farm) masters(n int) (runs []string) {
	for _, s := range m.servers[len(m.servers)-n:] {
		units := unit.On(m.file(s.host, ""), nil)
		for _, name := range m.pools {
			if info, err := os.Stat(units.RunMark(name)); err == nil {
				runs = append(runs, fmt.Sprint(s.name, name, info.ModTime()))
			}
		}
	}
	return runs
}

// play makes visits through the virtual IP, each on one connection.
func (m *farm) play(ctx context.Context, visits [][]string, visitors int) (t tally) {
	cpu := func(i int) time.Duration {
		return cpuOf(append(m.sited(m.servers[i].host), m.servers[i].web, m.caches[i]))
	}
	for i := range m.servers {
		t.cpu = append(t.cpu, -cpu(i))
	}
	seen := map[string]bool{}
	countRuns := func() int {
		for _, run := range m.masters(len(m.servers)) {
			seen[run] = true
		}
		return len(seen)
	}
	before := countRuns()
	var mu sync.Mutex
	var all sync.WaitGroup
	turns := make(chan struct{}, visitors)
	for _, urls := range visits {
		turns <- struct{}{}
		all.Go(func() {
			client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
				DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
					return m.f.dial(ctx, network, virtual+":80")
				},
			}}
			for _, url := range urls {
				hit, err := view(ctx, client, url)
				mu.Lock()
				t.pages, t.starts = t.pages+1, countRuns()-before
				if err != nil {
					t.failed++
				} else if hit {
					t.hits++
				}
				mu.Unlock()
			}
			client.CloseIdleConnections()
			<-turns
		})
	}
	all.Wait()
	for i := range t.cpu {
		t.cpu[i] += cpu(i)
		t.allCPU += t.cpu[i]
	}
	return t
}

// view requests the post, and reports whether it came from the cache.
func view(ctx context.Context, client *http.Client, url string) (hit bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false, err
	}
	req.Header.Set("Accept", "text/html,*/*;q=0.8")
	response, err := client.Do(req)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !bytes.Contains(body, []byte(post().text)) {
		err = errors.New(response.Status)
	}
	return strings.EqualFold(response.Header.Get("X-Iwx-Cache"), "hit"), err
}

// disturb prints a row with the requests that fail while the pool changes, and with the balance during a rush.
func (m *farm) disturb(ctx context.Context, readme io.Writer, scheduler string, visits int) error {
	if err := m.use(ctx, scheduler, 3); err != nil {
		return err
	}
	fmt.Fprintf(readme, "| %s |", scheduler)
	for _, change := range []func() error{
		func() error { return m.use(ctx, scheduler, 4) },
		func() error { return m.lb(ctx, "drain", "web2") },
		func() error { return m.f.cut(ctx, "web1", true) },
	} {
		m.round++
		done := make(chan error)
		time.AfterFunc(500*time.Millisecond, func() { done <- change() })
		t := m.play(ctx, m.traffic(visits/5, 0), usualVisitors)
		if err := errors.Join(<-done, m.f.cut(ctx, "web1", false), m.lb(ctx, "undrain", "web2"), m.use(ctx, scheduler, 4)); err != nil {
			return err
		}
		fmt.Fprintf(readme, " %d of %d |", t.failed, t.pages)
	}
	t := m.play(ctx, m.traffic(visits, 0.8), rushVisitors)
	fmt.Fprintf(readme, " %.2f | %d of %d |\n", float64(slices.Max(t.cpu))*4/float64(t.allCPU), t.failed, t.pages)
	return nil
}
