package reserve

import (
	"context"
	"errors"
	"math"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// ErrFull means that a disk has no more room for copies of customers' files.
var ErrFull = errors.New("full, apart from the reserve for shared services")

// Room returns the bytes and inodes that copies may still take on the disk of dir. One is negative if it is full.
func Room(dir string) (bytes, inodes int64) {
	f, _ := host.FilesystemOf(dir)                     // The copy reports the error.
	if f.Inodes == 0 || f.FreeInodes > math.MaxInt32 { // There is no limit.
		f.FreeInodes = math.MaxInt32
	}
	return int64(usable(f) - min(f.Size/40, 1<<30)), int64(f.FreeInodes - min(f.Inodes/100, 10_000))
}

func check(dir string) error {
	if bytes, inodes := Room(dir); bytes >= 0 && inodes >= 0 {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "the disk that holds %s is %w", dir, ErrFull),
		"delete files on the manager, or enlarge that disk: df -h %[1]s; df -i %[1]s", dir)
}

// Guard runs write, and cancels it with ErrFull as soon as there is no room. The kernel would let root fill the reserve.
func Guard(ctx context.Context, dir string, write func(context.Context) error) error {
	if err := check(dir); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go panics.Catch(func() error {
		for wait.Sleep(ctx, wait.Beat(100*time.Millisecond)) == nil {
			if err := check(dir); err != nil {
				cancel(err)
			}
		}
		return nil
	})
	err := write(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
