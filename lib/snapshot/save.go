package snapshot

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/database/sqldump"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/lists"
)

// Saved describes a new snapshot.
type Saved struct {
	ID       string   `json:"snapshot_id"`
	Files    int      `json:"total_files_processed"`
	Size     int64    `json:"total_bytes_processed"`
	Stored   int64    `json:"data_added"`     // bytes that were new to the repository, before compression
	Duration float64  `json:"total_duration"` // seconds
	Caches   []string `json:"-"`              // see Snapshot.Caches

	// The first few files that it lacks. Files that were deleted while restic ran do not count.
	Unread  []string `json:"-"` // could not be read, each with the reason: older snapshots may have the only copy
	TooDeep []string `json:"-"` // their paths are longer than the kernel allows: no snapshot has them
}

// partialTag marks a snapshot that was taken while sites or mailboxes were missing.
const partialTag = "partial"

// Content says what a snapshot is taken of.
type Content struct {
	Paths   []string
	Homes   []string // the directories that contain those of the sites, where backup.exclude applies
	Partial bool     // such a snapshot never replaces a complete one, see Expired
	Lacks   Lacks
	Needed  []string // directories that are never part of a cache
	Name    string   // see Snapshot.Names; "" for none

	ExcludedDatabases []string // see Snapshot.Skipped

	// CopySQLite, unless it is nil, runs just before restic, and may add to Lacks. leftOut reports whether the snapshot
	// skips a path, with --root, whose directory it stores.
	CopySQLite func(leftOut func(path string) bool) error
}

// Save takes a snapshot.
func (r *Repository) Save(ctx context.Context, c Content) (*Saved, error) {
	caches := r.findCaches(ctx, c)
	if c.CopySQLite != nil {
		if err := c.CopySQLite(r.leftOut(c.Homes, caches)); err != nil {
			return nil, err
		}
	}
	paths, options := c.Paths, append([]string{"--host", r.cluster}, r.exclusions(c.Homes, caches)...)
	if c.Name != "" {
		options = append(options, "--tag", nameTag+c.Name)
	}
	if c.Partial {
		options = append(options, "--tag", partialTag)
	}
	for _, tag := range c.Lacks.tags() {
		options = append(options, "--tag", tag)
	}
	for _, name := range c.ExcludedDatabases {
		options = append(options, "--tag", excludedTag+url.QueryEscape(name))
	}
	saved, err := r.backupFiles(ctx, relative(paths), options...)
	if failedWith(err, "loading snapshot") { // restic 0.14 stops at a damaged snapshot while it looks for the last one
		saved, err = r.backupFiles(ctx, relative(paths), append(options, "--force")...)
	}
	saved.Caches = caches
	return saved, err
}

// relative returns paths relative to the root directory, so that --root does not become part of them.
func relative(paths []string) []string {
	return lists.Map(paths, func(path string) string { return strings.TrimPrefix(path, "/") })
}

// backupFiles stores paths below the root directory, without the temporary files that iwx keeps among them.
func (r *Repository) backupFiles(ctx context.Context, paths []string, options ...string) (*Saved, error) {
	temporary := []string{
		"--exclude", StagePrefix + "*",
		"--exclude", site.SelfTestScratch + "/*",
		"--exclude", "." + strings.Replace(sqldump.DumpName, ".", "*.", 1) + ".*.tmp",
	}
	return r.backup(ctx, r.root, paths, append(temporary, options...)...)
}

// backup runs restic backup in the directory dir.
func (r *Repository) backup(ctx context.Context, dir string, paths []string, options ...string) (*Saved, error) {
	var saved, skipped Saved
	args := append([]string{"backup", "--json"}, options...)
	err := r.restic(ctx, call{args: append(append(args, "--"), paths...), dir: dir, stderr: func(line string) bool { return skipped.skip(dir, line) }, stdout: func(out io.Reader) error {
		for lines := json.NewDecoder(out); ; {
			var line Saved
			if lines.Decode(&line) != nil {
				return nil
			}
			if line.ID != "" {
				saved = line
			}
		}
	}})
	const incomplete = 3 // the exit code for a snapshot that lacks files
	if f, ok := errors.AsType[*failure](err); ok && f.code == incomplete {
		err = nil
	}
	saved.Unread, saved.TooDeep = skipped.Unread, skipped.TooDeep
	return &saved, err
}

