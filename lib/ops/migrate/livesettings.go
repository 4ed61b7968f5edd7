package migrate

import (
	"path"
	"slices"

	"iwx/lib/ops/sites/appurl"
)

// This file keeps the settings of a live site, when a clone replaces its files.

// liveFile returns the target's own version of a wp-config.php or .env, or nil if it has to get that of the source.
//
// These files describe one installation, with its address, logins and keys, and are never deployed. The exception is one
// that would not find the source's tables.
func (a *adapter) liveFile(name string, text []byte) []byte {
	base := path.Base(name)
	if !a.isLive || base != appurl.WordPressFile && base != appurl.EnvFile {
		return nil
	}
	own := a.target.read(name)
	if len(own) == 0 || appurl.TablePrefix(own) != appurl.TablePrefix(text) || len(a.named(own)) > 0 {
		return nil
	}
	var needed []string
	for _, ofSource := range a.named(text) {
		needed = append(needed, a.target.databases[ofSource])
	}
	used := a.target.toSource.named(own)
	slices.Sort(needed)
	slices.Sort(used)
	if !slices.Equal(needed, used) {
		return nil
	}
	a.target.kept = append(a.target.kept, name)
	if base == appurl.WordPressFile {
		return appurl.WithOwnKeys(own, a.domain)
	}
	return own
}
