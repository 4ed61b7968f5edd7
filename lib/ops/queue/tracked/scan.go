package tracked

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// The limits of the files and directories that are tracked together, and of the names in a new path.
const (
	maxScanned = 500_000
	maxDepth   = 64
)

// Scan is what the manager has at and below some paths.
type Scan struct {
	// Files has the versions with the modes and owners of their rules. One is Secret unless everybody can read it.
	Files    map[string]*queue.Item
	Followed []string // the symbolic links whose targets stand in for them

	set       *Set
	scanner   *install.Scanner
	rules     queue.Rules
	roots     host.PathSet
	overrides map[string]func(*queue.Item) // by the path of a rule
	leftOut   host.PathSet
	real      map[string]string // of the paths that lead through a link
	filled    map[string]bool   // the directories that have something to push

	newFiles int
	newSize  int64 // in bytes
}

// place is a path that a scan is about to look at.
type place struct {
	path      string
	real      string // on this machine, without symbolic links before its last name
	rule      queue.Rule
	isPrivate bool // not everybody can enter the directories above it
}

// Scan looks at the manager's files at and below some paths. rules stands in for those of the set.
func (s *Set) Scan(ctx context.Context, scanner *install.Scanner, rules queue.Rules, paths []string) (*Scan, error) {
	scan := &Scan{
		Files: map[string]*queue.Item{}, set: s, scanner: scanner, rules: rules, roots: host.NewPathSet(paths),
		overrides: map[string]func(*queue.Item){}, leftOut: host.PathSet{}, filled: map[string]bool{},
		real: map[string]string{},
	}
	// A rule may be below something that is left out.
	for _, rule := range rules.Sorted() {
		if !rule.Off && scan.roots.Covers(rule.Path) {
			paths = append(slices.Clip(paths), rule.Path)
		}
	}
	for _, path := range paths {
		if scan.Files[path] != nil {
			continue
		}
		root := place{path: path, real: filelint.Resolved(s.server.Root + path), rule: rules.Owner(path)}
		root.isPrivate = scan.isPrivate(root.real)
		if err := scan.add(ctx, root); err != nil {
			return nil, err
		}
	}
	return scan, nil
}

// ScanAll looks at all tracked files.
func (s *Set) ScanAll(ctx context.Context, scanner *install.Scanner) (*Scan, error) {
	return s.Scan(ctx, scanner, s.Rules, s.Roots())
}

// RealPath returns where this machine has a file of the scan.
func (s *Scan) RealPath(path string) string {
	if real, has := s.real[path]; has {
		return real
	}
	return s.scanner.Root + path
}

// isPrivate reports whether not everybody can enter the directories above a file on this machine.
func (s *Scan) isPrivate(real string) bool {
	_, inside := filelint.Within(s.scanner.Root, real)
	return !install.IsSearchable(s.scanner.Root, queue.Parent(inside))
}

// add adds a file or a link, or a directory with all that it contains.
func (s *Scan) add(ctx context.Context, at place) error {
	if at.rule.Off {
		return nil
	}
	_, hasRule := s.rules[at.path]
	isNamed, isNew := hasRule || s.roots[at.path], !s.set.Has(at.path)
	if !isNamed && s.leavesOut(at.path, isNew) {
		s.leftOut[at.path] = true
		return nil
	}
	found, info, err := s.scanner.Stat(ctx, at.path, false)
	isFollowed := err == nil && found.Kind == queue.ItemLink && at.rule.Follow
	if isFollowed {
		if err := s.follow(&at); err != nil {
			return err
		}
		found, info, err = s.scanner.Stat(ctx, at.path, true)
	}
	if err != nil || found.Kind == queue.ItemGone {
		return err
	}
	if isNamed || isFollowed || found.IsLinked || found.Kind == queue.ItemDir {
		if err := filelint.CheckNotState(s.set.server.Paths, at.real); err != nil {
			return err
		}
	}
	if err := s.checkLimits(&found, isNew); err != nil {
		return err
	}
	if err := s.scanner.Digest(&found, info); err != nil || found.Kind == queue.ItemGone {
		return err
	}
	if found.IsManaged && !isNamed {
		s.leftOut[at.path] = true
		return nil
	}

	version := new(found.Item)
	version.Secret = version.Kind == queue.ItemFile && (at.isPrivate || version.Mode&0o004 == 0)
	if err := s.override(ctx, at.rule, version); err != nil {
		return err
	}
	s.Files[at.path], s.filled[queue.Parent(at.path)] = version, true
	if strings.TrimPrefix(at.real, s.scanner.Root) != at.path {
		s.real[at.path] = at.real
	}
	if found.Kind != queue.ItemDir {
		return nil
	}
	at.isPrivate = at.isPrivate || found.Mode&0o001 == 0
	return s.addContents(ctx, at)
}

// leavesOut reports whether a push passes over something in a directory: a file that iwx manages, or a new one that
// belongs to a running program or to this server. The first push of the directory asks about the last kind instead.
func (s *Scan) leavesOut(path string, isNew bool) bool {
	if filelint.IsInOwnDirectory(path) {
		return true
	}
	if !isNew {
		return false
	}
	return IsScratchFile(path) || s.set.Rules.Tracks(path) && install.Node{Paths: s.set.server.Paths}.IsOwn(path)
}

// follow moves a place to the target of its link.
func (s *Scan) follow(at *place) error {
	target, err := filepath.EvalSymlinks(at.real)
	if err == nil && host.Within(filepath.Dir(at.real), target) {
		err = errors.New("it leads to a directory that contains it")
	}
	if err != nil {
		return fault.Hint(fault.New(fault.Usage, "cannot follow %s: %w", at.path, err), "correct or remove the link")
	}
	at.real, at.isPrivate = target, s.isPrivate(target)
	s.Followed = append(s.Followed, at.path)
	return nil
}

