// Package input reads a program's input: standard input, and files that users name or
// edit. A read of a terminal, a pipe or a hung file system cannot be cancelled. Each
// read therefore runs in its own goroutine, which is abandoned when the context ends:
// ^C and SIGTERM work during any read.
//
// Text decodes a file as the editors of Unix and Windows save it. Number, Size and Duration read values as
// people type them, and CheckTyped finds the characters of a command line that a shell would misread.
package input

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Wait runs read and returns its result. If ctx ends first, Wait returns ctx's error at
// once, and the result of read is lost.
func Wait[T any](ctx context.Context, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

// Stream is a reader whose reads end with the error of its context.
type Stream struct {
	ctx context.Context
	r   io.Reader
}

// Reader returns r, bound to ctx. Nothing else may read from r.
func Reader(ctx context.Context, r io.Reader) *Stream { return &Stream{ctx, r} }

// Source returns the reader that the stream reads from.
func (s *Stream) Source() io.Reader { return s.r }

// Read implements io.Reader. After ctx has ended, every read fails.
func (s *Stream) Read(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	data, err := Wait(s.ctx, func() ([]byte, error) {
		buf := make([]byte, len(p)) // the caller may reuse p once ctx has ended
		n, err := s.r.Read(buf)
		return buf[:n], err
	})
	return copy(p, data), err
}

// ReadAtMost reads to the end, or until it has limit bytes. It is much cheaper than io.ReadAll of the stream, whose
// every read starts a goroutine.
func (s *Stream) ReadAtMost(limit int) ([]byte, error) {
	if err := s.ctx.Err(); err != nil {
		return nil, err
	}
	return Wait(s.ctx, func() ([]byte, error) { return io.ReadAll(io.LimitReader(s.r, int64(limit))) })
}

// File is an open file, bound to a context.
type File struct {
	*Stream
	f *os.File
}

// Open opens a file for reading, and fails for a directory. For a named pipe it waits for a writer,
// until ctx ends.
func Open(ctx context.Context, name string) (*File, error) {
	var keep func() bool // calls off the closing of the file; false if that is too late
	f, err := Wait(ctx, func() (*os.File, error) {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		if info, err := f.Stat(); err == nil && info.IsDir() {
			f.Close()
			return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
		}
		keep = context.AfterFunc(ctx, func() { f.Close() }) // once ctx has ended, nobody receives f
		return f, nil
	})
	if err != nil {
		return nil, err
	}
	if !keep() {
		return nil, ctx.Err()
	}
	return &File{Reader(ctx, f), f}, nil
}

// Close closes the file.
func (f *File) Close() error { return f.f.Close() }

// ErrTooLong is wrapped by the error of ReadFile for a file over the limit.
var ErrTooLong = errors.New("too long")

// ReadFile reads a file of at most limit bytes.
func ReadFile(ctx context.Context, name string, limit int) ([]byte, error) {
	f, err := Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := f.ReadAtMost(limit + 1)
	if err == nil && len(data) > limit {
		err = fmt.Errorf("%s: %w: over %d bytes", name, ErrTooLong, limit)
	}
	return data, err
}

// ReadSettings reads a file of settings. If the file is absent, it returns an error
// that wraps fs.ErrNotExist. A dangling symbolic link in its path is another error,
// since the link was meant to lead to settings; so is anything but a regular file.
func ReadSettings(ctx context.Context, name string, limit int) ([]byte, error) {
	info, err := Wait(ctx, func() (fs.FileInfo, error) { return os.Stat(name) })
	if errors.Is(err, fs.ErrNotExist) {
		// Find the deepest part of the path that exists, and fail if it is a dangling link.
		for path := name; ; path = filepath.Dir(path) {
			found, err := os.Lstat(path)
			if _, dangling := os.Stat(path); err == nil && found.Mode()&fs.ModeSymlink != 0 && dangling != nil {
				target, _ := os.Readlink(path)
				return nil, fmt.Errorf("%s is a symbolic link to %s, which does not exist", path, target)
			}
			if err == nil || filepath.Dir(path) == path {
				break
			}
		}
	}
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return ReadFile(ctx, name, limit)
}

// Text returns the content of a text file as UTF-8 with Unix newlines. A byte order mark selects the encoding; without
// one, the bytes stay as they are.
func Text(data []byte) []byte {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // It replaces invalid UTF-16, and never fails.
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
}

// HasStrayCR reports whether a result of Text still has a carriage return. One that ends a line by itself would hide the
// lines after it.
func HasStrayCR(text []byte) bool {
	for line := range bytes.Lines(text) {
		// A file that was converted twice has CR CR LF, which hides nothing.
		if bytes.IndexByte(bytes.TrimSuffix(line, []byte("\r\n")), '\r') >= 0 {
			return true
		}
	}
	return false
}

// Pattern returns a function that compiles text when it is first called. Compiled in
// package variables, the patterns of all packages would delay the start of every tool.
func Pattern(text string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(text) })
}
