package pushes

import (
	"context"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// The entry of a tracked push has only a keyed digest of each secret, so it can stay in the baseline. The nodes fetch the
// content from the manager, which keeps a copy until its members have it, and later reads its own file. Package receive does
// that part.

// markSecrets marks the files of the push that are sensitive now, or once were.
func (d *Draft) markSecrets(ctx context.Context) error {
	known, err := d.Server.Store.SecretPaths(ctx)
	if err != nil {
		return err
	}
	secret, followed := host.NewPathSet(known), d.files.Followed()
	remember := func(name string) {
		if !secret.Covers(name) {
			secret[name] = true
			d.secrets.Paths = append(d.secrets.Paths, name)
		}
	}
	if d.options.Sensitive {
		for _, name := range d.Push.NamedPaths() {
			remember(name)
		}
	}
	// A file that was read through a link is the same secret under both names.
	for _, link := range followed {
		if secret.Covers(link.Path) || secret.Covers(link.Target) {
			remember(link.Path)
			remember(link.Target)
		}
	}
	for i, item := range d.Push.Items {
		d.Push.Items[i].Secret = item.Kind == queue.ItemFile && secret.Covers(item.Path)
	}
	return nil
}

// entryPush returns the push as the log gets it, and whether its entry is sensitive. That is how secrets travel if they
// are not tracked, or if a node is too old to fetch them.
func (d *Draft) entryPush(ctx context.Context) (push *queue.Push, isSensitive bool, err error) {
	push = new(*d.Push)
	if !push.HasSecrets() {
		return push, false, nil // It shares the items, so that addEntries can free their contents.
	}
	push.Items = slices.Clone(push.Items)
	hasOldNode, err := d.hasOldNode(ctx)
	if err != nil {
		return nil, false, err
	}
	if hasOldNode && d.Targets.Scope == queue.ScopeBaseline {
		d.Targets.Scope = queue.ScopeMembers
		d.Remarks = append(d.Remarks, "secrets are only tracked once all nodes are upgraded; repeat this push then")
	}
	isSensitive = d.Targets.Scope != queue.ScopeBaseline
	hasReceivers := len(d.Nodes) > 0
	d.secrets.Contents = map[string][]byte{}
	for i, item := range push.Items {
		switch {
		case !item.Secret:
		case isSensitive:
			push.Items[i].Secret = false
		default:
			push.Items[i].Content = d.versions[i].Content
			if hasReceivers {
				d.secrets.Contents[string(d.versions[i].Content)] = item.Content
			}
		}
	}
	return push, isSensitive, nil
}

// hasOldNode reports whether a member cannot tell secrets from other files.
func (d *Draft) hasOldNode(ctx context.Context) (bool, error) {
	members, err := d.Server.Store.Registrations(ctx)
	isOld := func(n cluster.Registration) bool { return n.Membership == cluster.Member && n.IsBehindProtocol() }
	return slices.ContainsFunc(members, isOld), err
}
