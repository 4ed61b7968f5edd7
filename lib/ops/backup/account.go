package backup

import (
	"io/fs"
	"os"
	"path"

	"iwx/lib/archive"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/human"
)

// keepExcluded moves back the files that a rollback has put aside although the snapshot could not have them. A cache
// counts only if it was one at the time of the snapshot.
func (r *Recovery) keepExcluded(s *site.Site, aside string, from snapshot.Snapshot) {
	var names []string
	_ = archive.WalkIn(r.onDisk(s.Dir, aside), ".", func(_ *os.Root, dir string, e fs.DirEntry) error { // What it misses stays among the previous files.
		name := path.Join(dir, e.Name())
		isCache := e.IsDir() && r.exists(s.Dir, aside, name, snapshot.CacheTag) && r.exists(s.Dir, name, snapshot.CacheTag)
		if isCache {
			restored, _ := site.FileNames(r.onDisk(s.Dir, name))
			isCache = len(restored) == 1
		}
		if !isCache && (!from.Excluded(name) || r.exists(s.Dir, name)) {
			return nil
		}
		if r.exchange(s, aside, []string{name}) == nil { // Its directory may be gone.
			names = append(names, name)
		}
		return fs.SkipDir
	})
	if names != nil {
		r.Notef("snapshots exclude these, so they are unchanged: %s", human.JoinAtMost(names, 10))
	}
}
