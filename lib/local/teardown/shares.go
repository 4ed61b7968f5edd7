package teardown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/storage"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/systemd"
)

// A manager that was a standby has its files in the mirror's directory, and mounts them at their paths. Without those
// mounts the paths would be empty, so the files move there, or else the mounts stay.

// MountedShare is such a mount.
type MountedShare struct {
	Path, Files string
	unitFile    string
}

// MountedShares returns the mounts that a promotion has noted.
func (s *Setup) MountedShares(notes []state.Undo) (shares []MountedShare, err error) {
	for _, note := range notes {
		if note.Kind != File || filepath.Dir(note.Target) != storage.UnitDir || filepath.Ext(note.Target) != ".mount" {
			continue
		}
		share := MountedShare{unitFile: s.Target(note)}
		text, err := atomicfile.ReadText(share.unitFile)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(text) {
			switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
			case "What":
				share.Files = value
			case "Where":
				share.Path = value
			}
		}
		if strings.Contains(text, "\nOptions=bind\n") {
			shares = append(shares, share)
		}
	}
	return shares, nil
}

// returnShares moves the files of the mounted shares to their own paths. It returns the notes that are still to be
// undone, and describes the mounts that stay.
func (s *Setup) returnShares(ctx context.Context, notes []state.Undo) (rest []state.Undo, kept []string, err error) {
	shares, err := s.MountedShares(notes)
	if err != nil {
		return nil, nil, err
	}
	for _, share := range shares {
		// After an interruption and a boot, the unit would create an empty directory and mount that over the files.
		unit := filepath.Base(share.unitFile)
		if err := systemd.Do(ctx, "disable --no-reload", unit); err != nil {
			return nil, nil, err
		}
		notes = slices.DeleteFunc(notes, func(note state.Undo) bool { return s.Target(note) == unit || s.Target(note) == share.unitFile })
		if whyNot := share.moveFiles(); whyNot != nil {
			kept = append(kept, fmt.Sprintf("%s, which %s mounts at %s, since %v", share.Files, share.unitFile, share.Path, whyNot))
			err = keepMounted(ctx, unit)
		} else {
			err = share.removeUnit(ctx)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return notes, kept, nil
}

// removeUnit makes systemd forget the mount. Stopping it would also stop every service that works in the share.
func (m MountedShare) removeUnit(ctx context.Context) error {
	if err := atomicfile.Remove(m.unitFile); err != nil {
		return err
	}
	return systemd.Do(ctx, "daemon-reload")
}

// keepMounted enables a mount again. It starts one only if it is not mounted, since that would wait for its device.
func keepMounted(ctx context.Context, unit string) error {
	if err := systemd.Do(ctx, "enable", unit); err != nil {
		return err
	}
	if isMounted, err := systemd.IsActive(ctx, unit); err != nil || isMounted {
		return err
	}
	return systemd.Do(ctx, "start", unit)
}

// moveFiles renames the files to the share's path, or says why it cannot.
func (m MountedShare) moveFiles() error {
	entries, err := atomicfile.ReadDir(m.Files)
	if err != nil {
		return err
	}
	mounts, err := host.ReadMounts(host.Mountinfo)
	if err != nil {
		return err
	}
	isMounted := false
	for _, mount := range mounts {
		if strings.HasPrefix(mount.Path, m.Path+"/") {
			return fmt.Errorf("%s is mounted inside it", mount.Path)
		}
		isMounted = isMounted || mount.Path == m.Path
	}
	if atomicfile.IsMissing(m.Files) { // An interrupted run has moved them.
		return nil
	}
	err = renameOverMount(m.Files, m.Path, isMounted)
	switch {
	case errors.Is(err, unix.ENOTEMPTY) && len(entries) == 0 && isMounted: // Only the files below the mount count.
		return os.NewSyscallError("umount", unix.Unmount(m.Path, unix.MNT_DETACH))
	case errors.Is(err, unix.ENOTEMPTY) && len(entries) == 0:
		return nil
	case errors.Is(err, unix.ENOTEMPTY):
		return errors.New("that mount hides other files")
	case errors.Is(err, unix.EXDEV), errors.Is(err, unix.EBUSY):
		return errors.New("they are on different file systems")
	}
	return err
}

// renameOverMount renames a directory to a path at which it may be mounted. No program sees that path without the files,
// and those that use them keep working: the kernel removes a mount together with its mount point, unless the caller's own
// namespace has that mount.
func renameOverMount(from, to string, isMounted bool) error {
	if !isMounted {
		return unix.Rename(from, to)
	}
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // The thread ends with this goroutine, and its namespace with it.
		result <- panics.Catch(func() error {
			if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
				return os.NewSyscallError("unshare", err)
			}
			if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
				return os.NewSyscallError("mount", err)
			}
			if err := unix.Unmount(to, unix.MNT_DETACH); err != nil {
				return os.NewSyscallError("umount", err)
			}
			return unix.Rename(from, to)
		})
	}()
	return <-result
}
