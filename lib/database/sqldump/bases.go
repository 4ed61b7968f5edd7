package sqldump

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
)

// A Base is the first dump of a site's database after a restore. The binary logs cannot be replayed across a restore, so
// only that dump leads to the time right after it. The next dump would replace it, perhaps before a snapshot has it.
type Base struct {
	File string // on this server; "" if there is no base
	Position
}

const (
	// BaseLife is how long a Base is kept.
	BaseLife = 10 * 24 * time.Hour

	// BaseMark precedes the time in the file name of a Base.
	BaseMark = "_after"
)

// basePrefix returns what the paths of a database's bases begin with, on the shared storage.
func basePrefix(of *site.Database) string { return strings.TrimSuffix(DumpOf(of), ".sql") + BaseMark }

// KeepBases keeps the last dump of each database as a Base, unless its position is not known.
func KeepBases(s *database.Server, list []*site.Database) error {
	text, err := os.ReadFile(filepath.Join("/", s.Homes.Root, PositionsFile))
	if err != nil {
		return err
	}
	positions := ParsePositions(text)
	bases := &recorder{noted: map[string]Position{}}
	for _, of := range list {
		p := positions[of.Name]
		info, err := os.Stat(dumpPath(s, of))
		if err != nil || !p.Describes(info.Size(), info.ModTime()) {
			continue
		}
		name := basePrefix(of) + p.At.Local().Format(TimeSuffix+".sql")
		file := filepath.Join("/", s.Homes.Root, name)
		_ = os.Remove(file) // Of two bases in one second, only the later one can ever be chosen.
		if err := os.Link(dumpPath(s, of), file); err != nil {
			return err
		}
		bases.noted[name] = p
	}
	return savePositions(s, bases)
}

// Later returns the last Base of a database up to a time, among b and those in positions. root is the server's root
// directory.
func (b Base) Later(root string, of *site.Database, positions map[string]Position, until time.Time) Base {
	for name, p := range positions {
		if !strings.HasPrefix(name, basePrefix(of)+"_") || p.At.After(until) || !p.At.After(b.At) {
			continue
		}
		file := filepath.Join("/", root, name)
		info, err := os.Stat(file)
		if err == nil && p.Describes(info.Size(), info.ModTime()) {
			b = Base{file, p}
		}
	}
	return b
}

// removeOldBases removes the bases that have outlasted BaseLife, and their entries in positions.
func removeOldBases(s *database.Server, positions map[string]Position) {
	for name, p := range positions {
		if !filepath.IsAbs(name) || s.Now().Sub(p.At) < BaseLife {
			continue
		}
		err := os.Remove(filepath.Join("/", s.Homes.Root, name))
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			delete(positions, name)
		}
	}
}
