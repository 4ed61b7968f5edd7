package site

import "os"

// FileNames returns the names in a directory, in no order. For a directory with a file for each of thousands of
// sites, os.ReadDir and filepath.Glob take three times as long.
func FileNames(dir string) ([]string, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Readdirnames(0)
}
