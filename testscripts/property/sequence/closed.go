package sequence

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/sys/lists"
)

// This file closes directories, and checks that no site serves them wherever they arrive.

// closedPrefix begins the name of each such directory.
const closedPrefix = "closed-"

// addClosedFile closes a new directory of a site, and puts a file there. It returns the pattern.
func (r *run) addClosedFile(s fact) (pattern string) {
	dir := closedPrefix + r.word()
	pattern = "^/" + dir + "/"
	r.do("iwx-site edit %s --close %s", s.name, pattern)
	r.prepare("cd %s; mkdir %s; echo private >%[2]s/list.txt; chown -R --reference=. %[2]s", r.now.root(s), dir)
	return pattern
}

// closedPatterns returns those that addClosedFile has given to a site.
func (w world) closedPatterns(s fact) []string {
	return lists.Filter(w.list(s, "closed"), func(pattern string) bool { return strings.HasPrefix(pattern, "^/"+closedPrefix) })
}

// goLiveClosed puts a copy live that has closed a new directory. That is refused until the live site closes it too.
func (r *run) goLiveClosed() {
	s := r.site()
	if r.now.isOffline(s) {
		panic(skip{})
	}
	copied := r.addCopy(s)
	pattern := r.addClosedFile(copied)
	const replace = "iwx-site clone %s %s --replace --user %s"
	before := r.now
	r.mustName(pattern, 1, replace, copied.name, s.name, s.user)
	r.look()
	r.checkBack(before)
	r.do("iwx-site edit %s --close %s", s.name, pattern)
	r.do(replace, copied.name, s.name, s.user)
	must("test -e %s/%s%s/list.txt", r.now.root(s), closedPrefix, r.word())
	r.checkCopy(r.now, copied, s)
	r.deleteCopy(copied)
}

// checkClosed fails if a site serves a file in a closed directory, even one that belongs to a site inside it.
func (r *run) checkClosed(s fact) {
	root := r.now.root(s)
	check(fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !strings.HasPrefix(entry.Name(), closedPrefix) {
			return err
		}
		got := request(r.managerAddress(), s.name, "/"+name+"/list.txt")
		if !strings.HasPrefix(got, "403 ") {
			failf("%s answers %.100q for %s", s.name, got, filepath.Join(name, "list.txt"))
		}
		return nil
	}))
}
