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

	"iwx/lib/cluster/statebackup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/lists"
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
			"temporarily allow deletions, set backup.append_only = false, and run: iwx-backup verify")
	case !modern && r.directory() == "" && len(d.packs) > 0:
		return nil, fault.Hint(fault.New(fault.Failed, "restic versions before 0.17 cannot repair a remote repository"),
			"install a newer restic, or move data/%s/%s out of the repository; then run: iwx-backup verify", d.packs[0][:2], d.packs[0])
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
				if _, sum, err := statebackup.Sum(file); err == nil && sum == filepath.Base(file) {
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
	saved, err := r.backupFiles(ctx, paths, options...)
	if err != nil {
		return err
	}
	return r.command(ctx, "forget", saved.ID)
}

// dropLostFiles removes the files whose data is still missing from the snapshots, and returns them. Until then,
// restic refuses to prune. restic repair snapshots would only cut the missing parts out of such files, which would
// then be restored as if they were whole. So it is left with the directories that are lost.
func (r *Repository) dropLostFiles(ctx context.Context) (lost []string, err error) {
	damage, err := r.check(ctx, "--with-cache")
	if damage == nil {
		return nil, err
	}
	excludes := map[string][]string{} // by snapshot
	for blobs := range slices.Chunk(damage.blobs, maxArguments) {
		err := r.findData(ctx, append([]string{"--blob"}, blobs...), func(use dataUse) {
			lost, excludes[use.Snapshot] = append(lost, use.Path), append(excludes[use.Snapshot], "--exclude="+patternBelow(use.Path))
		})
		if err != nil {
			return nil, err
		}
	}
	saved := "" // the last snapshot that repair has written
	repair := func(args ...string) error {
		report := regexp.MustCompile(`^(?:\s+dir (".*"): replaced with empty directory|saved new snapshot ([0-9a-f]+))`)
		return r.restic(ctx, call{args: append([]string{"repair", "snapshots", "--forget"}, args...), stdout: func(out io.Reader) error {
			lines := bufio.NewScanner(out)
			for lines.Scan() {
				if found := report.FindStringSubmatch(lines.Text()); found != nil && found[1] == "" {
					saved = found[2]
				} else if found != nil {
					dir, _ := strconv.Unquote(found[1])
					lost = append(lost, dir)
				}
			}
			return lines.Err()
		}})
	}
	for id, options := range excludes {
		rewrite := func(id string) error {
			return r.command(ctx, append([]string{"rewrite", "--forget", id}, options...)...)
		}
		if err = rewrite(id); IsDamage(err) { // it has lost a directory too
			saved = id
			if err = repair(id); err == nil {
				err = rewrite(saved)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	err = repair("--host", r.cluster, "--host", r.logHost())
	return lists.Unique(lost), err
}
