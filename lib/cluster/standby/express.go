package standby

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

const (
	expressSize  = 4 << 20         // the largest file that takes the express lane
	expressPause = 2 * time.Second // between two passes, at least
	expressTries = 3               // for one list of changes, which then waits for the next batch

	// expressLimit ends a pass well before the suspended transfer would time out.
	expressLimit = idleSeconds * time.Second / 3
)

// express copies small changes past a long transfer, such as a large file or a scan. It advances neither a cursor nor
// the mirror's time, and the next batch repeats its work, so the mirror's completeness never depends on it.
type express struct {
	lane Mirror
	spec *Spec
}

// newExpress returns nil during the first copy, which has to keep the files that it replaces.
func (m *Mirror) newExpress(spec *Spec, state State) *express {
	if m.OpenExpress == nil || state.LastFullCopy.IsZero() {
		return nil
	}
	// The lane runs at normal priority, because the long transfer is suspended while it works.
	return &express{Mirror{Open: m.OpenExpress, Log: m.Log, Priority: Urgent, Follows: true, Meanwhile: m.Meanwhile}, spec}
}

// overtake copies changes until the rsync in a process group has exited, and returns its result. A nil express only waits.
func (e *express) overtake(ctx context.Context, group int, exited <-chan error) error {
	if e == nil {
		return <-exited
	}
	for pause := expressPause; ; {
		select {
		case err := <-exited:
			return err
		case <-time.After(pause):
		}
		took := wait.Stopwatch()
		for _, share := range e.spec.Shares {
			if err := e.pass(ctx, group, share); err != nil && ctx.Err() == nil {
				e.lane.Log.Debug("small changes have to wait for the current transfer", "share", share, "error", err)
			}
		}
		if pause = max(expressPause, took()/2); e.lane.Meanwhile != nil {
			e.lane.Meanwhile(ctx)
		}
	}
}

// pass copies the latest small changes of a share.
func (e *express) pass(ctx context.Context, group int, share string) error {
	ctx, cancel := context.WithTimeout(ctx, expressLimit)
	defer cancel()
	batch, err := e.lane.ask(ctx, Query{Share: share, Preview: true})
	if err != nil || batch == nil || batch.Empty() {
		return err
	}
	// If one rsync replaced a directory with a customer's symbolic link, the other would write through it as root.
	// So the long transfer is suspended, and this one creates no links.
	if err := syscall.Kill(-group, syscall.SIGSTOP); err != nil {
		return err
	}
	defer syscall.Kill(-group, syscall.SIGCONT)

	// The manager lists each change only once, so giving up would leave it behind the long transfer.
	err = e.apply(ctx, share, batch)
	for try := 1; err != nil && try < expressTries && wait.Sleep(ctx, expressPause) == nil; try++ {
		err = e.apply(ctx, share, batch)
	}
	return err
}

// apply copies and removes the small files of a batch.
func (e *express) apply(ctx context.Context, share string, batch *changes.Batch) error {
	options := []string{"--no-links", "--no-D", fmt.Sprint("--max-size=", expressSize)}
	to, paths := Files(e.spec.Directory, share), []string{marker} // As in apply, the copy is never empty.
	for _, path := range batch.Copy {
		if path != "." { // Syncing a whole directory would delete the other transfer's temporary file.
			paths = append(paths, strings.TrimSuffix(path, "/"))
		}
	}
	err := e.lane.copy(ctx, &transfer{share: share, to: to, paths: paths, options: append(options, "--ignore-times")})
	if err == nil && batch.Touched != nil {
		err = e.lane.copy(ctx, &transfer{share: share, to: to, paths: batch.Touched, options: options})
	}
	for _, name := range batch.Remove {
		// Anything but a small file may have been renamed, and so stays until its new name has been copied.
		info, _ := os.Lstat(filepath.Join(to, name))
		if err == nil && info != nil && info.Mode().IsRegular() && info.Size() <= expressSize {
			err = remove(to, name, os.Remove)
		}
	}
	return cmp.Or(err, atomicfile.SyncFileSystem(to))
}
