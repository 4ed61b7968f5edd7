package cluster_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/prereq"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// stamped returns the present time as in messages.
func stamped() string { return time.Now().UTC().Format(time.RFC3339) }

func TestJoin(t *testing.T) {
	for from, want := range map[cluster.From]struct{ start, left uint64 }{
		cluster.FromNow:       {4, 3},
		cluster.FromBeginning: {1, 0},
	} {
		t.Run(string(from), func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				for range 3 {
					l.add(queue.Members(), 1)
				}
				s := l.server()
				token := l.invite("web1", func(k *cluster.Token) { k.From = from })
				l.mustJoin(s, token)
				a := s.answer
				if a.Start != want.start || a.Left != want.left {
					t.Errorf("starts at %d, leaving %d; want %d, %d", a.Start, a.Left, want.start, want.left)
				}
				if a.Name != "web1" || a.ClusterName != "shop" || a.ClusterID != l.ca.ClusterID() || a.Again ||
					a.Manager != "127.0.0.1:2480" || !bytes.Equal(a.LogKey, l.Identity.LogKey) {
					t.Errorf("answer: %+v", a)
				}
				if prereq.Verdict(a.Checks) != prereq.OK || len(a.Checks) != 8 {
					t.Errorf("checks: %+v", a.Checks)
				}
				l.checkStored(s)
				l.checkUsed(s, token)
			})
		})
	}
}

// checkStored compares the node in the state with the answer that its server got.
func (l *lab) checkStored(s *server) {
	l.t.Helper()
	block, _ := pem.Decode([]byte(s.answer.Certificate))
	cert, err := x509.ParseCertificate(block.Bytes)
	must(l.t, err)
	id, err := pki.VerifyClient(l.ca.Cert, []*x509.Certificate{cert}, time.Now())
	if err != nil || id != s.answer.NodeID {
		l.t.Errorf("the certificate is that of %q: %v", id, err)
	}
	n := l.node(s)
	if n.Name != s.answer.Name || n.Membership != cluster.Member || n.Address != s.remote || n.MachineID != s.req.Facts.MachineID ||
		n.Start != s.answer.Start || n.JoinedAt.IsZero() || n.Certificate.Serial != cert.SerialNumber.Text(16) ||
		!n.Certificate.Expires.Equal(cert.NotAfter) || n.Facts.OS.String() != s.req.Facts.OS.String() {
		l.t.Errorf("stored: %+v", n)
	}
}

// checkUsed fails unless the state has the server that used the token.
func (l *lab) checkUsed(s *server, token join.Token) {
	l.t.Helper()
	tokens, err := l.store.Tokens(l.t.Context())
	must(l.t, err)
	i := slices.IndexFunc(tokens, func(k cluster.Token) bool { return k.ID == token.ID.String() })
	hash := keyHash(l.t, s.req.CSR)
	if k := tokens[i]; k.State(time.Now()) != "used" || k.UsedBy != s.remote.String() || k.NodeID != s.id || !bytes.Equal(k.KeyHash, hash[:]) {
		l.t.Errorf("token: %+v", k)
	}
}

