package pushes

import (
	"context"
	"fmt"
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
	if d.options.Follow {
		return nil
	}
	for _, link := range d.files.LinkedParents {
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
func (d *Draft) realPaths(link install.Link) []string {
	var paths []string
	for _, name := range d.Push.NamedPaths() {
		if rest, isBelow := strings.CutPrefix(name, link.Path+"/"); isBelow {
			paths = append(paths, filepath.Join(link.Target, rest))
		}
	}
	return paths
}

// WarnOfMovedLink adds a warning to the batch if a link that the push has followed leads elsewhere by now.
func (d *Draft) WarnOfMovedLink() {
	if link := d.files.MovedLink(); link != "" {
		d.Warnings = append(d.Warnings,
			"the link to "+queue.Quote(link)+" has changed since it was read; to send its new target, repeat this push")
	}
}
