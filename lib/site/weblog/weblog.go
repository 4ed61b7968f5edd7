// Package weblog reads the lines of a site from the logs of this server's web servers. A web server
// has one log of requests for all sites (vhost.Server.Log), since it keeps every log open, and one
// of errors.
//
// iwx-site log asks each node for pages of lines; see package nodestatus/logs.
package weblog

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// The limits of a page, and of what is read for it.
const (
	MaxLines = 10000     // that a request can ask for
	PageSize = 24 << 10  // bytes in JSON, without the last line
	longest  = 4 << 10   // bytes of a line, which can be six times as many in JSON; the rest is cut off
	searched = 128 << 20 // bytes at the end of each log
)

// Request asks for lines of a site.
type Request struct {
	Domain string `json:"domain"`
	Lines  int    `json:"lines,omitempty"` // the last ones in each log
	After  string `json:"after,omitempty"` // instead: all lines after a page, its Next

	// These select lines; see Selects.
	From   int64 `json:"from,omitempty"` // Unix milliseconds
	Errors bool  `json:"errors,omitempty"`

	withComparisons bool // Errors also selects what the manager's own requests have caused

	// Since hides the web servers' earlier lines. The manager applies it.
	Since time.Time `json:"-"`

	// Lines of mail servers instead, see mailserver.Read.
	Mail    string      `json:"mail,omitempty"`
	Address string      `json:"address,omitempty"`
	Search  *MailSearch `json:"search,omitempty"` // replaces Address for the mail log
	Whole   bool        `json:"-"`                // in one page

	// Usage asks for one line with the unit.Usage of the busiest sites instead, in JSON.
	Usage bool `json:"usage,omitempty"`

	// User asks for this log instead. It is on the share, so nodes are never asked for it.
	User *UserLog `json:"-"`
}

var errorTime = input.Pattern(`^(\[|\d{4}/)`)

// Selects reports whether a line matches From and Errors. A request is an error if its status is 500 or more.
func (r *Request) Selects(l Line) bool {
	switch {
	case r.From != 0 && l.At < r.From:
		return false
	case !r.Errors:
		return true
	case r.User != nil:
		_, message, _ := strings.Cut(l.Text, "] ")
		return strings.HasPrefix(message, r.User.ErrorMark)
	case !r.withComparisons && (isComparison(l.Text) || errorTime().MatchString(l.Text) && isAboutComparison(l.Text)):
		return false
	}
	status, _, isRequest := answerOf([]byte(l.Text))
	return !isRequest || string(status) >= "500" || errorTime().MatchString(l.Text)
}

// MailSearch selects the mail of an address or a domain; see mailserver.NewSearch.
type MailSearch struct {
	Name    string          `json:"name,omitempty"`    // "" selects all mail
	UID     string          `json:"uid,omitempty"`     // of the site with this name
	Sources map[string]bool `json:"sources,omitempty"` // other addresses that lead to it; false exempts one from its domain's catch-all
	Targets map[string]bool `json:"targets,omitempty"` // other addresses that it leads to
	Former  []string        `json:"former,omitempty"`  // aliases for Name alone, which may have been its earlier names
}

// Line is a line of a log, with its time in unix milliseconds.
type Line struct {
	At   int64  `json:"at"`
	Text string `json:"text"`
}

// Page is the answer to a request. The lines of each log are in their order.
type Page struct {
	Lines []Line `json:"lines,omitempty"`
	Next  string `json:"next"`
	More  bool   `json:"more,omitempty"` // there are more lines after Next
}

// log is a log of a web server. logrotate(8) renames it to NAME.1, or with dateext to NAME-20261220.
type log struct {
	path  string
	parse func(line, domain string) (Line, bool) // false for a line of another site
	owner uint32                                 // of a log that a site writes itself; 0 for a web server's
}