// TestJoinRefused tries tokens that are not valid for the server.
func TestJoinRefused(t *testing.T) {
	for name, try := range map[string]func(t *testing.T, l *lab, s *server) (message, hint string, err error){
		"unknown": func(t *testing.T, l *lab, s *server) (string, string, error) {
			_, err := l.ask(s, join.Token{ID: join.ID{1}})
			return `the manager does not know token "0100000000000000"`, "create a new token on the manager: iwx-node add NAME", err
		},
		"wrong secret": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			token.Secret[0]++
			_, err := l.ask(s, token)
			return "incorrect secret for token " + token.ID.String(), "create a new token on the manager: iwx-node add web1", err
		},
		"no signature": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			s.req.TokenID, s.req.Secret = token.ID.String(), token.Secret[:]
			_, err := l.Join(t.Context(), s.remote, s.req)
			return "incorrect secret for token " + token.ID.String(), "create a new token on the manager: iwx-node add web1", err
		},
		"used": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			first := l.server()
			l.mustJoin(first, token)
			at := stamped()
			time.Sleep(2 * time.Hour) // also expired, which does not matter here
			_, err := l.ask(s, token)
			return fmt.Sprintf("token %s was used at %s by %s", token.ID, at, first.remote), "create a new token on the manager: iwx-node add NAME\nif this server is web1 after a reinstall: iwx-node add web1 --rejoin", err
		},
		"revoked": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			err := l.store.RevokeToken(t.Context(), token.ID.String(), time.Now())
			must(t, err)
			at := stamped()
			time.Sleep(2 * time.Hour)
			_, err = l.ask(s, token)
			return fmt.Sprintf("token %s was revoked at %s", token.ID, at), "create a new token on the manager: iwx-node add web1", err
		},
		"superseded": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			l.invite("web1", nil)
			_, err := l.ask(s, token)
			return fmt.Sprintf("token %s was revoked at %s", token.ID, stamped()), "create a new token on the manager: iwx-node add web1", err
		},
		"expired": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			at := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
			time.Sleep(time.Hour + time.Millisecond)
			_, err := l.ask(s, token)
			return fmt.Sprintf("token %s expired at %s", token.ID, at), "create a new token on the manager: iwx-node add web1", err
		},
		"bound": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", func(k *cluster.Token) { k.Address = addr(99) })
			_, err := l.ask(s, token)
			return fmt.Sprintf("token %s is restricted to 127.0.0.99, but this server is connecting from %s", token.ID, s.remote),
				fmt.Sprintf("create a token for this address on the manager: iwx-node add web1 --address %s", s.remote), err
		},
		"its node is gone": func(t *testing.T, l *lab, s *server) (string, string, error) {
			token := l.invite("web1", nil)
			l.mustJoin(s, token)
			must(t, l.store.EndMembership(t.Context(), s.id, cluster.Deleted, "root", time.Now()))
			_, err := l.ask(s, token)
			return fmt.Sprintf("token %s has already been used, and the node that joined with it no longer exists", token.ID), "create a new token on the manager: iwx-node add web1", err
		},
	} {
		t.Run(name, func(t *testing.T) {
			onManager(t, func(t *testing.T, l *lab) {
				message, hint, err := try(t, l, l.server())
				refused(t, err, cluster.RefusedToken, message, hint)
			})
		})
	}
}

// TestJoinAtTheLastMoment uses a bound token from its address just before it
// expires.
func TestJoinAtTheLastMoment(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.server()
		token := l.invite("web1", func(k *cluster.Token) { k.Address = s.remote })
		time.Sleep(time.Hour)
		s.req.Time = time.Now().UnixMilli()
		l.mustJoin(s, token)
	})
}

func TestJoinMalformed(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		token := l.invite("web1", nil)
		der := func(b []byte) string {
			return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: b}))
		}
		good, _ := pem.Decode([]byte(csr(t)))
		forged := bytes.Clone(good.Bytes)
		forged[len(forged)-1] ^= 1
		for text, want := range map[string]string{
			"":                  "the certificate request is not in PEM format",
			"rubbish":           "the certificate request is not in PEM format",
			der([]byte("abc")):  "invalid certificate request: certificate request: ",
			der(forged):         "invalid certificate request: certificate request is not signed by its own key: ",
			der(l.ca.Cert.Raw):  "invalid certificate request: certificate request: ",
			der(good.Bytes[1:]): "invalid certificate request: certificate request: ",
		} {
			s := l.server()
			s.req.CSR = text
			_, err := l.ask(s, token)
			var r *cluster.Refusal
			if !errors.As(err, &r) || r.Reason != cluster.RefusedMalformed || !strings.HasPrefix(r.Message, want) {
				t.Errorf("%.60q: %v, want %s", text, err, want)
			}
		}
		l.mustJoin(l.server(), token) // the token is still valid
	})
}

// TestJoinChecks: a server that fails a check can join only if the operator ignores the check.
func TestJoinChecks(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		token := l.invite("web1", nil)
		s := l.server()
		s.req.Facts.OS.Version = "11"
		s.req.Facts.Users[0].UID = 2001
		_, err := l.ask(s, token)
		refused(t, err, cluster.RefusedChecks, "the manager refused to admit this server as web1", "")
		failed := failures(err)
		if !slices.Equal(failed, []string{"os-version", "uids"}) {
			t.Errorf("failed: %q", failed)
		}
		s.req.Ignore = []string{"os-version"}
		_, err = l.ask(s, token)
		if failed := failures(err); !slices.Equal(failed, []string{"uids"}) {
			t.Errorf("with one ignored, failed: %q", failed)
		}
		s.req.Ignore = []string{"os-version", "uids"}
		l.mustJoin(s, token)
		for _, c := range s.answer.Checks {
			ignored := c.Name == "os-version" || c.Name == "uids"
			if ignored != (c.Status == prereq.Warn) || ignored != strings.HasSuffix(c.Detail, " (ignored)") {
				t.Errorf("%+v", c)
			}
		}
	})
}

