package supervisor

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/site/job"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// This file has what a site's own programs need beyond PHP and Apache. A web application is a service behind a relay,
// and a worker is a service without a socket.

const listenLimit = 30 * time.Second // for a web application to open its port

func (svc *service) isWorker() bool { return svc.Own != nil && !svc.Own.Web }

func (svc *service) keepsOldRelease() bool {
	return svc.run.keptFor != "" || svc.previous != nil && svc.previous.ended.IsZero()
}

// releaseFor is releaseOf, and for a program also covers its working directory.
func releaseFor(site *unit.Site, svc *unit.Service) (string, error) {
	release, err := releaseOf(site)
	if err != nil || svc.Own == nil {
		return release, err
	}
	dir, err := resolve(site, svc.Own.Directory, "its directory")
	return release + "\n" + dir, err
}

// replace restarts a service or a worker. A web application can be slow to start, so its old run serves until the new
// one listens. The caller holds the lock.
func (s *Supervisor) replace(svc *service) {
	switch r := svc.run; {
	case svc.isWorker():
		s.end(svc, r)
		svc.retryAt = time.Time{}
		svc.backoff.Reset()
	case svc.Own == nil || r == nil || s.closed:
		s.stop(svc)
	case r.listens:
		svc.previous, r.stopped = r, true
		s.start(svc)
	default:
		s.end(svc, r)
		s.start(svc)
	}
}

// awaitListening ends the previous run of a web application once r listens. It ends r if that never happens.
func (s *Supervisor) awaitListening(running context.Context, svc *service, r *run, port int) {
	ctx, cancel := context.WithTimeout(running, listenLimit)
	defer cancel()
	err := wait.Soon(ctx, 100*time.Millisecond, func() (bool, error) { return sandbox.Accepts(ctx, port), nil })
	s.locked("start a web application", func() {
		switch {
		case svc.run != r || running.Err() != nil:
		case err == nil:
			r.listens = true
			s.end(svc, svc.previous)
			s.ClearNotice(unit.NotStarted, svc.site.Domain)
			s.MarkRun(svc.Name, false)
		default:
			s.failStart(svc, listenLimit, fmt.Errorf("it did not listen on $PORT within %s", human.Duration(listenLimit)))
		}
	})
}

// failStart ends a run of a web application that has not come up. The previous one keeps serving if it still has the
// site's directory and basis. Otherwise, requests are refused for the length of pause.
func (s *Supervisor) failStart(svc *service, pause time.Duration, err error) {
	old := svc.previous
	if old == nil || old.process == nil || !old.ended.IsZero() || old.displaced || old.basis != readBases(s.Root).of(svc.site, &svc.Service) {
		s.note(unit.NotStarted, svc.site.Domain, exitText(svc, "failed to start", err))
		s.stop(svc)
		svc.retryAt, s.running[svc] = s.Now().Add(pause), true
		return
	}
	s.end(svc, svc.run)
	svc.run, svc.previous, old.stopped = old, nil, false
	old.keptFor = exitText(svc, "failed to start", err) + "; the previous release is still serving"
	s.note(unit.NotStarted, svc.site.Domain, old.keptFor)
	s.MarkRun(svc.Name, false)
}

// placeWorkers runs the sites' workers while this server has the lease for cron jobs, which only one server has at a
// time. A copy starts only after its predecessor here has exited. The caller holds the lock.
func (s *Supervisor) placeWorkers() {
	wanted := map[string]bool{}
	if !s.closed && job.ReadLease(s.JobLease).Until > 0 {
		for _, site := range s.sites {
			for _, want := range site.Workers {
				if wanted[want.Name] = true; s.workers[want.Name] == nil {
					s.workers[want.Name] = newWorker()
				}
				if svc := s.workers[want.Name]; svc.update(site, want) {
					s.replace(svc)
				}
			}
		}
	}
	starts := 10 // at a time, so that a server that takes over hundreds stays responsive
	for name, svc := range s.workers {
		switch {
		case !wanted[name] && svc.run == nil:
			delete(s.workers, name)
		case !wanted[name]:
			s.end(svc, svc.run)
		case svc.run == nil && s.Now().After(svc.retryAt) && starts > 0:
			starts--
			s.start(svc)
		}
	}
}

func newWorker() *service {
	return &service{backoff: wait.Backoff{First: time.Second, Max: 30 * time.Second}}
}

// workerExited schedules the next run of a worker. Many exit now and then by design, to release their memory.
func (s *Supervisor) workerExited(svc *service, r *run, err error) {
	svc.run = nil
	settled := s.Now().Sub(r.began) >= settledAfter
	if settled {
		svc.backoff.Reset()
	}
	if r.stopped || settled && err == nil {
		return
	}
	if svc.backoff.Failing() {
		s.noteExit(svc, "keeps exiting", err)
	} else if err != nil {
		s.noteExit(svc, "exited", err)
	}
	svc.retryAt = s.Now().Add(svc.backoff.Failed(0))
}

// finish ends the processes that remain after a program's first one has exited. If the program was told to stop, they
// get the rest of its time: a wrapper script exits without passing the signal on.
func (s *Supervisor) finish(svc *service, r *run, leader int, group string) {
	left := time.Second
	s.locked("stop a program", func() {
		if !r.ended.IsZero() {
			left = r.grace - s.Now().Sub(r.ended)
		}
	})
	inTime := endSession(leader, group, left)
	s.locked("stop a program", func() {
		if !inTime && !r.ended.IsZero() {
			s.note(unit.OfProgram+svc.Own.Name+".stop", svc.site.Domain,
				fmt.Sprintf("its %s did not exit on SIGTERM, and was killed after %s", svc.Program(), human.Duration(r.grace)))
		}
	})
}

// endSession waits for the leader of a session to exit, and then sends SIGTERM to its other processes. It kills what is
// left after limit, and reports whether that was unnecessary. group is the leader's control group.
func endSession(leader int, group string, limit time.Duration) (inTime bool) {
	took, told := wait.Stopwatch(), false
	for ; took() < limit; time.Sleep(min(20*time.Millisecond+took()/10, time.Second)) {
		table, _ := process.List()
		table = lists.Filter(table, func(p process.Process) bool { return p.Session == leader && p.State != 'Z' })
		if inTime = table == nil; inTime {
			break
		}
		if !told && !slices.ContainsFunc(table, func(p process.Process) bool { return p.PID == leader }) {
			told = true
			for _, p := range table {
				_ = syscall.Kill(p.PID, syscall.SIGTERM) // It may have exited.
			}
		}
	}
	killSession(leader)
	if own, _ := filepath.Match(fmt.Sprintf("iwx-*-%d.scope", leader), filepath.Base(group)); own {
		_ = os.WriteFile("/sys/fs/cgroup"+group+"/cgroup.kill", []byte("1"), 0) // It is gone unless a process has detached itself.
	}
	return inTime
}

// awaitLeftover gives a program of an earlier daemon its time to stop. If it is a worker, its place stays taken until
// then. The caller holds the lock.
func (s *Supervisor) awaitLeftover(name string, pid int, grace time.Duration) {
	svc, group := newWorker(), groupOf(pid)
	svc.run, s.workers[name] = &run{}, svc
	go panics.Catch(func() error {
		endSession(pid, group, grace)
		s.locked("stop a program", func() { svc.run = nil })
		return os.Remove(s.runRecord(pid))
	})
}
