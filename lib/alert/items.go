package alert

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/condition"
	"iwx/lib/sys/wait"
)

// A problem has all conditions of one kind on one server, such as each mail account that has reached its limit. This file
// makes each further item news, so that the first customer's problem does not swallow the second's.

// items returns the items that deserve an alert of their own. The steps of a self-test fail one by one for a single cause, and
// the item of a queue is only the place where it has stopped.
func (p *Problem) items() map[string]bool {
	if p.Kind == condition.KindQueue || p.Kind == condition.KindSelfTest {
		return map[string]bool{"": true}
	}
	items := map[string]bool{}
	for _, c := range p.conditions {
		for _, item := range itemsOf(c) {
			items[item] = true
		}
	}
	return items
}

func itemsOf(c condition.Condition) []string { return strings.Split(cmp.Or(c.Covers, c.Item), "\n") }

// noteItems follows the items of a problem that has been announced, and reports whether it has a new one. An item that
// returns within steady is not new. p is nil if the problem is over.
func (t *Told) noteItems(p *Problem, now time.Time) (hasNew bool) {
	if p == nil || t.Said == "" {
		t.NewItemAt = time.Time{}
		return false
	}
	if t.Items == nil { // It was announced through its consequences, or by an earlier version.
		t.sayItems(p)
	}
	present, known := p.items(), map[string]time.Time{}
	for item, gone := range t.Items {
		if present[item] {
			known[item] = time.Time{}
		} else if gone.IsZero() || wait.Since(gone, now) < steady {
			known[item] = cmp.Or(gone, now)
		}
	}
	t.Items = known
	for item := range present {
		_, isKnown := known[item]
		hasNew = hasNew || !isKnown
	}
	if !hasNew {
		t.NewItemAt = time.Time{}
		return false
	}
	t.NewItemAt = cmp.Or(t.NewItemAt, now)
	p.putNewItemsFirst(known)
	return true
}

// sayItems records that a message has named the items of a problem, or with nil that the problem is over.
func (t *Told) sayItems(p *Problem) {
	t.NewItemAt = time.Time{}
	if p == nil {
		t.Items = nil
		return
	}
	said := map[string]time.Time{}
	maps.Copy(said, t.Items)
	for item := range p.items() {
		said[item] = time.Time{}
	}
	t.Items = said
}

// putNewItemsFirst reorders the details and the hints, since a message has room for only a few.
func (p *Problem) putNewItemsFirst(known map[string]time.Time) {
	isNew := func(item string) bool {
		_, isKnown := known[item]
		return !isKnown
	}
	var fresh, old []condition.Condition
	for _, c := range p.conditions {
		if slices.ContainsFunc(itemsOf(c), isNew) {
			fresh = append(fresh, c)
		} else {
			old = append(old, c)
		}
	}
	var reordered Problem
	for _, c := range slices.Concat(fresh, old) {
		reordered.add(c)
	}
	p.Text, p.Hints = reordered.Text, reordered.Hints
}