// former returns the path of the file that the log was before the last rotation, "" if there is none.
func (l log) former() (path string) {
	var last time.Time
	names, _ := filepath.Glob(l.path + `[.\-]*`)
	for _, name := range names {
		compressed := strings.Trim(name[len(l.path):], ".-0123456789") != ""
		if info, err := os.Stat(name); err == nil && !compressed && (path == "" || wait.FileOlder(last, info.ModTime())) {
			path, last = name, info.ModTime()
		}
	}
	return path
}

// Name is the name of the log of requests.
const Name = "iwx-sites.log"

// parseRequest parses a line of vhost.Server.Log: the site, the time, and the combined log format.
func parseRequest(text, domain string) (l Line, ours bool) {
	rest, ours := strings.CutPrefix(text, domain+" ")
	seconds, rest, found := strings.Cut(rest, " ")
	if !ours || !found {
		return l, false
	}
	l.At, _ = strconv.ParseInt(strings.Replace(seconds, ".", "", 1), 10, 64)
	l.Text, _ = cutExtras(rest)
	return l, true
}

var siteOfError = input.Pattern(`, server: ([^ ,]+)`)

// parseError parses a line of the error log of Apache or nginx; ours is false unless it belongs to domain.
// The line names its site as ", server: DOMAIN". A visitor can smuggle in such a text too, so a line with
// two different names belongs to no site.
func parseError(text, domain string) (l Line, ours bool) {
	if !strings.Contains(text, ", server: "+domain) {
		return l, false
	}
	for _, found := range siteOfError().FindAllStringSubmatch(text, -1) {
		if found[1] != domain {
			return l, false
		}
	}
	for layout, size := range map[string]int{"[Mon Jan _2 15:04:05.000000 2006]": 33, "2006/01/02 15:04:05": 19} {
		if at, err := time.ParseInLocation(layout, text[:min(size, len(text))], time.Local); err == nil {
			l.At = at.UnixMilli()
		}
	}
	l.Text = headerLimits().Replace(text)
	return l, true
}

// headerLimits adds the limit to what the web servers say about a response header that is too long.
var headerLimits = sync.OnceValue(func() *strings.Replacer {
	const apache, nginx = "AH01070: Error parsing script headers", "upstream sent too big header"
	return strings.NewReplacer(apache, apache+" (one is malformed, or longer than 8190 bytes)", nginx, nginx+" (the limit is 32 KiB in all)")
})

// cursor is a place in a log: a file, which may have been renamed since, and an offset.
type cursor struct {
	Inode  uint64 `json:"i"`
	Offset int64  `json:"o"`
}

// Read returns a page of a site's lines from the request and error logs of this server: the last r.Lines of
// each log, or those after the position r.After. For large logs, it takes up to a second.
func Read(ctx context.Context, root string, r Request) (*Page, error) {
	positions := map[string]cursor{}
	if r.After != "" {
		if err := json.Unmarshal([]byte(r.After), &positions); err != nil {
			return nil, fmt.Errorf("position %.80q in the logs: %w", r.After, err)
		}
	}

	logs := []log{{path: host.At(root).SiteLog, parse: parseError}}
	for _, web := range host.FamilyOf(root).Web {
		errorLog := filepath.Join("/", root, web.ErrorLog)
		logs = append(logs, log{path: filepath.Join(filepath.Dir(errorLog), Name), parse: parseRequest}, log{path: errorLog, parse: parseError})
	}
	if r.User != nil {
		logs, r.Domain = []log{r.User.log()}, ""
	}
	page, size := &Page{}, 0
	for _, l := range logs {
		parse := l.parse
		l.parse = func(text, domain string) (Line, bool) {
			line, ours := parse(text, domain)
			return line, ours && r.Selects(line)
		}
		from := positions[l.path] // zero for a new log
		var err error
		if r.After == "" {
			from, err = l.last(ctx, r.Domain, min(r.Lines, MaxLines))
		}
		if err == nil && size < PageSize {
			from, err = l.each(ctx, from, r.Domain, func(line Line, _ cursor) bool {
				line.Text = fault.Shorten(line.Text, longest)
				text, _ := json.Marshal(line) // a number and a text
				page.Lines, size = append(page.Lines, line), size+len(text)
				return size < PageSize
			})
		}
		if err != nil {
			return nil, err
		}
		positions[l.path] = from
	}
	next, err := json.Marshal(positions)
	page.Next, page.More = string(next), size >= PageSize
	return page, err
}

