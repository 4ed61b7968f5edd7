package stranded

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"iwx/lib/mail/maildir"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// greeting is the new manager's first message.
type greeting struct {
	Former
	Size      int64    `json:"size"` // of the inventory
	Shares    []string `json:"shares"`
	Mailboxes string   `json:"mailboxes"`
}

// entry is a directory, file, link or message. Its content follows; that of a link is its target.
type entry struct {
	Path     []byte      `json:"path,omitempty"` // absolute, or a maildir.Path; it need not be UTF-8
	Mode     fs.FileMode `json:"mode,omitempty"`
	UID      int         `json:"uid,omitempty"`
	GID      int         `json:"gid,omitempty"`
	Modified int64       `json:"modified,omitempty"` // Unix nanoseconds
	Size     int64       `json:"size,omitempty"`
	Sparse   bool        `json:"sparse,omitempty"`  // its holes are too large to send, so it has no content
	Listing  bool        `json:"listing,omitempty"` // the content is the path keys of everything in this directory
}

// maxHoles limits the bytes that a sparse file gains in a merge.
const maxHoles = 64 << 20

// maxListing limits a listing, in bytes. That is enough for four million names.
const maxListing = 32 << 20

// Result is the outcome of a merge.
type Result struct {
	Messages  int      `json:"messages"`
	Files     int      `json:"files"`
	Conflicts []string `json:"conflicts,omitempty"` // a sentence each, at most maxConflicts
	More      int      `json:"more,omitempty"`      // further conflicts, which only Log has
	Log       string   `json:"log"`                 // on the new manager
	Replaced  int      `json:"replaced,omitempty"`  // how many of the files have replaced an older version
	Kept      string   `json:"kept,omitempty"`      // the directory on the new manager that has those versions
	Error     string   `json:"error,omitempty"`
}

// Send is the old manager's side of a merge. root is the directory below which it now has its shares and mailboxes.
// After a switchover, copied is a time on its own clock before the last copy began; otherwise it is zero. Repeating it is
// safe.
func Send(ctx context.Context, conn io.ReadWriter, root string, copied time.Time) (*Result, error) {
	in, out := bufio.NewReader(conn), bufio.NewWriterSize(conn, 64<<10)
	var g greeting
	if err := readLine(in, &g); err != nil {
		return nil, err
	}
	data := make([]byte, g.Size)
	if _, err := io.ReadFull(in, data); err != nil {
		return nil, err
	}
	known := decodeKeys(data)
	err := sendFiles(ctx, out, root, &g, known, copied)
	if mailboxes := filepath.Join(root, g.Mailboxes); err == nil && !g.Planned {
		err = maildir.Folders(mailboxes, func(dir string) error {
			return maildir.Since(mailboxes, dir, g.Since, func(p maildir.Path) error {
				if known.has(messageKey(p)) {
					return ctx.Err()
				}
				return send(out, string(p), filepath.Join(mailboxes, string(p)))
			})
		})
	}
	if err == nil {
		err = errors.Join(json.NewEncoder(out).Encode(entry{}), out.Flush())
	}
	if err != nil {
		return nil, err
	}
	result := &Result{}
	if err := readLine(in, result); err != nil {
		return nil, err
	}
	if result.Error != "" {
		return result, fmt.Errorf("on the manager: %s", result.Error)
	}
	return result, nil
}

// sendFiles sends what has changed since the last run of the mirror.
func sendFiles(ctx context.Context, out io.Writer, root string, g *greeting, known Keys, copied time.Time) error {
	// The contents of a renamed directory look old. fresh is one that the mirror lacked, and moved is one that may have
	// taken the place of another, as in the update of a plugin.
	var fresh, moved string
	var removed string // a directory that the new manager has renamed or deleted before its inventory
	var listings []string
	err := walk(ctx, root, g.Shares, func(path string, info fs.FileInfo) error {
		inFresh, inMoved := fresh != "" && host.Within(path, fresh), moved != "" && host.Within(path, moved)
		if changeTime(info).Before(g.Since) && !inFresh && (!inMoved || known.has(lateKey(path)) || known.has(lateKey(filepath.Dir(path)))) {
			return nil
		}
		// The last copy of a switchover has brought such a file, even if the inventory has come too late to show that.
		if changeTime(info).Before(copied) && !inFresh && !inMoved {
			if removed != "" && host.Within(path, removed) {
				return nil
			}
			if !known.has(pathKey(path)) && known.has(lateKey(filepath.Dir(path))) {
				removed = path
				return nil
			}
			if !info.IsDir() && known.has(lateKey(path)) {
				return nil
			}
		}
		mirrored := known.has(versionKey(path, info.Size(), info.ModTime()))
		switch {
		case info.IsDir() && known.has(pathKey(path)):
			mirrored, listings = true, append(listings, path)
			if g.Modes && !inMoved && mayHaveMoved(info) {
				moved = path
			}
		case info.IsDir() && !inFresh:
			fresh = path
		}
		if mirrored && (!g.Modes || known.has(modeKey(path, info.Mode()))) {
			return nil
		}
		return send(out, path, filepath.Join(root, path))
	})
	for _, path := range append(listings, g.Shares...) {
		if err == nil && g.Modes {
			err = sendListing(out, path, filepath.Join(root, path))
		}
	}
	return err
}

// sendListing sends what a directory contains, from which the new manager learns what has been deleted.
func sendListing(out io.Writer, path, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil || 8*len(entries) > maxListing {
		return nil // like walk, skip what cannot be read
	}
	var keys Keys
	for _, e := range entries {
		keys = append(keys, pathKey(filepath.Join(path, e.Name())))
	}
	data := keys.encode()
	if err := json.NewEncoder(out).Encode(entry{Path: []byte(path), Size: int64(len(data)), Listing: true}); err != nil {
		return err
	}
	_, err = out.Write(data)
	return err
}

// send sends the entry for a file, and its content.
func send(out io.Writer, path, file string) error {
	info, err := os.Lstat(file)
	if err != nil {
		return err
	}
	e := entry{Path: []byte(path), Mode: info.Mode(), Modified: info.ModTime().UnixNano()}
	if e.UID, e.GID = atomicfile.Owner(info); !info.IsDir() {
		e.Size = info.Size()
	}
	if filepath.IsAbs(path) && e.Size-512*info.Sys().(*syscall.Stat_t).Blocks > maxHoles {
		e.Size, e.Sparse = 0, true
	}
	if err := json.NewEncoder(out).Encode(e); err != nil || info.IsDir() || e.Sparse {
		return err
	}
	if info.Mode().Type() == fs.ModeSymlink {
		target, err := os.Readlink(file)
		if err == nil {
			_, err = io.WriteString(out, target)
		}
		return err
	}
	f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.CopyN(out, f, e.Size)
	return err
}

func readLine(in *bufio.Reader, v any) error {
	line, err := in.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("the connection has ended: %w", err)
	}
	return json.Unmarshal(line, v)
}
