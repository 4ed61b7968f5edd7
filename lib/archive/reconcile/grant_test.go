package reconcile

import (
	"slices"
	"testing"

	"iwx/lib/archive"
)

// TestOnlyApplyGrants: no archive, copy or snapshot gives an account a grant or takes one away, even a new account.
func TestOnlyApplyGrants(t *testing.T) {
	sites := []archive.Site{{Domain: "a.example"}}
	want := &archive.Account{User: "ann", Sites: sites, MailGrants: []string{"wanted.example"}}
	for _, have := range []*archive.Account{{User: "ann"}, {User: "ann", Sites: sites, MailGrants: []string{"present.example"}}} {
		for _, op := range []Op{Import, Clone, Rollback, Restore, Apply} {
			plan, err := Make(Request{Op: op, Have: have, Want: want})
			if err != nil {
				t.Fatal(err)
			}
			expected := have.MailGrants
			if op == Apply {
				expected = want.MailGrants
			}
			if !slices.Equal(plan.After.MailGrants, expected) {
				t.Errorf("operation %d: got %v, want %v", op, plan.After.MailGrants, expected)
			}
		}
	}
}
