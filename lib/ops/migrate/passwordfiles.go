package migrate

import (
	"path"
	"path/filepath"
	"strings"

	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site/account"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// passwordFile matches a directive of .htaccess that names a file with passwords or groups.
var passwordFile = input.Pattern(`(?im)^\s*Auth(?:User|Group)File\s+["']?(/[^"'\s]+)`)

// ownPasswordFiles returns the password files that the .htaccess files of a copy name, and that its original lacks. They
// stay, so that the copy's password works again as soon as its rule is back. The paths are relative to the two trees.
func (r *run) ownPasswordFiles(live, staged ownership.Tree) (names []string) {
	if r.replacedSite == nil {
		return nil
	}
	settings, _ := account.FindSettings(filepath.Join(live.Dir, r.replacedSite.RelativeRoot())) // Then it has no rules.
	for _, text := range settings {
		for _, found := range passwordFile().FindAllStringSubmatch(text, -1) {
			name, isInside := strings.CutPrefix(path.Clean(found[1]), live.Dir+"/")
			if isInside && live.Has(name) && !live.IsDir(name) && !staged.Has(name) && bothHaveDirectories(live, staged, name) {
				names = lists.AppendNew(names, name)
			}
		}
	}
	return names
}

// bothHaveDirectories reports whether the path to a file has only real directories in both trees.
func bothHaveDirectories(live, staged ownership.Tree, name string) bool {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if !live.IsDir(dir) || !staged.IsDir(dir) {
			return false
		}
	}
	return true
}