// TestJoinWhileRecovering: a manager that may lack changes refuses new nodes, with a hint.
func TestJoinWhileRecovering(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		l.joined("web1")
		token := l.invite("web2", nil)
		l.restore()
		s := l.server()
		_, err := l.ask(s, token)
		refused(t, err, cluster.RefusedChecks, "the manager cannot change anything yet: node web1 has not connected since this manager was restored, and may have entries that it lost; new entries would replace them",
			"on the manager, wait for the nodes, then run: iwx-queue recover\nor discard any entries on web1: iwx-queue accept web1\nor, if it is gone for good: iwx-node delete web1")
		l.goOn()
		l.mustJoin(s, token)
	})
}

// failures returns the names of the failed checks in a refusal.
func failures(err error) (names []string) {
	if r, ok := errors.AsType[*cluster.Refusal](err); ok {
		for _, c := range r.Checks {
			if c.Status == prereq.Fail {
				names = append(names, c.Name)
			}
		}
	}
	return names
}

// TestJoinTellsUsage: a new node learns what to check itself for.
func TestJoinTellsUsage(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		want := prereq.Usage{Mail: true, Ports: []uint16{80}}
		l.Uses = func(context.Context) prereq.Usage { return want }
		answer, err := l.ask(l.server(), l.invite("web1", nil))
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(answer.Uses, &want) {
			t.Errorf("the cluster uses %+v, want %+v", answer.Uses, want)
		}
	})
}

// TestJoinTaken: two members cannot share a name or a machine-id, whatever checks the operator
// ignores.
func TestJoinTaken(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		first := l.joined("web1")
		all := prereq.Names()

		copied := l.server()
		copied.req.Facts.MachineID, copied.req.Ignore = first.req.Facts.MachineID, all
		_, err := l.ask(copied, l.invite("web2", nil))
		refused(t, err, cluster.RefusedChecks, "this server has already joined as web1",
			"if this server is a clone, give it a new machine ID: rm -f /var/lib/dbus/machine-id && systemd-id128 new >/etc/machine-id && reboot")

		second := l.server()
		second.req.Ignore = all
		_, err = l.ask(second, l.invite("web1", nil))
		refused(t, err, cluster.RefusedChecks, "another server has already joined as web1", "create a new token on the manager: iwx-node add web1 --rejoin")

		// The same server, with a token from before it joined.
		again := l.server()
		again.req.Facts.MachineID = first.req.Facts.MachineID
		_, err = l.ask(again, l.invite("web1", nil))
		refused(t, err, cluster.RefusedChecks, "this server has already joined as web1", "create a new token on the manager: iwx-node add web1 --rejoin")

		members, err := l.store.Members(t.Context())
		must(t, err)
		if len(members) != 1 || members[0].ID != first.id {
			t.Errorf("members: %+v", members)
		}
	})
}

// TestJoinAgain: if the answer was lost, the same request from the same address gets it again for a
// while, and nothing changes. After that the token counts as used.
func TestJoinAgain(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		token := l.invite("web1", nil)
		s := l.server()
		l.mustJoin(s, token)
		first, stored := *s.answer, l.node(s)
		l.add(queue.Members(), 1)
		time.Sleep(9 * time.Minute)
		s.req.Facts = facts(77)
		l.mustJoin(s, token)
		if s.answer.NodeID != first.NodeID || s.answer.Start != first.Start || s.answer.Certificate != first.Certificate || !s.answer.Again {
			t.Errorf("again: %+v\nfirst: %+v", s.answer, first)
		}
		if now := l.node(s); !reflect.DeepEqual(now, stored) {
			t.Errorf("the node was %+v, and is %+v", stored, now)
		}
		used := func(s *server) {
			t.Helper()
			if _, err := l.ask(s, token); err == nil || !strings.Contains(err.Error(), "was used at") {
				t.Errorf("answered again: %v", err)
			}
		}
		elsewhere := *s
		elsewhere.remote = addr(78)
		used(&elsewhere)
		time.Sleep(time.Minute)
		used(s)
	})
}

