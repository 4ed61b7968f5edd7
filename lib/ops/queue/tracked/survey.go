package tracked

import (
	"context"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/host"
)

// survey compares a server's files with a state. Unlike a Scan, it looks at the tracked paths one by one, and follows the
// links that a push writes through.
type survey struct {
	*baseline.State
	set     *Set
	scanner *install.Scanner

	// If these are set, it only looks at what has changed below some paths from a time on.
	paths host.PathSet
	since time.Time

	differing []queue.Item
	watched   []string // the directories and links at which something may change
}

func (s *survey) run(ctx context.Context) error {
	var dirs []string
	for path, row := range s.Files {
		if row.Kind == queue.ItemParent || s.paths != nil && !s.paths.Covers(path) || s.Spares(path, s.set.server.Identity.NodeID) {
			continue
		}
		found, err := s.compare(ctx, row.Item)
		if err != nil {
			return err
		}
		// A node's own files only count as drift in a mirrored directory.
		isOpen := s.since.IsZero() && s.Rules.Mirrors(path) || !s.since.IsZero() && !found.Written.Before(s.since)
		if row.Kind == queue.ItemDir && found.Kind == queue.ItemDir && isOpen {
			dirs = append(dirs, path)
		}
	}
	extras, err := install.Node{Paths: s.set.server.Paths}.Extras(dirs, s.isAccountedFor)
	if err != nil {
		return err
	}
	for _, path := range extras {
		if err := s.addExtra(ctx, path); err != nil {
			return err
		}
	}
	queue.SortItems(s.differing)
	return nil
}

// compare notes a path if the server has another version there.
func (s *survey) compare(ctx context.Context, wanted *queue.Item) (install.Found, error) {
	found, info, err := s.scanner.Stat(ctx, wanted.Path, false)
	if found.Kind == queue.ItemDir || found.Kind == queue.ItemLink {
		s.watched = append(s.watched, wanted.Path)
	}
	if err == nil && found.Kind == queue.ItemLink && (wanted.Kind == queue.ItemFile || wanted.Kind == queue.ItemDir) {
		found, info, err = s.scanner.Stat(ctx, wanted.Path, true)
	}
	if err != nil || found.Changed.Before(s.since) {
		return found, err
	}
	if err := s.scanner.Digest(&found, info); err != nil || found.IsManaged || wanted.Matches(&found.Item) {
		return found, err
	}
	// A rule's mode and owner were never meant for the manager's own file.
	hasContent := wanted.HasContentOf(&found.Item)
	if rule := s.Rules.Owner(wanted.Path); hasContent && s.set.Notes.Epoch != 0 && rule.Mode+rule.Owner != "" {
		return found, nil
	}
	if hasContent || !found.Written.Before(s.since) {
		s.differing = append(s.differing, found.Item)
	}
	return found, nil
}

func (s *survey) isAccountedFor(path string) bool {
	_, hasRow := s.Files[path]
	return hasRow || s.Rules[path].Off || s.Excepts(path, s.set.server.Identity.NodeID) || IsScratchFile(path)
}

// addExtra notes a file that only this server has, or a directory with all that is in it.
func (s *survey) addExtra(ctx context.Context, path string) error {
	root := s.scanner.Root
	return filepath.WalkDir(root+path, func(file string, _ fs.DirEntry, err error) error {
		if err != nil {
			return nil // It has just gone.
		}
		found, err := s.scanner.Look(ctx, strings.TrimPrefix(file, root), false)
		if err == nil && found.Kind != queue.ItemGone && !found.Written.Before(s.since) {
			s.differing = append(s.differing, found.Item)
		}
		return err
	})
}

// FileTime returns a time that is not later than the stamps of files that change from now on.
func FileTime() time.Time {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) // Linux has had this clock since 2.6.32.
	return time.Unix(now.Unix())
}

// FindGenerated returns the files of some rules that have come to differ from a state since the commands of those rules began.
func (s *Set) FindGenerated(ctx context.Context, scanner *install.Scanner, state *baseline.State, rules []queue.Rule,
	began time.Time,
) ([]queue.Item, error) {
	look := &survey{State: state, set: s, scanner: scanner, paths: host.PathSet{}, since: began}
	for _, rule := range rules {
		if !rule.HasCommands() {
			continue
		}
		// The command of a single file often writes another one beside it.
		look.paths[rule.Path] = true
		if dir := queue.Parent(rule.Path); state.Version(rule.Path).Kind == queue.ItemFile && state.Has(dir) {
			look.paths[dir] = true
		}
	}
	if len(look.paths) == 0 {
		return nil, nil
	}
	err := look.run(ctx)
	return look.differing, err
}
