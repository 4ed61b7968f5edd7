package standby

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/reserve"
)

// NoRoom is the Missed of a share whose changes do not fit on the disk. Servers of different versions compare it.
const NoRoom = "the standby's disk has no room for the latest files"

// item is a line of rsync's --itemize-changes.
type item struct {
	change, modified string
	size             int64
}

// makeRoom deletes files that the manager no longer has from a full mirror, and returns how many. It recognises a
// renamed file by its size and time. One that has also been changed looks like a deleted one, so it deletes nothing
// unless the share fits afterwards, and no more than that takes, or than least.
func (m *Mirror) makeRoom(ctx context.Context, share, to string, least int) (deleted int) {
	plan, awaited, gone := map[string]item{}, map[item]bool{}, map[string]int64{}
	if m.copy(ctx, &transfer{share: share, to: to, plan: plan}) != nil {
		return 0 // The mirror stays full, and the next run tries again.
	}
	bytes, inodes := reserve.Room(to) // less what the copy needs
	var freed int64                   // once the copy is complete
	for name, it := range plan {
		var old unix.Stat_t
		if unix.Lstat(filepath.Join(to, name), &old) != nil {
			inodes--
		}
		size := old.Blocks * 512 / max(int64(old.Nlink), 1)
		if it.change == "*deleting" {
			gone[name], freed = size, freed+size
			plan[name] = item{modified: time.Unix(old.Mtim.Unix()).Format("2006/01/02-15:04:05"), size: old.Size}
		} else if awaited[item{modified: it.modified, size: it.size}] = true; strings.HasPrefix(it.change, ">f") {
			bytes, freed = bytes-it.size, freed+size
		}
	}
	if bytes+freed < 0 || inodes+int64(len(gone)) < 0 {
		return 0
	}
	largestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(gone[b], gone[a]), cmp.Compare(b, a)) }
	for _, name := range slices.SortedFunc(maps.Keys(gone), largestFirst) {
		if (deleted < least || bytes < 0 || inodes < 0) && !awaited[plan[name]] && remove(to, name, os.Remove) == nil {
			bytes, inodes, deleted = bytes+gone[name], inodes+1, deleted+1
		}
	}
	return deleted
}
