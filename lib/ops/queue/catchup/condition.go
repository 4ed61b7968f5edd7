package catchup

import (
	"context"
	"fmt"

	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// hint has the commands that end a backlog.
const hint = "to list them: iwx-queue catch-up --dry-run\nto run them: iwx-queue catch-up"

// Conditions returns a warning while the manager has entries to catch up with.
func Conditions(ctx context.Context, server *local.Server) ([]condition.Condition, error) {
	missed, err := describeBacklog(ctx, server)
	if err != nil || missed == "" {
		return nil, err
	}
	return []condition.Condition{{
		Kind: condition.KindBacklog, State: "behind", Severity: condition.Warning,
		Detail: missed + "; pushes are refused until it has", Hint: hint,
	}}, nil
}

// Refuse fails while the manager has entries to catch up with, since any of them may change any file.
func Refuse(ctx context.Context, server *local.Server) error {
	missed, err := describeBacklog(ctx, server)
	if err != nil || missed == "" {
		return err
	}
	return fault.Hint(fault.New(fault.Failed, "nothing was pushed, since the files here may be out of date: %s", missed),
		hint+"\nto push this server's files anyway, check them with --diff, then add --force")
}

// Warn prints a warning while the manager has entries to catch up with.
func Warn(ctx context.Context, server *local.Server) error {
	missed, err := describeBacklog(ctx, server)
	if err != nil || missed == "" {
		return err
	}
	server.Warnf("%s; the command runs here before them, and on the nodes after them", missed)
	server.Hint(hint)
	return nil
}

// describeBacklog says which entries the manager has missed, or returns "" if there are none.
func describeBacklog(ctx context.Context, server *local.Server) (string, error) {
	overdue, err := server.Store.Overdue(ctx)
	if err != nil {
		return "", err
	}
	var numbers []string
	for _, entry := range overdue {
		if !entry.Restores {
			numbers = append(numbers, fmt.Sprint(entry.Seq))
		}
	}
	if numbers == nil {
		return "", nil
	}
	return fmt.Sprintf("this manager has not run %s from before its takeover or recovery: %s",
		human.Count(len(numbers), "entry", "entries"), human.JoinAtMost(numbers, 10)), nil
}
