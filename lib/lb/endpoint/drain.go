package endpoint

import (
	"os"
	"slices"
	"sync"

	"iwx/lib/lb"
	"iwx/lib/lb/pulse"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Drained returns health.Pulse.Drained for this server, or nil if it has no endpoint or cannot count.
func (f Files) Drained() map[string]int {
	spec, err1 := f.Spec()
	info, err2 := os.Stat(f.spec())
	if err1 != nil || err2 != nil {
		return nil
	}
	drained, connections := map[string]int{}, sync.OnceValues(pulse.Connections)
	for _, s := range spec.Services {
		if !s.Drained || wait.FileAge(info.ModTime()) < lb.DrainNotice(s.Check) {
			continue
		}
		open, err := connections()
		if err != nil {
			return nil
		}
		named := lists.Filter(lb.Proxiable(), func(known lb.Service) bool { return known.Port == s.Addr.Port() })
		ports, sum := append(lb.ProxyPorts(named), s.Addr.Port()), 0
		for at, n := range open {
			// Visitors may also arrive at a virtual IP, or in the other address family.
			if slices.Contains(ports, at.Port()) && (at.Addr() == s.Addr.Addr() || !at.Addr().IsLoopback()) {
				sum += n
			}
		}
		drained[s.Name] = max(drained[s.Name], sum)
	}
	return drained
}
