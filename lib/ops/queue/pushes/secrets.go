package pushes

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/host"
)

// The entry of a tracked push has only a keyed digest of each secret, so it can stay in the baseline. The nodes fetch the
// content from the manager, which keeps a copy until its members have it, and later reads its own file. Package receive does
// that part.

// markSecrets marks the files of the push that are sensitive now, or once were. A secret stays one under another name: behind
// a symbolic link, or after a rename.
func (d *Draft) markSecrets(ctx context.Context) error {
	known, err := d.Server.Store.SecretPaths(ctx)
	if err != nil || len(known) == 0 && !d.options.Sensitive {
		return err
	}
	secret := host.NewPathSet(known)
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
	digests := map[string]bool{}
	for _, version := range d.known {
		if version.Secret {
			digests[string(version.Content)] = true
		}
	}
	for i, item := range d.Push.Items {
		if item.Kind != queue.ItemFile && item.Kind != queue.ItemLink {
			continue
		}
		target := d.realPath(item.Path)
		isRenamed := item.Kind == queue.ItemFile && len(item.Content) > 0 && digests[string(d.versions[i].Content)]
		if !secret.Covers(item.Path) && !secret.Covers(target) && !isRenamed {
			continue
		}
		// The links in a secret directory move on to new files beside their targets, as certbot's do.
		if dir := path.Dir(target); secret.Covers(path.Dir(item.Path)) && strings.Count(dir, "/") > 2 {
			remember(dir)
		}
		remember(item.Path)
		remember(target)
		d.Push.Items[i].Secret = item.Kind == queue.ItemFile
	}
	return nil
}

// realPath returns where a path leads on this server, or the path itself if it dangles.
func (d *Draft) realPath(name string) string {
	target, err := filepath.EvalSymlinks(filepath.Join(d.Server.Root, name))
	if err != nil {
		return name
	}
	_, inside := filelint.Within(d.Server.Root, target)
	return inside
}

// warnOfStoredSecret says so if an earlier push has stored what is a secret now. Backups may have it too.
func (d *Draft) warnOfStoredSecret() {
	for i, item := range d.Push.Items {
		earlier := d.known[item.Path]
		if item.Secret && !earlier.Secret && bytes.Equal(earlier.Content, d.versions[i].Content) {
			d.Warnings = append(d.Warnings, fmt.Sprintf("entry %d has already stored %s on all servers, so replace that secret",
				d.set.OriginOf(item.Path), queue.Quote(item.Path)))
			return
		}
	}
}

// touchesSecrets reports whether a push covers any path that was once sensitive.
func touchesSecrets(ctx context.Context, server *local.Server, push *queue.Push) (bool, error) {
	known, err := server.Store.SecretPaths(ctx)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(known, push.Covers()) || slices.ContainsFunc(push.NamedPaths(), host.NewPathSet(known).Covers), nil
}

// entryPush returns the push as the log gets it, and whether its entry is sensitive. That is how secrets travel if they
// are not tracked.
func (d *Draft) entryPush() (push *queue.Push, isSensitive bool) {
	push = new(*d.Push)
	if !push.HasSecrets() {
		return push, false // It shares the items, so that addEntries can free their contents.
	}
	push.Items = slices.Clone(push.Items)
	d.warnOfStoredSecret()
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
	return push, isSensitive
}
