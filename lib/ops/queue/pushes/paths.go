package pushes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// maxNames limits the paths that one command names.
const maxNames = 5000

// namer turns the names that the operator gives into the paths under which files are tracked.
type namer struct {
	root  string
	rules queue.Rules
	real  map[string]string // the path of each rule that is below a symbolic link, by its real path
}

func newNamer(server *local.Server, rules queue.Rules) *namer {
	n := &namer{root: server.Root, rules: rules, real: map[string]string{}}
	for path := range rules {
		if real := n.realPath(path); real != path {
			n.real[real] = path
		}
	}
	return n
}

// realPath returns a path without symbolic links before its last name.
func (n *namer) realPath(path string) string {
	_, inside := filelint.Within(n.root, filelint.Resolved(n.root+path))
	return inside
}

// paths returns the absolute paths of some names, each once. A file that is tracked under another path, as /usr/lib is
// /lib, gets that one.
func (n *namer) paths(names []string, follow bool) ([]string, error) {
	if len(names) > maxNames {
		return nil, fault.Hint(fault.New(fault.Usage, "more than %d paths are named", maxNames), "name their directory instead")
	}
	var paths []string
	isListed := map[string]bool{}
	for _, name := range names {
		absolute, err := filepath.Abs(name)
		if err != nil {
			return nil, err
		}
		file, path := filelint.Within(n.root, absolute)
		if path == "/" || file == n.root || absolute == n.root {
			return nil, fault.New(fault.Usage, "cannot push the root directory")
		}
		if !follow && !n.rules.Owner(path).Follow {
			path = n.trackedName(path)
		}
		if !isListed[path] {
			paths, isListed[path] = append(paths, path), true
		}
	}
	return paths, nil
}

func (n *namer) trackedName(path string) string {
	real := n.realPath(path)
	for above := real; above != ""; above = queue.Parent(above) {
		if _, hasRule := n.rules[above]; hasRule {
			return real
		}
		if other, hasRule := n.real[above]; hasRule {
			return other + strings.TrimPrefix(real, above)
		}
	}
	return path
}

// checkNoAlias fails if a directory has a file in it that is tracked under another path.
func (n *namer) checkNoAlias(path string) error {
	real := n.realPath(path)
	for _, rule := range n.rules.Sorted() {
		isAlias := !rule.Off && !rule.Follow && !host.Within(rule.Path, path) && host.Within(n.realPath(rule.Path), real)
		if isAlias {
			err := fault.New(fault.Failed, "nothing was pushed, since %s contains the tracked %s under another path",
				queue.Quote(path), queue.Quote(rule.Path))
			return fault.Hint(err, "stop tracking that first: iwx-queue untrack %s", queue.Quote(rule.Path))
		}
	}
	return nil
}

// checkNamed fails if a named path cannot be pushed with its rule. It returns what the manager has there, or nil.
func (d *Draft) checkNamed(path string, rule queue.Rule) (fs.FileInfo, error) {
	file := d.Server.Root + path
	if d.options.Delete {
		if err := filelint.CheckDeletable(path, d.Server.Config.Storage.Paths()); err != nil {
			return nil, err
		}
	}
	info, err := os.Lstat(file)
	isDeleted := d.options.Delete || d.options.Overwrite && d.set.Rules.Mirrors(queue.Parent(path))
	switch {
	case errors.Is(err, fs.ErrNotExist) && isDeleted:
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.Hint(fault.New(fault.Usage, "cannot push %s: no such file", file),
			"create it on this server first, or remove it from the nodes with --delete")
	case err != nil:
		return nil, fault.WithCode(err, fault.Usage)
	}
	target, notLink := os.Readlink(file)
	behind, err := os.Stat(file)
	switch {
	case notLink != nil || err != nil:
		return info, nil
	case rule.Follow:
		return behind, nil
	case behind.IsDir() && d.set.Version(path).Kind != queue.ItemLink:
		// Does the operator mean the link or the files behind it? Either guess could harm the nodes.
		return nil, fault.Hint(fault.New(fault.Usage, "%s is a symbolic link to the directory %s", file, target),
			"to push its content, add --follow-links; to create the link: iwx-queue add --baseline -- ln -sfn %s %s",
			queue.Quote(target), queue.Quote(file))
	}
	return info, nil
}

// pathsOf returns the paths of some items.
func pathsOf(items []queue.Item) []string {
	return lists.Map(items, func(item queue.Item) string { return item.Path })
}
