package snapshot

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Saved describes a new snapshot.
type Saved struct {
	Files    int     `json:"total_files_processed"`
	Size     int64   `json:"total_bytes_processed"`
	Stored   int64   `json:"data_added"`     // bytes that the repository did not have, before their compression
	Duration float64 `json:"total_duration"` // seconds
	Unread   string  `json:"-"`              // the first files that could not be read; "" if all were
}

// Save makes a snapshot of the paths below root. With mayInit, it creates the repository if that is missing.
// Without, a missing repository is an error, since its disk may not be mounted.
func (r *Repository) Save(ctx context.Context, root string, paths []string, mayInit bool) (*Saved, error) {
	args := []string{"backup", "--json", "--host", r.cluster, "--exclude", StagePrefix + "*", "--"}
	for _, path := range paths {
		args = append(args, strings.TrimPrefix(path, "/")) // relative, so that the snapshot does not have root
	}
	saved := &Saved{}
	read := func(out io.Reader) error {
		for lines := json.NewDecoder(out); ; {
			var line struct {
				Type string `json:"message_type"`
				*Saved
			}
			line.Saved = &Saved{}
			if err := lines.Decode(&line); err != nil {
				return nil // the end
			}
			if line.Type == "summary" {
				saved = line.Saved
			}
		}
	}
	m, err := r.restic(ctx, root, read, args...)
	if err != nil && mayInit && ctx.Err() == nil {
		if _, initErr := r.restic(ctx, root, nil, "init"); initErr == nil { // it fails if there is one, or no way there
			m, err = r.restic(ctx, root, read, args...)
		}
	}
	saved.Unread = m.String()
	return saved, err
}

// Forget removes the snapshots that the settings do not keep, and the data that only they had. Before that
// it removes the locks of processes that were killed.
func (r *Repository) Forget(ctx context.Context) error {
	if _, err := r.restic(ctx, "", nil, "unlock"); err != nil {
		return err
	}
	_, err := r.restic(ctx, "", nil, "forget", "--prune", "--host", r.cluster, "--group-by", "host", "--keep-hourly", strconv.Itoa(r.settings.KeepHourly),
		"--keep-daily", strconv.Itoa(r.settings.KeepDaily), "--keep-weekly", strconv.Itoa(r.settings.KeepWeekly))
	return err
}

// Snapshot is the state of all files at a time.
type Snapshot struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
}

// askLimit is how long a repository may take to list its snapshots.
const askLimit = 2 * time.Minute

// Snapshots returns all snapshots, the newest first.
func (r *Repository) Snapshots(ctx context.Context, now time.Time) (list []Snapshot, err error) {
	ctx, cancel := fault.WithTimeout(ctx, askLimit, "repository "+r.Location)
	defer cancel()
	_, err = r.restic(ctx, "", func(out io.Reader) error { return json.NewDecoder(out).Decode(&list) }, "snapshots", "--json", "--host", r.cluster)
	slices.SortFunc(list, func(a, b Snapshot) int { return wait.NewestFirst(a.Time, b.Time, now) })
	return list, err
}

// Copy describes a file or directory in a snapshot.
type Copy struct {
	Snapshot
	Files int
	Size  int64 // bytes
}

// Copies returns the number and size of the files at or below path in each of the given snapshots, in their
// order. It leaves out snapshots that lack the path.
func (r *Repository) Copies(ctx context.Context, path string, in ...Snapshot) (list []Copy, err error) {
	args := []string{"find", "--json"}
	for _, s := range in {
		args = append(args, "--snapshot", s.ID)
	}
	if len(in) == 0 {
		return nil, nil // restic would search all
	}
	read := func(out io.Reader) error {
		// An answer can have millions of files: read them one by one.
		d := json.NewDecoder(out)
		if _, err := d.Token(); err != nil {
			return err
		}
		for d.More() {
			c, err := readCopy(d)
			if err != nil {
				return fmt.Errorf("answer of restic find: %w", err)
			}
			if n := slices.IndexFunc(in, func(s Snapshot) bool { return s.ID == c.ID }); n >= 0 {
				c.Snapshot = in[n]
				list = append(list, c)
			}
		}
		return nil
	}
	_, err = r.restic(ctx, "", read, append(args, "--", patternBelow(path))...)
	slices.SortFunc(list, func(a, b Copy) int { return slices.Index(in, a.Snapshot) - slices.Index(in, b.Snapshot) })
	return list, err
}

// readCopy reads one element of the output of restic find --json, an object with "snapshot" and "matches". It
// sums up the files one by one, since they may not fit into memory.
func readCopy(d *json.Decoder) (c Copy, err error) {
	if _, err := d.Token(); err != nil {
		return c, err
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return c, err
		}
		switch name {
		case "snapshot":
			err = d.Decode(&c.ID)
		case "matches":
			if _, err = d.Token(); err != nil {
				return c, err
			}
			for d.More() {
				var file struct {
					Type string
					Size int64
				}
				if err := d.Decode(&file); err != nil {
					return c, err
				}
				if file.Type != "dir" {
					c.Files, c.Size = c.Files+1, c.Size+file.Size
				}
			}
			_, err = d.Token()
		default:
			err = d.Decode(new(json.RawMessage))
		}
		if err != nil {
			return c, err
		}
	}
	_, err = d.Token()
	return c, err
}

// Restore writes a path of a snapshot, with its owners, modes and links, below the directory to, which
// must be one that only root can enter.
func (r *Repository) Restore(ctx context.Context, s Snapshot, path, to string) error {
	_, err := r.restic(ctx, "", nil, "restore", s.ID, "--target", to, "--include", patternBelow(path))
	return err
}

// patternBelow escapes a path for use as a pattern of restic or filepath.Match. restic also matches the files
// below it.
func patternBelow(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}
