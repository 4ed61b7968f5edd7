package catchup

import (
	"context"
	"fmt"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Conditions returns a warning while the manager has entries to catch up with.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	overdue, err := server.Store.Overdue(ctx)
	overdue = lists.Filter(overdue, func(e state.OwedEntry) bool { return !e.Restores })
	if err != nil || len(overdue) == 0 {
		return nil, err
	}
	numbers := lists.Map(overdue, func(e state.OwedEntry) string { return fmt.Sprint(e.Seq) })
	return []condition.Condition{{
		Kind: condition.KindBacklog, State: "behind", Severity: condition.Warning,
		Detail: fmt.Sprintf("this manager has not run %s from before it took over: %s",
			human.Count(len(overdue), "entry", "entries"), human.JoinAtMost(numbers, 10)),
		Hint: "to list them: iwx-queue catch-up --dry-run\nto run them: iwx-queue catch-up",
	}}, nil
}
