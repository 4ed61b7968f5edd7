package firewall

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/systemd"
)

// IncludeLine makes nftables.conf load iwx's tables. nft ignores it while there are none.
const IncludeLine = `include "` + savedPattern + `"`

// maxConfigFiles limits how many files nftables.conf may load. It also ends a circle of includes.
const maxConfigFiles = 1000

// statement matches a flush of the ruleset, an include with its pattern, or the name of a table that may be iwx's.
var statement = input.Pattern(`\bflush\s+ruleset\b(?:\s+inet\b)?\s*(?:;|$)|\binclude\s+"([^"]+)"|\btable\s+inet\s+(iwx-[\w-]+)`)

// Config is the file that a server's nftables.service loads, with those that it includes.
type Config struct{ Root string }

// File returns the path of that file on the server.
func (c Config) File() string { return host.FamilyOf(c.Root).NFTablesFile }

func (c Config) inRoot(path string) string { return filepath.Join("/", c.Root, path) }

// Reload says what a reload of nftables.service does to iwx's tables. It is zero if that service is not in use.
type Reload struct {
	Drops   bool // it deletes them, and does not load them again
	Revives bool // it loads a saved copy of them, and does not replace that

	lacksLine bool
	filesRead int
}

// Reload reads the files in the order in which nft does.
func (c Config) Reload() (Reload, error) {
	if !systemd.IsWanted(c.Root, "nftables.service") || !atomicfile.Exists(c.inRoot(c.File())) {
		return Reload{}, nil
	}
	reload := Reload{Drops: host.FamilyOf(c.Root).NFTablesFlushes, lacksLine: true}
	if err := c.follow(c.inRoot(c.File()), &reload); err != nil {
		return Reload{}, err
	}
	return reload, nil
}

// follow applies the statements of a file to reload.
func (c Config) follow(path string, reload *Reload) error {
	reload.filesRead++
	if reload.filesRead > maxConfigFiles {
		return fmt.Errorf("%s includes itself, or more than %d files", c.File(), maxConfigFiles)
	}
	text, err := atomicfile.ReadText(path)
	if err != nil {
		return err
	}
	for _, found := range findStatements(text) {
		pattern, table := found[1], Table(found[2])
		switch {
		case table != "":
			reload.Revives = reload.Revives || slices.Contains(allTables(), table)
		case pattern == savedPattern || pattern == savedDir+"/*":
			reload.Drops, reload.Revives, reload.lacksLine = false, false, false
		case pattern != "":
			for _, file := range c.includedFiles(pattern) {
				if err := c.follow(file, reload); err != nil {
					return err
				}
			}
		default:
			reload.Drops, reload.Revives = true, false
		}
	}
	return nil
}

// findStatements returns the matches of statement outside comments.
func findStatements(text string) (found [][]string) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		// Lists of addresses can take megabytes, which is too much for a regular expression.
		if strings.Contains(line, "flush") || strings.Contains(line, "include") || strings.Contains(line, "iwx-") {
			found = append(found, statement().FindAllStringSubmatch(line, -1)...)
		}
	}
	return found
}

// includedFiles returns the files that an include names; see INCLUDE FILES in nft(8).
func (c Config) includedFiles(pattern string) (files []string) {
	dirs := []string{filepath.Dir(c.File()), "/etc"}
	if filepath.IsAbs(pattern) || strings.HasPrefix(pattern, "./") { // The service runs in the root directory.
		dirs = []string{"/"}
	}
	for _, dir := range dirs {
		matches, _ := filepath.Glob(c.inRoot(filepath.Join(dir, pattern))) // A malformed pattern matches nothing.
		for _, match := range matches {
			isHidden := strings.HasPrefix(filepath.Base(match), ".") && !strings.HasPrefix(filepath.Base(pattern), ".")
			info, err := os.Stat(match)
			if err == nil && info.Mode().IsRegular() && !isHidden {
				files = append(files, match)
			}
		}
		if files != nil {
			return files
		}
	}
	return nil
}

// LacksInclude reports whether Include has anything to do.
func (c Config) LacksInclude() (bool, error) {
	reload, err := c.Reload()
	return reload.lacksLine || reload.Drops || reload.Revives, err
}

// Include appends IncludeLine to the file.
func (c Config) Include() error {
	path, err := atomicfile.Follow(c.inRoot(c.File()))
	if err != nil {
		return err
	}
	text, err := atomicfile.ReadText(path)
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	uid, gid := atomicfile.Owner(info)
	text = strings.TrimSuffix(text, "\n") + "\n\n# iwx's own tables; see FIREWALL in iwx-network(7).\n" + IncludeLine + "\n"
	return atomicfile.WriteAs(path, []byte(text), info.Mode().Perm(), uid, gid)
}
