package snapshot

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"iwx/lib/cluster/backup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
)

// Repair repairs damage as far as restic allows; a new check shows whether that was enough. live are the paths of
// Source. It returns the files that it had to remove from snapshots, because their data is gone.
//
// It drops the damaged data from the index, and then backs up the live files once more. restic addresses data by its
// content, so this heals all snapshots in which those files are the same.
func (r *Repository) Repair(ctx context.Context, d *Damage, live []string, now time.Time) (lost []string, err error) {
	modern := r.isModern(ctx)
	switch {
	case r.settings.AppendOnly:
		return nil, fault.Hint(fault.New(fault.Failed, "an append-only repository cannot be repaired from here"),
			"allow deletions for a while, set backup.append_only = false, and run: iwx-site verify")
	case !modern && r.directory() == "" && len(d.packs) > 0:
		return nil, fault.Hint(fault.New(fault.Failed, "restic before 0.17 cannot repair a remote repository"),
			"install a newer restic, or move data/%s/%s out of the repository; then: iwx-site verify", d.packs[0][:2], d.packs[0])
	}
	defer func() { err = errors.Join(err, r.await(ctx, flock.TryShare, "wait until old snapshots are removed")) }()
	if err := r.await(ctx, flock.TryLock, "wait until the repository is no longer in use"); err != nil {
		return nil, err
	}
	work := filepath.Join(r.root, Work, "repair")
	defer os.RemoveAll(work)
	if err := errors.Join(os.RemoveAll(work), os.MkdirAll(work, 0o700)); err != nil {
		return nil, err
	}

	// Keep the intact data of damaged packs, since old snapshots may need it.
	paths, rebuild := relative(live), []string{"repair", "index"}
	if !modern {
		paths, rebuild = append(paths, work), []string{"rebuild-index"}
		err = r.salvage(ctx, d.packs, work)
	} else if len(d.packs) > 0 {
		err = r.restic(ctx, call{args: append([]string{"repair", "packs"}, d.packs...), dir: work})
	}
	if err != nil {
		return nil, err
	}
	if err := r.setAside(d.ids); err != nil {
		return nil, err
	}
	if err := r.command(ctx, rebuild...); err != nil {
		return nil, err
	}
	if err := r.storeAgain(ctx, paths, now); err != nil || !modern {
		return nil, err
	}
	return r.dropLostFiles(ctx)
}

// dataUse says that a file in a snapshot contains a blob.
type dataUse struct{ ID, Path, Snapshot string }

// findData runs restic find for blobs or packs.
func (r *Repository) findData(ctx context.Context, args []string, each func(dataUse)) error {
	return r.restic(ctx, call{args: append([]string{"find", "--json", "--no-lock"}, args...), stdout: func(out io.Reader) error {
		// restic writes remarks between the objects when it meets damage.
		lines := bufio.NewReader(out)
		for {
			if _, err := lines.ReadString('{'); err != nil {
				return nil
			}
			_ = lines.UnreadByte()
			var object []byte
			var use dataUse
			for json.Unmarshal(object, &use) != nil {
				more, err := lines.ReadBytes('}')
				if err != nil {
					return nil
				}
				object = append(object, more...)
			}
			each(use)
		}
	}})
}

// salvage restores the files that have data in the packs to the directory work, as far as they are intact. It stands
// in for restic repair packs, which older versions lack.
func (r *Repository) salvage(ctx context.Context, packs []string, work string) error {
	if len(packs) == 0 {
		return nil
	}
	seen, files := map[string]bool{}, map[string][]string{} // blobs; paths by snapshot
	err := r.findData(ctx, append([]string{"--pack"}, packs...), func(use dataUse) {
		if !seen[use.ID] {
			seen[use.ID], files[use.Snapshot] = true, append(files[use.Snapshot], use.Path)
		}
	})
	if _, failed := errors.AsType[*failure](err); err != nil && !failed { // restic fails if it cannot read a pack's header
		return err
	}
	for id, paths := range files {
		for some := range slices.Chunk(slices.Compact(paths), maxArguments) {
			to, err := os.MkdirTemp(work, "")
			if err == nil {
				_, err = r.Restore(ctx, Snapshot{ID: id}, some, to)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// setAside moves those of the named files of a local repository that are corrupt to its directory "damaged". The
// name of such a file is the hash of its content.
func (r *Repository) setAside(ids []string) error {
	dir := r.directory()
	if dir == "" {
		return nil
	}
	for _, id := range ids {
		for _, kind := range []string{"data/" + id[:2], "snapshots", "index"} {
			files, _ := filepath.Glob(filepath.Join(patternBelow(dir), kind, id+"*"))
			for _, file := range files {
				if _, sum, err := backup.Sum(file); err == nil && sum == filepath.Base(file) {
					continue
				}
				aside := filepath.Join(dir, "damaged", filepath.Base(file))
				if err := errors.Join(os.MkdirAll(filepath.Dir(aside), 0o700), os.Rename(file, aside)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// storeAgain uploads the data of the files at paths that the repository lacks, by a snapshot that it then forgets.
func (r *Repository) storeAgain(ctx context.Context, paths []string, now time.Time) error {
	list, err := r.Snapshots(ctx, now)
	if err != nil {
		return err
	}
	options := []string{"--host", r.cluster, "--tag", partialTag} // so it expires if this is interrupted
	if len(list) > 0 {
		options = append(options, "--parent", list[0].ID)
	}
	saved, err := r.backup(ctx, paths, options...)
	if err != nil {
		return err
	}
	return r.command(ctx, "forget", saved.ID)
}

// dropLostFiles removes the files whose data is still missing from the snapshots, and returns them. Until then,
// restic refuses to prune. restic repair snapshots only cuts the missing parts out of them, so that they would be
// restored as if they were whole.
func (r *Repository) dropLostFiles(ctx context.Context) (lost []string, err error) {
	var (
		damaged = regexp.MustCompile(`^\s+(file|dir) (".*"): (?:removed missing content|replaced with empty directory)`)
		saved   = regexp.MustCompile(`^saved new snapshot ([0-9a-f]+)`)
	)
	files, pending := map[string][]string{}, []string(nil) // patterns by repaired snapshot
	err = r.restic(ctx, call{args: []string{"repair", "snapshots", "--forget", "--host", r.cluster}, stdout: func(out io.Reader) error {
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			if found := damaged.FindStringSubmatch(lines.Text()); found != nil {
				path, _ := strconv.Unquote(found[2])
				if lost = append(lost, path); found[1] == "file" {
					pending = append(pending, "--exclude="+patternBelow(path))
				}
			} else if found := saved.FindStringSubmatch(lines.Text()); found != nil && len(pending) > 0 {
				files[found[1]], pending = pending, nil
			}
		}
		return lines.Err()
	}})
	for id, options := range files {
		err = errors.Join(err, r.command(ctx, append([]string{"rewrite", "--forget", id}, options...)...))
	}
	slices.Sort(lost)
	return slices.Compact(lost), err
}
