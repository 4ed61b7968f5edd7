package supervisor

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// How many requests may wait for a site. Each holds a thread of the shared Apache, which has 150 on Debian. Neither
// program can enforce this: if PHP-FPM's listen.backlog is full, Apache waits in connect(2) forever, and Apache's
// own limit applies to each of its processes. So the daemon accepts the surplus itself, and answers with 503.
const (
	checksPerSecond = 10

	mayWait        = 20 // requests may wait, however slow the sites are: they share this number
	maxWaitSeconds = 3  // more may wait if the site gets to them within this time
	minCalls       = 6  // backlog.calls after almost a second: before that, a burst looks like a slow site

	warmUp         = 5 * time.Second // a service that has only just started is not slow
	slowestStart   = 20 * time.Second
	mayWaitAtStart = 60

	rush = 2 * time.Minute // after a takeover, the held visitors arrive together and meet cold PHP, so all may wait

	maxStalled = 30 * checksPerSecond // after so many checks in which a service took no request, all are refused
)

// backlog has the requests for a service, as its socket shows them.
type backlog struct {
	running map[string]bool // inodes of the connections that a process has accepted
	waiting int             // connections that none has accepted

	// Moving sums while requests wait: each check reduces both by a tenth.
	calls float64 // checks
	ended float64 // requests that were answered

	nudges  int // since the number of busy workers last grew
	stalled int // checks in a row with nothing running
}

// refusals counts the refused requests of a site, until none was refused for unit.NoticeLasts.
type refusals struct {
	count, noted int
	last, noteAt time.Time
}

// WatchBacklogs checks the running services while requests wait for any of them, until ctx ends. Serve reports the first.
// It calls alive at least every 30 seconds, unless the lock is stuck.
func (s *Supervisor) WatchBacklogs(ctx context.Context, alive func()) error {
	const every = time.Second / checksPerSecond
	for {
		alive()
		rested, err := s.rest(ctx, safetyNet, s.hasBacklogs)
		if err != nil {
			return nil
		}
		pause := every
		if rested { // By then, the service has usually taken the request.
			pause = every / 2
		}
		if wait.Sleep(ctx, pause) != nil {
			return nil
		}
		s.locked("check waiting requests", s.checkBacklogs)
	}
}

// hasBacklogs reports whether checkBacklogs has anything to do. The caller holds the lock.
func (s *Supervisor) hasBacklogs() bool {
	return s.unchecked || len(s.refusals)+len(s.pressure.full) > 0
}

// checkBacklogs refuses the requests that services cannot get to. The caller holds the lock.
func (s *Supervisor) checkBacklogs() {
	var list []*service
	var fds []unix.PollFd
	for svc := range s.running {
		list, fds = append(list, svc), append(fds, unix.PollFd{Fd: int32(svc.socket.Fd()), Events: unix.POLLIN})
	}
	if _, err := unix.Poll(fds, 0); err != nil {
		return // interrupted
	}
	queues, tables := map[*service]*backlog{}, tables{}
	s.unchecked = false
	for i, svc := range list {
		s.unchecked = s.unchecked || svc.run == nil || fds[i].Revents != 0
		switch {
		case svc.run == nil && s.Now().After(svc.retryAt):
			s.stop(svc) // the next request tries again
		case fds[i].Revents == 0:
			svc.queue = nil
			svc.run.accepting(s.Now())
			s.rearm(svc)
		case svc.run == nil:
			s.refuser.refuse(svc, maxRefused)
		default:
			queues[svc] = s.backlogOf(svc, tables)
		}
	}
	for svc, q := range queues {
		share := max(1, mayWait/len(queues))
		if len(q.running) > 0 {
			svc.run.accepting(s.Now())
		}
		warmsUp := svc.run.warmsUp(s.Now())
		if warmsUp {
			share = mayWaitAtStart
		}
		if info, err := os.Stat(s.SiteRush); err == nil && wait.FileAge(info.ModTime()) < rush {
			share = q.waiting
		}
		s.relieve(svc, q, share)
		if q.calls >= minCalls && q.waiting >= svc.Workers && (!warmsUp || q.waiting >= site.ApacheThreads/2) {
			s.raiseShield(svc, q.perSecond())
		}
	}
	s.noteBusy(queues)
	s.noteRefusals()
}

// accepting notes that a run takes requests. r may be nil.
func (r *run) accepting(now time.Time) {
	if r != nil && r.accepts.IsZero() {
		r.accepts = now
	}
}

// warmsUp reports whether a run is still starting, or has only just begun to take requests. After a restart of the
// daemon, all sites start at once, and each takes much longer than usual.
func (r *run) warmsUp(now time.Time) bool {
	if r.accepts.IsZero() {
		return now.Sub(r.began) < slowestStart
	}
	return now.Sub(r.accepts) < warmUp
}

