package job

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// This file records the results and output of jobs. It ignores errors: a job must run even if its user's quota is full.

// Result describes the latest runs of a job.
type Result struct {
	Began       time.Time `json:"began"`
	State       string    `json:"state"`   // "ok", "running", "interrupted", or how it failed
	Output      string    `json:"output"`  // the last line of the last run that has ended
	Skipped     int       `json:"skipped"` // all runs that were due while the job was still running
	LastSkipped time.Time `json:"last_skipped"`
}

const (
	succeeded, running = "ok", "running"

	// ErrorMark follows the time in the log's lines about failed and skipped runs.
	ErrorMark = "error: "
	maxLog    = 1 << 20 // bytes at which the log is rotated

	// These bytes of a result's file are locked during an update, and during a run.
	updateByte, aliveByte = 0, 1
)

// ResultFile returns the path of a job's Result, given its crontab's log.
func ResultFile(log, name string) string { return filepath.Join(filepath.Dir(log), name+".json") }

// ReadResult returns the result in a file, or the zero Result. The site's user controls its text.
func ReadResult(f *os.File) (result Result) {
	_ = json.NewDecoder(io.LimitReader(f, 4<<10)).Decode(&result)
	alive := unix.Flock_t{Type: unix.F_WRLCK, Start: aliveByte, Len: 1}
	if result.State == running && unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &alive) == nil && alive.Type == unix.F_UNLCK {
		result.State = "interrupted"
	}
	return result
}

// openResult opens the job's result and locks one byte. If it cannot, it returns nil, on which all methods fail.
func (r *run) openResult(kind int16, offset int64) *os.File {
	if r.log == "" { // Version 0.1 wrote the crontab.
		return nil
	}
	_ = os.Mkdir(filepath.Dir(r.log), 0o700)
	f, _ := os.OpenFile(ResultFile(r.log, r.name), os.O_RDWR|os.O_CREATE, 0o600)
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLKW, &unix.Flock_t{Type: kind, Start: offset, Len: 1})
	return f
}

// update changes the job's result, while its other runs wait.
func (r *run) update(change func(*Result)) {
	f := r.openResult(unix.F_WRLCK, updateByte)
	defer f.Close()
	result := ReadResult(f)
	change(&result)
	text, _ := json.Marshal(result)
	_, _ = f.WriteAt(text, 0)
	_ = f.Truncate(int64(len(text)))
}

// finish records how the run ended, and its last line of output.
func (r *run) finish(state, output string) {
	output = fmt.Sprintf("%.300s", output)
	r.update(func(result *Result) { result.Began, result.State, result.Output = r.began, state, output })
	if state != succeeded {
		r.write(r.line(ErrorMark, strings.TrimSuffix(state+": "+output, ": ")))
	}
}

// copyOutput passes the job's output on unchanged, and logs it. It returns io.EOF at the end.
func (r *run) copyOutput(to io.Writer, from io.Reader) error {
	var raw, lines []byte
	for in := bufio.NewReaderSize(from, 64<<10); ; {
		text, err := in.ReadSlice('\n')
		raw = append(raw, text...)
		if line := strings.TrimRight(string(text), " \t\r\n"); line != "" {
			r.lastLine.Store(line)
			lines = append(lines, r.line("", line)...)
		}
		if rest, _ := in.Peek(in.Buffered()); len(lines) > maxLog/8 || !bytes.ContainsRune(rest, '\n') {
			_, _ = to.Write(raw)
			r.write(lines)
			raw, lines = raw[:0], lines[:0]
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return err
		}
	}
}

// line formats a line of the log, with the time as in PHP's log.
func (r *run) line(mark, text string) []byte {
	return fmt.Appendf(nil, "[%s] %s(%.80s) %s\n", r.now().UTC().Format("02-Jan-2006 15:04:05 MST"), mark, r.command, text)
}

// write appends lines to the log. It opens the file each time, since other jobs rotate it too.
func (r *run) write(lines []byte) {
	if len(lines) == 0 {
		return
	}
	if info, err := os.Stat(r.log); err == nil && info.Size() >= maxLog {
		_ = os.Rename(r.log, r.log+".1")
	}
	if f, err := os.OpenFile(r.log, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600); err == nil {
		_, _ = f.Write(lines)
		f.Close()
	}
}
