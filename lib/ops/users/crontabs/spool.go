package crontabs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
)

// stage says whether cron(8) runs a crontab. Its value precedes the user's name in the name of the file.
type stage string

const (
	active  stage = ""
	waiting stage = ".iwx.waiting."
	retired stage = ".iwx.retired."
)

// lockLimit is how long one change of the crontabs waits for another.
const lockLimit = 30 * time.Second

// spool is the directory in which crontab(1) keeps its files.
type spool string

func spoolOf(root string) spool {
	if host.FamilyOf(root).RPM {
		return spool(filepath.Join("/", root, "var/spool/cron"))
	}
	return spool(filepath.Join("/", root, "var/spool/cron/crontabs"))
}

func (s spool) path(user string, at stage) string { return filepath.Join(string(s), string(at)+user) }

// lock waits until nothing else of iwx uses the directory, which may be missing.
func (s spool) lock(ctx context.Context) (unlock func(), err error) {
	if atomicfile.IsMissing(string(s)) {
		return func() {}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lockLimit)
	defer cancel()
	var file *os.File
	err = flock.Retry(ctx, 20*time.Millisecond, func() (err error) {
		file, err = flock.Dir(string(s), flock.TryLock)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot lock %s: %w", s, err)
	}
	return func() { file.Close() }, nil
}

// isUser reports whether a name can be that of a user whose crontab moves.
func isUser(name string) bool {
	return name != "" && name != "root" && !strings.HasPrefix(name, ".") && !strings.Contains(name, "/")
}

// read returns the crontabs at a stage, except root's, sorted by user. Each has the UID of its file's owner.
func (s spool) read(at stage) ([]Crontab, error) {
	entries, err := atomicfile.ReadDir(string(s))
	if err != nil {
		return nil, err
	}
	var list []Crontab
	for _, entry := range entries {
		user, found := strings.CutPrefix(entry.Name(), string(at))
		if !found || !isUser(user) || !entry.Type().IsRegular() {
			continue
		}
		crontab, err := s.readOne(user, at)
		if errors.Is(err, fs.ErrNotExist) { // crontab(1) has just removed it.
			continue
		}
		if err != nil {
			return nil, err
		}
		list = append(list, crontab)
	}
	return list, nil
}

func (s spool) readOne(user string, at stage) (Crontab, error) {
	info, err := os.Lstat(s.path(user, at))
	if err != nil {
		return Crontab{}, err
	}
	uid, _ := atomicfile.Owner(info)
	text, err := os.ReadFile(s.path(user, at))
	return Crontab{User: user, UID: uint32(uid), Text: text}, err
}

// writeWaiting stores a crontab as waiting. It creates the directory if cron is not installed yet, whose package then
// corrects the permissions.
func (s spool) writeWaiting(crontab Crontab) error {
	if !isUser(crontab.User) {
		return fmt.Errorf("%.80q cannot be the user of a crontab", crontab.User)
	}
	if err := atomicfile.MkdirAll(filepath.Dir(string(s)), 0o755); err != nil {
		return err
	}
	if err := atomicfile.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	info, err := os.Stat(string(s))
	if err != nil {
		return err
	}
	_, gid := atomicfile.Owner(info)
	return atomicfile.WriteAs(s.path(crontab.User, waiting), crontab.Text, 0o600, int(crontab.UID), gid)
}

// rename moves a user's crontab to another stage, if it exists. It fails with fs.ErrExist rather than replace an active one.
func (s spool) rename(user string, from, to stage) error {
	if atomicfile.IsMissing(s.path(user, from)) {
		return nil
	}
	before, err := os.Stat(string(s))
	if err != nil {
		return err
	}
	move := os.Rename
	if to == active {
		move = atomicfile.RenameNew
	}
	if err := move(s.path(user, from), s.path(user, to)); err != nil {
		return err
	}
	after, err := os.Stat(string(s))
	if err != nil {
		return err
	}

	// cron(8) reads the directory again if its time has changed, but compares whole seconds.
	later := time.Unix(max(before.ModTime().Unix(), after.ModTime().Unix())+1, 0)
	if err := os.Chtimes(string(s), later, later); err != nil {
		return err
	}
	return atomicfile.SyncDir(string(s))
}

// activate lets a waiting crontab run. It fails with fs.ErrExist if the user has a different one.
func (s spool) activate(crontab Crontab) error {
	err := s.rename(crontab.User, waiting, active)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	present, readErr := s.readOne(crontab.User, active)
	if readErr != nil {
		return readErr
	}
	if !bytes.Equal(present.Text, crontab.Text) {
		return err
	}
	return atomicfile.Remove(s.path(crontab.User, waiting))
}
