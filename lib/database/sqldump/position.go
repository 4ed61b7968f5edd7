package sqldump

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/input"
)

// PositionsFile has the Position of each database's last dump, as JSON by name. Snapshots contain it. A position is not
// in the dump itself, which must stay the same while its database does. The file also lists each Base, by path.
const PositionsFile = "/var/cache/iwx-snapshot/inventory/dumps.json"

// Position says where a dump belongs in the binary logs.
type Position struct {
	Log    string    `json:"log"`
	Offset int64     `json:"offset"`
	Origin LogOrigin `json:"origin"` // of that log, since other servers use the same names
	At     time.Time `json:"at"`     // when the dump was complete

	Size    int64     `json:"size"` // of the dump's file
	ModTime time.Time `json:"mtime"`
}

// Describes reports whether the position is that of a dump file with this size and time.
func (p Position) Describes(size int64, modTime time.Time) bool {
	return p.Log != "" && p.Size == size && p.ModTime.Equal(modTime)
}

// LogOrigin identifies a binary log by its first event.
type LogOrigin struct{ Created, ServerID uint32 }

func OriginOf(path string) (o LogOrigin) {
	const createdOffset, serverIDOffset = 4, 9
	head := make([]byte, 23) // the magic number, and the header of the first event
	if file, err := os.Open(path); err == nil {
		defer file.Close()
		if _, err := io.ReadFull(file, head); err == nil {
			o = LogOrigin{binary.LittleEndian.Uint32(head[createdOffset:]), binary.LittleEndian.Uint32(head[serverIDOffset:])}
		}
	}
	return o
}

// A recorder collects the positions of the dumps of one run. A nil recorder records nothing.
type recorder struct {
	logs  string              // the directory of the binary logs
	noted map[string]Position // by database
}

// beginPositions returns a recorder if the server keeps binary logs on this machine, and otherwise nil.
func beginPositions(ctx context.Context, s *database.Server) (*recorder, error) {
	if s.Login != "" || s.Now == nil {
		return nil, nil
	}
	rows, err := s.Query(ctx, "SELECT @@log_bin_basename FROM DUAL WHERE @@log_bin AND @@version LIKE '%MariaDB%'", "SHOW MASTER STATUS")
	if len(rows) < 2 {
		return nil, err
	}
	positions := &recorder{logs: filepath.Dir(database.Columns(rows[0])[0]), noted: map[string]Position{}}
	const long = 16 << 20 // For each dump, the server reads the current log from its beginning.
	if size, _ := strconv.Atoi(database.Columns(rows[1])[1]); size > long {
		_, err = s.Query(ctx, "FLUSH LOCAL BINARY LOGS")
	}
	return positions, err
}

// dumpWithPosition is RunDumper, and returns the position of the dump if those are being recorded.
func dumpWithPosition(ctx context.Context, s *database.Server, positions *recorder, to io.Writer, patience time.Duration,
	name string, args ...string) (Position, error) {
	if positions == nil {
		return Position{}, RunDumper(ctx, s, to, patience, name, args...)
	}
	filter := &positionFilter{to: to}
	err := RunDumper(ctx, s, filter, patience, name, append([]string{"--master-data=2"}, args...)...)
	if err == nil {
		_, err = to.Write(filter.held)
	}
	filter.At, filter.Origin = s.Now(), OriginOf(filepath.Join(positions.logs, filter.Log))
	return filter.Position, err
}

// positionFilter takes the comments with the position out of a dump.
type positionFilter struct {
	Position
	to   io.Writer
	held []byte // the last newline and what follows, if that may be the start of such a comment
}

var positionComment = input.Pattern(`\n-- (?:CHANGE MASTER TO MASTER_LOG_FILE='([\w.-]+)', MASTER_LOG_POS=(\d+)|SET GLOBAL gtid_slave_pos='[\d,-]*');`)

// Write implements io.Writer.
func (f *positionFilter) Write(data []byte) (int, error) {
	const longest = 1000
	text := append(f.held, data...)
	if end := bytes.LastIndexByte(text, '\n'); end >= 0 && len(text)-end < longest {
		text, f.held = text[:end], bytes.Clone(text[end:])
	} else {
		f.held = nil
	}
	if bytes.Contains(text, []byte("\n-- ")) { // The regular expression is much slower.
		for _, m := range positionComment().FindAllSubmatch(text, -1) {
			if f.Log == "" { // The first comes before any text of the customer's.
				f.Log = string(m[1])
				f.Offset, _ = strconv.ParseInt(string(m[2]), 10, 64)
			}
		}
		text = positionComment().ReplaceAll(text, nil)
	}
	_, err := f.to.Write(text)
	return len(data), err
}

// notePosition remembers the position of the dump that was just written for a database.
func notePosition(s *database.Server, positions *recorder, of *site.Database, p Position) {
	if info, err := os.Stat(dumpPath(s, of)); err == nil && p.Log != "" {
		p.Size, p.ModTime = info.Size(), info.ModTime()
		positions.noted[of.Name] = p
	}
}

// savePositions adds the noted positions to PositionsFile.
func savePositions(s *database.Server, positions *recorder) error {
	if positions == nil || len(positions.noted) == 0 {
		return nil
	}
	file := filepath.Join("/", s.Homes.Root, PositionsFile)
	if err := atomicfile.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	lock, err := flock.Dir(filepath.Dir(file), flock.Lock)
	if err != nil {
		return err
	}
	defer lock.Close()
	text, _ := os.ReadFile(file) // Without it, the other databases get theirs with their next dumps.
	all := ParsePositions(text)
	maps.Copy(all, positions.noted)
	removeOldBases(s, all)
	return atomicfile.WriteJSON(file, all)
}

// ParsePositions returns what the text of a PositionsFile has, as far as it can be read.
func ParsePositions(text []byte) map[string]Position {
	all := map[string]Position{}
	_ = json.Unmarshal(text, &all) // A damaged file has no positions.
	return all
}
