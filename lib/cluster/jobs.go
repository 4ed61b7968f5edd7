package cluster

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"iwx/lib/lb"
)

// The jobs of sites run on one server at a time, which has a lease. A node counts its
// lease from when it sent the poll, and the manager from when it answers, which is later. So a
// node's lease has ended before another server gets one, however long messages take, and whatever
// the time of day is on the servers.
const (
	jobLease = 45 * time.Second
	jobRenew = 15 * time.Second // how often the server gets a new lease
	jobPause = 10 * time.Second // between the leases of two servers: no two clocks run at the same speed
)

// Jobs decides which server runs the jobs of sites. It is safe for concurrent use.
type Jobs struct {
	// Save records, before a server gets a lease, that it may run jobs for so long from now on.
	// After an error it gets none.
	Save func(server string, lease time.Duration) error
	// Here reports whether the manager can run jobs. It does so while no node can.
	Here func() bool

	mu      sync.Mutex
	holder  string     // the server that had the last lease; "": unknown
	from    netip.Addr // its address: a copy of the server has the same id; zero: unknown
	next    string     // the server that gets the next one; "": none
	renewed time.Time  // when the last lease began
	free    time.Time  // when the lease has ended, also by the server's own clock
}

// Resume sets the server whose saved lease has not ended at a restart, "" if there is none. Another
// server gets its lease later: the former process, or that of a manager that this one has replaced,
// may have given one a moment ago.
func (j *Jobs) Resume(server string, now time.Time) {
	j.holder, j.next, j.free = server, server, now.Add(jobLease+jobPause)
}

// has reports whether the last lease was this server's. j.mu is held.
func (j *Jobs) has(server string, from netip.Addr) bool {
	return server == j.holder && (from == j.from || !j.from.IsValid())
}

// pollLimit returns how long the manager may keep a poll of the server open. A lease travels in the answer,
// so the poll has to end when the server's lease is due for renewal, or the previous holder's has ended.
func (j *Jobs) pollLimit(server string, from netip.Addr, now time.Time) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case server != j.next:
		return longestPoll
	case j.has(server, from):
		return max(0, j.renewed.Add(jobRenew).Sub(now))
	}
	return max(0, j.free.Sub(now))
}

// lease grants the server a lease for the jobs of sites, and returns its length, counted from when the server
// sent its request. It returns 0 if the server is not the chosen one, or another server's lease has not
// ended. asked is when the request arrived.
func (j *Jobs) lease(server string, from netip.Addr, asked, now time.Time) (time.Duration, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if server != j.next || !j.has(server, from) && now.Before(j.free) {
		return 0, nil
	}
	if err := j.Save(server, jobLease+jobPause); err != nil {
		j.renewed, j.free = asked, now.Add(jobLease+jobPause) // try again later
		return 0, err
	}
	j.holder, j.from, j.renewed, j.free = server, from, asked, now.Add(jobLease+jobPause)
	return jobLease, nil
}

// chooseJobServer decides which server gets the next lease for the jobs of sites. If that is another node
// than before, its open poll is answered, so that it asks for the lease at once.
func (m *Manager) chooseJobServer() {
	if m.Jobs == nil {
		return
	}
	v := m.view.Load()
	var ready []string // the servers that can run them, in order of preference
	for _, n := range v.members() {
		p := m.presence(n.ID)
		p.mu.Lock()
		if n.Membership == Member && !v.drained[n.ID] && p.jobs && !p.silent {
			ready = append(ready, n.ID)
		}
		p.mu.Unlock()
	}
	if m.Jobs.Here() {
		ready = append(ready, lb.ManagerID)
	}
	j := m.Jobs
	j.mu.Lock()
	next := nextHolder(j.holder, ready)
	changed := j.next != next
	j.next = next
	j.mu.Unlock()
	if !changed {
		return
	}
	if next == "" {
		m.Log.Info("no server can run the sites' cron jobs")
		return
	}
	name := m.Identity.Name
	if n, isNode := v.nodes[next]; isNode {
		name = n.Name
		p := m.presence(next)
		p.mu.Lock()
		p.answerPoll()
		p.mu.Unlock()
	}
	m.Log.Info("moving the sites' cron jobs to another server", "server", name)
}

// nextHolder returns the server that gets the next lease, "" for none. ready lists those that can run jobs, in order of
// preference. A node keeps the lease while it can run jobs; the manager gives it to the first node that can.
func nextHolder(holder string, ready []string) string {
	switch {
	case holder != lb.ManagerID && slices.Contains(ready, holder):
		return holder
	case len(ready) > 0:
		return ready[0]
	}
	return ""
}

// LeaseJobs returns how long the manager itself may start jobs of sites from now on; 0 if it may
// not. It is called again after a few seconds.
func (m *Manager) LeaseJobs() time.Duration { return m.leaseJobs(lb.ManagerID, netip.Addr{}, m.Now()) }

func (m *Manager) leaseJobs(server string, from netip.Addr, asked time.Time) time.Duration {
	lease, err := m.Jobs.lease(server, from, asked, m.Now())
	if err != nil {
		m.Log.Error("cannot record which server runs the sites' cron jobs, so they will not run", "error", err)
	}
	return lease
}
