package sites

import (
	"fmt"

	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/state"
)

// lifetimeWarnings names the sites that end the sessions of another site of their account early, if the change has set
// the lifetime of either. Sites without a lifetime of their own do not, since iwx-sited gives them the longest.
func lifetimeWarnings(specs []site.Spec, users []user, before map[string]*state.SiteRow) (warnings []string) {
	byUser := map[uint32][]*site.Spec{}
	changed := map[uint32]bool{}
	for i := range specs {
		s := &specs[i]
		former := ""
		if row := before[s.Domain]; row != nil {
			former = row.Pool
		}
		changed[s.UID] = changed[s.UID] || lifetimeOf(former) != lifetimeOf(s.Pool)
		byUser[s.UID] = append(byUser[s.UID], s)
	}
	for _, u := range users {
		if len(u.after) == 0 || !changed[u.after[0].UID] {
			continue
		}
		if warning := compareLifetimes(append(byUser[u.after[0].UID], u.others...)); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

// compareLifetimes returns a warning if the sites of one account have set different lifetimes, or "".
func compareLifetimes(specs []*site.Spec) string {
	var shortest, longest *site.Spec
	for _, s := range specs {
		seconds := lifetimeOf(s.Pool)
		if s.Deleted || seconds == 0 {
			continue
		}
		if shortest == nil || seconds < lifetimeOf(shortest.Pool) {
			shortest = s
		}
		if longest == nil || seconds > lifetimeOf(longest.Pool) {
			longest = s
		}
	}
	if shortest == longest {
		return ""
	}
	return fmt.Sprintf("%s ends the sessions of %s after %d seconds, because they share a directory; "+
		"give both the same session.gc_maxlifetime, or separate accounts", shortest.Domain, longest.Domain, lifetimeOf(shortest.Pool))
}

func lifetimeOf(pool string) int {
	seconds, _ := phpfpm.SessionLifetime(pool)
	return seconds
}
