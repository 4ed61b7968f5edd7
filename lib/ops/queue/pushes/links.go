package pushes

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/queue/install"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/human"
)

// checkLinkedParents looks at the directories above the pushed paths that are symbolic links on the manager. A node that
// has no such link gets the files in another place than the manager has them, so the link is named. If a node has
// nothing at that path, nothing there can be using it, and that is a likely mistake.
func (d *Draft) checkLinkedParents(ctx context.Context) error {
	for _, link := range d.linkedParents() {
		found, err := d.LookAt(ctx, link.Path)
		if err != nil {
			return err
		}
		if found.Links > 0 && found.Others == 0 && found.Lacking == nil {
			continue
		}
		fact := fmt.Sprintf("%s is a symbolic link to %s on this server", queue.Quote(link.Path), queue.Quote(link.Target))
		remedy := "to push the real files, name them: " + queue.Join(d.realPaths(link))
		if found.Lacking == nil {
			d.Remarks = append(d.Remarks, fact+"; "+remedy)
			continue
		}
		d.mistakes = append(d.mistakes, lint.Finding{
			Detail: fact + ", but would become a new directory on " + human.JoinAtMost(found.Lacking, 12),
			Remedy: remedy + "\nif the nodes should get that directory, add --follow-links",
		})
	}
	return nil
}

// realPaths returns where the manager has the named paths that are below a link.
func (d *Draft) realPaths(link linkedParent) []string {
	var paths []string
	for _, name := range d.paths {
		if rest, isBelow := strings.CutPrefix(name, link.Path+"/"); isBelow {
			paths = append(paths, filepath.Join(link.Target, rest))
		}
	}
	return paths
}

// linkedParent is a directory that is a symbolic link.
type linkedParent struct{ Path, Target string }

// linkedParents returns those above the paths that are pushed for the first time.
func (d *Draft) linkedParents() (links []linkedParent) {
	for _, version := range d.Revision.Files {
		_, isKnown := d.set.Files[version.Path]
		if version.Kind != queue.ItemParent || isKnown || d.options.Follow || d.rules.Owner(version.Path).Follow {
			continue
		}
		if _, err := os.Readlink(d.Server.Root + version.Path); err == nil {
			links = append(links, linkedParent{version.Path, install.Resolve(d.Server.Root, version.Path)})
		}
	}
	return links
}
