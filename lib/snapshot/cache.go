package snapshot

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// CacheTag is the file with which programs mark a directory that they can create again (bford.info/cachedir).
const CacheTag = "CACHEDIR.TAG"

// cacheContent ends the exclusion for a cache. restic stores its exclusions, so each snapshot knows what it has skipped.
const cacheContent = "/?*"

// findCaches returns the directories whose content a snapshot skips, with --root. restic's --exclude-caches would
// not name them, and would also skip virtual environments, without which an application does not start.
func (r *Repository) findCaches(ctx context.Context, c Content) (dirs []string) {
	const most, longest = 1000, 500 // Further caches are stored, since restic compares each file with each of these.
	for _, top := range c.Paths {
		if !r.settings.SkipCaches || top == mailserver.Mailboxes {
			continue
		}
		// restic reports what cannot be read.
		_ = filepath.WalkDir(filepath.Join(r.root, top), func(name string, e fs.DirEntry, err error) error {
			if err != nil || e.Name() != CacheTag || !e.Type().IsRegular() || !isCacheTag(name) {
				return ctx.Err()
			}
			dir := filepath.Dir(name)
			if slices.ContainsFunc(c.Needed, func(needed string) bool { return host.Within(filepath.Join(r.root, needed), dir) }) {
				return nil
			}
			isEnvironment := atomicfile.Exists(dir+"/pyvenv.cfg") || atomicfile.Exists(dir+"/conda-meta")
			if !isEnvironment && len(dirs) < most && len(dir) <= longest {
				dirs = append(dirs, dir)
			}
			return fs.SkipDir
		})
	}
	return dirs
}

func isCacheTag(name string) bool {
	const signature = "Signature: 8a477f597d28d172789f06886806bc55"
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	head := make([]byte, len(signature))
	_, err = f.ReadAt(head, 0)
	return err == nil && string(head) == signature
}

var escapedInPattern = input.Pattern(`\\(.)`)

// Caches returns the caches at, above or below a path, with --root, whose content the snapshot has skipped.
func (s Snapshot) Caches(at string) (dirs []string) {
	for _, exclusion := range s.Excludes {
		if pattern, is := strings.CutSuffix(exclusion, cacheContent); is && !strings.Contains(exclusion, anyDepth) {
			if dir := escapedInPattern().ReplaceAllString(pattern, "$1"); at == "/" || host.Within(dir, at) || host.Within(at, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}
