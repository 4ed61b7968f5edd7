package supervisor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/site/visit"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Each run of a web application begins with a trial, in which it has to answer a request for the site's front page. While
// a working release is serving, the new one gets no visitors until it has passed. A release that fails but keeps running
// serves only if no working one does, since its other pages may well work. It is not accepted, though: its successor is
// still compared with the last release that has passed.

const (
	trialLimit   = 30 * time.Second // for a web application to open its port and answer
	errorLimit   = 2 * time.Second  // from its first error until it has failed, unless it says that it is not ready yet
	askLimit     = 5 * time.Second  // for an answer of a release that is serving
	hangLimit    = 20 * time.Second // until a release that is serving counts as hanging
	trialsAtOnce = 4                // of idle web applications, when many have changed together
)

// errorPage ends the kind of the notice about a web application that fails as its previous release did.
const errorPage = ".status"

// A trial is the test of one run.
type trial struct {
	svc       *service
	run       *run
	service   string // the name of svc, for use without the lock
	domain    string
	names     []string // the domain and its aliases
	port      int
	admission *os.File      // a byte lets the relay take visitors; nil if it does so at once
	lastLine  func() string // of the run's output
}

// passes reports whether a release that answers with a status may replace one that answers with working, or with 0 none.
func passes(status, working int) bool {
	return status < http.StatusInternalServerError && status != http.StatusBadRequest || status == working
}

// isRefusal reports whether a status keeps visitors out in a way that may be intended.
func isRefusal(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden || status == http.StatusNotFound
}

// describe says how a web application has answered. Its status is 0 if it has not.
func describe(answer visit.Answer) string {
	text := fmt.Sprintf("answers GET / with status %d", answer.Status)
	if answer.Status == 0 {
		text = "listens, but does not answer GET /"
	}
	if answer.URL != nil && answer.URL.Path != "/" { // The query may have a secret.
		text += fmt.Sprintf(" after a redirect to %.80s", answer.URL.EscapedPath())
	}
	return text
}

// warningAbout returns what the administrator should know about a release that has passed, or "". working is the
// status of the release that it replaces.
func warningAbout(answer visit.Answer, working int) string {
	switch {
	case answer.Status == 0 || !passes(answer.Status, 0):
		return describe(answer) + ", as its previous release did"
	case isRefusal(answer.Status) && working != 0 && working != answer.Status:
		return fmt.Sprintf("%s, where its previous release answered with %d", describe(answer), working)
	}
	return ""
}

