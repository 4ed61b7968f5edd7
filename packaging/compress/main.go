// Command compress recompresses the packages that nfpm has built, in place:
//
//	compress best|fast FILE.deb FILE.rpm
//
// The tools have most of their code in common, but each is 20 MB long, and nfpm's compressors look back only
// 8 MB. With a window that spans several tools, xz(1) and zstd(1) store the common code about once. The fast setting is for
// tests.
package main

import (
	"bytes"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// setting is a compressor. Each uses one thread, so that the result does not depend on the machine, and a window that
// dpkg and rpm accept without options.
type setting struct {
	command string
	suffix  string // of data.tar in a Debian package
	// The name and the flags in an RPM header are replaced in place, so together they must be as long as nfpm's.
	name, flags string
}

var settings = map[string]setting{
	"best": {"xz -T1 --lzma2=preset=6,dict=64MiB,pb=0", ".xz", "xz", "6T1"},
	"fast": {"zstd -q --single-thread -1 --long=27", ".zst", "zstd", "1"},
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "compress:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 3 || settings[args[0]] == (setting{}) {
		return errors.New("usage: compress best|fast FILE.deb FILE.rpm")
	}
	s := settings[args[0]]
	deb := make(chan error)
	go func() { deb <- rewrite(args[1], s.compressDeb) }()
	return errors.Join(rewrite(args[2], s.compressRPM), <-deb)
}

func rewrite(file string, change func([]byte) ([]byte, error)) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if data, err = change(data); err != nil {
		os.Remove(file) // it must not be mistaken for the finished package
		return fmt.Errorf("%s: %w", file, err)
	}
	return os.WriteFile(file, data, 0o644)
}

// filter pipes data through a command.
func filter(command string, data []byte) ([]byte, error) {
	words := strings.Fields(command)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(data), os.Stderr
	return cmd.Output()
}

// compressDeb compresses data.tar, the last member of the archive; see deb(5) and ar(5).
func (s setting) compressDeb(deb []byte) ([]byte, error) {
	const magic, header, nameEnd, sizeStart, sizeEnd = len("!<arch>\n"), 60, 16, 48, 58
	for at := magic; at+header <= len(deb); {
		h := deb[at : at+header]
		size, err := strconv.Atoi(strings.TrimSpace(string(h[sizeStart:sizeEnd])))
		if err != nil {
			return nil, err
		}
		if strings.TrimRight(string(h[:nameEnd]), "/ ") != "data.tar" {
			at += header + size + size%2
			continue
		}
		data, err := filter(s.command, deb[at+header:][:size])
		if err != nil {
			return nil, err
		}
		copy(h, fmt.Sprintf("%-16s", "data.tar"+s.suffix))
		copy(h[sizeStart:], fmt.Sprintf("%-10d", len(data)))
		return append(append(deb[:at+header], data...), "\n"[:len(data)%2]...), nil
	}
	return nil, errors.New("no uncompressed data.tar")
}

// section is the signature or the header of an RPM file: an introduction, an index of tags, and their values.
type section []byte

const (
	leadSize, introSize, entrySize = 96, 16, 16

	sha1Tag, sha256Tag, sizeTag, md5Tag       = 269, 273, 1000, 1004 // in the signature
	compressorTag, flagsTag, payloadDigestTag = 1125, 1126, 5092     // in the header
)

func number(b []byte) int { return int(binary.BigEndian.Uint32(b)) }

func firstSection(b []byte) section { return b[:introSize+entrySize*number(b[8:])+number(b[12:])] }

// find returns the offset field of a tag's index entry, and the values from that offset on. Both are nil if the section
// lacks the tag.
func (s section) find(tag int) (offset, values []byte) {
	end := introSize + entrySize*number(s[8:])
	for entry := range slices.Chunk(s[introSize:end], entrySize) {
		if number(entry) == tag {
			return entry[8:12], s[end+number(entry[8:]):]
		}
	}
	return nil, nil
}

// replace overwrites the value of a tag with another one of the same length.
func (s section) replace(tag int, value []byte) error {
	_, values := s.find(tag)
	if values == nil {
		return fmt.Errorf("tag %d is missing", tag)
	}
	copy(values, value)
	return nil
}

// label names the compressor in an RPM header.
func (s setting) label(header section) error {
	const old = "zstd\x001\x00"
	label := s.name + "\x00" + s.flags + "\x00"
	nameOffset, values := header.find(compressorTag)
	flagsOffset, _ := header.find(flagsTag)
	if flagsOffset == nil || !bytes.HasPrefix(values, []byte(old)) || len(label) != len(old) {
		return fmt.Errorf("cannot replace the compressor %q with %q in the header", old, label)
	}
	copy(values, label)
	binary.BigEndian.PutUint32(flagsOffset, uint32(number(nameOffset)+len(s.name)+1))
	return nil
}

// compressRPM recompresses the zstd payload. An RPM file is a lead, a signature, a header and the payload. The header
// has the payload's digest, and the signature has the header's digests, and the size and the digest of both.
func (s setting) compressRPM(rpm []byte) ([]byte, error) {
	start := leadSize + (len(firstSection(rpm[leadSize:]))+7)/8*8
	end := start + len(firstSection(rpm[start:]))
	payload, err := filter("zstd -qd", rpm[end:])
	if err != nil {
		return nil, err
	}
	payload, err = filter(s.command, payload)
	if err != nil {
		return nil, err
	}
	rpm = append(rpm[:end], payload...)

	header := firstSection(rpm[start:])
	if err := s.label(header); err != nil {
		return nil, err
	}
	if err := header.replace(payloadDigestTag, fmt.Appendf(nil, "%x", sha256.Sum256(payload))); err != nil {
		return nil, err
	}
	signature := firstSection(rpm[leadSize:])
	digestOfBoth := md5.Sum(rpm[start:])
	return rpm, errors.Join(
		signature.replace(sha1Tag, fmt.Appendf(nil, "%x", sha1.Sum(header))),
		signature.replace(sha256Tag, fmt.Appendf(nil, "%x", sha256.Sum256(header))),
		signature.replace(sizeTag, binary.BigEndian.AppendUint32(nil, uint32(len(rpm)-start))),
		signature.replace(md5Tag, digestOfBoth[:]),
	)
}
