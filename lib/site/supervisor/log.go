package supervisor

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/site/unit"
	"iwx/lib/sys/panics"
)

const (
	maxLog         = 20 << 20 // bytes, from which the log is rotated
	maxLine        = 1000     // bytes
	linesPerMinute = 120      // of one service
)

// siteLog has the messages of all services, and the notices, in a form that package weblog reads.
type siteLog struct {
	path string
	mu   sync.Mutex
}

// write appends a line for a site. A line that cannot be written is lost.
func (l *siteLog) write(now time.Time, domain, source, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if info, err := os.Stat(l.path); err != nil {
		_ = os.MkdirAll(filepath.Dir(l.path), 0o755)
	} else if info.Size() > maxLog {
		_ = os.Rename(l.path, l.path+".1")
	}
	if f, err := os.OpenFile(l.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640); err == nil {
		defer f.Close()
		// A service must not write into the log of another site.
		fmt.Fprintf(f, "%s %s: %s, server: %s\n", now.Local().Format("2006/01/02 15:04:05"), source, strings.ReplaceAll(printable(text), ", server: ", ", server "), domain)
	}
}

// printable replaces control characters and invalid bytes in what a customer's program has printed.
func printable(text string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return ' '
		}
		return r
	}, text))
}

// pipe returns the output for a service, whose lines go to the log until all copies of it are closed. lastLine
// waits briefly for that, and returns the last line that is neither a notice nor a summary of the others.
func (l *siteLog) pipe(site *unit.Site, program string, now func() time.Time) (output *os.File, lastLine func() string, err error) {
	input, output, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	if err := output.Chown(int(site.UID), -1); err != nil { // Apache opens it again by its path
		return nil, nil, errors.Join(err, input.Close(), output.Close())
	}
	var last atomic.Value
	done := make(chan struct{})
	go panics.Catch(func() error {
		defer close(done)
		defer input.Close()
		var minute time.Time
		for lines, count := bufio.NewReaderSize(input, maxLine), 0; ; count++ {
			line, err := lines.ReadSlice('\n')
			if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
				return nil
			}
			if now().Sub(minute) > time.Minute {
				minute, count = now(), 0
			}
			switch text := printable(string(line)); {
			case count > linesPerMinute: // drop them in bulk, so that a flood costs the sender more than this daemon
				_, _ = io.CopyN(io.Discard, lines, int64(lines.Buffered()))
			case count == linesPerMinute:
				l.write(now(), site.Domain, program, "too many messages; dropping the rest of this minute's")
			case text != "":
				l.write(now(), site.Domain, program, text)
				if !strings.HasSuffix(text, "FPM initialization failed") && !strings.HasPrefix(text, unit.Daemon+":") && !strings.HasPrefix(text, "[core:notice]") {
					last.Store(text)
				}
			}
		}
	})
	return output, func() string {
		select {
		case <-done:
		case <-time.After(100 * time.Millisecond):
		}
		text, _ := last.Load().(string)
		return text
	}, nil
}
