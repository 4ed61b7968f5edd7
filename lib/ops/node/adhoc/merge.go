package adhoc

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
)

// HistoryFiles returns the names of the files in host.Paths.Execs that hold the history.
func HistoryFiles() []string { return []string{formerFile, currentFile} }

// MergeHistory adds the history of another manager, whose files are in dir, to this server's. Repeating it changes nothing.
func MergeHistory(paths host.Paths, dir string) error {
	known := map[string]bool{}
	var merged []byte
	for _, from := range []string{paths.Execs, dir} {
		for _, name := range HistoryFiles() {
			text, err := os.ReadFile(filepath.Join(from, name))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			for line := range bytes.Lines(text) {
				if !known[string(line)] && bytes.HasSuffix(line, []byte("\n")) {
					known[string(line)] = true
					merged = append(merged, line...)
				}
			}
		}
	}
	if merged == nil {
		return nil
	}
	if len(merged) > 2*maxFile { // as much as the two files hold
		_, merged, _ = bytes.Cut(merged[len(merged)-2*maxFile:], []byte("\n"))
	}
	if err := os.MkdirAll(paths.Execs, 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(paths.Execs, currentFile), merged, 0o600); err != nil {
		return err
	}
	return atomicfile.Remove(filepath.Join(paths.Execs, formerFile))
}
