package selftest

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/condition"
	"iwx/lib/lb/health"
	"iwx/lib/site/running"
	"iwx/lib/site/siteitem"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/site/weblog"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// A broken server leaves the pools after at most Every, stepLimit and lb.Settle together. A program that hangs
// as it starts gets one more test.
const (
	Every     = 2 * time.Second // between two tests
	stepLimit = 4 * time.Second
)

// Tester tests one server. It is for one goroutine.
type Tester struct {
	host.Paths
	Storage func() error // returns why the share is known not to work, so that no request is sent to hang there
	Now     func() time.Time

	token  string     // keeps visitors and sites from running the page
	unit   *unit.Site // as iwx-sited has it; nil if the sites need no programs
	basis  string     // changes when the unit may have to
	errors weblog.Errors
	load   load   // at the end of the previous test
	silent string // the part that timed out in the previous test
}

// Test runs the steps that spec asks for, and returns nil if there are none. A failure is confirmed by a second try,
// since a reload of the web server can cut a request short.
func (t *Tester) Test(ctx context.Context, spec siteitem.SelfTest) *health.SelfTest {
	if t.load == (load{}) { // The average since boot says nothing about the load right now.
		t.load = readLoad()
	}
	var r *round
	for try := range 2 {
		r = &round{Tester: t, ctx: ctx, SelfTest: &health.SelfTest{}}
		r.web(spec)
		r.mailboxes(health.PartIMAP, spec.IMAP)
		r.mailboxes(health.PartPOP3, spec.POP3)
		if try == 1 || !r.Fails() || r.timedOut || wait.Sleep(ctx, 200*time.Millisecond) != nil {
			break
		}
	}
	if t.silent = r.unanswered; r.Steps == nil {
		return nil
	}
	now := readLoad()
	r.Busy, t.load = t.load.overloaded(now) || pressure("io") >= 30, now
	// Errors that the self-test explains are forgotten, so that they do not outlast the repair.
	if t.errors.Root = t.Root; slices.ContainsFunc(r.Steps, func(s health.Step) bool { return s.Error != "" && !s.Excused && s.Web() }) {
		t.errors = weblog.Errors{}
	} else if spec.Dir != "" {
		r.Sites = t.errors.Read(ctx, t.Now())
	}
	return r.SelfTest
}

// round is one run of the steps.
type round struct {
	*Tester
	*health.SelfTest
	ctx        context.Context
	server     *http.Client // of the shared web server
	further    []string     // the steps that the page's settings ask for
	timedOut   bool         // Further requests would only delay the result.
	unanswered string       // the part whose request timed out
}

// excused is an error that a customer can cause.
type excused struct{ error }

// unexpected is the error for a response that is not the page's.
type unexpected struct{ error }

// errSkipped is the result of a step for something that the cluster does not have.
var errSkipped = errors.New("nothing to test")

// step runs one step and records its result, which replaces an earlier success of the same part.
func (r *round) step(part string, test func(context.Context) error) (passed bool) {
	if r.timedOut {
		return false
	}
	ctx, cancel := context.WithTimeout(r.ctx, stepLimit)
	defer cancel()
	err := test(ctx)
	if errors.Is(err, errSkipped) {
		return true
	}
	if r.timedOut = err != nil && ctx.Err() != nil; r.timedOut {
		// A web server that does not answer at all is left to the balancer's checks: its workers may all be busy.
		if err = fmt.Errorf("no answer within %s", stepLimit); part == partWeb || r.load.overloaded(readLoad()) || !r.responds() {
			err = excused{fmt.Errorf("%w; the server may be overloaded", err)}
		} else if part != r.silent && r.justStarted(part) {
			err = excused{fmt.Errorf("%w; it has only just started", err)}
		}
		r.unanswered = part
	}
	s := health.Step{Part: part, WaitsForManager: r.timedOut && (part == partShare || part == partDatabase)}
	if err != nil {
		s.Error, s.Excused = fault.Shorten(strings.Join(strings.Fields(fault.Message(err)), " "), 300), errors.As(err, new(excused))
	}
	r.Steps = append(slices.DeleteFunc(r.Steps, func(old health.Step) bool { return old.Part == part }), s)
	return err == nil
}

