package takeover

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/storage"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// remount moves a share that is a file system of its own to its place in the mirror, now and for later boots.
type remount struct{ fstab, from, to string }

func isMountPoint(path string) bool {
	var info unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, 0, 0, &info) == nil && info.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

func sameFile(a, b string) bool {
	infoA, _ := os.Stat(a)
	infoB, _ := os.Stat(b)
	return os.SameFile(infoA, infoB)
}

// byHand returns the error for a file system that the administrator has to move.
func (m remount) byHand(why string) error {
	return fault.Hint(fault.New(fault.Failed, "%s is a separate file system, which a standby must mount at %s, but %s", m.from, m.to, why),
		"change its mount point, then: umount --lazy %s && mkdir -p %s && mount %[2]s && iwx-standby rejoin", m.from, m.to)
}

// edited returns fstab(5) with the new mount point. It fails unless exactly one entry is concerned.
func (m remount) edited() (string, error) {
	text, err := atomicfile.ReadText(m.fstab)
	if err != nil {
		return "", err
	}
	escape := strings.NewReplacer(" ", `\040`, "\t", `\011`, `\`, `\134`).Replace
	from, to, edited := escape(m.from), escape(m.to), ""
	for _, at := range regexp.MustCompile(`(?m)^[ \t]*([^#\s]\S*)[ \t]+(\S+)`).FindAllStringSubmatchIndex(text, -1) {
		switch source, target := text[at[2]:at[3]], strings.TrimRight(text[at[4]:at[5]], "/"); {
		case edited == "" && (target == from || target == to):
			edited = text[:at[4]] + to + text[at[5]:]
		case host.Within(source, from) || host.Within(target, from) || host.Within(target, to):
			return "", m.byHand("the entry for " + target + " in " + m.fstab + " is in the way")
		}
	}
	if edited == "" {
		return "", m.byHand("it is not in " + m.fstab)
	}
	return edited, nil
}

// checkNotHidden fails if a share is not mounted although fstab(5) or a promotion's unit says that it should be. Its
// directory then has the stale files that the mount used to hide, which must not be merged.
func (r *rejoining) checkNotHidden(share string) error {
	m := r.remountOf(share)
	unit, _ := atomicfile.ReadText(filepath.Join("/", r.Root, storage.UnitDir, storage.UnitName(share, "mount")))
	if strings.Contains(unit, "\nWhat="+m.to+"\n") {
		return fault.Hint(fault.New(fault.Failed, "nothing was changed, because %s is not mounted at %s", m.to, m.from),
			"mount --bind %s %s && iwx-standby rejoin", m.to, m.from)
	}
	if edited, err := m.edited(); err == nil {
		if text, _ := atomicfile.ReadText(m.fstab); text != edited {
			return fault.Hint(fault.New(fault.Failed, "nothing was changed, because %s is in %s but is not mounted", m.from, m.fstab),
				"mount %s && iwx-standby rejoin\nif its disk is lost, remove the entry and empty the directory", m.from)
		}
	}
	return nil
}

// run changes fstab only after the new entry has been seen to mount the same files. Repeating it continues.
func (m remount) run(ctx context.Context) error {
	text, err := m.edited()
	if err != nil {
		return err
	}
	info, err := os.Stat(m.fstab)
	if err != nil {
		return err
	}
	next, err := atomicfile.Create(m.fstab, info.Mode().Perm())
	if err != nil {
		return err
	}
	defer next.Close()
	if _, err := next.WriteString(text); err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(m.to, 0o755); err != nil {
		return err
	}
	if !isMountPoint(m.to) {
		if _, err := command.Output(ctx, "mount", "--fstab", next.Name(), "--target", m.to); err != nil {
			return m.byHand("that failed: " + fault.Message(err))
		}
	}
	if !sameFile(m.from, m.to) {
		return m.byHand("a different one is mounted there")
	}
	if err := next.Commit(); err != nil {
		return err
	}
	return unix.Unmount(m.from, unix.MNT_DETACH) // the NFS server keeps it busy
}
