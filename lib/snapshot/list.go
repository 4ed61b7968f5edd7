package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Snapshot is the state of all files at one time.
type Snapshot struct {
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	Tags  []string  `json:"tags"`
	Paths []string  `json:"paths"` // as they were on the server, with --root

	Excludes []string `json:"excludes"` // restic's patterns
	Original string   `json:"original"` // its first ID, if its tags have changed since
}

// Partial reports whether sites or mailboxes were missing when the snapshot was taken.
func (s Snapshot) Partial() bool { return slices.Contains(s.Tags, partialTag) }

// HasState reports whether the snapshot contains StateBackup. Those of older versions of iwx do not.
func (s Snapshot) HasState() bool {
	return slices.ContainsFunc(s.Paths, func(p string) bool { return strings.HasSuffix(p, StateBackup) })
}

// askLimit is how long a repository may take to list its snapshots.
const askLimit = 2 * time.Minute

// Snapshots returns all snapshots, the newest first.
func (r *Repository) Snapshots(ctx context.Context, now time.Time) (list []Snapshot, err error) {
	ctx, cancel := fault.WithTimeout(ctx, askLimit, "repository "+r.Location)
	defer cancel()
	args := []string{"snapshots", "--json", "--no-lock"}
	if r.cluster != "" {
		args = append(args, "--host", r.cluster)
	}
	err = r.decode(ctx, &list, args...)
	slices.SortFunc(list, func(a, b Snapshot) int { return wait.NewestFirst(a.Time, b.Time, now) })
	return list, err
}

// Until returns the snapshots in list, which is not empty, up to a time; all for the zero time. It fails if there is none.
func Until(list []Snapshot, at time.Time) ([]Snapshot, error) {
	until := slices.DeleteFunc(slices.Clone(list), func(s Snapshot) bool { return !at.IsZero() && s.Time.After(at) })
	if len(until) == 0 {
		oldest := slices.MinFunc(list, func(a, b Snapshot) int { return a.Time.Compare(b.Time) }).Time.Local().Format(time.DateTime)
		return nil, fault.Hint(fault.New(fault.Failed, "there is no snapshot before %s: the oldest is from %s", at.Local().Format(time.DateTime), oldest), "to use the oldest one: --at '%s'", oldest)
	}
	return until, nil
}

// File is a file or directory in a snapshot.
type File struct {
	Path    string
	Type    string    // file, dir, symlink, …
	Size    int64     // bytes
	ModTime time.Time `json:"mtime"`
	Attributes
}

// Attributes are what matters about a file besides its content.
type Attributes struct {
	Mode, UID, GID uint32
	LinkTarget     string // Walk leaves it empty
}

// Walk calls each for everything at or below the paths in a snapshot.
func (r *Repository) Walk(ctx context.Context, s Snapshot, paths []string, each func(File)) error {
	return r.restic(ctx, call{args: append([]string{"ls", "--json", "--no-lock", "--recursive", s.ID}, paths...), stdout: func(out io.Reader) error {
		for d := json.NewDecoder(out); d.More(); {
			var f File
			if err := d.Decode(&f); err != nil {
				return fmt.Errorf("cannot parse the output of restic ls: %w", err)
			}
			if f.Path != "" { // the first line describes the snapshot
				each(f)
			}
		}
		return nil
	}})
}

// Copy describes a file or directory in a snapshot.
type Copy struct {
	Snapshot
	Path  string
	Files int   // at or below Path, without directories
	Size  int64 // of these, in bytes

	Except []string // paths below Path that do not count; not nil for a result of CopyExcept
}

// CopyExcept returns the copy of a directory in a snapshot without some paths, which are relative to it.
func (r *Repository) CopyExcept(ctx context.Context, s Snapshot, dir string, except []string) (Copy, error) {
	paths := []string{dir}
	for _, name := range except {
		paths = append(paths, path.Join(dir, name))
	}
	t := newTally(paths) // each file counts for the closest of them
	t[printed(dir)] = &Copy{Snapshot: s, Path: dir, Except: paths[1:]}
	err := r.Walk(ctx, s, paths[:1], t.add)
	if IsDamage(err) { // the restore reports it, unless it is in one of the exceptions
		err = nil
	}
	return *t[printed(dir)], err
}

// tally adds up the files of one snapshot for each of some paths, none of which is below another.
type tally map[string]*Copy // nil for a path that has not been seen

// printed returns a path as restic prints it in JSON: with U+FFFD for each byte that is not UTF-8.
func printed(path string) string { return string([]rune(path)) }

func newTally(paths []string) tally {
	t := tally{}
	for _, p := range paths {
		t[printed(p)] = nil
	}
	return t
}

func (t tally) add(f File) {
	for at := f.Path; at != "/" && at != "."; at = path.Dir(at) {
		c, wanted := t[at]
		if !wanted {
			continue
		}
		if c == nil {
			c = &Copy{}
			t[at] = c
		}
		if f.Type != "dir" {
			c.Files, c.Size = c.Files+1, c.Size+f.Size
		}
		return
	}
}

