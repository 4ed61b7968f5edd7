package weblog

import (
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/input"
)

var phpTime = input.Pattern(`^\[(\d\d-\w{3}-\d{4} [\d:]{8}) ([\w/+-]+)\] `)

// A UserLog is a log on the share that a site's user writes, in the format of PHP's error log.
type UserLog struct {
	Path      string
	UID       uint32
	ErrorMark string // follows the time in lines that are errors; "" if all are
}

// log returns the log for reading. Lines without a time, as in a stack trace, get that of the line before.
func (u *UserLog) log() log {
	var at time.Time
	zone := time.UTC
	parse := func(text, _ string) (Line, bool) {
		if found := phpTime().FindStringSubmatch(text); found != nil {
			if found[2] != zone.String() {
				if named, err := time.LoadLocation(found[2]); err == nil {
					zone = named
				}
			}
			at, _ = time.ParseInLocation("02-Jan-2006 15:04:05", found[1], zone)
		}
		// PHP logs whole seconds. The end of the second keeps an error from being cut off before its request.
		return Line{At: at.UnixMilli() + 999, Text: text}, strings.TrimSpace(text) != ""
	}
	return log{path: u.Path, parse: parse, owner: u.UID}
}

func (l log) open(path string) (*os.File, error) {
	if l.owner == 0 {
		return os.Open(path)
	}
	return OpenOwned(path, l.owner)
}

// OpenOwned opens a file that a site writes. The site can put anything in its place, so it counts as missing unless it
// is a regular file of that user.
func OpenOwned(path string, uid uint32) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, fs.ErrNotExist
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Uid != uid {
		f.Close()
		return nil, fs.ErrNotExist
	}
	return f, nil
}
