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
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
)

// setting has the compressors for both formats. They use one thread, so that the result does not depend on the
// machine, and windows that dpkg and rpm accept without options.
type setting struct{ deb, suffix, rpm string }

var settings = map[string]setting{
	"best": {"xz -T1 --lzma2=preset=6,dict=64MiB,pb=0", ".xz", "zstd -q --single-thread -19 --long=27"}, // lintian cannot read zstd
	"fast": {"zstd -q --single-thread -1 --long=27", ".zst", "zstd -q --single-thread -1 --long=27"},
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
		data, err := filter(s.deb, deb[at+header:][:size])
		if err != nil {
			return nil, err
		}
		copy(h, fmt.Sprintf("%-16s", "data.tar"+s.suffix))
		copy(h[sizeStart:], fmt.Sprintf("%-10d", len(data)))
		return append(append(deb[:at+header], data...), "\n"[:len(data)%2]...), nil
	}
	return nil, errors.New("no uncompressed data.tar")
}

// compressRPM recompresses the zstd payload. An RPM file is a lead, a signature, a header and the payload. The header
// has the payload's digest, and the signature has the header's digest and the size of both.
func (s setting) compressRPM(rpm []byte) ([]byte, error) {
	const lead, intro, entry, sizeTag = 96, 16, 16, 1000
	number := func(b []byte) int { return int(binary.BigEndian.Uint32(b)) }
	section := func(at int) []byte { return rpm[at:][:intro+entry*number(rpm[at+8:])+number(rpm[at+12:])] }
	digest := func(b []byte) []byte { return fmt.Appendf(nil, "%x", sha256.Sum256(b)) }
	signature := section(lead)
	start := lead + (len(signature)+7)/8*8
	header := section(start)
	old := rpm[start+len(header):]

	payload, err := filter("zstd -qd", old)
	if err == nil {
		payload, err = filter(s.rpm, payload)
	}
	if err != nil {
		return nil, err
	}
	inSignature, inHeader := bytes.Index(signature, digest(header)), bytes.Index(header, digest(old))
	if inSignature < 0 || inHeader < 0 {
		return nil, errors.New("no SHA-256 digests of the header and the payload")
	}
	copy(header[inHeader:], digest(payload))
	copy(signature[inSignature:], digest(header))
	values := intro + entry*number(signature[8:])
	for at := intro; at < values; at += entry {
		if number(signature[at:]) == sizeTag {
			binary.BigEndian.PutUint32(signature[values+number(signature[at+8:]):], uint32(len(header)+len(payload)))
		}
	}
	return append(rpm[:start+len(header)], payload...), nil
}
