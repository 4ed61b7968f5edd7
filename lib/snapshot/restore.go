package snapshot

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Skipped lists the files that a restore has left out, by their paths in the snapshot.
type Skipped struct {
	Damaged []string // their data in the repository is corrupt or missing
	TooDeep []string // their paths are longer than the kernel allows
}

// Restore writes paths of a snapshot, with their owners, modes and links, below the directory to, which only root
// may be able to enter. It leaves out the paths in except, and damaged files, so that no file comes back with holes.
func (r *Repository) Restore(ctx context.Context, s Snapshot, paths []string, to string, except ...string) (Skipped, error) {
	skipped, err := r.restore(ctx, s, paths, except, to)
	if !failedWith(err, "Unknown blob") {
		return skipped, err
	}

	// restic restores nothing if the index lacks the data of a single file, so exclude such files.
	lost, err := r.filesWithoutData(ctx, s)
	if err != nil {
		return skipped, err
	}
	lost = slices.DeleteFunc(lost, func(file string) bool {
		above := func(path string) bool { return strings.HasPrefix(file+"/", path+"/") }
		return !slices.ContainsFunc(paths, above) || slices.ContainsFunc(except, above)
	})
	if err := os.RemoveAll(to); err != nil {
		return skipped, err
	}
	skipped, err = r.restore(ctx, s, paths, slices.Concat(except, lost), to)
	skipped.Damaged = append(skipped.Damaged, lost...)
	return skipped, err
}

func (r *Repository) restore(ctx context.Context, s Snapshot, paths, except []string, to string) (skipped Skipped, err error) {
	args := []string{"restore", "--no-lock", "--target", to, s.ID}
	for _, path := range paths {
		args = append(args, "--include", patternBelow(path))
	}
	for _, path := range except {
		args = append(args, "--include", "!"+patternBelow(path))
	}
	var reports []string // "PATH: REASON"
	err = r.restic(ctx, call{args: args, stderr: func(line string) bool {
		report, ok := strings.CutPrefix(line, "ignoring error for ")
		switch last := len(reports) - 1; {
		case ok:
			reports = append(reports, report)
		case last >= 0 && !strings.Contains(reports[last], ": "): // the name has a newline
			reports[last] += "\n" + line
		default:
			return false
		}
		return true
	}})
	if len(reports) == 0 || err != nil && !failedWith(err, "There were") {
		return skipped, err
	}

	// Both parts of a report can contain ": ", so look up where the path ends.
	exists := map[string]bool{}
	for _, report := range reports {
		for _, path := range prefixes(report) {
			exists[printed(path)] = false
		}
	}
	err = r.Walk(ctx, s, paths, func(f File) {
		if _, asked := exists[f.Path]; asked {
			exists[f.Path] = true
		}
	})
	if err != nil && !IsDamage(err) {
		return skipped, err
	}
	if err := os.MkdirAll(to, 0o700); err != nil { // restic may have restored nothing
		return skipped, err
	}
	target, err := os.OpenRoot(to)
	if err != nil {
		return skipped, err
	}
	defer target.Close()
	for _, report := range reports {
		path, _, _ := strings.Cut(report, ": ")
		for _, longer := range prefixes(report) {
			if exists[printed(longer)] {
				path = longer
			}
		}
		reason := strings.TrimPrefix(report[len(path):], ": ")
		switch {
		case strings.HasSuffix(reason, syscall.ENAMETOOLONG.Error()):
			skipped.TooDeep = append(skipped.TooDeep, path)
		case saysFull(reason):
			return skipped, fault.Hint(fault.New(fault.Failed, "cannot restore %s: the disk is full", path), "free up some space, then try again")
		case !saysDamaged(reason): // a lost connection, for example: another try would get the file
			return skipped, fault.Hint(fault.New(fault.Failed, "cannot restore %s: %s", path, Redact(reason)), "check that the repository can be reached: %s", r.ByHand("snapshots"))
		default:
			skipped.Damaged = append(skipped.Damaged, path)
			if info, err := target.Lstat("." + path); err == nil && info.Mode().IsRegular() {
				if err := target.Remove("." + path); err != nil && !errors.Is(err, os.ErrNotExist) {
					return skipped, err
				}
			}
		}
	}
	return Skipped{lists.Unique(skipped.Damaged), lists.Unique(skipped.TooDeep)}, nil
}

// prefixes returns the beginnings of text that ": " follows, the shortest first.
func prefixes(text string) (list []string) {
	for i := range len(text) {
		if strings.HasPrefix(text[i:], ": ") {
			list = append(list, text[:i])
		}
	}
	return list
}

// filesWithoutData returns the files in a snapshot whose data is missing from the repository's index.
func (r *Repository) filesWithoutData(ctx context.Context, s Snapshot) (files []string, err error) {
	damage, err := r.check(ctx, "--with-cache")
	if err != nil || damage == nil {
		return nil, err
	}
	for blobs := range slices.Chunk(damage.blobs, maxArguments) {
		if err := r.findData(ctx, append([]string{"--blob", "--snapshot", s.ID}, blobs...), func(use dataUse) { files = append(files, use.Path) }); err != nil {
			return nil, err
		}
	}
	return lists.Unique(files), nil
}

// maxArguments limits the ids or paths on one command line.
const maxArguments = 2000
