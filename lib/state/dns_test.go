package state_test

import (
	"fmt"
	"testing"

	"iwx/lib/cluster"
)

// TestTransferKeys: a key stays until its node is deleted, gets a new key of its own, joins
// again, or is found to be of another version. The manager's, which the node may know, ends
// with it, and no other.
func TestTransferKeys(t *testing.T) {
	t.Parallel()
	s := newManager(t)
	admit(t, s, member("n1", "web1"), member("n2", "web2"))
	made := 0
	keys := func() map[string]string {
		t.Helper()
		list, err := s.TransferKeys(t.Context(), []string{"n1", "n2"}, func() string { made++; return fmt.Sprint("key", made) })
		must(t, err)
		return list
	}
	old := cluster.Certificate{Serial: "cd", Expires: at(9001), Key: "k1"}
	renewed := cluster.Certificate{Serial: "ef", Expires: at(9002), Key: "k1"}
	rekeyed := cluster.Certificate{Serial: "01", Expires: at(9003), Key: "k2"}
	use := func(c cluster.Certificate) func() error {
		return func() error { return s.UseCertificate(t.Context(), "n1", c) }
	}
	for _, step := range []struct {
		name string
		do   func() error
		ends bool
	}{
		{"nothing", func() error { return nil }, false},
		{"a certificate", use(old), false},
		{"an order to take a new key", func() error { return s.Rekey(t.Context(), "n1") }, false},
		{"another certificate for the old key", use(renewed), false},
		{"the new key", use(rekeyed), true},
		{"another certificate for it", use(cluster.Certificate{Serial: "02", Expires: at(9004), Key: "k2"}), false},
		{"joining again", func() error {
			return s.Admit(t.Context(), "kn1", func(*cluster.Token, []cluster.Node, uint64) (*cluster.Admitted, error) {
				return &cluster.Admitted{Node: member("n1", "web1")}, nil
			})
		}, true},
		{"deletion", func() error { return s.EndMembership(t.Context(), "n1", cluster.Deleted, "root", at(1)) }, true},
	} {
		before := keys()
		must(t, step.do())
		after := keys()
		if (before["n1"] != after["n1"]) != step.ends || (before[""] != after[""]) != step.ends || before["n2"] != after["n2"] {
			t.Errorf("%s: from %v to %v", step.name, before, after)
		}
	}
}
