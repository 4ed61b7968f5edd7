package board

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"iwx/lib/condition"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/wait"
)

// section holds the conditions of one watcher.
type section struct {
	Watcher    string         `json:"watcher"`
	Conditions condition.List `json:"conditions"`
}

func (s section) equal(other section) bool {
	return s.Watcher == other.Watcher && slices.Equal(s.Conditions, other.Conditions)
}

func flatten(sections []section) (list []condition.Condition) {
	for _, s := range sections {
		list = append(list, s.Conditions...)
	}
	return list
}

// Read returns the conditions in the copy of a board. The file does not exist before the first daemon has started.
func Read(path string) ([]condition.Condition, error) {
	if info, err := os.Stat(path); err == nil && info.Size() == 0 {
		return nil, fault.Hint(fmt.Errorf("the daemon cannot save its conditions in %s", path),
			"check whether that file system is full: df %[1]s; df -i %[1]s", filepath.Dir(path))
	}
	sections, err := readSections(path)
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("read the daemon's conditions from %s: %w", path, err), rewriteHint)
	}
	return flatten(sections), nil
}

const rewriteHint = "iwx-queued rewrites that file within a few seconds; if it does not: systemctl restart iwx-queued"

// CheckCurrent fails unless a daemon keeps the copy of its board up to date.
func CheckCurrent(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return fault.Hint(fmt.Errorf("the daemon has not saved its conditions: %w", err),
			"check whether that file system is full: df %[1]s; df -i %[1]s\n%s", filepath.Dir(path), rewriteHint)
	}
	if wait.FileAge(info.ModTime()) >= Patience {
		return fault.Hint(fmt.Errorf("the daemon has not updated its conditions in %s for over %s", path, human.Age(Patience)), rewriteHint)
	}
	return nil
}

func touch(path string) error { return unix.Utimes(path, nil) }

func readSections(path string) (sections []section, err error) {
	err = atomicfile.ReadJSON(path, &sections)
	if err != nil {
		return nil, err
	}
	return sections, nil
}

// writeSections makes the file have these sections, and leaves it alone if it does. If that fails, it empties the file,
// which needs no space, so that nobody takes the earlier content for the present one.
func writeSections(path string, sections []section) error {
	data, err := json.Marshal(append([]section{}, sections...))
	if err != nil {
		return err
	}
	if stored, _ := atomicfile.ReadText(path); stored == string(data) {
		return nil
	}
	if err := atomicfile.Write(path, data, 0o600); err != nil {
		_ = os.WriteFile(path, nil, 0o600) // The first error is the one to report.
		return err
	}
	return nil
}
