package mailimport

import (
	"bufio"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
)

// ledger is the file in an account's home with a line for each imported message, so that one which the owner
// deletes does not come back. A line that a crash has lost does no harm: the message itself is in the account.
// The file is also the lock that keeps two imports apart.
type ledger struct {
	file    *os.File
	counts  map[key]int // when it was opened
	scratch string      // a directory that belongs to the holder of the lock
}

func openLedger(home string) (*ledger, error) {
	file, err := os.OpenFile(filepath.Join(home, "iwx-imported"), os.O_RDWR|os.O_CREATE|os.O_APPEND|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	if err := flock.TryLock(file); err != nil {
		file.Close()
		return nil, fault.New(fault.Busy, "another import into this account is running")
	}
	l := &ledger{file: file, counts: map[key]int{}, scratch: filepath.Join(home, "import.tmp")}
	if err := errors.Join(l.read(), os.RemoveAll(l.scratch)); err != nil { // a killed run may have left it
		file.Close()
		return nil, err
	}
	return l, nil
}

// read counts the lines, and cuts the file after the last whole one.
func (l *ledger) read() error {
	var k key
	line, r := make([]byte, 2*len(k)+1), bufio.NewReader(l.file)
	for size := 0; ; size += len(line) {
		_, err := io.ReadFull(r, line)
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		if _, damaged := hex.Decode(k[:], line[:len(line)-1]); err != nil || damaged != nil {
			return l.file.Truncate(int64(size))
		}
		l.counts[k]++
	}
}

func (l *ledger) add(keys ...key) error {
	var text []byte
	for _, k := range keys {
		text = append(hex.AppendEncode(text, k[:]), '\n')
	}
	_, err := l.file.Write(text)
	return err
}

func (l *ledger) close() error {
	return errors.Join(os.RemoveAll(l.scratch), l.file.Sync(), l.file.Close())
}
