package supervisor

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"iwx/lib/site/running"
	"iwx/lib/site/unit"
)

const (
	busyFor   = time.Second // bridges the moments in which a full site has no request waiting
	spreadFor = time.Minute // so that a site does not return to one server as soon as spreading has helped
	maxBusy   = 50          // sites; beyond that, the server itself is overloaded

	crowdedStops = 20 // for lack of memory, within unit.NoticeLasts
)

// pressure records what this server is short of, for the balancer and the status. The supervisor's lock protects it.
type pressure struct {
	full    map[string]time.Time // by domain: when a request last waited with all workers busy
	noted   map[string]bool
	notedAt time.Time
	stops   []time.Time
}

// noteBusy updates what running.Server.BusySites returns, given the services with waiting requests.
func (s *Supervisor) noteBusy(queues map[*service]*backlog) {
	p, now := &s.pressure, s.Now()
	maps.DeleteFunc(p.full, func(_ string, at time.Time) bool { return now.Sub(at) > spreadFor })
	for svc, q := range queues {
		if _, known := p.full[svc.site.Domain]; svc.Workers > 0 && len(q.running) >= svc.Workers && (known || len(p.full) < maxBusy) {
			p.full[svc.site.Domain] = now
		}
	}
	busy := map[string]bool{}
	for domain, at := range p.full {
		busy[domain] = now.Sub(at) < busyFor
	}
	if !maps.Equal(busy, p.noted) || len(busy) > 0 && now.Sub(p.notedAt) >= time.Second {
		text, _ := json.Marshal(busy)
		_ = s.Note(unit.Notice{Kind: running.Busy, Text: string(text)}) // It is written again in a second.
		p.noted, p.notedAt = busy, now
	}
}

// countEviction records that a service was stopped for lack of memory, and leaves a notice if that keeps happening.
func (s *Supervisor) countEviction() {
	p, now := &s.pressure, s.Now()
	p.stops = append(slices.DeleteFunc(p.stops, func(at time.Time) bool { return now.Sub(at) > unit.NoticeLasts }), now)
	if len(p.stops) >= crowdedStops && s.Note(unit.Notice{Kind: unit.Evicting, Text: "sites keep stopping"}) == nil {
		p.stops = p.stops[1:]
	}
}
