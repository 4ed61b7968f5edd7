package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"testing"
	"time"
)

// cluster returns a function that logs in through one of two nodes, in turn, and returns the guard's verdict. The
// password "right" is every account's.
func cluster(t *testing.T, now *time.Time) (login func(client, account, password string) int, manager *Service) {
	clock := func() time.Time { return *now }
	manager = &Service{Now: clock}
	relay := func(ctx context.Context, q *Question) (*Answer, error) { return manager.Answer(ctx, q), nil }
	nodes, turn := []*Service{{Now: clock, Manager: relay}, {Now: clock, Manager: relay}}, 0
	return func(client, account, password string) int {
		turn++
		q := &Question{Kind: Allow, Login: account, Password: password, Client: netip.MustParseAddr(client)}
		status := nodes[turn%2].Answer(t.Context(), q).Status
		q.Kind, q.Success = Report, status >= 0 && password == "right"
		nodes[turn%2].Answer(t.Context(), q)
		return status
	}, manager
}

func TestGuessingOneAccount(t *testing.T) {
	now := time.Now()
	login, manager := cluster(t, &now)
	var verdicts []int
	for i := range 12 {
		verdicts = append(verdicts, login(fmt.Sprint("2001:db8::", i+1), "Ann", fmt.Sprint(i)))
	}
	if got := fmt.Sprint(verdicts); got != "[0 0 0 1 2 3 4 4 4 4 -1 -1]" {
		t.Errorf("verdicts: %s", got)
	}
	if login("2001:db8::1", "ann", "right") != -1 {
		t.Error("a blocked client can go on guessing")
	}
	if login("2001:db8::1", "bob", "right") != 0 || login("192.0.2.1", "ann", "right") != 0 {
		t.Error("a colleague, or the owner elsewhere, is held up")
	}
	if list := manager.logins.failures(now); len(list) != 1 || !list[0].Blocked || list[0].Passwords != 10 {
		t.Errorf("failures: %+v", list)
	}
	now = now.Add(window + time.Minute)
	if login("2001:db8::1", "ann", "right") != 0 || len(manager.logins.tries)+len(manager.logins.clients)+len(manager.logins.accounts) != 0 {
		t.Error("the block does not expire")
	}
}

func TestFormerPasswordBlocksNobody(t *testing.T) {
	now := time.Now()
	login, _ := cluster(t, &now)
	for range 100 {
		login("192.0.2.1", "info", "former")
	}
	if got := login("192.0.2.1", "info", "right"); got != 0 {
		t.Errorf("verdict %d", got)
	}
}

// TestSpreadGuessing covers one client that tries many accounts, and many clients that try one account.
func TestSpreadGuessing(t *testing.T) {
	for name, nth := range map[string]func(int) (client, account string){
		"accounts": func(i int) (string, string) { return "192.0.2.1", fmt.Sprint("user", i) },
		"clients":  func(i int) (string, string) { return fmt.Sprint("192.0.2.", i), "ann" },
	} {
		now := time.Now()
		login, _ := cluster(t, &now)
		try := func(i int, password string) int { client, account := nth(i); return login(client, account, password) }
		try(100, "right")
		for i := range maxSpread {
			try(i, "guess")
		}
		got := fmt.Sprint(try(50, "guess"), try(50, "another"), try(51, "right"), try(51, "right"), try(100, "typo"), try(100, "right"))
		if got != "4 -1 4 0 0 0" {
			t.Errorf("%s: verdicts %s", name, got)
		}
	}
}

func TestNodeDecidesWithoutManager(t *testing.T) {
	asked := 0
	now := time.Now()
	node := &Service{Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler), Manager: func(context.Context, *Question) (*Answer, error) {
		asked++
		return nil, errors.New("down")
	}}
	status := 0
	for i := range maxTries + 1 { // none is reported, as with parallel attempts
		status = node.Answer(t.Context(), &Question{Kind: Allow, Login: "ann", Password: fmt.Sprint(i), Client: netip.MustParseAddr("192.0.2.1")}).Status
	}
	if room := node.Answer(t.Context(), &Question{Kind: Quota, Login: "ann"}).Message; status != -1 || asked != 1 || room != noOpinion {
		t.Errorf("verdict %d, %d questions to the manager, quota %q", status, asked, room)
	}
}

// TestClaimedAddress: the manager believes the address in a proxied login only if a node has just checked that login.
func TestClaimedAddress(t *testing.T) {
	now, node := time.Now(), netip.MustParseAddr("192.0.2.11")
	s := &Service{Now: func() time.Time { return now }, IsNode: func(a netip.Addr) bool { return a == node }}
	ask := func(q Question, client, password string) int {
		q.Kind, q.Login, q.Password, q.Client = Allow, "ann", password, netip.MustParseAddr(client)
		return s.Answer(t.Context(), &q).Status
	}
	proxied := Question{Peer: node, Port: "143"}
	for i := range maxTries {
		ask(proxied, fmt.Sprint("203.0.113.", i), fmt.Sprint(i))
	}
	ask(Question{FromNode: true}, "198.51.100.1", "right")
	ask(Question{FromNode: true}, "198.51.100.2", "right")
	got := fmt.Sprint(ask(proxied, "198.51.100.1", "guess"), ask(proxied, "198.51.100.1", "right"), ask(proxied, "198.51.100.1", "right"))
	if now = now.Add(ticketLife + time.Second); got != "-1 0 -1" || ask(proxied, "198.51.100.2", "right") != -1 {
		t.Errorf("verdicts %s, or an old ticket is valid", got)
	}
	if ask(Question{Peer: node, Port: "10143"}, "198.51.100.3", "right") != 0 {
		t.Error("a balancer on the node is not believed")
	}
}

// TestWebmail: with the key, a stranger at the login page blocks neither an account's owner nor the other users.
func TestWebmail(t *testing.T) {
	for key, want := range map[string]int{"0123456789abcdef": 0, "another": -1, "": -1} {
		s := &Service{Now: time.Now, WebmailKey: func() string { return key }}
		login := func(user, password string) int {
			id := fmt.Sprintf(`"name" "Roundcube" %s "0123456789abcdef %s"`, WebmailField, user)
			return s.Answer(t.Context(), &Question{Kind: Allow, Login: "ann", Password: password, Client: netip.MustParseAddr("192.0.2.11"), ID: id}).Status
		}
		for i := range maxTries {
			login("203.0.113.1", fmt.Sprint(i))
		}
		if stranger, owner := login("203.0.113.1", "guess"), login("2001:db8::1", "right"); stranger != -1 || owner != want {
			t.Errorf("key %q: verdicts %d for the stranger and %d for the owner", key, stranger, owner)
		}
	}
}
