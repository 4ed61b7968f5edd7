package host

import "path"

// PathSet is a set of absolute paths.
type PathSet map[string]bool

// NewPathSet returns the set of some paths.
func NewPathSet(paths []string) PathSet {
	set := PathSet{}
	for _, name := range paths {
		set[name] = true
	}
	return set
}

// Covers reports whether the set has a path, or a directory above it.
func (s PathSet) Covers(name string) bool {
	for !s[name] && len(name) > 1 {
		name = path.Dir(name)
	}
	return s[name]
}
