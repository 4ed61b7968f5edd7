package supervisor

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"iwx/lib/site/running"
	"iwx/lib/site/unit"
	"iwx/lib/sys/input"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

const (
	maxLog         = 20 << 20  // bytes, from which the log is rotated
	maxLine        = 1000      // bytes
	linesPerMinute = 120       // of one service
	bytesPerMinute = 256 << 10 // of all own programs of a site together
)

var errorLine = input.Pattern(`^[\w. ]*([Ee]rror|Exception|panic)( \[\w+\])?: `)

// siteLog has the messages of all services, and the notices, in a form that package weblog reads.
type siteLog struct {
	path string
	mu   sync.Mutex

	minute time.Time
	spent  map[string]int // since then

	pending map[string][]byte // by domain: the lines that CopyOutput has not taken yet
	written wait.Signal       // there are such lines
}

// takePending returns the lines for the customers, by domain, and forgets them.
func (l *siteLog) takePending() map[string][]byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	pending := l.pending
	l.pending = nil
	return pending
}

// spend counts output against an allowance for the current minute. first is set for the first that does not fit.
func (l *siteLog) spend(now time.Time, account string, cost, allowance int) (fits, first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.minute) > time.Minute {
		l.minute, l.spent = now, map[string]int{}
	}
	before := l.spent[account]
	l.spent[account] += cost
	return before+cost <= allowance, before <= allowance && before+cost > allowance
}

// write appends a line for a site. A line that cannot be written is lost.
func (l *siteLog) write(now time.Time, domain, source, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	stamp := now.Local().Format("2006/01/02 15:04:05")
	if l.pending == nil {
		l.pending = map[string][]byte{}
	}
	if len(l.pending[domain]) < maxPending {
		l.pending[domain] = fmt.Appendf(l.pending[domain], "%s %s: %s\n", stamp, source, printable(text))
	}
	l.written.Set()
	if info, err := os.Stat(l.path); err != nil {
		_ = os.MkdirAll(filepath.Dir(l.path), 0o755)
	} else if info.Size() > maxLog {
		_ = os.Rename(l.path, l.path+".1")
	}
	if f, err := os.OpenFile(l.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640); err == nil {
		defer f.Close()
		// A service must not write into the log of another site.
		fmt.Fprintf(f, "%s %s: %s, server: %s\n", stamp, source, strings.ReplaceAll(printable(text), ", server: ", ", server "), domain)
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
// waits briefly for that, and returns the last line that is neither a notice nor a summary of the others. If that
// is part of a stack trace, it returns the line with the error.
func (s *Supervisor) pipe(site *unit.Site, svc *unit.Service) (output *os.File, lastLine func() string, err error) {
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
		lines, thisRun := bufio.NewReaderSize(input, maxLine), fmt.Sprint(svc.Name, s.Now().UnixNano())
		for trace, dropped := 0, 0; ; trace-- {
			line, err := lines.ReadSlice('\n')
			if len(line) == 0 && err != nil {
				return nil
			}
			text := printable(string(line))
			if svc.Own != nil && errorLine().MatchString(text) {
				trace = 30
				last.Store(text)
			} else if trace <= 0 && text != "" && !strings.HasSuffix(text, "FPM initialization failed") && !strings.HasPrefix(text, running.Daemon+":") && !strings.HasPrefix(text, "[core:notice]") {
				last.Store(text)
			}
			account, cost, allowance := thisRun, 1, linesPerMinute
			if svc.Own != nil {
				const prefix = 64 // The time, the program and the site take about this many bytes.
				account, cost, allowance = site.Domain, len(text)+prefix, bytesPerMinute
			}
			switch fits, first := s.siteLog.spend(s.Now(), account, cost, allowance); {
			case !fits && svc.Own != nil && dropped > 0 && dropped%50 == 0: // A quiet program may only be sharing the allowance.
				dropped++
				_ = s.Note(unit.Notice{Kind: unit.OfProgram + svc.Own.Name + ".log", Domain: site.Domain, // The log says so too.
					Text: "its " + svc.Program() + " floods the log, so some of its output is dropped"})
			case first:
				s.siteLog.write(s.Now(), site.Domain, svc.Program(), "too many messages; dropping the rest of this minute's")
			case !fits: // Drop them in bulk and pause, so that a flood costs this daemon little.
				dropped++
				if n, _ := lines.Discard(lines.Buffered()); n+len(line) >= maxLine {
					_, _ = input.Read(make([]byte, 64<<10))
				}
				time.Sleep(20 * time.Millisecond)
			case text != "":
				s.siteLog.write(s.Now(), site.Domain, svc.Program(), text)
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