// skip records a file that restic has left out, if line reports one. restic has run in root.
func (s *Saved) skip(root, line string) bool {
	var report struct {
		Type         string `json:"message_type"`
		During, Item string
		Error        struct {
			Message string // since 0.17
			Err     any    // before: the errno, if restic has not wrapped it
		}
	}
	line = line[max(0, strings.LastIndex(line, `{"message_type"`)):] // restic ends some warnings without a newline.
	if json.Unmarshal([]byte(line), &report) != nil || report.Type != "error" {
		return false
	}
	if !filepath.IsAbs(report.Item) {
		report.Item = filepath.Join(root, report.Item)
	}
	reason := report.Error.Message
	if errno, ok := report.Error.Err.(float64); ok {
		reason = syscall.Errno(errno).Error()
	} else if _, err := os.Lstat(report.Item); reason == "" && err != nil {
		reason = err.Error()
	}
	reason = reason[strings.LastIndex(reason, ":")+1:]
	is := func(errno syscall.Errno) bool { return strings.HasSuffix(reason, errno.Error()) }
	const most, longest = 5, 120
	switch name := fault.Shorten(report.Item, longest); {
	case report.During == "scan", is(syscall.ENOENT), is(syscall.ENOTDIR):
	case is(syscall.ENAMETOOLONG):
		s.TooDeep = append(s.TooDeep[:min(len(s.TooDeep), most-1)], name)
	default:
		s.Unread = append(s.Unread[:min(len(s.Unread), most-1)], strings.TrimSuffix(name+": "+strings.TrimSpace(reason), ": "))
	}
	return true
}

// Prepare makes the repository ready for snapshots, unless an earlier call has. With create, it creates a missing
// repository. Otherwise that is an error, since its disk may just not be mounted.
func (r *Repository) Prepare(ctx context.Context, create bool) error {
	if atomicfile.Exists(r.hintFile()) && !create {
		return nil
	}
	lock, err := r.lockPreparation(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	err = r.AddRecoveryKey(ctx)
	// Backends have many ways to say that the repository is missing. init fails harmlessly if it is not.
	if create && failedWith(err, "Is there a repository", "repository does not exist") {
		if err = r.command(ctx, "init"); err == nil {
			r.IsNew = true
			err = r.addKey(ctx)
		}
	}
	if err != nil {
		return err
	}

	// restic spends half a second on each key that it tries, so note which one is the manager's.
	var keys []struct {
		ID      string
		Current bool
	}
	err = r.decode(ctx, &keys, "key", "list", "--json")
	for _, key := range keys {
		if key.Current {
			return atomicfile.Write(r.hintFile(), []byte(key.ID), 0o600)
		}
	}
	return err
}

// lockPreparation waits until no other process is preparing the repository. If two create it at once, as the timer and
// an administrator's first command may, it gets the key of one and the settings of the other, and never opens again.
func (r *Repository) lockPreparation(ctx context.Context) (*os.File, error) {
	lock, err := flock.Open(filepath.Join(r.cache, "prepare.lock"))
	if err != nil {
		return nil, err
	}
	err = flock.Retry(ctx, 200*time.Millisecond, func() error { return flock.TryLock(lock) })
	if err != nil {
		lock.Close()
		return nil, err
	}
	return lock, nil
}

// hintFile returns the file with the id of the manager's key in this repository. It exists once Prepare has succeeded.
func (r *Repository) hintFile() string {
	return filepath.Join(r.cache, fmt.Sprintf("key-%.8x", sha256.Sum256([]byte(r.location+r.recovery))))
}

// AddRecoveryKey makes sure that the recovery key opens the repository. Repeating it is safe.
func (r *Repository) AddRecoveryKey(ctx context.Context) error {
	err := r.restic(ctx, call{args: []string{"cat", "config", "--no-lock"}, recoveryKey: true})
	if errors.Is(err, errWrongPassword) {
		return r.addKey(ctx)
	}
	return err
}

func (r *Repository) addKey(ctx context.Context) error {
	// restic reads the new password from standard input if that is not a terminal.
	return r.restic(ctx, call{args: []string{"key", "add", "--user", "recovery-key", "--host", r.cluster}, stdin: r.recovery + "\n"})
}
