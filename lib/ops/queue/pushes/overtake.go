package pushes

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// appendIfNewest appends the records of the push, unless an entry has given the nodes newer files since it read its own.
// That takes no lock, so that a slow or stuck reload holds up no other push.
func (d *Draft) appendIfNewest(ctx context.Context, drafts ...state.Draft) (queue.OpID, error) {
	readAt := d.readAt
	for {
		first, err := d.Server.Store.AppendUnlessOvertaken(ctx, d.Push.NamedPaths(), readAt, d.secrets, drafts...)
		var other *state.Overtaken
		if !errors.As(err, &other) {
			return first, err
		}
		// The other entry was done with the files here before it was queued, so they are now at least as new.
		readAt = other.Seq
		now, err := readFiles(ctx, d.Server, d.options)
		if err == nil && slices.EqualFunc(now.Items, d.Push.Items, isSameItem) {
			continue
		}
		if err := install.ForgetRehearsal(d.Server.Paths, d.Push); err != nil {
			d.Server.Warnf("the next push with --if-changed may not reload on this server: %v", err)
		}
		err = fault.New(fault.Failed, "nothing was queued: %v, and the files here have changed since this push read them", other)
		return first, fault.Hint(err, "to see whether the nodes still lack anything: %s\nif they do, repeat this push", d.compareCommand())
	}
}

// isSameItem reports whether two readings of an item agree. The attributes of a parent directory do not count.
func isSameItem(a, b queue.Item) bool {
	if a.Path != b.Path || a.Kind != b.Kind {
		return false
	}
	if a.Kind == queue.ItemParent {
		return true
	}
	return a.Mode == b.Mode && a.Owner == b.Owner && a.Group == b.Group && bytes.Equal(a.Content, b.Content)
}