// relieve handles the waiting requests of a running service, of which share may stay in any case.
func (s *Supervisor) relieve(svc *service, q *backlog, share int) {
	before := svc.queue
	if svc.queue = q; before == nil {
		return
	}
	if len(q.running) == 0 {
		q.stalled = before.stalled + 1
	}
	// PHP-FPM starts one worker for each event on its socket. It misses requests that arrive together, or while it
	// starts, or while it ends its last worker (github.com/php/php-src/issues/11765). It misses nudges in the
	// same way, so each new worker earns more of them.
	if len(q.running) <= len(before.running) {
		q.nudges = before.nudges
	}
	if svc.PHP != "" && svc.run.process != nil && len(q.running) < svc.Workers && q.nudges < svc.Workers {
		q.nudges++
		nudge(s.SiteSocket(svc.Name))
	}
	if q.stalled == maxStalled && svc.Own == nil { // Its trial knows more.
		s.note(unit.Failing, svc.site.Domain, "its "+svc.Program()+" accepts no requests")
	}
	if q.stalled >= maxStalled {
		s.refuser.refuse(svc, maxRefused)
	} else if n := s.refuser.refuse(svc, min(q.surplus(before, share), maxRefused)); n > 0 {
		s.countRefusals(svc.site.Domain, n)
	}
}

// countRefusals records that n requests of a site got status 503. The caller holds the lock.
func (s *Supervisor) countRefusals(domain string, n int) {
	r := s.refusals[domain]
	if r == nil {
		r = &refusals{}
		s.refusals[domain] = r
	}
	r.count, r.last = r.count+n, s.Now()
}

// nudge connects to a socket and hangs up.
func nudge(path string) {
	if fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err == nil {
		_ = unix.Connect(fd, &unix.SockaddrUnix{Name: path}) // a full backlog is event enough
		unix.Close(fd)
	}
}

// noteRefusals updates the notices of overloaded sites, each at most every five seconds.
func (s *Supervisor) noteRefusals() {
	for domain, r := range s.refusals {
		switch now := s.Now(); {
		case r.count > r.noted && !now.Before(r.noteAt):
			r.noted, r.noteAt = r.count, now.Add(5*time.Second)
			kind := unit.Overloaded
			if of := s.sites[domain]; of == nil && phpfpm.SharedPools(s.Root)[domain] == nil || of != nil && of.Forwards() {
				kind = unit.Crowded
			}
			s.note(kind, domain, fmt.Sprintf("it cannot keep up with its requests: %d got status 503", r.count))
		case now.Sub(r.last) > unit.NoticeLasts:
			delete(s.refusals, domain)
		}
	}
}

// surplus returns how many of the waiting requests are too many; none if the result is 0 or less. As many
// may wait as PHP can answer within maxWaitSeconds, and at least share. before is the queue at the previous
// call. surplus stores the moving sums in q for the next call.
func (q *backlog) surplus(before *backlog, share int) int {
	// Estimate the speed of PHP: a connection that has disappeared since the previous call was answered.
	const decay = 1 - 1.0/checksPerSecond
	q.calls, q.ended = before.calls*decay+1, before.ended*decay
	for inode := range before.running {
		if !q.running[inode] {
			q.ended++
		}
	}
	if q.calls < minCalls {
		return 0
	}
	return q.waiting - max(share, int(q.ended/q.calls*checksPerSecond*maxWaitSeconds))
}

// perSecond returns how many requests the service has been answering.
func (q *backlog) perSecond() int { return int(q.ended / q.calls * checksPerSecond) }

// tables caches the results of readQueues, by the path of the table.
type tables map[string]map[string]*backlog

// backlogOf returns the current backlog of a service. A connection is listed in the network namespace of its
// client, which for the PHP of a site with its own Apache is that Apache's.
func (s *Supervisor) backlogOf(svc *service, cache tables) *backlog {
	path := "/proc/self/net/unix"
	for _, other := range svc.site.Services {
		if apache := s.services[other.Name]; svc.Client == svc.site.UID && other.IsApache() && apache != nil && apache.run != nil && apache.run.process != nil {
			path = fmt.Sprintf("/proc/%d/net/unix", apache.run.process.Pid)
		}
	}
	if _, known := cache[path]; !known {
		cache[path] = nil
		if table, err := os.Open(path); err == nil { // the process may have exited
			cache[path], _ = readQueues(table, s.SiteRun)
			table.Close()
		}
	}
	if q := cache[path][s.SiteSocket(svc.Name)+unpublished]; q != nil {
		// Anybody can add lines to the table, with a socket whose name contains a newline.
		if n, err := sockets.Waiting(svc.socket); err == nil { // The kernel may lack that interface.
			q.waiting = n
		}
		return q
	}
	return &backlog{}
}

// readQueues parses /proc/net/unix, see proc(5), and returns the backlog of each socket with connections whose
// path has the prefix, by path. A connection has the inode 0 until a process accepts it.
func readQueues(table io.Reader, prefix string) (map[string]*backlog, error) {
	const listens, inode, path = " 00010000 0001 ", 6, 7 // __SO_ACCEPTCON with SOCK_STREAM, and the columns
	text, err := io.ReadAll(table)
	queues := map[string]*backlog{}
	for line := range strings.Lines(string(text)) {
		if !strings.Contains(line, prefix) || strings.Contains(line, listens) {
			continue
		}
		columns := strings.Fields(line)
		if len(columns) <= path || !strings.HasPrefix(columns[path], prefix) {
			continue
		}
		q := queues[columns[path]]
		if q == nil {
			q = &backlog{running: map[string]bool{}}
			queues[columns[path]] = q
		}
		if columns[inode] == "0" {
			q.waiting++
		} else {
			q.running[columns[inode]] = true
		}
	}
	return queues, err
}
