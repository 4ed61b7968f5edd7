package installer

import (
	"context"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/state"
)

// QueueFor queues the installation of programs on the node with an ID.
func QueueFor(ctx context.Context, s *local.Server, node string, programs []string) (seq uint64, err error) {
	return Append(ctx, s, Command(s, programs), queue.Nodes(node))
}

// Command returns the command with which a node installs programs. args are those of iwx-cluster-setup install.
func Command(s *local.Server, args []string) *queue.Command {
	return &queue.Command{
		Argv: append([]string{"iwx-cluster-setup", "install"}, args...), Dir: "/", Umask: 0o022, Rerun: true,
		Timeout: s.Config.Queue.Timeout, QueuedAt: s.Now(), QueuedBy: s.Operator(),
	}
}

// Append queues a command for some nodes, wakes the daemon, and returns the number of the entry.
func Append(ctx context.Context, s *local.Server, command *queue.Command, targets queue.Targets) (seq uint64, err error) {
	body, err := command.Encode()
	if err != nil {
		return 0, err
	}
	defer s.Poke()
	entry, err := s.Store.Append(ctx, state.Draft{Kind: queue.KindCommand, Targets: targets, Body: body})
	return entry.Seq, err
}

// IsCommand reports whether c is a result of Command.
func IsCommand(c *queue.Command) bool {
	return len(c.Argv) > 1 && c.Argv[0] == "iwx-cluster-setup" && c.Argv[1] == "install"
}
