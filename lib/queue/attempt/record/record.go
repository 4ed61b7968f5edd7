// Package record defines the format of an attempt's file: the command, the mark
// that it was started, and its result.
//
// The file begins with a page of PageSize bytes that holds small records at fixed
// offsets: the mark and the pipes (written just before the command starts), what
// hangs, the note and the result. The page exists in
// full before anything runs, so that a full disk cannot keep a result from being written,
// and so that the outcome is read without the spec and its input behind it.
//
// A record is framed as
//
//	magic "iwxa" | version | kind | length uint32 | payload | CRC-32
//
// in big-endian order, the checksum over everything before it. Zeros mean that
// the record was not written; a wrong checksum means that writing was cut
// short. Both read as absent. Arguments, environment and input are bytes: no
// encoding is assumed of them.
//
// The package is linked into the shim, which has to be small and quick to
// start, and so it imports next to nothing.
package record

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strconv"
)

const (
	magic   = "iwxa"
	version = 1

	headerSize = len(magic) + 2 + 4
	sumSize    = 4
	frameSize  = headerSize + sumSize
)

// The kinds of record.
const (
	kindMark   = 'm'
	kindResult = 'r'
	kindSpec   = 's'
	kindPipes  = 'o'
	kindHung   = 'h'
	kindNote   = 'n'
	kindStop   = 'e'
)

// Errors of decoding. Absent and torn records are no fault of the reader's: see
// Page. A version error is: the file was written by a newer iwx.
var (
	ErrAbsent  = errors.New("attempt record is missing")
	ErrTorn    = errors.New("attempt record is incomplete or damaged")
	ErrVersion = errors.New("attempt record has a version other than " + strconv.Itoa(version))
)

// frame wraps the payload, which is given in parts, in a header and a checksum.
func frame(kind byte, payload ...[]byte) []byte {
	size := 0
	for _, part := range payload {
		size += len(part)
	}
	b := append(make([]byte, 0, frameSize+size), magic...)
	b = binary.BigEndian.AppendUint32(append(b, version, kind), uint32(size))
	for _, part := range payload {
		b = append(b, part...)
	}
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// unframe returns the payload of the record at the start of b, which may be
// followed by anything. The payload shares b's memory.
func unframe(kind byte, b []byte) ([]byte, error) {
	if len(b) < frameSize || string(b[:4]) == "\x00\x00\x00\x00" {
		return nil, ErrAbsent
	}
	if string(b[:4]) != magic || b[5] != kind {
		return nil, ErrTorn
	}
	if b[4] != version {
		return nil, ErrVersion
	}
	end := uint64(headerSize) + uint64(binary.BigEndian.Uint32(b[6:]))
	if end+sumSize > uint64(len(b)) {
		return nil, ErrTorn
	}
	if crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return nil, ErrTorn
	}
	return b[headerSize:end], nil
}

func appendText(b []byte, text string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(text))), text...)
}

// textField returns a text as a field, cut to the limit.
func textField(s string, limit int) []byte { return appendText(nil, s[:min(len(s), limit)]) }

// intFields returns numbers as fields.
func intFields(list ...int64) (b []byte) {
	for _, v := range list {
		b = binary.BigEndian.AppendUint64(b, uint64(v))
	}
	return b
}

// decoder takes fields off the front of a payload. After the first field that
// is not there it returns zero values, and done reports the fault.
type decoder struct {
	rest []byte
	bad  bool
}

func (r *decoder) take(n uint64) []byte {
	if r.bad || n > uint64(len(r.rest)) {
		r.bad = true
		return nil
	}
	field := r.rest[:n:n]
	r.rest = r.rest[n:]
	return field
}

func (r *decoder) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *decoder) uint32() uint32 {
	if b := r.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (r *decoder) int64() int64 {
	if b := r.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

func (r *decoder) bytes() []byte { return r.take(uint64(r.uint32())) }

// count returns the number of elements that follow, each of which takes at
// least four bytes: a damaged count must not become a huge allocation.
func (r *decoder) count() int {
	n := r.uint32()
	if uint64(n)*4 > uint64(len(r.rest)) {
		r.bad = true
		return 0
	}
	return int(n)
}

// strings reads a list: its count, then each text with its length. An empty list is nil.
func (r *decoder) strings() (list []string) {
	for range r.count() {
		list = append(list, string(r.bytes()))
	}
	return list
}

// done reports ErrTorn unless the payload was taken exactly to its end.
func (r *decoder) done() error {
	if r.bad || len(r.rest) != 0 {
		return ErrTorn
	}
	return nil
}

// The file of an output holds the first Keep bytes as they were written (see
// package shim for Keep), followed by a ring of Keep bytes with the last ones:
// byte n of the output is at Keep + n mod Keep. Up to twice Keep the file
// equals the output. For a longer output a trailer with its size follows.

// TrailerSize is the size of a trailer in bytes.
const TrailerSize = 16

const trailerMagic = "iwxo"

// OutputTrailer returns the trailer of an output of size bytes.
func OutputTrailer(size int64) []byte {
	b := binary.BigEndian.AppendUint64([]byte(trailerMagic), uint64(size))
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// OutputSize returns the size in a trailer; ok is false if b is not a trailer.
func OutputSize(b []byte) (size int64, ok bool) {
	if len(b) != TrailerSize || string(b[:4]) != trailerMagic ||
		crc32.ChecksumIEEE(b[:12]) != binary.BigEndian.Uint32(b[12:]) {
		return 0, false
	}
	size = int64(binary.BigEndian.Uint64(b[4:]))
	return size, size > 0
}
