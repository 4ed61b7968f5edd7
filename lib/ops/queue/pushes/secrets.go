package pushes

import (
	"context"
	"path"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/sys/host"
)

// markSecrets marks the changed files that are sensitive now, or once were. A secret stays one under another name: behind a
// symbolic link, or after a rename.
func (d *Draft) markSecrets(ctx context.Context) (err error) {
	if d.secretPaths, err = d.Server.Store.SecretPaths(ctx); err != nil || d.secretPaths == nil && !d.options.Sensitive {
		return err
	}
	secret := host.NewPathSet(d.secretPaths)
	remember := func(name string) {
		if !secret.Covers(name) {
			secret[name], d.newSecrets = true, append(d.newSecrets, name)
		}
	}
	if d.options.Sensitive {
		for _, name := range d.paths {
			remember(name)
		}
	}
	for name, version := range d.scan.Files {
		isLink := version.Kind == queue.ItemLink || version.Kind == queue.ItemFile && d.rules.Owner(name).Follow
		if !isLink {
			continue
		}
		target := install.Resolve(d.Server.Root, name)
		if !secret.Covers(name) && !secret.Covers(target) {
			continue
		}
		// The links in a secret directory move on to new files beside their targets, as certbot's do.
		if dir := path.Dir(target); secret.Covers(path.Dir(name)) && strings.Count(dir, "/") > 2 {
			remember(dir)
		}
		remember(name)
		remember(target)
	}

	digests := map[string]bool{}
	for name, row := range d.set.Files {
		if row.Kind == queue.ItemFile && secret.Covers(name) {
			digests[string(row.Content)] = true
		}
	}
	for i := range d.Revision.Files {
		version := &d.Revision.Files[i]
		if version.Kind == queue.ItemFile && digests[string(version.Content)] && len(d.contents[string(version.Content)]) > 0 {
			remember(version.Path)
		}
		version.Secret = version.Secret || version.Kind == queue.ItemFile && secret.Covers(version.Path)
	}
	d.secretPaths = append(d.secretPaths, d.newSecrets...)
	d.Revision.HasSecrets = touchesSecrets(d.Revision.Rules, d.secretPaths)
	return nil
}

// touchesSecrets reports whether the commands of some rules may read a secret.
func touchesSecrets(rules []queue.Rule, secretPaths []string) bool {
	owned := host.PathSet{}
	for _, rule := range rules {
		owned[rule.Path] = true
	}
	secret := host.NewPathSet(secretPaths)
	return slices.ContainsFunc(secretPaths, owned.Covers) || slices.ContainsFunc(rules, func(rule queue.Rule) bool { return secret.Covers(rule.Path) })
}