func (s *Scan) addContents(ctx context.Context, at place) error {
	dir, err := os.Open(at.real)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	names, err := dir.Readdirnames(-1)
	if err := errors.Join(err, dir.Close()); err != nil {
		return err
	}
	for _, name := range names {
		inner := place{path: at.path + "/" + name, real: at.real + "/" + name, rule: at.rule, isPrivate: at.isPrivate}
		if rule, hasRule := s.rules[inner.path]; hasRule {
			inner.rule = rule
		}
		if err := s.add(ctx, inner); err != nil {
			return err
		}
	}
	return nil
}

func (s *Scan) override(ctx context.Context, rule queue.Rule, version *queue.Item) (err error) {
	if rule.Mode == "" && rule.Owner == "" {
		return nil
	}
	if s.overrides[rule.Path] == nil {
		if s.overrides[rule.Path], err = s.scanner.Override(ctx, rule); err != nil {
			return err
		}
	}
	s.overrides[rule.Path](version)
	return nil
}

// checkLimits fails for what cannot be pushed. It counts the new files, so that too many are refused before they are read.
func (s *Scan) checkLimits(found *install.Found, isNew bool) error {
	switch {
	case found.Kind == "":
		return fault.Hint(fault.New(fault.Usage, "%s is not a regular file", s.scanner.Root+found.Path),
			"devices, FIFOs and sockets cannot be pushed; nothing was queued")
	case found.Kind == queue.ItemFile && found.Size > install.MaxFile && s.set.Rules.Tracks(found.Path):
		return fault.Hint(fault.New(fault.Usage, "%s", fault.Message(install.ErrTooLarge(s.scanner.Root+found.Path))),
			"to push the rest without it: iwx-queue untrack %s", queue.Quote(found.Path))
	case found.Kind == queue.ItemFile && found.Size > install.MaxFile:
		return install.ErrTooLarge(s.scanner.Root + found.Path)
	case len(s.Files) >= maxScanned:
		return errTooMuch(fmt.Sprintf("%d files and directories in all", maxScanned))
	case !isNew:
		return nil
	case strings.Count(found.Path, "/") > maxDepth:
		return fault.Hint(fault.New(fault.Usage, "%s exceeds the limit of %d levels", fault.Shorten(found.Path, 100), maxDepth),
			"move it to a share; nothing was queued")
	}
	s.newFiles++
	if found.Kind == queue.ItemFile {
		s.newSize += found.Size
	}
	return CheckSize(s.newFiles, s.newSize)
}

// CheckSize fails if a push cannot change that many files and bytes.
func CheckSize(files int, size int64) error {
	if files > install.MaxChanged {
		return errTooMuch(fmt.Sprintf("%d changed files and directories", install.MaxChanged))
	}
	if size > install.MaxTotal {
		return errTooMuch(human.Size(install.MaxTotal) + " of changed files")
	}
	return nil
}

func errTooMuch(limit string) error {
	return fault.Hint(fault.New(fault.Usage, "the push exceeds the limit of %s", limit), "push it in parts, or "+install.TooMuch)
}

// Changes is how the manager's files differ from the tracked ones.
type Changes struct {
	Versions []queue.Item // new, changed and deleted, in the order of their paths
	Lost     []string     // the outermost paths that the manager lacks, and that the nodes keep
	Emptied  []string     // the directories with a deleting rule that have nothing in them any more
	missing  []string     // all paths at and below those two
}

// Changes compares the scan with the set. What the manager lacks at or below a path in deleted is deleted on the nodes.
// Elsewhere that takes a deleting rule whose directory is neither missing nor empty, which is more often a failed checkout
// or mount than an order.
func (s *Scan) Changes(deleted host.PathSet) Changes {
	var changes Changes
	for path, version := range s.Files {
		if !s.set.Version(path).Matches(version) {
			changes.Versions = append(changes.Versions, *version)
		}
	}
	for path, row := range s.set.Files {
		if s.Files[path] != nil || !row.Exists() || !s.roots.Covers(path) || s.leftOut.Covers(path) || !s.rules.Tracks(path) {
			continue
		}
		if deleted.Covers(path) || s.isMeantToGo(path) {
			changes.Versions = append(changes.Versions, queue.Gone(path))
		} else {
			changes.missing = append(changes.missing, path)
		}
	}
	for _, path := range Outermost(changes.missing) {
		dir := queue.Parent(path)
		switch {
		case !s.rules[dir].Delete || s.Files[dir] == nil:
			changes.Lost = append(changes.Lost, path)
		case !slices.Contains(changes.Emptied, dir):
			changes.Emptied = append(changes.Emptied, dir)
		}
	}
	queue.SortItems(changes.Versions)
	return changes
}

// isMeantToGo reports whether a missing path is below something that is no directory any more, or in a mirrored directory
// that is still in use.
func (s *Scan) isMeantToGo(path string) bool {
	for dir := queue.Parent(path); dir != ""; dir = queue.Parent(dir) {
		if above := s.Files[dir]; above != nil && above.Kind != queue.ItemDir {
			return true
		}
		if s.rules[dir].Delete && (s.filled[dir] || !s.roots.Covers(dir) && s.hasRootAbove(path)) {
			return true
		}
	}
	return false
}

// hasRootAbove reports whether the scan has found one of its own paths above a missing one.
func (s *Scan) hasRootAbove(path string) bool {
	for dir := queue.Parent(path); dir != ""; dir = queue.Parent(dir) {
		if s.roots[dir] && s.filled[dir] {
			return true
		}
	}
	return false
}
