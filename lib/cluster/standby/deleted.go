package standby

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/wait"
)

const (
	deletedSize  = 16 << 20 // A smaller file is not worth restarting a transfer for.
	deletedCheck = time.Second
)

// awaitDeleted waits until the rsync that serves a share has held a large deleted file for two checks in a row, and
// returns its path. It returns "" when ctx ends.
func awaitDeleted(ctx context.Context, pid int, share string) string {
	for last := ""; wait.Sleep(ctx, deletedCheck) == nil; {
		path := findDeleted(pid, share)
		if path != "" && path == last {
			return path
		}
		last = path
	}
	return ""
}

// findDeleted ignores a file that another large one has replaced. If that happened often, no copy would ever finish.
func findDeleted(pid int, share string) string {
	open, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for _, fd := range open {
		var stat unix.Stat_t
		if unix.Stat(fd, &stat) != nil || stat.Nlink > 0 || stat.Size < deletedSize {
			continue
		}
		path, _ := os.Readlink(fd) // In a private mount, it lacks the share's prefix.
		path = filepath.Join(share, strings.TrimPrefix(strings.TrimSuffix(path, " (deleted)"), share+"/"))
		if unix.Lstat(path, &stat) != nil || stat.Size < deletedSize {
			return path
		}
	}
	return ""
}
