package snapshot

import (
	"path"
	"slices"
	"strings"

	"iwx/lib/sys/lists"
)

// leftOut returns a function that reports whether Save skips a path, with --root, whose directory it stores. homes and
// caches are as for exclusions.
func (r *Repository) leftOut(homes, caches []string) func(name string) bool {
	isCache := lists.Set(caches)
	return func(name string) bool {
		if isCache[name] || strings.HasPrefix(path.Base(name), StagePrefix) {
			return true
		}
		for _, pattern := range r.settings.Exclude {
			if slices.ContainsFunc(homes, func(parent string) bool { return excludes(path.Join(r.root, parent), pattern, name) }) {
				return true
			}
		}
		return false
	}
}

// excludes reports whether a pattern of backup.exclude matches a path in one of the sites' directories in parent.
func excludes(parent, pattern, name string) bool {
	rest, isBelow := strings.CutPrefix(name, parent+"/")
	_, inSite, isInSite := strings.Cut(rest, "/")
	return isBelow && isInSite && matchesEnd(pattern, inSite)
}

// matchesEnd reports whether a pattern matches the last parts of a relative path.
func matchesEnd(pattern, name string) bool {
	parts := strings.Split(name, "/")
	matches, _ := path.Match(pattern, strings.Join(parts[max(0, len(parts)-1-strings.Count(pattern, "/")):], "/"))
	return matches
}
