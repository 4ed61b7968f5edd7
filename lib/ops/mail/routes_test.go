package mail

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"iwx/lib/alert"
	"iwx/lib/local"
	"iwx/lib/mail"
	"iwx/lib/state"
)

// TestOneAlertForEachCause follows the MX record of a send-only domain for a day, and then for two hours after its repair.
func TestOneAlertForEachCause(t *testing.T) {
	const step, day = 30 * time.Second, 24 * time.Hour
	flapping := func(every time.Duration) func(time.Duration) *mail.MX {
		return func(at time.Duration) *mail.MX {
			if at/every%2 == 0 {
				return &mail.MX{Hosts: []string{"own.example"}, Here: true}
			}
			return &mail.MX{Hosts: []string{"other.example"}}
		}
	}
	resolverDown := func(at time.Duration) *mail.MX {
		if at > 10*time.Minute {
			return nil
		}
		return flapping(day)(at)
	}
	for name, tt := range map[string]struct {
		answer func(time.Duration) *mail.MX
		want   string
	}{
		"it stays here":        {flapping(day), `["mail route refused" ""]`},
		"the resolver is down": {resolverDown, `["mail route refused" ""]`},
		"it flaps slowly":      {flapping(50 * time.Minute), `["mail route refused" ""]`},
		"it flaps":             {flapping(2 * time.Minute), `["mail route refused" ""]`},
		"it never lasts":       {flapping(step), `[]`},
	} {
		routings := []mail.Routing{{Domain: "a.example", SendOnly: true}}
		var told map[string]alert.Told
		var said []string
		for at := time.Duration(0); at < day+2*time.Hour; at += step {
			now, mx := time.Unix(1e9, 0).Add(at), tt.answer(at)
			if at >= day {
				mx = &mail.MX{Hosts: []string{"other.example"}}
			}
			if mx != nil {
				routings[0].Follow(*mx, false, time.Minute, now)
			}
			situation := &alert.Situation{Conditions: judgeRoutes(routings, time.Minute, now)}
			var news []alert.News
			told, news = alert.Next(told, alert.Incidents(situation), alert.Rule{Delay: time.Minute}, now)
			alert.Say(told, news, now)
			for _, n := range news {
				said = append(said, n.Say)
			}
		}
		if got := fmt.Sprintf("%q", said); got != tt.want {
			t.Errorf("%s: got %s, want %s", name, got, tt.want)
		}
	}
}

// storedRoutes returns a server whose state has a domain for each route, with that last answer.
func storedRoutes(t testing.TB, routes []mail.Route, last mail.LastMX) *local.Server {
	store, err := state.Create(t.Context(), filepath.Join(t.TempDir(), "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	for i, route := range routes {
		domain := fmt.Sprintf("d%d.example", i)
		if err := store.AddMailDomain(t.Context(), domain, "key", route); err != nil {
			t.Fatal(err)
		}
		if _, _, err := store.ChangeMailRouting(t.Context(), domain, func(r *mail.Routing, _ bool) { r.Last = last }); err != nil {
			t.Fatal(err)
		}
	}
	server := &local.Server{Store: store}
	server.Now = time.Now
	return server
}

func TestRouteConditions(t *testing.T) {
	since := time.Unix(1e9, 0)
	own, other := mail.MX{Hosts: []string{"own.example"}, Here: true}, mail.MX{Hosts: []string{"other.example"}}
	shared := mail.MX{Hosts: []string{"other.example", "own.example"}, Here: true, Others: &other}
	direct, filtered, sendOnly := mail.Route{}, mail.Route{Filtered: true}, mail.Route{SendOnly: true}
	for _, tt := range []struct {
		route mail.Route
		last  mail.LastMX
		want  string
	}{
		{direct, mail.LastMX{}, ""},
		{direct, mail.LastMX{MX: own, Since: since}, ""},
		{direct, mail.LastMX{MX: other, Since: since}, "differs ok;"},
		{direct, mail.LastMX{MX: shared, Since: since}, "differs ok;"},
		{direct, mail.LastMX{Since: since}, "differs ok;"},
		{direct, mail.LastMX{Doubt: mail.Doubt{Reason: "no record", Missing: true}}, "differs ok;"},
		{direct, mail.LastMX{MX: own, Since: since, Doubt: mail.Doubt{Reason: "no resolver"}}, "no answer ok;"},
		{filtered, mail.LastMX{MX: own, Since: since}, "differs ok;"},
		{sendOnly, mail.LastMX{MX: other, Since: since}, ""},
		{sendOnly, mail.LastMX{MX: own, Since: since}, "refused warning;refused warning;"},
		{sendOnly, mail.LastMX{MX: other, Since: since, Unsteady: time.Now()}, "refused warning;refused warning;"},
		{sendOnly, mail.LastMX{MX: own, Since: since, Doubt: mail.Doubt{Reason: "no record", Missing: true}}, ""},
	} {
		got := ""
		for _, c := range routeConditions(t.Context(), storedRoutes(t, []mail.Route{tt.route, tt.route}, tt.last)) {
			got += fmt.Sprint(c.State, " ", c.Severity, ";")
		}
		if got != tt.want {
			t.Errorf("%+v with %+v: got %q, want %q", tt.route, tt.last, got, tt.want)
		}
	}
}

// BenchmarkRouteConditions measures what 1,000 domains add to the status.
func BenchmarkRouteConditions(b *testing.B) {
	for _, isHere := range []bool{true, false} {
		last := mail.LastMX{MX: mail.MX{Hosts: []string{"mx.example"}, Here: isHere}, Since: time.Unix(1e9, 0)}
		server := storedRoutes(b, make([]mail.Route, 1000), last)
		b.Run(fmt.Sprint("agreeing=", isHere), func(b *testing.B) {
			for b.Loop() {
				routeConditions(b.Context(), server)
			}
		})
	}
}
