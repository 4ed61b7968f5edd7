package sequence

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// firstCustomer and lastCustomer are the default of site.uid_range.
const firstCustomer, lastCustomer = 20000, 29999

// loosenModes gives everybody all rights to the customers' files below some directories, as each customer could with
// chmod(1). It fails if one of them is a socket, which others could then connect to. The function that it returns brings
// the modes back.
func loosenModes(dirs []string) (restore func()) {
	former := map[string]fs.FileMode{}
	loosen := func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() == fs.ModeSymlink { // Files come and go.
			return nil
		}
		info, err := entry.Info()
		if err != nil {
			return nil
		}
		owner := info.Sys().(*syscall.Stat_t).Uid
		if owner < firstCustomer || owner > lastCustomer {
			return nil
		}
		if entry.Type() == fs.ModeSocket {
			failf("UID %d owns the socket %s, and could open it to other customers", owner, name)
		}
		if os.Chmod(name, info.Mode()|0o777) == nil {
			former[name] = info.Mode()
		}
		return nil
	}
	for _, dir := range dirs {
		check(filepath.WalkDir(dir, loosen))
	}
	return func() {
		for name, mode := range former {
			_ = os.Chmod(name, mode) // It may be gone.
		}
	}
}