const partWeb, partShare, partDatabase = condition.PartWeb, condition.PartShare, condition.PartDatabase

// partOf names the step that tests one of the self-test's programs.
func partOf(svc unit.Service) string {
	if svc.PHP == "" {
		return "Apache of sites"
	}
	return "PHP " + svc.PHP
}

// justStarted reports whether the program of a step that has timed out was started during the step or shortly before.
func (r *round) justStarted(part string) bool {
	return r.unit != nil && slices.ContainsFunc(r.unit.Services, func(svc unit.Service) bool {
		mark, err := os.Stat(unit.On(r.Root, nil).RunMark(svc.Name))
		return partOf(svc) == part && err == nil && wait.Since(mark.ModTime(), r.Now()) < stepLimit+time.Second
	})
}

// responds reports whether the web server still has a free worker.
func (r *round) responds() bool {
	ctx, cancel := context.WithTimeout(r.ctx, time.Second)
	defer cancel()
	return r.expect(ctx, r.server, "/up", "up") == nil
}

// web tests the path of a page from front to back, so that the first failure names the cause.
func (r *round) web(spec siteitem.SelfTest) {
	if spec.Dir == "" {
		r.dropUnit(r.ctx)
		return
	}
	web := r.client("tcp", spec.Web.String())
	r.server = web
	defer web.CloseIdleConnections()
	if !r.step(partWeb, func(ctx context.Context) error {
		err := r.expect(ctx, web, "/up", "up")
		if errors.As(err, new(unexpected)) {
			err = fmt.Errorf("%w; another virtual host may hide the sites, see iwx-site check", err)
		}
		return err
	}) {
		return
	}
	if !r.step(partShare, func(ctx context.Context) error {
		if err := r.Storage(); err != nil {
			return err
		}
		return fault.Wrap(r.expect(ctx, web, "/index.html", staticPage), "the web server cannot read %s", spec.Dir)
	}) {
		return
	}
	if !r.step(running.Daemon, func(ctx context.Context) error { return r.putUnit(ctx, spec.Dir) }) || r.unit == nil {
		return
	}
	working := ""
	for _, svc := range r.unit.Services {
		if svc.PHP == "" {
			own := r.client("unix", r.SiteSocket(svc.Name))
			r.step(partOf(svc), func(ctx context.Context) error { return r.explain(r.expect(ctx, own, "/index.html", staticPage)) })
			own.CloseIdleConnections()
		} else if r.step(partOf(svc), func(ctx context.Context) error { return r.page(ctx, web, svc.PHP, "php") }) {
			working = cmp.Or(working, svc.PHP)
		}
	}
	if working == "" {
		return
	}
	for _, part := range append([]string{partShare}, r.further...) {
		r.step(part, func(ctx context.Context) error { return r.page(ctx, web, working, part) })
	}
}

// page has a PHP version run one step of page.php.
func (r *round) page(ctx context.Context, c *http.Client, version, step string) error {
	// Each step has a path of its own, because mod_evasive blocks clients that repeat one.
	body, err := r.get(ctx, c, "/"+version+"/"+step+"/page.php?step="+step)
	if err != nil {
		return r.explain(err)
	}
	var answer struct {
		Answered, Skipped, Excused bool
		Error                      string
		Extensions, Steps          []string
	}
	switch {
	case json.Unmarshal(body, &answer) != nil || !answer.Answered:
		return fmt.Errorf("unexpected response %.80q", body)
	case answer.Skipped:
		return errSkipped
	case answer.Excused:
		return excused{errors.New(answer.Error)}
	case answer.Error != "":
		return errors.New(answer.Error)
	case answer.Extensions != nil:
		r.further = answer.Steps
		if r.Extensions == nil {
			r.Extensions = map[string][]string{}
		}
		r.Extensions[version] = slices.Sorted(slices.Values(answer.Extensions))
	}
	return nil
}