// copies returns the copies of the paths that were seen in s.
func (t tally) copies(s Snapshot, paths []string) (list []Copy) {
	for _, p := range paths {
		if c := t[printed(p)]; c != nil {
			list = append(list, Copy{Snapshot: s, Path: p, Files: c.Files, Size: c.Size})
		}
	}
	return list
}

// Copies returns the copies of the paths in the snapshots, in the order of these. No path may be below another.
func (r *Repository) Copies(ctx context.Context, paths []string, in ...Snapshot) ([]Copy, error) {
	// restic find searches many snapshots at once, but before 0.17 it misses directories that were renamed.
	if len(in) > 1 && r.isModern(ctx) {
		if list, err := r.find(ctx, paths, in); !IsDamage(err) {
			return list, err
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lists, turns := make([][]Copy, len(in)), make(chan struct{}, min(runtime.NumCPU(), 4))
	var group sync.WaitGroup
	for i := 0; i < len(in) && ctx.Err() == nil; i++ {
		turns <- struct{}{}
		group.Go(func() {
			if err := panics.Catch(func() (err error) { lists[i], err = r.copiesIn(ctx, in[i], paths); return err }); err != nil {
				cancel(err)
			}
			<-turns
		})
	}
	group.Wait()
	return slices.Concat(lists...), context.Cause(ctx)
}

// IsDamage reports whether restic has failed on damaged data in a repository that it could open.
func IsDamage(err error) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && saysDamaged(f.text) && !containsAny(f.text, "unable to open", "subprocess ssh")
}

// copiesIn is Copies for one snapshot. It counts a damaged directory tree as far as it can be read.
func (r *Repository) copiesIn(ctx context.Context, s Snapshot, paths []string) (list []Copy, err error) {
	t := newTally(paths)
	switch err := r.Walk(ctx, s, paths, t.add); {
	case !IsDamage(err):
		return t.copies(s, paths), err
	case len(paths) == 1:
		return t.copies(s, paths), nil
	}
	for _, half := range [][]string{paths[:len(paths)/2], paths[len(paths)/2:]} { // restic stops at the damage
		found, err := r.copiesIn(ctx, s, half)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	return list, nil
}

// find is Copies with a single run of restic.
func (r *Repository) find(ctx context.Context, paths []string, in []Snapshot) (list []Copy, err error) {
	t, tallies := newTally(paths), map[string]tally{}
	err = r.search(ctx, paths, in, func(f File) { t.add(f) }, func(id string) { tallies[id], t = t, newTally(paths) })
	for _, s := range in {
		list = append(list, tallies[s.ID].copies(s, paths)...)
	}
	return list, err
}

// search calls each for everything at or below the paths in the snapshots, and done after the files of each snapshot.
func (r *Repository) search(ctx context.Context, paths []string, in []Snapshot, each func(File), done func(id string)) error {
	args := []string{"find", "--json", "--no-lock"}
	for _, s := range in {
		args = append(args, "--snapshot", s.ID)
	}
	args = append(args, lists.Map(paths, patternBelow)...)
	return r.restic(ctx, call{args: args, stdout: func(out io.Reader) error {
		d := json.NewDecoder(out)
		return eachElement(d, func() error { // {"matches": [FILE, …], "hits": N, "snapshot": ID}
			return eachElement(d, func() (err error) {
				var value any
				switch name, _ := d.Token(); name {
				case "matches":
					return eachElement(d, func() error {
						var f File
						err := d.Decode(&f)
						each(f)
						return err
					})
				case "snapshot":
					defer func() { done(fmt.Sprint(value)) }()
				}
				return d.Decode(&value)
			})
		})
	}})
}

// eachElement calls read for each element of the next array or object. restic's output may not fit into memory.
func eachElement(d *json.Decoder, read func() error) error {
	_, err := d.Token()
	for err == nil && d.More() {
		err = read()
	}
	if err == nil {
		_, err = d.Token()
	}
	return err
}

// Newest returns for each path its copy in the first of the snapshots that has one which accept likes. It searches
// the snapshots in growing batches, since the first usually has everything.
func (r *Repository) Newest(ctx context.Context, paths []string, in []Snapshot, accept func(Copy) bool) (map[string]Copy, error) {
	newest := map[string]Copy{}
	paths = slices.Clone(paths)
	for size := 1; len(in) > 0 && len(paths) > 0; size *= 2 {
		n := min(size, len(in))
		copies, err := r.Copies(ctx, paths, in[:n]...)
		if err != nil {
			return nil, err
		}
		for _, c := range slices.Backward(copies) {
			if accept(c) {
				newest[c.Path] = c
			}
		}
		in, paths = in[n:], slices.DeleteFunc(paths, func(p string) bool { return newest[p].ID != "" })
	}
	return newest, nil
}

// patternBelow escapes a path for use as a pattern of restic or filepath.Match. restic also matches the files
// below it.
func patternBelow(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}
