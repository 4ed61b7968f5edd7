package reserve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Ballast is a directory of files that only hold space and inodes. It does nothing while the directory is missing.
type Ballast struct {
	Dir string
	Log *slog.Logger
}

const ballastFiles = 2000

// Run releases ballast when even the reserved blocks or the inodes run out, and restores it when there is room again,
// until ctx ends.
func (b Ballast) Run(ctx context.Context) error {
	for wait.Sleep(ctx, wait.Beat(time.Second)) == nil {
		changed := 0
		err := daemon.Round(ctx, b.Log, "cannot adjust the ballast", func(context.Context) (err error) {
			changed, err = b.adjust()
			return err
		})
		if changed < 0 || err != nil {
			_ = wait.Sleep(ctx, 30*time.Second) // A writer that is still running gets only one part, and then fails.
		}
	}
	return nil
}

// adjust returns how many files it has added, or removed if that is negative.
func (b Ballast) adjust() (changed int, err error) {
	disk, err := host.FilesystemOf(b.Dir)
	if err != nil {
		return 0, err
	}
	name := func(n int) string { return filepath.Join(b.Dir, strconv.Itoa(n)) }
	have := sort.Search(ballastFiles, func(n int) bool { return !atomicfile.Exists(name(n)) })
	if have > 0 && (usable(disk) < 4<<20 || disk.OutOfInodes()) {
		b.Log.Warn("the disk is full, releasing a quarter of the ballast", "directory", b.Dir)
		for ; err == nil && -changed < min(have, ballastFiles/4); changed-- {
			err = os.Remove(name(have + changed - 1))
		}
		return changed, err
	}
	// The ballast is less than the margin of NearlyFull, so releasing it does not end the alert.
	size, missing := min(disk.Size/50, 2<<30)/ballastFiles+1, uint64(ballastFiles-have)
	disk.Free -= min(disk.Free, missing*size)
	disk.FreeInodes -= min(disk.FreeInodes, missing)
	if disk.NearlyFull() || !atomicfile.Exists(b.Dir) {
		return 0, nil
	}
	for ; err == nil && have+changed < ballastFiles; changed++ {
		err = allocate(name(have+changed), int64(size))
	}
	return changed, err
}

func allocate(path string, size int64) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fallocate(int(file.Fd()), 0, 0, size), file.Close())
}
