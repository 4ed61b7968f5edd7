package shareduser

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
)

// fewLookups is how many names are searched line by line, before an index pays off.
const fewLookups = 30

// table is one of the files. The lines that are not changed keep their bytes.
type table struct {
	path              string
	lines             []string         // a deleted one is empty
	index             map[string]int   // see indexed
	duplicates        map[string][]int // the further lines of a name, once there is an index
	lookups           int
	oldLines, oldSize int // as it was read
	exists            bool
	isChanged         bool
}

func (t *table) read(path string) error {
	path, err := atomicfile.Follow(path) // The target of a link would keep the former hashes.
	if err != nil {
		return err
	}
	text, err := atomicfile.ReadText(path)
	if err != nil {
		return err
	}
	t.path, t.exists = path, atomicfile.Exists(path)
	t.lines = strings.Split(Escape(text), "\n")
	t.oldLines, t.oldSize = len(t.lines), len(text)
	return nil
}

// nameIn returns the name in a line, or "" for a comment or a line for NIS.
func nameIn(line string) string {
	if line == "" || line[0] == '#' || line[0] == '+' || line[0] == '-' {
		return ""
	}
	name, _, _ := strings.Cut(line, ":")
	return name
}

// indexed returns the line of each name. Of two lines, the first counts.
func (t *table) indexed() map[string]int {
	if t.index != nil {
		return t.index
	}
	t.index = make(map[string]int, len(t.lines))
	t.duplicates = map[string][]int{}
	for i, line := range t.lines {
		name := nameIn(line)
		if _, isDuplicate := t.index[name]; isDuplicate {
			t.duplicates[name] = append(t.duplicates[name], i)
		} else if name != "" {
			t.index[name] = i
		}
	}
	return t.index
}

func (t *table) find(name string) (line int, found bool) {
	if t.lookups++; t.index != nil || t.lookups > fewLookups {
		line, found = t.indexed()[name]
		return line, found
	}
	line = slices.IndexFunc(t.lines, func(text string) bool { return strings.HasPrefix(text, name) && nameIn(text) == name })
	return line, line >= 0 && name != ""
}

// get returns the fields of an account, or nil.
func (t *table) get(name string) []string {
	i, found := t.find(name)
	if !found {
		return nil
	}
	return strings.Split(t.lines[i], ":")
}

// set adds or replaces the account that the first field names.
func (t *table) set(fields ...string) {
	i, found := t.find(fields[0])
	if !found {
		i = len(t.lines)
		t.indexed()[fields[0]] = i
		t.lines = append(t.lines, "")
	}
	t.setLine(i, fields...)
}

func (t *table) setLine(i int, fields ...string) {
	line := strings.Join(fields, ":")
	t.isChanged = t.isChanged || t.lines[i] != line
	t.lines[i] = line
}

// remove deletes an account. A second line with its name goes too, since that one would take its place.
func (t *table) remove(name string) {
	i, found := t.indexed()[name]
	if !found {
		return
	}
	for _, line := range append(t.duplicates[name], i) {
		t.lines[line] = ""
	}
	t.isChanged = true
	delete(t.index, name)
}

// lacksRoot says why the file cannot be complete, or returns "".
func (t *table) lacksRoot() string {
	if !t.exists {
		return t.path + " is missing"
	}
	if t.get("root") == nil {
		return t.path + " has no line for root"
	}
	return ""
}

// namesBy returns the names that have each number in a field.
func (t *table) namesBy(field int) map[uint32][]string {
	names := make(map[uint32][]string, len(t.lines))
	for name := range t.indexed() {
		if id, ok := number(t.get(name), field); ok {
			names[id] = append(names[id], name)
		}
	}
	return names
}

// text returns the content of the file. New accounts precede the lines that include those of NIS, which must come last.
func (t *table) text() []byte {
	old, added := t.lines[:t.oldLines], t.lines[t.oldLines:]
	nis := slices.IndexFunc(old, func(line string) bool { return strings.HasPrefix(line, "+") })
	if nis < 0 {
		nis = len(old)
	}
	text := make([]byte, 0, t.oldSize+256)
	for _, lines := range [][]string{old[:nis], added, old[nis:]} {
		for _, line := range lines {
			if line != "" {
				text = append(append(text, line...), '\n')
			}
		}
	}
	return []byte(Unescape(string(text)))
}

// newMode returns the mode of the file if it has to be created.
func (t *table) newMode() fs.FileMode {
	if strings.HasSuffix(t.path, "shadow") {
		return 0o600
	}
	return 0o644
}

// backupPath returns where the shadow tools keep the former version of the file.
func (t *table) backupPath() string { return t.path + "-" }

// backUp makes the present file the former version. A link needs no space, and keeps the owner, the mode and the label.
func (t *table) backUp() error {
	if err := atomicfile.Remove(t.backupPath()); err != nil {
		return err
	}
	err := os.Link(t.path, t.backupPath())
	if errors.Is(err, unix.EXDEV) { // The file is mounted by itself, as in some containers.
		return nil
	}
	return err
}

// save replaces the file if it has changed. The new one gets the owner, the mode and the SELinux label of the old one.
func (t *table) save(keepsBackup bool) error {
	// The lock of the accounts is held, so these are from a run that was killed. They may have password hashes.
	if err := atomicfile.RemoveLeftovers(t.path); err != nil || !t.isChanged {
		return err
	}
	if !t.exists {
		if err := atomicfile.Write(t.path, nil, t.newMode()); err != nil {
			return err
		}
	}
	info, err := os.Stat(t.path)
	if err != nil {
		return err
	}
	file, err := atomicfile.Create(t.path, info.Mode().Perm())
	if err != nil {
		return err
	}
	defer file.Close()
	if err := file.Chown(atomicfile.Owner(info)); err != nil {
		return err
	}
	const attribute = "security.selinux"
	label := make([]byte, 256)
	if n, err := unix.Getxattr(t.path, attribute, label); err == nil {
		if err := unix.Fsetxattr(int(file.Fd()), attribute, label[:n], 0); err != nil {
			return fmt.Errorf("cannot label %s: %w", t.path, err)
		}
	}
	if _, err := file.Write(t.text()); err != nil {
		return err
	}
	if t.exists && !keepsBackup {
		if err := t.backUp(); err != nil {
			return err
		}
	}
	return file.Commit()
}
