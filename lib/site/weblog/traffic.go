package weblog

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/wait"
)

// Traffic is the number of requests for a site on one day, and the bytes of the answers without their
// headers, as the web server has logged them.
type Traffic struct {
	Domain   string `json:"domain"`
	Day      string `json:"day"` // "2026-12-21", in the time zone of the server
	Requests int64  `json:"requests"`
	Bytes    int64  `json:"bytes"`
}

// TrafficDays is how long the days that the manager has are kept here: it may go back to a backup.
const TrafficDays = 8

// Counts are the requests in the logs of this server since the first call of Count. They have to be
// saved with the places up to which the logs are counted, so that every request counts once.
type Counts struct {
	ID    string                       `json:"id"`  // random: a server that loses its counts begins anew
	Run   int64                        `json:"run"` // number of calls of Count
	Sent  Sent                         `json:"sent"`
	Since [2]int64                     `json:"since"` // when the last two began, in unix milliseconds
	Logs  map[string]int64             `json:"logs"`  // bytes counted of each file, see fileKey
	Days  map[string]map[string]*tally `json:"days"`  // by day and site

	day         map[string]*tally // of the last line
	from, until int64             // begin and end of that day
	now         time.Time
}

// Sent records which counts the manager has.
type Sent struct {
	Run int64  `json:"run"` // the last whose changes it has
	To  uint64 `json:"to"`  // changes when the manager may be back at an older state: it gets all again
}

type tally struct {
	Requests int64 `json:"r"`
	Bytes    int64 `json:"b"`
	Run      int64 `json:"n"` // that has changed it
}

// Count adds what is new in the logs to the counts in the file at path, and saves them. The first call
// only notes where the logs end. Old days that the manager has are forgotten. When ctx ends, the rest is
// left to the next call. If a log cannot be read, it returns the counts of the others with the error.
//
// It finds a log by its first line, whatever logrotate(8) has done with it since: renamed, copied, cut or
// compressed. It does not open files that have not changed since the run before the last one: the last
// one may have missed a file that was renamed meanwhile.
func Count(ctx context.Context, root, path string, now time.Time) (*Counts, error) {
	c := &Counts{now: now}
	text, err := os.ReadFile(path)
	firstRun := errors.Is(err, fs.ErrNotExist)
	if firstRun {
		c.ID, err = strings.ToLower(rand.Text()), nil
	} else if err == nil {
		err = json.Unmarshal(text, c)
	}
	if err != nil {
		return nil, fmt.Errorf("request counts %s: %w", path, err)
	}
	if c.Logs == nil || c.Days == nil {
		c.Logs, c.Days = map[string]int64{}, map[string]map[string]*tally{}
	}
	c.Run++
	// Files that are older than this were counted completely by earlier runs.
	maxAge := max(wait.Since(time.UnixMilli(c.Since[0]), now), wait.Since(time.UnixMilli(c.Since[1]), now))
	r := bufio.NewReaderSize(nil, 1<<20) // longer than any line
	var failed error
	for _, web := range host.FamilyOf(root).Web {
		names, _ := filepath.Glob(filepath.Join("/", root, filepath.Dir(web.ErrorLog), Name+"*"))
		for _, name := range names {
			info, err := os.Stat(name)
			if err == nil && wait.Ago(info.ModTime(), now) <= maxAge {
				err = c.file(ctx, r, name, firstRun)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // renamed: the next run finds it
				failed = errors.Join(failed, err)
			}
		}
	}
	if ctx.Err() == nil && failed == nil {
		c.Since = [2]int64{c.Since[1], now.UnixMilli()}
	}
	c.forgetOld()
	if err := atomicfile.WriteJSON(path, c); err != nil {
		return nil, err
	}
	return c, failed
}

// forgetOld deletes the old days that the manager has.
func (c *Counts) forgetOld() {
	old := c.now.AddDate(0, 0, -TrafficDays).Format(time.DateOnly)
	for day, sites := range c.Days {
		maps.DeleteFunc(sites, func(_ string, t *tally) bool { return day < old && t.Run <= c.Sent.Run })
		if len(sites) == 0 {
			delete(c.Days, day)
		}
	}
}

// SaveSent notes in the file at path that the manager has these counts, all that Unsent(to) has returned.
func (c *Counts) SaveSent(path string, to uint64) error {
	c.Sent = Sent{Run: c.Run, To: to}
	return atomicfile.WriteJSON(path, c)
}

// fullyCounted is the offset in Counts.Logs of a compressed file that has been counted to its end.
const fullyCounted = math.MaxInt64

