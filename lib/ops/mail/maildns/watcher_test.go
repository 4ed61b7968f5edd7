package maildns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/state"
	"iwx/lib/sys/host"
)

// world runs a Watcher in virtual time. Every domain gets the same answer.
type world struct {
	*testing.T
	store   *state.Store
	watcher *Watcher

	mu        sync.Mutex
	answer    Answer
	switching bool
	asked     []time.Time
}

func here() Answer      { return Answer{MX: &mail.MX{Hosts: []string{"own.example"}, Here: true}} }
func elsewhere() Answer { return Answer{MX: &mail.MX{Hosts: []string{"other.example"}}} }

func newWorld(t *testing.T, change state.SiteChange) *world {
	root := t.TempDir()
	store, err := state.Create(t.Context(), filepath.Join(root, "state.db"))
	w := &world{T: t, store: store, answer: here()}
	w.check(err)
	t.Cleanup(func() { store.Close() })
	w.check(store.SetIdentity(t.Context(), &cluster.Identity{Role: cluster.RoleManager}))
	_, err = store.ChangeSites(t.Context(), &change)
	w.check(err)

	server := &local.Server{Paths: host.At(root), Store: store}
	server.Now = time.Now
	w.watcher = NewWatcher(server, slog.New(slog.DiscardHandler), func() *desired.Cluster { return &desired.Cluster{} }, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.switching
	})
	w.watcher.find = func(context.Context, *desired.Cluster, string) Answer {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.asked = append(w.asked, time.Now())
		return w.answer
	}
	var running sync.WaitGroup
	running.Go(func() { w.watcher.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return w
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

// pass lets some time pass with an answer, and returns the times of the lookups.
func (w *world) pass(d time.Duration, answer Answer) []time.Time {
	w.mu.Lock()
	w.answer, w.asked = answer, nil
	w.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.asked
}

func (w *world) setRoute(route mail.Route) {
	w.check(w.store.AddMailDomain(w.Context(), "a.example", "key", route))
	w.watcher.wake.Set()
}

// expect fails unless the mail of a.example is delivered here, or is not.
func (w *world) expect(delivered bool, when string) mail.Routing {
	w.Helper()
	domains, err := w.store.MailDomains(w.Context())
	w.check(err)
	routings, err := w.store.MailRoutings(w.Context())
	w.check(err)
	if len(domains) == 1 != delivered {
		w.Fatalf("%s: delivered here: %q; %+v", when, domains, routings)
	}
	return routings[0]
}

func withAlias() state.SiteChange {
	return state.SiteChange{
		MailDomains: []mail.HostedDomain{{Name: "a.example"}},
		Addresses:   []mail.Address{{Name: "info@a.example", To: []string{"ann@b.example"}}},
	}
}

func TestMoveFollowsClearAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, withAlias())
		w.pass(2*time.Hour, elsewhere())
		w.expect(true, "before the command")

		w.setRoute(mail.Route{SendOnly: true})
		w.pass(time.Hour, Answer{Missing: "no record"})
		w.expect(true, "without a record")
		w.pass(24*time.Hour, Answer{Err: errors.New("no resolver")})
		if doubt := w.expect(true, "without a resolver").Last.Doubt; doubt != (mail.Doubt{Reason: "no resolver"}) {
			t.Errorf("after a day: %+v", doubt)
		}

		w.mu.Lock()
		w.switching = true
		w.mu.Unlock()
		w.pass(time.Minute, elsewhere())
		w.expect(true, "during a switchover")
		w.mu.Lock()
		w.switching = false
		w.mu.Unlock()
		for range 3 {
			w.pass(15*time.Second, elsewhere())
			if doubt := w.expect(false, "while the record leads elsewhere").Last.Doubt; doubt.Reason != "" {
				t.Errorf("after a clear answer: %+v", doubt)
			}
			w.pass(15*time.Second, here())
			w.expect(true, "while it leads here")
		}

		w.pass(24*time.Hour, elsewhere())
		w.pass(70*time.Second, here())
		w.expect(true, "a day after the move")
		w.pass(settlesAfter+time.Hour, elsewhere())
		if asked := w.pass(10*time.Hour, elsewhere()); len(asked) > 12 {
			t.Errorf("%d lookups in ten hours, long after the move", len(asked))
		}
	})
}

// TestEmptyDomainStaysAway: a domain that had no addresses was never delivered here, even if it has some by now.
func TestEmptyDomainStaysAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, state.SiteChange{MailDomains: withAlias().MailDomains})
		w.setRoute(mail.Route{SendOnly: true})
		_, err := w.store.ChangeSites(t.Context(), &state.SiteChange{Addresses: withAlias().Addresses})
		w.check(err)
		w.pass(time.Hour, here())
		if r := w.expect(false, "while its record leads here"); !r.Refuses() {
			t.Errorf("%+v", r)
		}
	})
}

func TestOldFilterStaysTrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, withAlias())
		filter := Answer{MX: &mail.MX{Hosts: []string{"filter.example"}}}
		w.setRoute(mail.Route{Filtered: true, FilterFrom: []string{"192.0.2.0/24"}})
		w.pass(time.Minute, filter)
		w.pass(time.Hour, elsewhere()) // The record changes before the command.
		w.setRoute(mail.Route{SendOnly: true})
		w.pass(time.Minute, elsewhere())
		w.expect(false, "at the provider")
		w.pass(time.Minute, filter)
		w.expect(true, "at the filter")
		directory, err := w.store.Mail(t.Context())
		w.check(err)
		if got := fmt.Sprint(directory.FilterRanges("a.example")); got != "[192.0.2.0/24]" {
			t.Errorf("trusted: %s", got)
		}
	})
}

// TestLookupsAreSpread: each domain is asked about hourly, whether the resolver answers or not, and never in a burst.
func TestLookupsAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const domains = 1000
		var change state.SiteChange
		for i := range domains {
			change.MailDomains = append(change.MailDomains, mail.HostedDomain{Name: fmt.Sprintf("d%d.example", i)})
		}
		w := newWorld(t, change)
		if asked := w.pass(30*time.Minute, here()); len(asked) != domains {
			t.Errorf("%d first lookups", len(asked))
		}
		for _, answer := range []Answer{here(), {Err: errors.New("no resolver")}} {
			asked := w.pass(time.Hour, answer)
			if len(asked) != domains {
				t.Errorf("%d lookups in an hour", len(asked))
			}
			for i := 100; i < len(asked); i++ {
				if took := asked[i].Sub(asked[i-100]); took < 30*time.Second {
					t.Fatalf("100 lookups in %s", took)
				}
			}
		}
	})
}
