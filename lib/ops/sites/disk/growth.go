package disk

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"iwx/lib/local"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// Low returns the largest of this server's disks that are nearly full, if there is one.
func Low(server *local.Server) (disk host.Filesystem, low bool) {
	for _, path := range append(server.FullDisks(), server.Lib) {
		if f, err := host.FilesystemOf(path); err == nil && f.NearlyFull() && f.Size > disk.Size && !host.Within(path, "/boot") {
			disk, low = f, true
		}
	}
	return disk, low
}

// Await waits until limit has passed or ctx has ended, and returns false. It returns true as soon as a disk has become
// nearly full, or has lost half of what it had left then, which makes all figures due. last is its state between calls.
func Await(ctx context.Context, server *local.Server, last *host.Filesystem, limit time.Duration) bool {
	for waited := wait.Stopwatch(); waited() < limit && wait.Sleep(ctx, wait.Beat(5*time.Second)) == nil; {
		f, low := Low(server)
		if !low || last.Size == 0 || !last.Full() && (f.Free < last.Free/2 || f.FreeInodes < last.FreeInodes/2) {
			if *last = f; low {
				return true
			}
		}
		last.Free, last.FreeInodes = max(last.Free, f.Free), max(last.FreeInodes, f.FreeInodes)
	}
	return false
}

func (u Usage) total() (bytes int64) {
	for _, part := range []*int64{u.Files, u.Databases, u.Mail} {
		if part != nil {
			bytes += *part
		}
	}
	return bytes
}

// after returns u with its base, given the previous figures. The base moves up once a day, and only to the previous
// figures, since the disk may be filling up right now. It stays while the disk is low.
func (u Usage) after(previous Usage, low bool) Usage {
	u.Base, u.BaseAt = previous.Base, previous.BaseAt
	if !low && u.At.Sub(u.BaseAt) > 24*time.Hour && !previous.At.IsZero() {
		// A part that could not be measured then, as when MariaDB was down, was not empty.
		previous.Files, previous.Mail = cmp.Or(previous.Files, u.Files), cmp.Or(previous.Mail, u.Mail)
		previous.Databases = cmp.Or(previous.Databases, u.Databases)
		u.Base, u.BaseAt = previous.total(), previous.At
	}
	return u
}

// Culprits describes the three accounts that have grown most, or that have the most files if the disk is low on inodes.
// It leaves out those with less than a hundredth of the inodes, or a thousandth of the space.
func (f Figures) Culprits(disk host.Filesystem) string {
	amount, least := func(u Usage) int64 { return u.total() - u.Base }, disk.Size/1000
	if disk.LowOnInodes() {
		amount, least = func(u Usage) int64 { return u.Inodes }, disk.Inodes/100
	}
	keys := slices.SortedFunc(maps.Keys(f), func(a, b string) int { return cmp.Or(cmp.Compare(amount(f[b]), amount(f[a])), cmp.Compare(a, b)) })
	var texts []string
	for _, key := range keys[:min(len(keys), 3)] {
		user, _, _ := strings.Cut(key, ":")
		switch u := f[key]; {
		case amount(u) <= int64(least):
		case disk.LowOnInodes():
			texts = append(texts, fmt.Sprintf("account %s has %d files", user, u.Inodes))
		case u.Base == 0:
			texts = append(texts, fmt.Sprintf("account %s has grown to %s", user, human.Size(u.total())))
		default:
			texts = append(texts, fmt.Sprintf("account %s has grown from %s to %s", user, human.Size(u.Base), human.Size(u.total())))
		}
	}
	return strings.Join(texts, ", ")
}
