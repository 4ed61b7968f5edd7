package account

import "strings"

// AuthorizedKeys returns the lines with keys in the files of a home that sshd(8) trusts by default. It follows no links,
// and skips what it cannot read.
func AuthorizedKeys(home string) (lines []string) {
	dir, err := OpenContent(home)
	if err != nil {
		return nil
	}
	defer dir.Close()
	for _, name := range []string{".ssh/authorized_keys", ".ssh/authorized_keys2"} {
		for line := range strings.Lines(readSettings(dir, name)) {
			line = strings.TrimSpace(line)
			if line != "" && line[0] != '#' {
				lines = append(lines, line)
			}
		}
	}
	return lines
}