// TestJoinsAtOnce: of two hundred servers with the same token, one joins.
func TestJoinsAtOnce(t *testing.T) {
	const crowd = 200
	onManager(t, func(t *testing.T, l *lab) {
		token := l.invite("web1", nil)
		servers := make([]*server, crowd)
		for i := range servers {
			servers[i] = l.server()
		}
		errs := make([]error, crowd)
		var wg sync.WaitGroup
		for i, s := range servers {
			wg.Go(func() {
				var answer *cluster.JoinAnswer
				if answer, errs[i] = l.ask(s, token); errs[i] == nil {
					s.id = answer.NodeID
				}
			})
		}
		wg.Wait()
		members, err := l.store.Members(t.Context())
		must(t, err)
		if len(members) != 1 {
			t.Fatalf("%d members, want 1", len(members))
		}
		for i, s := range servers {
			if s.id == members[0].ID && s.remote == members[0].Address {
				continue
			}
			refused(t, errs[i], cluster.RefusedToken, fmt.Sprintf("token %s was used at %s by %s", token.ID, stamped(), members[0].Address),
				"create a new token on the manager: iwx-node add NAME\nif this server is web1 after a reinstall: iwx-node add web1 --rejoin")
		}
	})
}

// TestJoinLimit: an address has a limited number of attempts in a minute. A server with a valid
// token has a limit of its own.
func TestJoinLimit(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s, other := l.server(), l.server()
		other.remote = netip.MustParseAddr("192.0.2.8")
		try := func(s *server) error {
			_, err := l.MayJoin(t.Context(), s.remote, "", nil)
			return err
		}
		for range 20 {
			must(t, try(s))
		}
		over := fmt.Sprintf("%s has tried to join 20 times within 1m0s", s.remote)
		refused(t, try(s), cluster.RefusedLimit, over, "wait a minute, then try again")
		must(t, try(other))
		token := l.invite("web1", nil)
		for i := range 21 {
			invited, err := l.MayJoin(t.Context(), s.remote, token.ID.String(), invitation(t, token))
			if invited != (i < 20) || (err == nil) != invited {
				t.Errorf("attempt %d with a token: %v, %v", i+1, invited, err)
			}
		}
		time.Sleep(time.Minute)
		refused(t, try(s), cluster.RefusedLimit, over, "wait a minute, then try again")
		time.Sleep(time.Millisecond)
		must(t, try(s))

		for i := range 20 { // a network counts as one address
			s.remote = netip.AddrFrom16([16]byte{0x20, 1, 15: byte(i)})
			must(t, try(s))
		}
		s.remote = netip.MustParseAddr("2001::ffff")
		refused(t, try(s), cluster.RefusedLimit, "2001::ffff has tried to join 20 times within 1m0s", "wait a minute, then try again")
	})
}

// invitation returns the proof that a server has the token.
func invitation(t *testing.T, token join.Token) []byte {
	req, err := (&cluster.JoinRequest{TokenID: token.ID.String(), Secret: token.Secret[:]}).Sign()
	must(t, err)
	return req.Invitation()
}

// TestInvited: a server counts as invited if it knows the secret of a token.
func TestInvited(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		token := l.invite("web1", nil)
		for _, tt := range []struct {
			id     string
			secret []byte
			want   bool
		}{
			{token.ID.String(), invitation(t, token), true},
			{token.ID.String(), token.Secret[:], false},
			{token.ID.String(), make([]byte, 16), false},
			{token.ID.String(), nil, false},
			{"0000000000000000", invitation(t, token), false},
			{"", nil, false},
		} {
			if got, err := l.MayJoin(t.Context(), addr(9), tt.id, tt.secret); err != nil || got != tt.want {
				t.Errorf("%q with %x: %v, %v", tt.id, tt.secret, got, err)
			}
		}
	})
}

