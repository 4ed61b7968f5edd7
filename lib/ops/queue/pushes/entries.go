package pushes

import (
	"cmp"
	"runtime/debug"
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
	template := queue.Command{
		Dir: "/", Umask: 0o022, Timeout: *cmp.Or(timeout, &b.Server.Config.Queue.Timeout),
		QueuedAt: b.Server.Now(), QueuedBy: b.Server.Operator(),
		Sensitive: sensitive, Rerun: true, // Repeating a push is safe.
	}
	named := push.Named()
	if contentSize(push) <= install.MaxEntry {
		whole, err := commandFor(push, template)
		if err != nil {
			return err
		}
		err = b.Add(whole)
		if err == nil || len(named) == 1 && named[0].Kind == queue.ItemFile {
			return err
		}
	}
	if push.IsUndo() || slices.ContainsFunc(named, func(it queue.Item) bool { return it.Kind.IsDir() }) {
		return install.ErrTooLarge()
	}
	b.Server.Warnf("the files exceed %s together, so each is a separate entry, with its own check and reload", human.Size(install.MaxEntry))
	return addEntryPerFile(b, push, template)
}

// contentSize returns the number of bytes in the files of a push.
func contentSize(push *queue.Push) (size int) {
	for _, it := range push.Items {
		if it.Kind == queue.ItemFile {
			size += len(it.Content)
		}
	}
	return size
}

// limitGarbage keeps the memory of this process close to the size of a push that needs several entries. Encoding those and
// reading their earlier versions leaves garbage, and the collector would wait until that is as large as the files.
func limitGarbage(push *queue.Push) {
	if size := int64(contentSize(push)); size > install.MaxEntry {
		debug.SetMemoryLimit(size + max(size/4, 6*install.MaxEntry))
	}
}

// commandFor returns the template with the command line and the input of a push.
func commandFor(push *queue.Push, template queue.Command) (*queue.Command, error) {
	command := &template
	command.Argv, command.Env, command.Stdin = push.Command()
	return command, command.Check()
}

// addEntryPerFile adds an entry for each path that the push names. So that a large push is in memory only once, the
// content of each file becomes a part of its entry, and the copy that was read is freed.
func addEntryPerFile(b *entries.Batch, push *queue.Push, template queue.Command) error {
	for _, name := range lists.Map(push.Named(), func(it queue.Item) string { return it.Path }) {
		part := *push
		part.Items = lists.Filter(push.Items, func(it queue.Item) bool { return host.Within(name, it.Path) })
		command, err := commandFor(&part, template)
		if err != nil {
			return err
		}
		if err := b.Add(command); err != nil {
			return err
		}
		encoded, err := queue.DecodeCommand(b.Drafts[len(b.Drafts)-1].Body)
		if err != nil {
			return err
		}
		if file := lists.Find(push.Items, func(it queue.Item) bool { return it.Path == name }); file.Kind == queue.ItemFile {
			file.Content = encoded.Stdin
		}
	}
	return nil
}
