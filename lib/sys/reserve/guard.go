package reserve

import (
	"context"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// Check fails if the disk of dir has no more room for copies of customers' files.
func Check(dir string) error {
	f, err := host.FilesystemOf(dir)
	if err != nil || usable(f) >= min(f.Size/40, 1<<30) && f.FreeInodes >= min(f.Inodes/100, 10_000) {
		return nil // The copy reports other errors.
	}
	return fault.Hint(fault.New(fault.Failed, "the disk that holds %s is full, apart from the reserve for shared services", dir),
		"delete files on the manager, or enlarge that disk: df -h %[1]s; df -i %[1]s", dir)
}

// Guard runs write, and cancels it as soon as Check fails. The kernel would let root fill the reserve.
func Guard(ctx context.Context, dir string, write func(context.Context) error) error {
	if err := Check(dir); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go panics.Catch(func() error {
		for wait.Sleep(ctx, 100*time.Millisecond) == nil {
			if err := Check(dir); err != nil {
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
