package lb_test

import (
	"maps"
	"reflect"
	"slices"
	"testing"

	"iwx/lib/lb"
)

const role = lb.ManagerID

func setupOf(scheduler string, weights map[string]int, only ...string) lb.Setup {
	return lb.Setup{Policies: []lb.Policy{{Port: 80, Scheduler: scheduler, Weights: weights, Only: only}}}
}

func TestForManager(t *testing.T) {
	t.Parallel()
	stored := setupOf("wlc", map[string]int{role: 20, "web1": 150}, "web1", "web2")
	stored.Drains = []lb.Drain{{Server: "web2"}}
	tests := map[string]struct {
		weights map[string]int
		only    []string
		drained string
	}{
		"other": {map[string]int{"web1": 150}, []string{"web1", "web2"}, "web2"},
		"web1":  {map[string]int{role: 20}, []string{role, "web2"}, "web2"},
		"web2":  {map[string]int{role: 20, "web1": 150}, []string{role, "web1"}, role},
	}
	for manager, want := range tests {
		got := stored.ForManager(manager)
		policy := got.Policies[0]
		if !maps.Equal(policy.Weights, want.weights) || !slices.Equal(policy.Only, want.only) || got.Drains[0].Server != want.drained {
			t.Errorf("with %s as the manager: got %+v, want %+v", manager, got, want)
		}
		// Saving an unrelated change must not alter what is stored.
		if saved := got.ForStorage(manager, stored); !reflect.DeepEqual(saved, stored) {
			t.Errorf("with %s as the manager: stored %+v, want %+v", manager, saved, stored)
		}
	}
}

func TestForStorage(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name                  string
		before, changed, want lb.Setup
	}{
		{
			name:    "a new weight belongs to the role, and a place among several members to the server",
			changed: setupOf("wlc", map[string]int{role: 20}, role, "web2"),
			want:    setupOf("wlc", map[string]int{role: 20}, "web1", "web2"),
		},
		{
			name:    "a share of the sites belongs to the server",
			changed: setupOf(lb.BySite, map[string]int{role: 20}, role, "web2"),
			want:    setupOf(lb.BySite, map[string]int{"web1": 20}, "web1", "web2"),
		},
		{
			name:    "a policy for the manager alone stays with the role",
			changed: setupOf(lb.BySite, nil, role),
			want:    setupOf(lb.BySite, nil, role),
		},
		{
			name:    "an edit changes the weight that was shown",
			before:  setupOf("wlc", map[string]int{"web1": 150}, "web1"),
			changed: setupOf("wlc", map[string]int{role: 90}, role),
			want:    setupOf("wlc", map[string]int{"web1": 90}, "web1"),
		},
	}
	for _, test := range tests {
		if got := test.changed.ForStorage("web1", test.before); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", test.name, got.Policies, test.want.Policies)
		}
	}
}
