package host

import (
	"errors"
	"os"
	"path/filepath"

	"iwx/lib/sys/fault"
)

// LibexecDir returns the directory of the programs that only iwx runs. In a build directory, they
// are beside the tools.
func LibexecDir() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	dir := filepath.Dir(self)
	for _, candidate := range []string{filepath.Join(filepath.Dir(dir), "libexec", "iwx"), filepath.Join(filepath.Dir(dir), "lib", "iwx"), dir} {
		if _, err := os.Stat(filepath.Join(candidate, "iwx-attempt")); err == nil {
			return candidate, nil
		} else if !errors.Is(err, os.ErrNotExist) {
			return "", err
		}
	}
	return "", fault.Hint(fault.New(fault.Failed, "cannot find iwx-attempt in libexec or next to %s", self), "reinstall iwx")
}