// explain replaces the error of a request with what iwx-sited has just noted about the self-test's programs.
func (r *round) explain(err error) error {
	const recent = 10 * time.Second
	units := unit.On(r.Root, nil)
	if err == nil {
		return nil
	}
	if text := units.Noted(unit.Failing, unit.SelfTest, recent); text != "" {
		return errors.New(strings.TrimPrefix(text, "its "))
	}
	if units.Noted(unit.Overloaded, unit.SelfTest, recent) != "" { // Somebody floods the page.
		return excused{err}
	}
	return err
}

func (r *round) client(network, address string) *http.Client {
	return &http.Client{
		Transport: &http.Transport{DisableCompression: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		}},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// get returns the body of a response with status 200. Its errors have no port numbers, so that they stay the same.
func (r *round) get(ctx context.Context, c *http.Client, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+vhost.SelfTestHost+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("X-Iwx-Token", r.token)
	resp, err := c.Do(req)
	if errno := syscall.Errno(0); errors.As(err, &errno) {
		return nil, errno
	} else if err != nil {
		return nil, errors.Unwrap(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, unexpected{fmt.Errorf("HTTP status %d", resp.StatusCode)}
	}
	return io.ReadAll(io.LimitReader(resp.Body, 64<<10))
}

func (r *round) expect(ctx context.Context, c *http.Client, path, want string) error {
	body, err := r.get(ctx, c, path)
	if err == nil && string(body) != want {
		err = unexpected{fmt.Errorf("unexpected response %.80q", body)}
	}
	return err
}

// mailboxes checks that a port of the manager can be reached. The probe never completes the connection, so it costs
// Dovecot neither a process nor a line in its log.
func (r *round) mailboxes(part string, at netip.AddrPort) {
	if !at.IsValid() {
		return
	}
	check := health.Check{Kind: health.TCP, Connect: 1500 * time.Millisecond} // A lost packet is sent again after a second.
	s, result := health.Step{Part: part}, (&health.Prober{Now: r.Now}).Probe(r.ctx, health.Target{Addr: at, Check: check})
	if !result.Outcome.Up() {
		s.Error, s.Excused = fmt.Sprintf("cannot reach %s: %s", at, result.Reason), result.Outcome == health.Unprobed
	}
	r.Steps, r.timedOut = append(r.Steps, s), r.timedOut || result.Outcome == health.TimedOut
}

// putUnit gives iwx-sited the programs that the sites use, if these may have changed, and otherwise checks that it
// responds. It would not start the PHP of an idle site if it hung.
func (t *Tester) putUnit(ctx context.Context, dir string) error {
	units := unit.On(t.Root, nil)
	sites, err := os.Stat(t.SiteUnits)
	if err != nil {
		return errSkipped
	}
	_, missing := os.Stat(units.File(unit.SelfTest))
	if basis := fmt.Sprint(dir, sites.ModTime()); basis != t.basis || t.unit != nil && missing != nil {
		t.token = cmp.Or(t.token, rand.Text())
		if t.unit, err = unitFor(t.Root, dir, t.token); err == nil {
			err = units.PutSelfTest(ctx, t.unit)
		}
		if err != nil && ctx.Err() != nil && units.Ping(context.WithoutCancel(ctx)) == nil {
			return errSkipped // It is busy loading sites.
		}
		if err != nil {
			return err
		}
		t.basis = basis
	}
	if t.unit == nil {
		return errSkipped
	}
	return units.Ping(ctx)
}

// dropUnit stops the self-test's programs, if it has any.
func (t *Tester) dropUnit(ctx context.Context) {
	t.unit, t.basis = nil, ""
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	_ = unit.On(t.Root, nil).PutSelfTest(ctx, nil) // Otherwise they stop when they are idle.
}