// earliest returns the position of the last 128 MiB of the log and its rotated predecessor, which are all that is searched.
func (l log) earliest() (from cursor) {
	remaining := int64(searched)
	for _, path := range []string{l.path, l.former()} {
		if info, err := os.Stat(path); err == nil && remaining > 0 {
			from = cursor{info.Sys().(*syscall.Stat_t).Ino, max(0, info.Size()-remaining)}
			remaining -= info.Size()
		}
	}
	return from
}

// last returns the position at which the last n lines of a site begin, or the end of the log if it has none.
func (l log) last(ctx context.Context, domain string, n int) (cursor, error) {
	from := l.earliest()
	var found []cursor
	end, err := l.each(ctx, from, domain, func(_ Line, place cursor) bool {
		if place == from && place.Offset > 0 { // the search may have begun within this line
			return true
		}
		found = append(found, place)
		if len(found) > n {
			found = found[1:]
		}
		return true
	})
	if len(found) > 0 {
		return found[0], err
	}
	return end, err
}

// follow has l.parse see the lines after from that contain a text, and returns the position for the next call. From
// the zero position, it only finds the end of the log. l.parse must accept no line.
func (l log) follow(ctx context.Context, from cursor, text string) cursor {
	info, err := os.Stat(l.path)
	if err != nil {
		return from
	}
	end := cursor{info.Sys().(*syscall.Stat_t).Ino, info.Size()}
	if from != (cursor{}) && from != end {
		end, _ = l.each(ctx, from, text, nil) // The next call continues after an error.
	}
	return end
}

// each calls use for every line of a site from a position on, with the position of the line, until
// use returns false. It returns the position after the last line that it has read. It leaves out an
// incomplete line at the end.
func (l log) each(ctx context.Context, from cursor, domain string, use func(Line, cursor) bool) (cursor, error) {
	for _, path := range []string{l.former(), l.path} {
		f, err := l.open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return from, err
		}
		info, err := f.Stat()
		if err != nil {
			return from, errors.Join(err, f.Close())
		}
		inode := info.Sys().(*syscall.Stat_t).Ino
		if path == l.path && (inode != from.Inode || info.Size() < from.Offset) {
			from = cursor{Inode: inode} // the log was rotated, or cut
		}
		proceed := true
		if inode == from.Inode {
			from, proceed, err = l.read(ctx, f, from, domain, use)
		}
		if err := errors.Join(err, f.Close()); err != nil || !proceed {
			return from, err
		}
	}
	return from, nil
}

// read calls use for each line of a site in one file, from a position on, and returns the position after the
// last line read. proceed is false if use has returned false.
func (l log) read(ctx context.Context, f *os.File, from cursor, domain string, use func(Line, cursor) bool) (next cursor, proceed bool, err error) {
	if _, err := f.Seek(from.Offset, io.SeekStart); err != nil {
		return from, false, err
	}
	info, err := f.Stat()
	if err != nil {
		return from, false, err
	}
	left := max(info.Size()-from.Offset, 0)                                    // Usually only a few lines are new.
	r := bufio.NewReaderSize(io.LimitReader(f, left), int(min(left+1, 1<<20))) // longer than any line
	for {
		text, err := r.ReadSlice('\n')
		if errors.Is(err, io.EOF) || ctx.Err() != nil {
			return from, true, ctx.Err()
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return from, false, err
		}
		begin := from
		from.Offset += int64(len(text))
		if !bytes.Contains(text, []byte(domain)) {
			continue
		}
		if line, is := l.parse(strings.TrimSuffix(string(text), "\n"), domain); is && !use(line, begin) {
			return from, false, nil
		}
	}
}
