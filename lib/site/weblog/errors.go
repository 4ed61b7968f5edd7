package weblog

import (
	"cmp"
	"context"
	"hash/crc32"
	"maps"
	"math/bits"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/sys/host"
)

// errorsLast is how long the requests of a site count after its latest one.
const errorsLast = 10 * time.Minute

// Errors follows the access logs, and remembers which of the last 64 requests of each site have failed. A number of
// requests suits busy and quiet sites alike, which a period would not.
type Errors struct {
	Root string

	next  map[string]cursor // by path
	sites map[string]*outcomes
}

// outcomes has a bit for each of a site's latest requests, the newest one lowest.
type outcomes struct {
	failed, others uint64 // others: it has failed for another client than the failure before it
	count          int
	client, victim uint32 // of the latest request, and of the latest failure
	last           time.Time
}

// Read reads the new lines, and returns the sites with the most errors and then those with the latest requests.
func (e *Errors) Read(ctx context.Context, now time.Time) (list []health.SiteErrors) {
	if e.next == nil {
		e.next, e.sites = map[string]cursor{}, map[string]*outcomes{}
	}
	for _, web := range host.FamilyOf(e.Root).Web {
		l := log{path: filepath.Join("/", e.Root, filepath.Dir(web.ErrorLog), Name), parse: func(text, _ string) (Line, bool) {
			e.count(text, now)
			return Line{}, false
		}}
		e.next[l.path] = l.follow(ctx, e.next[l.path], "")
	}
	maps.DeleteFunc(e.sites, func(_ string, o *outcomes) bool { return now.Sub(o.last) > errorsLast })
	for domain, o := range e.sites {
		if o.count < health.MinRequests {
			continue
		}
		s := health.SiteErrors{Domain: domain, Requests: o.count, Errors: bits.OnesCount64(o.failed), Client: o.client}
		oldest := uint64(1) << bits.Len64(o.failed>>1) // It was compared with a failure that no longer counts.
		if s.OneClient = o.failed != 0 && o.others&^oldest == 0; s.OneClient {
			s.Client = o.victim
		}
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b health.SiteErrors) int {
		return cmp.Or(b.Errors/health.MinRequests-a.Errors/health.MinRequests, e.sites[b.Domain].last.Compare(e.sites[a.Domain].last),
			cmp.Compare(a.Domain, b.Domain))
	})
	return list[:min(len(list), health.MaxSites)]
}

// count records a line of vhost.Server.Log.
func (e *Errors) count(line string, now time.Time) {
	domain, rest, _ := strings.Cut(line, " ")
	_, rest, _ = strings.Cut(rest, " ")
	if isComparison(rest) {
		return
	}
	address, rest, _ := strings.Cut(rest, " ")
	status, _, valid := answerOf([]byte(rest))
	if !valid || len(status) != 3 || len(domain) > maxDomain || strings.HasSuffix(domain, ".iwx.invalid") {
		return
	}
	o := e.sites[domain]
	if o == nil {
		o = &outcomes{}
		e.sites[strings.Clone(domain)] = o
	}
	o.failed, o.others, o.count = o.failed<<1, o.others<<1, min(o.count+1, 64)
	o.client, o.last = crc32.ChecksumIEEE([]byte(address)), now
	if status[0] == '5' {
		if o.client != o.victim {
			o.others |= 1
		}
		o.failed, o.victim = o.failed|1, o.client
	}
}
