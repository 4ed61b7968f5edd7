package pushes

import (
	"cmp"
	"slices"
	"time"

	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// addEntries adds the push to the batch. Files that are too large for one entry get one each, unless they are in a
// directory.
func addEntries(b *entries.Batch, push *queue.Push, timeout *time.Duration, sensitive bool) error {
	build := func(p *queue.Push) (*queue.Command, error) {
		argv, env, stdin := p.Command()
		command := &queue.Command{
			Argv: argv, Env: env, Stdin: stdin, Dir: "/", Umask: 0o022,
			Timeout: *cmp.Or(timeout, &b.Server.Config.Queue.Timeout), QueuedAt: b.Server.Now(), QueuedBy: b.Server.Operator(),
			Sensitive: sensitive, Rerun: true, // Repeating a push is safe.
		}
		return command, command.Check()
	}
	whole, err := build(push)
	if err != nil {
		return err
	}
	if err = b.Add(whole); err == nil || len(push.Named()) == 1 && push.Named()[0].Kind == queue.ItemFile {
		return err
	}
	if push.IsUndo() || slices.ContainsFunc(push.Named(), func(it queue.Item) bool { return it.Kind.IsDir() }) {
		return install.ErrTooLarge()
	}
	b.Server.Warnf("the files exceed %s together, so each is a separate entry, with its own check and reload", human.Size(queue.MaxBody))
	b.Drafts = nil
	for _, file := range push.Named() {
		part := *push
		part.Items = lists.Filter(push.Items, func(it queue.Item) bool { return host.Within(file.Path, it.Path) })
		command, err := build(&part)
		if err == nil {
			err = b.Add(command)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
