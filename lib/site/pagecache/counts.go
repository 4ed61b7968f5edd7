package pagecache

import (
	"bufio"
	"context"
	"maps"
	"strings"
	"sync"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/site/unit"
	"iwx/lib/sys/command"
)

const (
	halfLife   = 300 // seconds, of the recent counts
	maxReasons = 100 // of a site, since visitors choose the names of their cookies
)

// counts has what the log of Varnish says. It is safe for concurrent use.
type counts struct {
	mu         sync.Mutex
	total      site.CacheCounts
	recent     map[string]map[string]int64 // by the key of the site and the reason for a miss; hits have none
	challenges map[string]int              // since the last tick, by key
}

// follow reads the log until ctx ends. cache.vcl logs the key of the site, the result and its reason for each request.
func (c *counts) follow(ctx context.Context, as *syscall.Credential, work string) error {
	cmd := command.Clean(ctx, "varnishlog", "-n", work, "-t", "off", "-g", "raw", "-i", "VCL_Log")
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: as, Pdeathsig: syscall.SIGKILL}
	log, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if words := strings.Fields(lines.Text()); len(words) >= 5 { // after the request's number, the tag and the side
			c.add(words[3], words[4], strings.Join(words[5:], " "))
		}
	}
	return cmd.Wait()
}

func (c *counts) add(key, result, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent == nil {
		c.recent, c.challenges = map[string]map[string]int64{}, map[string]int{}
	}
	switch result {
	case "challenge":
		c.challenges[key]++
		reason = "shield"
	case "login-limit":
		reason = result
	case "hit":
		c.total.Hits++
	default:
		c.total.Misses++
		if reasons := c.recent[key]; reason == "" || len(reasons) >= maxReasons && reasons[reason] == 0 {
			reason = "other"
		}
	}
	if c.recent[key] == nil {
		c.recent[key] = map[string]int64{}
	}
	c.recent[key][reason]++
}

// tick is called every second. It ages the recent counts, and returns the challenges since the last call.
func (c *counts) tick(second int) (challenges map[string]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if second%halfLife == 0 {
		for _, reasons := range c.recent {
			for reason := range reasons {
				reasons[reason] /= 2
			}
			maps.DeleteFunc(reasons, func(_ string, n int64) bool { return n == 0 })
		}
		maps.DeleteFunc(c.recent, func(_ string, reasons map[string]int64) bool { return len(reasons) == 0 })
	}
	challenges, c.challenges = c.challenges, map[string]int{}
	return challenges
}

// of returns the recent counts of a site, and its misses by reason.
func (c *counts) of(key string) (sum site.CacheCounts, reasons map[string]int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	reasons, sum.Hits = maps.Clone(c.recent[key]), c.recent[key][""]
	delete(reasons, "")
	for _, n := range reasons {
		sum.Misses += n
	}
	return sum, reasons
}

func (c *counts) report(sites map[string]*backend) unit.CacheReport {
	c.mu.Lock()
	report := unit.CacheReport{Total: c.total, Recent: map[uint32]site.CacheCounts{}}
	c.mu.Unlock()
	for _, b := range sites {
		if sum, _ := c.of(b.Key); sum != (site.CacheCounts{}) {
			report.Recent[b.UID] = report.Recent[b.UID].Plus(sum)
		}
	}
	return report
}
