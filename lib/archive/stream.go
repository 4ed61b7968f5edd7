package archive

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"context"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/panics"
)

const (
	chunkSize = 256 << 10
	chunks    = 16
)

// Decompress returns the content of r, which may be compressed with gzip, zstd or bzip2.
func Decompress(r io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReader(r)
	head, _ := buffered.Peek(10) // an error comes again with the next read
	has := func(magic string) bool { return bytes.HasPrefix(head, []byte(magic)) }
	switch {
	case has("\x1f\x8b"):
		return gzip.NewReader(buffered)
	case has("\x28\xb5\x2f\xfd"), has("\x50\x2a\x4d\x18"): // pzstd begins with a skippable frame
		const window = 128 << 20 // the default limit of zstd(1)
		d, err := zstd.NewReader(buffered, zstd.WithDecoderMaxWindow(window), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return nil, err
		}
		return d.IOReadCloser(), nil
	case has("BZh") && bytes.HasSuffix(head, []byte("1AY&SY")):
		return io.NopCloser(bzip2.NewReader(buffered)), nil
	case has("\xfd7zXZ\x00"), has("PK\x03\x04"):
		return nil, fault.Hint(fault.New(fault.Usage, "xz and zip archives are not supported"), "use a tar archive, either uncompressed or compressed with gzip, zstd or bzip2")
	}
	return io.NopCloser(buffered), nil
}

// readAhead decompresses in a goroutine of its own while the reader writes files.
type readAhead struct {
	full, free chan []byte
	chunk      []byte // the one that is being read
	unread     []byte // its rest
	err        error  // set before full is closed
	stop       context.CancelFunc
	done       sync.WaitGroup
}

func newReadAhead(ctx context.Context, source io.Reader) *readAhead {
	r := &readAhead{full: make(chan []byte, chunks), free: make(chan []byte, chunks)}
	for range chunks {
		r.free <- nil
	}
	ctx, r.stop = context.WithCancel(ctx)
	r.done.Go(func() {
		defer close(r.full)
		r.err = panics.Catch(func() error { return r.fill(ctx, source) })
	})
	return r
}

func (r *readAhead) fill(ctx context.Context, source io.Reader) error {
	plain, err := Decompress(bufio.NewReaderSize(source, chunkSize))
	if err != nil {
		return err
	}
	defer plain.Close()
	for err == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case chunk := <-r.free:
			if chunk == nil {
				chunk = make([]byte, chunkSize)
			}
			// Unlike io.ReadFull, this keeps the end of the stream apart from a truncated one.
			chunk = chunk[:0]
			for n := 0; len(chunk) < chunkSize && err == nil; chunk = chunk[:len(chunk)+n] {
				n, err = plain.Read(chunk[len(chunk):chunkSize])
			}
			r.full <- chunk
		}
	}
	return err
}

func (r *readAhead) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.chunk != nil {
			r.free <- r.chunk
		}
		if r.chunk = <-r.full; r.chunk == nil {
			return 0, r.err
		}
		r.unread = r.chunk
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *readAhead) Close() {
	r.stop()
	r.done.Wait()
}

// progress reports how much of a file has been read.
type progress struct {
	io.Reader
	done, total int64
	report      func(done, total int64)
}

func (p *progress) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	if p.done += int64(n); p.report != nil && n > 0 {
		p.report(p.done, p.total)
	}
	return n, err
}

// unfinished makes the end of a stream an error. A tar archive ends with two empty blocks, but package tar also
// accepts one that was cut off between two entries.
type unfinished struct{ io.Reader }

func (u unfinished) Read(p []byte) (int, error) {
	n, err := u.Reader.Read(p)
	if err == io.EOF {
		if err = nil; n == 0 {
			err = io.ErrUnexpectedEOF
		}
	}
	return n, err
}
