package teardown

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/storage"
	"iwx/lib/site/sandbox"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
)

// A manager that was a standby has its files in the mirror's directory, and mounts them at their paths. Without those
// mounts the paths would be empty, so the files move there, or else the mounts stay.

// MountedShare is such a mount.
type MountedShare struct {
	Path, Files        string
	unitFile, unitText string
}

// MountedShares returns the mounts that a promotion has noted.
func (s *Setup) MountedShares(notes []state.Undo) (shares []MountedShare, err error) {
	for _, file := range s.mountUnitFiles(notes) {
		share := MountedShare{unitFile: file}
		share.unitText, err = atomicfile.ReadText(file)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(share.unitText) {
			switch name, value, _ := strings.Cut(strings.TrimSpace(line), "="); name {
			case "What":
				share.Files = value
			case "Where":
				share.Path = value
			}
		}
		if strings.Contains(share.unitText, "\nOptions=bind\n") {
			shares = append(shares, share)
		}
	}
	return shares, nil
}

func (s *Setup) mountUnitFiles(notes []state.Undo) (files []string) {
	for _, note := range notes {
		if note.Kind == File && filepath.Dir(note.Target) == storage.UnitDir && filepath.Ext(note.Target) == ".mount" {
			files = append(files, s.Target(note))
		}
	}
	return files
}

// returnShares moves the files of the mounted shares to their own paths. It returns the notes that are still to be
// undone, and describes the mounts that stay. Wherever it is interrupted, the files are at those paths, also after a boot.
func (s *Setup) returnShares(ctx context.Context, notes []state.Undo) (rest []state.Undo, kept []string, err error) {
	shares, err := s.MountedShares(notes)
	if err != nil {
		return nil, nil, err
	}
	var settled []string // the files of units that must not be undone like others
	for _, share := range shares {
		left, err := share.giveBack(ctx)
		if err != nil {
			return nil, nil, err
		}
		if left != "" {
			kept = append(kept, left)
			settled = append(settled, share.unitFile)
		}
	}

	// systemd only has to forget the removed units, including those of an interrupted run. Stopping one would also stop
	// every service that works in its share.
	removed := lists.Filter(s.mountUnitFiles(notes), atomicfile.IsMissing)
	if len(removed) > 0 {
		if err := systemd.Do(ctx, "daemon-reload"); err != nil {
			return nil, nil, err
		}
	}
	for _, file := range append(settled, removed...) {
		notes = slices.DeleteFunc(notes, func(note state.Undo) bool {
			return s.Target(note) == file || s.Target(note) == filepath.Base(file)
		})
	}
	return notes, kept, nil
}

// giveBack moves the files to the share's path and removes the unit's file, or else keeps the mount and describes it.
func (m MountedShare) giveBack(ctx context.Context) (left string, err error) {
	if err := m.requireFiles(); err != nil {
		return "", err
	}
	unit := filepath.Base(m.unitFile)
	if whyNot := m.moveFiles(); whyNot != nil {
		left = fmt.Sprintf("%s, which %s mounts at %s, since %v", m.Files, m.unitFile, m.Path, whyNot)
		return left, keepMounted(ctx, unit)
	}
	if err := atomicfile.SyncDir(filepath.Dir(m.Path)); err != nil { // A power cut must not undo the move once the unit is gone.
		return "", err
	}
	if err := systemd.Do(ctx, "disable --no-reload", unit); err != nil {
		return "", err
	}
	return "", atomicfile.Remove(m.unitFile)
}

// requireFiles makes the unit do nothing once the files have moved. Otherwise, after an interruption and a boot, it would
// create an empty directory and mount that over them.
func (m MountedShare) requireFiles() error {
	condition := "ConditionPathExists=" + m.Files + "\n"
	if strings.Contains(m.unitText, condition) {
		return nil
	}
	text := strings.Replace(m.unitText, "[Unit]\n", "[Unit]\n"+condition, 1)
	return atomicfile.Write(m.unitFile, []byte(text), 0o644)
}

// keepMounted makes sure that a mount is enabled. It starts one only if it is not mounted, since that would wait for its
// device.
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
	return sandbox.OnOwnThread(func() error {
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
}
