package install

import (
	"crypto/sha256"
	"fmt"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// Rehearse runs the check and the reload of a push on the manager, where the files are already in place. With
// IfChanged, it reloads only if they differ from the last push that got past this step.
func Rehearse(paths host.Paths, p *queue.Push, run func(step, line string) error) error {
	j, err := loadJournal(paths)
	if err != nil {
		return err
	}
	changed := j.notePushed(p)
	if err := run("check", p.Check); err != nil {
		return err
	}
	if !changed && p.IfChanged {
		return nil
	}
	if err := run("reload", p.Reload); err != nil {
		return err
	}
	if !changed {
		return nil
	}
	// Other pushes may have written the journal while the commands ran.
	j, err = loadJournal(paths)
	if err != nil {
		return err
	}
	j.notePushed(p)
	return j.save(paths)
}

// ForgetRehearsal makes the next push of these files reload on the manager. It is for a push that another one has
// overtaken, after which nobody knows which version is loaded.
func ForgetRehearsal(paths host.Paths, p *queue.Push) error {
	j, err := loadJournal(paths)
	if err != nil {
		return err
	}
	for _, it := range p.Items {
		delete(j.Pushed, it.Path)
	}
	return j.save(paths)
}

// notePushed remembers the items of a push, and reports whether they differ from those that were last pushed.
func (j *journal) notePushed(p *queue.Push) (changed bool) {
	present := map[string]bool{}
	for _, it := range p.Items {
		present[it.Path] = true
		digest := itemDigest(it)
		if it.Kind != queue.ItemParent && j.Pushed[it.Path] != digest {
			j.Pushed[it.Path] = digest
			changed = true
		}
	}
	covers := p.Covers()
	for path := range j.Pushed {
		if covers(path) && !present[path] {
			delete(j.Pushed, path)
			changed = true
		}
	}
	return changed
}

// itemDigest identifies a version of an item. It makes no copy of the content.
func itemDigest(it queue.Item) queue.Hash {
	hash := sha256.New()
	fmt.Fprintf(hash, "%s %o %d %d ", it.Kind, it.Mode, it.UID, it.GID)
	hash.Write(it.Content)
	return queue.Hash(hash.Sum(nil))
}
