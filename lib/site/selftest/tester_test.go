package selftest

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/lb/health"
	"iwx/lib/site/unit"
)

// idleWebServer answers every request at once.
type idleWebServer struct{}

func (idleWebServer) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.WriteString("up")
	return w.Result(), nil
}

// After an upgrade, the self-test's programs start cold. That must not take a working server out of the pools.
func TestSlowStartIsExcusedOnce(t *testing.T) {
	for _, tt := range []struct {
		name, part, silent string
		age                time.Duration // of PHP, when the step begins
		excused            bool
	}{
		{"cold start", "PHP 8.4", "", 0, true},
		{"after another cold start", "PHP 8.4", "Apache of sites", 0, true},
		{"restarted and still hanging", "PHP 8.4", "PHP 8.4", 0, false},
		{"hanging later", "PHP 8.4", "", time.Minute, false},
		{"hanging share", partShare, "", 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			tester := &Tester{Now: time.Now, silent: tt.silent, load: load{all: math.MaxInt64}}
			tester.Root, tester.unit = t.TempDir(), &unit.Site{Services: []unit.Service{{Name: "php", PHP: "8.4"}}}
			units, started := unit.On(tester.Root, nil), time.Now().Add(-tt.age)
			if err := os.MkdirAll(units.RunMark(""), 0o700); err != nil {
				t.Fatal(err)
			}
			units.MarkRun("php", false)
			if err := os.Chtimes(units.RunMark("php"), started, started); err != nil {
				t.Fatal(err)
			}
			r := &round{Tester: tester, SelfTest: &health.SelfTest{}, ctx: t.Context()}
			r.server = &http.Client{Transport: idleWebServer{}}
			r.step(tt.part, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
			want := tt.excused || pressure("memory") >= 10 // A shortage of memory excuses every timeout.
			if got := r.Steps[0]; got.Error == "" || got.Excused != want || r.unanswered != tt.part {
				t.Errorf("%s: got %+v, and %q unanswered", tt.name, got, r.unanswered)
			}
		})
	}
}
