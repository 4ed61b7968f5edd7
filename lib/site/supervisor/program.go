package supervisor

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// This file has what a site's own programs need beyond PHP and Apache. A web application is a service behind a relay,
// and a worker is a service without a socket.

func (svc *service) isWorker() bool { return svc.Own != nil && !svc.Own.Web }

func (svc *service) isApplication() bool { return svc.Own != nil && svc.Own.Web }

// mustStay reports whether a running service is a web application that is on trial, or that could not start again.
func (svc *service) mustStay() bool {
	return svc.isApplication() && (!svc.run.admitted || svc.run.keptFor != "")
}

// replace restarts a service or a worker. A web application can be slow to start, so its old run serves until the new
// one has passed its trial, unless the two cannot run together or the old one's files are gone. The caller holds the lock.
func (s *Supervisor) replace(svc *service) {
	switch r := svc.run; {
	case svc.isWorker():
		s.end(svc, r)
		svc.retryAt = time.Time{}
		svc.backoff.Reset()
	case svc.Own == nil || r == nil || s.closed || s.RunsElsewhere(svc.site):
		s.stop(svc)
	case svc.Own.StopFirst || r.displaced:
		s.end(svc, svc.previous)
		s.end(svc, r)
		s.start(svc)
	case r.admitted:
		svc.previous, r.stopped = r, true
		s.start(svc)
	default:
		s.end(svc, r)
		s.start(svc)
	}
}

// awaitPredecessors blocks until the earlier runs of a service have exited, with all their processes. It reports whether
// r is still wanted then.
func (s *Supervisor) awaitPredecessors(svc *service, r *run) (wanted bool) {
	_ = wait.Soon(context.Background(), 50*time.Millisecond, func() (done bool, _ error) { // They are killed after their grace.
		s.locked("wait for the old release", func() {
			wanted = !r.stopped
			done = !wanted || s.alive[svc.Name] == 1
			r.began = s.Now()
		})
		return done, nil
	})
	return wanted
}

// record changes what iwx-site program list learns about a program. The caller holds the lock.
func (s *Supervisor) record(svc *service, change func(*unit.ProgramState)) {
	if svc.Own == nil || s.sites[svc.site.Domain] == nil {
		return
	}
	state := s.ProgramState(svc.site.Domain, svc.Name)
	state.Domain, state.Name, state.Running = svc.site.Domain, svc.Own.Name, s.alive[svc.Name] > 0
	change(&state)
	if err := s.PutProgramState(svc.Name, state); err != nil {
		s.Log.Warn("cannot record the state of a program", "site", svc.site.Domain, "error", err)
	}
}

// recordExit counts a run as gone, and records how it has ended. The caller holds the lock.
func (s *Supervisor) recordExit(svc *service, r *run, err error) {
	s.countExit(svc.Name)
	s.record(svc, func(state *unit.ProgramState) {
		if isShareDown(svc.site, err) { // It has not started, so its last result stands.
			return
		}
		state.Ended = s.Now()
		switch {
		case r.failure != nil:
			state.Result = reason(r.failure)
		case r.stopped:
			state.Result = "stopped"
		default:
			state.Result = reason(err)
		}
	})
}

func (s *Supervisor) countExit(name string) {
	s.alive[name]--
	if s.alive[name] == 0 {
		delete(s.alive, name)
	}
}

// placeWorkers runs the sites' workers while this server has the lease for their cron jobs, which only one server has at a
// time. A copy starts only after its predecessor here has exited. The caller holds the lock.
func (s *Supervisor) placeWorkers() {
	wanted := map[string]bool{}
	if !s.closed && s.census.withWorkers > 0 {
		hasLease := map[bool]bool{false: s.HasLease(false), true: s.HasLease(true)}
		for _, site := range s.sites {
			if !hasLease[site.ManagerOnly] {
				continue
			}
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
		case svc.onTrial && svc.run.serves() && s.Now().Sub(svc.run.began) >= workerTrial:
			s.endWorkerTrial(svc, nil)
		}
	}
}

// workerTrial is how long a worker has to run to count as started. Every restart of its site waits so long.
const workerTrial = 5 * time.Second

// tryWorkers has the workers of a site show that they can start, for unit.Units.TryWorkers. A copy passes once it has run
// for workerTrial, or exits without an error. The caller holds the lock.
func (s *Supervisor) tryWorkers(site *unit.Site) {
	for _, want := range site.Workers {
		svc := s.workers[want.Name]
		if svc == nil || svc.Own == nil { // Another server runs it.
			continue
		}
		svc.onTrial, svc.retryAt = true, time.Time{}
		s.record(svc, func(state *unit.ProgramState) { state.OnTrial = true })
	}
}

// endWorkerTrial records the result of a worker's trial. The caller holds the lock.
func (s *Supervisor) endWorkerTrial(svc *service, failure error) {
	svc.onTrial = false
	s.record(svc, func(state *unit.ProgramState) {
		state.OnTrial, state.Failure = false, ""
		if failure != nil {
			state.Failure = exitText(svc, "failed to start", failure)
		}
	})
}

func newWorker() *service {
	return &service{backoff: wait.Backoff{First: time.Second, Max: 30 * time.Second}}
}

// workerExited schedules the next run of a worker. Many exit now and then by design, to release their memory.
func (s *Supervisor) workerExited(svc *service, r *run, err error) {
	svc.run = nil
	if svc.onTrial && !r.stopped && !isShareDown(svc.site, err) {
		s.endWorkerTrial(svc, err)
	}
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
	s.alive[name]++
	go panics.Catch(func() error {
		endSession(pid, group, grace)
		s.locked("stop a program", func() {
			svc.run = nil
			s.countExit(name)
		})
		return os.Remove(s.runRecord(pid))
	})
}
