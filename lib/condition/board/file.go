package board

import (
	"encoding/json"
	"fmt"
	"slices"

	"iwx/lib/condition"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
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

// Read returns the conditions in the copy of a board. The file does not exist while there are none.
func Read(path string) ([]condition.Condition, error) {
	sections, err := readSections(path)
	if err != nil {
		return nil, fault.Hint(fmt.Errorf("read the daemon's conditions from %s: %w", path, err),
			"iwx-queued rewrites that file within a few seconds; if it does not: systemctl restart iwx-queued")
	}
	return flatten(sections), nil
}

func readSections(path string) (sections []section, err error) {
	err = atomicfile.ReadJSON(path, &sections)
	if err != nil {
		return nil, err
	}
	return sections, nil
}

// writeSections makes the file have these sections, and leaves it alone if it does.
func writeSections(path string, sections []section) error {
	if len(sections) == 0 {
		return atomicfile.Remove(path)
	}
	data, err := json.Marshal(sections)
	if err != nil {
		return err
	}
	if stored, _ := atomicfile.ReadText(path); stored == string(data) {
		return nil
	}
	return atomicfile.Write(path, data, 0o600)
}
