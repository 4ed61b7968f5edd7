package state_test

import (
	"errors"
	"net/netip"
	"testing"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

func TestTokens(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	one := &cluster.Token{ID: "k1", Name: "web1", Hash: []byte("1"), From: cluster.FromNow, CreatedAt: at(10), ExpiresAt: at(100)}
	two := &cluster.Token{ID: "k2", Name: "web1", Hash: []byte("2"), Address: netip.MustParseAddr("192.0.2.9"), From: cluster.FromBeginning, Rejoin: "n9", CreatedAt: at(20), ExpiresAt: at(100)}
	must(t, s.AddToken(t.Context(), one))
	must(t, s.AddToken(t.Context(), two))
	list, err := s.Tokens(t.Context())
	must(t, err)
	revoked := *one
	revoked.RevokedAt = at(20)
	equal(t, "tokens", list, []cluster.Token{*two, revoked})

	err = s.RevokeToken(t.Context(), "k2", at(30))
	must(t, err)
	must(t, s.RevokeToken(t.Context(), "k2", at(40)))
	list, err = s.Tokens(t.Context())
	must(t, err)
	equal(t, "revoked at", list[0].RevokedAt, at(30)) // the first time counts
	err = s.RevokeToken(t.Context(), "k9", at(40))
	wantFault(t, err, fault.Failed, `no such token "k9"`, "iwx-node token list")
}

func TestAdmit(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	n := member("n1", "web1")
	admit(t, s, n)
	got, err := s.Members(t.Context())
	must(t, err)
	equal(t, "members", got, []cluster.Node{n})
	err = s.RevokeToken(t.Context(), "kn1", at(9))
	wantFault(t, err, fault.Failed, "has already been used: web1 joined with it", "iwx-node delete web1")

	errNo := errors.New("no")
	must(t, s.AddToken(t.Context(), &cluster.Token{ID: "k2", Name: "web2", Hash: []byte("h"), From: cluster.FromNow}))
	err = s.Admit(t.Context(), "k2", func(k *cluster.Token, nodes []cluster.Node, _ uint64) (*cluster.Admitted, error) {
		equal(t, "nodes", len(nodes), 1)
		k.UsedAt = at(9)
		return &cluster.Admitted{Node: member("n2", "web2")}, errNo
	})
	if !errors.Is(err, errNo) {
		t.Errorf("admit: %v", err)
	}
	must(t, s.Admit(t.Context(), "k9", func(k *cluster.Token, _ []cluster.Node, _ uint64) (*cluster.Admitted, error) {
		if k != nil {
			t.Errorf("token k9 is %+v", k)
		}
		return nil, nil
	}))
	got, err = s.Members(t.Context())
	must(t, err)
	equal(t, "members still", got, []cluster.Node{n})
}

// TestAdmitRefusesDuplicates: the database refuses a second member with the same name or machine.
func TestAdmitRefusesDuplicates(t *testing.T) {
	t.Parallel()
	for what, change := range map[string]func(*cluster.Node){
		"name":    func(n *cluster.Node) { n.Name = "web1" },
		"machine": func(n *cluster.Node) { n.MachineID = "machine-n1" },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			s := newManager(t)
			admit(t, s, member("n1", "web1"))
			n := member("n2", "web2")
			change(&n)
			must(t, s.AddToken(t.Context(), &cluster.Token{ID: "k2", Name: "web2", Hash: []byte("h"), From: cluster.FromNow}))
			err := s.Admit(t.Context(), "k2", func(k *cluster.Token, _ []cluster.Node, _ uint64) (*cluster.Admitted, error) {
				return &cluster.Admitted{Node: n}, nil
			})
			if err == nil {
				t.Error("it was admitted")
			}
			list, err := s.Members(t.Context())
			must(t, err)
			if len(list) != 1 || list[0].ID != "n1" {
				t.Errorf("members are %+v", list)
			}
		})
	}
}

// TestAddress: a node's address changes once, even if it is set again, and only
// the intended address is forgotten.
func TestAddress(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	admit(t, s, member("n1", "web1"))
	first, second, third := member("n1", "web1").Address, netip.MustParseAddr("192.0.2.22"), netip.MustParseAddr("192.0.2.33")
	for range 2 {
		must(t, s.SetAddress(t.Context(), "n1", second, first))
	}
	must(t, s.SetAddress(t.Context(), "n1", second, third)) // it has it already
	must(t, s.ForgetFormer(t.Context(), "n1", third))       // an earlier one's
	list, err := s.Members(t.Context())
	must(t, err)
	registrations, err := s.Registrations(t.Context())
	must(t, err)
	equal(t, "addresses", []netip.Addr{list[0].Address, list[0].FormerAddr, registrations[0].Address, registrations[0].FormerAddr}, []netip.Addr{second, first, second, first})
	must(t, s.ForgetFormer(t.Context(), "n1", first))
	if list, err = s.Members(t.Context()); err != nil || list[0].FormerAddr.IsValid() {
		t.Errorf("the former address is %s: %v", list[0].FormerAddr, err)
	}
}