// TestMemberAt: a member is known by its registered address and by the one that it
// connects from, until it is deleted.
func TestMemberAt(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		registered, other := s.remote, netip.MustParseAddr("192.0.2.7")
		s.remote = other
		_, err := l.pollAt(t.Context(), s, queue.Position{}, 0)
		must(t, err)
		must(t, l.Refresh(t.Context()))
		if !l.MemberAt(registered) || !l.MemberAt(other) || l.MemberAt(addr(200)) || l.MemberAt(netip.Addr{}) {
			t.Errorf("at %s %v, at %s %v, elsewhere %v, nowhere %v", registered, l.MemberAt(registered), other, l.MemberAt(other),
				l.MemberAt(addr(200)), l.MemberAt(netip.Addr{}))
		}
		must(t, l.store.EndMembership(t.Context(), s.answer.NodeID, cluster.Deleted, "root", time.Now()))
		must(t, l.Refresh(t.Context()))
		if l.MemberAt(registered) || l.MemberAt(other) {
			t.Error("a deleted node is still a member")
		}
	})
}

// TestJoinSeenAtOnce: a node can poll as soon as it has the answer to its join.
func TestJoinSeenAtOnce(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s := l.joined("web1")
		_, err := l.pollAt(t.Context(), s, queue.Position{}, 0)
		must(t, err)
		if l.node(s).LastSeen.IsZero() {
			t.Error("a node that has polled was seen")
		}
	})
}

// TestSlowRequest: the time that a request needs to arrive is no difference of the clocks.
func TestSlowRequest(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		s, token := l.server(), l.invite("web1", nil)
		s.req.TokenID, s.req.Secret = token.ID.String(), token.Secret[:]
		req, err := s.req.Sign()
		must(t, err)
		req.Begun = time.Now()
		time.Sleep(2 * join.MaxSkew) // virtual
		_, err = l.Join(t.Context(), s.remote, req)
		must(t, err)
	})
}

// TestStrangersCauseNoLookups: the manager asks the name service only for servers with a valid
// token. The time that this takes does not count as a difference of the clocks.
func TestStrangersCauseNoLookups(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		asked := 0
		l.Known = func(context.Context, []host.User, []host.User) ([]host.User, error) {
			asked++
			time.Sleep(time.Minute) // virtual
			return nil, nil
		}
		s := l.server()
		s.req.Facts.Users = []host.User{{Name: "nobody-knows", UID: 2001}}
		token := l.invite("web1", nil)
		token.Secret[0] ^= 1
		if _, err := l.ask(s, token); err == nil || asked > 0 {
			t.Errorf("a wrong secret: %v, asked %d times", err, asked)
		}
		token.Secret[0] ^= 1
		if _, err := l.ask(s, token); err != nil || asked != 1 {
			t.Errorf("the right one: %v, asked %d times", err, asked)
		}
	})
}

// TestJoinAsksTheNameService: accounts of a directory service are found too, though they are in no
// file. If the service does not answer, that is reported, and does not count as a missing account.
func TestJoinAsksTheNameService(t *testing.T) {
	onManager(t, func(t *testing.T, l *lab) {
		var answer []host.User
		var down error
		l.Known = func(_ context.Context, here, there []host.User) ([]host.User, error) {
			if len(here) == 0 || len(there) == 0 {
				t.Errorf("asked with %v and %v", here, there)
			}
			return answer, down
		}
		uids := func(err error, checks []prereq.Check) prereq.Check {
			if refusal := (*cluster.Refusal)(nil); errors.As(err, &refusal) {
				checks = refusal.Checks
			}
			i := slices.IndexFunc(checks, func(c prereq.Check) bool { return c.Name == "uids" })
			if i < 0 {
				t.Fatalf("%v, %v", err, checks)
			}
			return checks[i]
		}
		s := l.server()
		s.req.Facts.Users = []host.User{{Name: "carl", UID: 2001}}
		token := l.invite("web1", nil)
		for _, known := range []host.User{{Name: "carl", UID: 70001}, {Name: "dora", UID: 2001}} {
			answer = []host.User{known}
			a, err := l.ask(s, token)
			if a != nil || uids(err, nil).Status != prereq.Fail {
				t.Errorf("%v: %v", known, err)
			}
		}
		answer, down = nil, errors.New("the name service did not respond")
		a, err := l.ask(s, token)
		must(t, err)
		if c := uids(nil, a.Checks); c.Status != prereq.Warn || !strings.Contains(c.Detail, "did not respond") {
			t.Errorf("no answer: %+v", c)
		}
	})
}
