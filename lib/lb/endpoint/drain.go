package endpoint

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"iwx/lib/lb"
	"iwx/lib/lb/pulse"
	"iwx/lib/sys/wait"
)

// Drained returns health.Pulse.Drained and Unasked for this server, or nil if it has no endpoint or cannot count.
func (f Files) Drained() (drained map[string]int, unasked []string) {
	spec, err1 := f.Spec()
	info, err2 := os.Stat(f.spec())
	if err1 != nil || err2 != nil {
		return nil, nil
	}
	drained, connections := map[string]int{}, sync.OnceValues(pulse.Connections)
	ask := sync.OnceValues(spec.noticed)
	for _, s := range spec.Services {
		if !s.Drained || wait.FileAge(info.ModTime()) < lb.DrainNotice(s.Check) {
			continue
		}
		if noticed, err := ask(); os.IsTimeout(err) {
			continue
		} else if !slices.Contains(noticed, s.Name) {
			unasked = append(unasked, s.Name)
		}
		open, err := connections()
		if err != nil {
			return nil, nil
		}
		sum := 0
		for at, n := range open {
			// Visitors may also arrive at a virtual IP, or in the other address family.
			if at.Port() == s.Addr.Port() && (at.Addr() == s.Addr.Addr() || !at.Addr().IsLoopback()) {
				sum += n
			}
		}
		drained[s.Name] = max(drained[s.Name], sum)
	}
	return drained, unasked
}

// noticed asks the endpoint, which cannot write files, for statusJSON.Noticed.
func (s *Spec) noticed() ([]string, error) {
	client := http.Client{Timeout: 500 * time.Millisecond, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + s.Listen.String())
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var status statusJSON
	err = json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&status)
	return status.Noticed, err
}

// noteCheck records a request for a path. It returns the drained services that have recently been checked often
// enough for a balancer to take them out.
func (s *Server) noteCheck(path string) (noticed []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, service := range s.spec.Services {
		times, fall := s.refusals[service], max(1, service.Check.Fall)
		if service.Drained && path == "/"+service.Name {
			s.refusals[service] = append(times[max(0, len(times)+1-fall):], s.Now())
		}
		if len(times) == fall && s.Now().Sub(times[0]) < lb.DrainNotice(service.Check) {
			noticed = append(noticed, service.Name)
		}
	}
	return noticed
}
