package maildir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"iwx/lib/sys/atomicfile"
)

// Folders calls visit for the directory of each folder below root, which has the mailboxes as DOMAIN/NAME.
// It skips what disappears meanwhile, and follows no links.
func Folders(root string, visit func(dir string) error) error {
	return subdirs(root, false, func(domain string) error {
		return subdirs(domain, false, func(home string) error {
			dir := filepath.Join(home, inbox)
			if atomicfile.IsMissing(dir) {
				return nil
			}
			if err := visit(dir); err != nil {
				return err
			}
			return subdirs(dir, true, visit)
		})
	})
}

// subdirs calls visit for either the hidden subdirectories of dir or the others.
func subdirs(dir string, hidden bool, visit func(dir string) error) error {
	entries, err := atomicfile.ReadDir(dir)
	for _, e := range entries {
		if err == nil && e.IsDir() && strings.HasPrefix(e.Name(), ".") == hidden {
			err = visit(filepath.Join(dir, e.Name()))
		}
	}
	return err
}

// uidGap is more UIDs than a folder uses between two runs of the mirror.
const uidGap = 1_000_000

// SkipUIDs makes Dovecot skip the next million UIDs of a folder. An outdated copy of a folder needs that: clients have
// cached other messages under those UIDs (RFC 9051 §2.3.1.1). Dovecot must not have the folder open. The caller syncs
// the file system.
//
// "doveadm mailbox update --min-next-uid" does the same, but opens and rewrites every folder while mail is down.
// SkipUIDs appends one record for a message that does not exist, which Dovecot later drops.
func SkipUIDs(dir string) error {
	file, err := os.OpenFile(filepath.Join(dir, "dovecot-uidlist"), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return renumber(dir)
	}
	if err != nil {
		return err
	}
	defer file.Close()
	next, end, err := readUIDList(file)
	switch {
	case err != nil:
		return err
	case next == 0 || next > math.MaxInt32-uidGap: // some clients fail at larger UIDs
		return renumber(dir)
	}
	if err := file.Truncate(end); err != nil {
		return err
	}
	_, err = file.WriteAt(fmt.Appendf(nil, "%d :0.skipped%[1]d.iwx\n", next+uidGap), end)
	return err
}

// readUIDList returns the next UID of a dovecot-uidlist, 0 if the file is damaged, and the end of its last complete
// line. The file is a header such as "3 V1700000000 N5 G…", and then a line "UID … :NAME" for each message.
func readUIDList(file *os.File) (next uint64, end int64, err error) {
	info, err := file.Stat()
	if err != nil {
		return 0, 0, err
	}
	const window = 4096 // several lines
	start := max(0, info.Size()-window)
	head, tail := make([]byte, window), make([]byte, info.Size()-start)
	n, err := file.ReadAt(head, 0)
	if err != nil && err != io.EOF {
		return 0, 0, err
	}
	if _, err := file.ReadAt(tail, start); err != nil {
		return 0, 0, err
	}
	header, _, complete := strings.Cut(string(head[:n]), "\n")
	last := bytes.LastIndexByte(tail, '\n')
	if !complete || last < 0 || !strings.HasPrefix(header, "3 ") {
		return 0, 0, nil
	}
	for word := range strings.FieldsSeq(header) {
		if number, is := strings.CutPrefix(word, "N"); is {
			next, _ = strconv.ParseUint(number, 10, 32)
		}
	}
	if end = start + int64(last) + 1; end > int64(len(header))+1 { // the header is not updated for appended lines
		word, _, _ := bytes.Cut(tail[bytes.LastIndexByte(tail[:last], '\n')+1:], []byte(" "))
		uid, err := strconv.ParseUint(string(word), 10, 32)
		if err != nil {
			return 0, 0, nil
		}
		next = max(next, uid+1)
	}
	return next, end, nil
}

// renumber removes the files that hold a folder's UIDVALIDITY. Dovecot chooses a new one, and clients drop their caches.
func renumber(dir string) error {
	for _, name := range []string{"dovecot-uidlist", "dovecot.index", "dovecot.index.log", "dovecot.index.log.2", "dovecot.index.cache"} {
		if err := atomicfile.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