// file counts the lines of a log that earlier runs have not counted, and stores the new offset in c.Logs.
// With skip, it counts nothing, and only stores where the file ends. The file may be compressed with gzip;
// then the offset is in the uncompressed text. r is a buffer to reuse.
func (c *Counts) file(ctx context.Context, r *bufio.Reader, name string, skip bool) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	r.Reset(f)
	compressed := strings.HasSuffix(name, ".gz")
	if compressed {
		text, err := gzip.NewReader(f)
		if err != nil {
			return nil // gzip(1) has just begun to write it
		}
		r.Reset(text)
	}
	// Identify the log by its first line, since rotation changes its name. Wait until that is complete.
	head, _ := r.Peek(4 << 10)
	firstLine, _, complete := bytes.Cut(head, []byte("\n"))
	if !complete && len(head) < 4<<10 {
		return nil
	}
	key := fileKey(name, firstLine)
	switch {
	case compressed && (skip || c.Logs[key] == fullyCounted):
		c.Logs[key] = fullyCounted
		return nil
	case compressed:
		_, err = r.Discard(int(c.Logs[key]))
	case skip:
		c.Logs[key] = max(c.Logs[key], info.Size())
		return nil
	case c.Logs[key] != fullyCounted && info.Size() < c.Logs[key]:
		return nil // a shorter or unfinished copy of a log
	default:
		c.Logs[key] = min(c.Logs[key], info.Size()) // a log of which somebody has compressed a copy goes on
		_, err = f.Seek(c.Logs[key], io.SeekStart)
		r.Reset(f)
	}
	// Count complete lines, and check ctx after each thousand.
	for lines := 0; err == nil && (lines%1000 != 0 || ctx.Err() == nil); lines++ {
		var text []byte
		text, err = r.ReadSlice('\n')
		tooLong := errors.Is(err, bufio.ErrBufferFull) // garbage after a full disk or a power cut
		if err == nil || tooLong {
			c.Logs[key] += int64(len(text))
		}
		if tooLong {
			err = nil
		} else if err == nil {
			c.add(text)
		}
	}
	if compressed && errors.Is(err, io.EOF) {
		c.Logs[key] = fullyCounted
	}
	if compressed || errors.Is(err, io.EOF) { // a compressed file may be incomplete, or damaged for good
		return nil
	}
	return err
}

// maxDomain is the greatest length of a domain.
const maxDomain = 253

// fileKey identifies a file by its directory and its first line: no two lines are the same, since they
// have the time in milliseconds and the client.
func fileKey(name string, line []byte) string {
	hash := sha256.Sum256(append([]byte(filepath.Dir(name)+"\n"), line...))
	return hex.EncodeToString(hash[:12])
}

// add counts one line of the log, "DOMAIN TIME COMBINED-LOG-FORMAT", for its site and day. It ignores a
// damaged line: the manager would refuse all counts if one had an impossible day or name.
func (c *Counts) add(line []byte) {
	line = bytes.TrimLeft(line, "\x00") // a power cut leaves them
	domain, rest, _ := bytes.Cut(line, []byte(" "))
	stamp, rest, _ := bytes.Cut(rest, []byte(" "))
	_, size, valid := answerOf(rest)
	// The time is in unix milliseconds. nginx writes a dot before the last three digits.
	at := int64(0)
	for _, b := range stamp {
		if b >= '0' && b <= '9' {
			at = at*10 + int64(b-'0')
		} else if b != '.' {
			return
		}
	}
	if !valid || len(domain) > maxDomain || bytes.HasPrefix(rest, []byte(ComparisonClient)) && isComparison(string(rest)) {
		return
	}
	// Look up the day only if it differs from that of the previous line.
	if at < c.from || at >= c.until {
		if at < c.now.AddDate(-1, 0, 0).UnixMilli() || at > c.now.AddDate(0, 0, TrafficDays).UnixMilli() {
			return
		}
		year, month, day := time.UnixMilli(at).Date()
		begin := time.Date(year, month, day, 0, 0, 0, 0, time.Local)
		c.from, c.until = begin.UnixMilli(), begin.AddDate(0, 0, 1).UnixMilli()
		name := begin.Format(time.DateOnly)
		if c.day = c.Days[name]; c.day == nil {
			c.day = map[string]*tally{}
			c.Days[name] = c.day
		}
	}
	t := c.day[string(domain)]
	if t == nil {
		t = &tally{}
		c.day[string(domain)] = t
	}
	t.Requests, t.Bytes, t.Run = t.Requests+1, t.Bytes+size, c.Run
}

// answerOf returns the status and size of the answer in a line of the combined log format; valid is false for a damaged
// line. The size follows the quoted request and the status. The request cannot contain a bare quote: web
// servers write \" or \x22.
func answerOf(line []byte) (status []byte, size int64, valid bool) {
	_, line, valid = bytes.Cut(line, []byte(`] "`)) // after the time
	i := 0
	for i < len(line) && line[i] != '"' {
		if line[i] == '\\' {
			i++
		}
		i++
	}
	if !valid || i >= len(line) {
		return nil, 0, false
	}
	fields := bytes.SplitN(line[i:], []byte(" "), 4) // the quote, the status, the size, the rest
	if len(fields) < 4 {
		return nil, 0, false
	}
	for _, b := range fields[2] {
		if b < '0' || b > '9' { // "-" is none
			return fields[1], 0, string(fields[2]) == "-"
		}
		size = size*10 + int64(b-'0')
	}
	return fields[1], size, true
}

// Unsent returns the counts that have changed since SaveSent, sorted by day and domain. to identifies the
// state of the manager: if it is not the one given to SaveSent, the manager may have lost counts, and Unsent
// returns all.
func (c *Counts) Unsent(to uint64) (list []Traffic) {
	after := c.Sent.Run
	if c.Sent.To != to {
		after = 0
	}
	for _, day := range slices.Sorted(maps.Keys(c.Days)) {
		for _, domain := range slices.Sorted(maps.Keys(c.Days[day])) {
			if t := c.Days[day][domain]; t.Run > after {
				list = append(list, Traffic{Domain: domain, Day: day, Requests: t.Requests, Bytes: t.Bytes})
			}
		}
	}
	return list
}
