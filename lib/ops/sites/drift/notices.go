package drift

import (
	"iwx/lib/condition"
	"iwx/lib/site/unit"
)

// The states of the conditions in this file that other code asks for.
const (
	stateFailing = "failing"

	// ShortOfMemory says that a server keeps stopping sites. That alone needs no attention, since they start again on demand.
	ShortOfMemory = "short of memory"
)

// Notices returns what has recently gone wrong with the programs that the server below root runs for sites.
func Notices(root string) (list []condition.Condition) {
	units := unit.On(root, nil)
	for _, notice := range units.Notices() {
		c := failingSite(notice.Domain, notice.Text)
		switch notice.Kind {
		case unit.Overloaded:
			c.State = "overloaded"
			c.Hint = "check what the site is waiting for, such as its database; " +
				"to allow more concurrent requests: iwx-site edit DOMAIN --php-set pm.max_children=N"
		case unit.Crowded:
			c.State = "overloaded"
			c.Hint = "each open request or WebSocket takes one of the site's Apache threads; see LIMITS in iwx-programs(7)"
		case unit.AtMemory, unit.AtCPU, unit.AtTasks:
			c.State = "limited"
			c.Hint = "iwx-site top shows what sites use; to raise a limit: iwx-site edit DOMAIN --memory SIZE, --cpu N% or --tasks N"
		}
		list = append(list, c)
	}
	if units.IsEvicting() {
		list = append(list, condition.Condition{Kind: condition.KindSites, State: ShortOfMemory})
	}
	return list
}

func failingSite(domain, why string) condition.Condition {
	return condition.Condition{
		Kind: condition.KindSites, Item: domain, State: stateFailing, Severity: condition.Warning, Detail: why,
		Hint: "iwx-site log DOMAIN has the messages",
	}
}