// holdVisitors has the relay of a command wait for admission if the previous release is still serving. The caller calls
// done once the run has exited.
func (s *Supervisor) holdVisitors(t *trial, c *sandbox.Command) (done func(), err error) {
	var serving bool
	s.locked("start a web application", func() { serving = t.svc.previous.serves() })
	if !serving {
		return func() {}, nil
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	t.admission = writer
	c.Argv = append(c.Argv, fmt.Sprint("--admission=", c.Hold(reader)))
	return func() {
		reader.Close()
		writer.Close()
	}, nil
}

// serves reports whether a run has a process that has not been told to stop. r may be nil.
func (r *run) serves() bool { return r != nil && r.process != nil && r.ended.IsZero() }

// isStopgap reports whether a run serves although the current release has failed its trial.
func (r *run) isStopgap() bool { return r.keptFor != "" || r.admitted && !r.accepted }

// try conducts a trial, and then keeps the notice about a failing release up to date. running ends with the run.
func (s *Supervisor) try(running context.Context, t *trial) {
	answer, listens, failure := s.examine(running, t)
	status := answer.Status
	if listens && status == 0 && s.workingHangs(running, t) {
		failure = nil
	}
	if _, recorded := s.AcceptedStatus(t.service); !recorded && status != 0 {
		failure = nil // This release was serving before releases were tried, so it is the working one whatever it answers.
	}
	healthy := failure == nil && status != 0 && passes(status, 0)
	var serves bool
	s.locked("start a web application", func() {
		svc := t.svc
		switch {
		case svc.run != t.run || running.Err() != nil:
		case !listens:
			s.failStart(svc, trialLimit, failure)
		case failure != nil && s.canKeepPrevious(svc) && (svc.previous.accepted || status == 0):
			s.failStart(svc, retryAfter, failure)
		default:
			serves = true
			s.admit(t, answer, failure)
		}
	})
	if serves && !healthy {
		s.watchErrors(running, t, failure != nil)
	}
}

// examine requests the front page until the run has passed or failed. The status is 0 if it has never answered.
func (s *Supervisor) examine(running context.Context, t *trial) (answer visit.Answer, listens bool, failure error) {
	ctx, cancel := context.WithTimeout(running, trialLimit)
	defer cancel()
	err := wait.Soon(ctx, 100*time.Millisecond, func() (bool, error) { return sandbox.Accepts(ctx, t.port), nil })
	if err != nil {
		return answer, false, fmt.Errorf("it did not listen on $PORT within %s", human.Duration(trialLimit))
	}
	var failing func() time.Duration
	var working int
	for {
		latest, err := sandbox.FrontPage(ctx, t.port, t.names)
		if err == nil || answer.Status == 0 {
			answer = latest
		}
		if err == nil {
			status := answer.Status
			if failing == nil && status >= http.StatusBadRequest {
				working = s.workingStatus(ctx, t)
				failing = wait.Stopwatch()
			}
			if passes(status, working) {
				return answer, true, nil
			}
			if status != http.StatusServiceUnavailable && failing() >= errorLimit {
				return answer, true, t.fault(answer)
			}
		}
		if wait.Sleep(ctx, 500*time.Millisecond) != nil {
			return answer, true, t.fault(answer)
		}
	}
}

// workingStatus returns the status of the working release's front page, or 0 if there has been none. It asks again if that
// release is running: when the database is down, both fail alike.
func (s *Supervisor) workingStatus(ctx context.Context, t *trial) int {
	var previous *run
	s.locked("find the working release", func() {
		if t.svc.previous.serves() {
			previous = t.svc.previous
		}
	})
	working, _ := s.AcceptedStatus(t.service)
	if previous == nil {
		return working
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	answer, err := sandbox.FrontPage(ctx, previous.port, t.names)
	if err != nil {
		return working
	}
	status := answer.Status
	s.locked("find the working release", func() {
		if passes(status, 0) { // It may have recovered since watchErrors last asked.
			s.markWorking(t, previous, status)
		}
		if previous.accepted {
			working = status
		}
	})
	return working
}

// workingHangs reports whether the working release is running, and does not answer either, as when the database hangs.
func (s *Supervisor) workingHangs(running context.Context, t *trial) bool {
	var port int
	s.locked("find the working release", func() {
		if previous := t.svc.previous; previous.serves() && previous.accepted {
			port = previous.port
		}
	})
	if port == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(running, hangLimit)
	defer cancel()
	_, err := sandbox.FrontPage(ctx, port, t.names)
	return err != nil && ctx.Err() != nil
}

// markWorking makes a run the working release, whose front page has that status, or with 0 hangs. The caller holds the
// lock.
func (s *Supervisor) markWorking(t *trial, r *run, status int) {
	r.accepted = true
	if s.services[t.service] != t.svc { // It has been deleted meanwhile.
		return
	}
	if status == 0 { // Its successor is compared with the last answer that there was.
		return
	}
	if err := s.PutAcceptedStatus(t.service, status); err != nil {
		s.Log.Warn("cannot record the working release", "site", t.domain, "error", err)
	}
}

// fault describes a bad answer, or the lack of one.
func (t *trial) fault(answer visit.Answer) error {
	text := "it " + describe(answer)
	if line := t.lastLine(); line != "" {
		text += "; its last message is: " + line
	}
	return errors.New(text)
}

// admit makes a run the one that serves the visitors. failure is nil if it has passed. The caller holds the lock.
func (s *Supervisor) admit(t *trial, answer visit.Answer, failure error) {
	svc := t.svc
	t.run.admitted, t.run.port = true, t.port
	if t.admission != nil {
		_, _ = t.admission.Write([]byte{1}) // If the relay has exited, that is reported next.
	}
	s.end(svc, svc.previous)
	s.ClearNotice(unit.OfProgram+svc.Own.Name+errorPage, t.domain)
	if failure == nil {
		s.noteWarning(t, answer)
		s.markWorking(t, t.run, answer.Status)
		s.ClearNotice(unit.NotStarted, t.domain)
	} else {
		s.note(unit.NotStarted, t.domain, exitText(svc, "is failing", failure))
	}
	s.MarkRun(svc.Name, false)
}

// noteWarning compares a release that has passed with the working one, for the command that waits and for the site's log.
// The caller holds the lock.
func (s *Supervisor) noteWarning(t *trial, answer visit.Answer) {
	working, _ := s.AcceptedStatus(t.service)
	warning := warningAbout(answer, working)
	s.record(t.svc, func(state *unit.ProgramState) { state.Warning = warning })
	if warning != "" {
		s.siteLog.write(s.Now(), t.domain, "iwx", "its "+t.svc.Program()+" "+warning)
	}
}

// watchErrors reports a release that serves although its front page fails, until that works or the run has ended.
func (s *Supervisor) watchErrors(running context.Context, t *trial, failedTrial bool) {
	for pause, done := time.Second, false; !done; pause = min(2*pause, time.Minute) {
		ctx, cancel := context.WithTimeout(running, trialLimit)
		answer, err := sandbox.FrontPage(ctx, t.port, t.names)
		cancel()
		recovered, failure := err == nil && passes(answer.Status, 0), t.fault(answer)
		s.locked("watch a web application", func() {
			kind := unit.OfProgram + t.svc.Own.Name + errorPage
			if failedTrial && t.run.keptFor == "" {
				kind = unit.NotStarted
			}
			switch {
			case !t.run.serves() || running.Err() != nil:
				done = true
			case t.svc.run != t.run: // Its successor is on trial.
			case recovered:
				done = true
				s.ClearNotice(kind, t.domain)
				s.noteWarning(t, answer)
				s.markWorking(t, t.run, answer.Status)
			default: // The next round retries.
				_ = s.Note(unit.Notice{Kind: kind, Domain: t.domain, Text: exitText(t.svc, "is failing", failure)})
			}
		})
		done = done || wait.Sleep(running, pause) != nil
	}
}

// canKeepPrevious reports whether the previous run of a web application can go on serving. The caller holds the lock.
func (s *Supervisor) canKeepPrevious(svc *service) bool {
	old := svc.previous
	return old.serves() && old.basis == readBases(s.Root).of(svc.site, &svc.Service)
}

// failStart ends a run of a web application that has not come up. The previous one keeps serving if it can. Otherwise,
// requests are refused for the length of pause.
func (s *Supervisor) failStart(svc *service, pause time.Duration, err error) {
	svc.run.failure = err
	if !s.canKeepPrevious(svc) {
		s.note(unit.NotStarted, svc.site.Domain, exitText(svc, "failed to start", err))
		s.stop(svc)
		s.refuseFor(svc, pause)
		return
	}
	old := svc.previous
	s.end(svc, svc.run)
	svc.run, svc.previous, old.stopped = old, nil, false
	old.keptFor = exitText(svc, "failed to start", err) + "; the previous release is still serving"
	s.note(unit.NotStarted, svc.site.Domain, old.keptFor)
	s.MarkRun(svc.Name, false)
}

// scheduleUnrecorded starts the web applications that an earlier version has set up, so that their present release becomes the
// working one before anybody deploys another. The caller holds the lock.
func (s *Supervisor) scheduleUnrecorded() {
	for _, svc := range s.services {
		if !svc.isApplication() {
			continue
		}
		if _, recorded := s.AcceptedStatus(svc.Name); !recorded {
			s.schedule(svc)
		}
	}
}

// schedule has a web application that is not running start without waiting for a visitor. The caller holds the lock.
func (s *Supervisor) schedule(svc *service) {
	if !svc.isApplication() || svc.run != nil || s.RunsElsewhere(svc.site) {
		return
	}
	s.stop(svc) // This ends the pause after a failure.
	s.due[svc] = true
	s.MarkRun(svc.Name, true)
}

// startDue starts scheduled web applications, a few at a time. The caller holds the lock.
func (s *Supervisor) startDue() {
	if len(s.due) == 0 {
		return
	}
	room := trialsAtOnce
	for svc := range s.running {
		if svc.isApplication() && svc.run.serves() && !svc.run.admitted {
			room--
		}
	}
	for svc := range s.due {
		if room <= 0 {
			return
		}
		room--
		s.wake(svc, false)
	}
}
