package weblog

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/input"
)

var phpTime = input.Pattern(`^\[(\d\d-\w{3}-\d{4} [\d:]{8}) ([\w/+-]+)\] `)

// phpLog returns the error log of a site's PHP. Lines without a time, as in a stack trace, get that of the line before.
func phpLog(root string, s *site.Site) log {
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
	return log{path: filepath.Join("/", root, s.PHPDir("log"), "php.log"), parse: parse, owner: s.UID}
}

// open opens a file of the log. A site can put anything in place of its own log, so that counts as missing unless it
// is a regular file of the site's user.
func (l log) open(path string) (*os.File, error) {
	if l.owner == 0 {
		return os.Open(path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, fs.ErrNotExist
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Uid != l.owner {
		f.Close()
		return nil, fs.ErrNotExist
	}
	return f, nil
}
