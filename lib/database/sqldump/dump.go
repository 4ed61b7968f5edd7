package sqldump

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/reserve"
	"iwx/lib/sys/wait"
)

// DumpName is the name of the last dump in the directory of a site, where only root can read it. So it is among the
// files that snapshots, the mirror of the standby and the kept home of a deleted site have.
const DumpName = "database.sql"

// DumpOf returns the path of the last dump of a site's database, on the shared storage.
func DumpOf(of *site.Database) string { return path.Join(of.Site.Dir, database.FileName(of, DumpName)) }

// dumpPath is DumpOf below this server's root directory.
func dumpPath(s *database.Server, of *site.Database) string {
	return filepath.Join("/", s.Homes.Root, DumpOf(of))
}

// Keep is KeepDump below this server's root directory.
func Keep(s *database.Server, of *site.Database) (name string, err error) {
	return KeepDump(s.Homes.Root, of)
}

// KeepDump links the last dump of a site to a name with its time, since the next dump replaces the file. It
// returns that name, or "" if there is no dump.
func KeepDump(root string, of *site.Database) (name string, err error) {
	last := filepath.Join("/", root, DumpOf(of))
	info, err := os.Stat(last)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	name = strings.TrimSuffix(last, ".sql") + info.ModTime().Local().Format(TimeSuffix+".sql")
	if err := os.Link(last, name); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return name, nil
}

// Dump writes a consistent dump of a site's database to DumpOf(of), and leaves the file alone if nothing has
// changed. It skips a database without tables, which may have lost them.
//
// Views that cannot be read are left out, and returned. Tables that cannot be read are taken from the previous dump,
// and named in the error. After any other error, the previous dump stays.
func Dump(ctx context.Context, s *database.Server, of *site.Database, c *database.Content) (brokenViews []string, err error) {
	return dumpRecording(ctx, s, of, c, nil)
}

// dumpRecording is Dump, and notes the position of the dump.
func dumpRecording(ctx context.Context, s *database.Server, of *site.Database, c *database.Content, positions *recorder) ([]string, error) {
	if !c.Has(of.Name) {
		return nil, nil
	}
	if c.Marked[of.Name] { // if the table is new, the database may be half restored, and the previous dump the only good one
		if previous, err := OpenSource(dumpPath(s, of), of.Name, []string{database.FormerMark}); err == nil {
			previous.Close()
		} else if _, err := Keep(s, of); err != nil {
			return nil, err
		}
	}
	left, err := dumpTo(ctx, s, dumpPath(s, of), of, c.Collations[of.Name], positions)
	if err == nil && left.tables == nil && left.apart == nil {
		notePosition(s, positions, of, left.position)
	}
	if err == nil && left.tables != nil {
		err = fault.Hint(fault.Errorf("database %s has unreadable tables, so their dump is out of date: %s: %w", of.Name, human.JoinAtMost(left.tables, 5), left.cause),
			"repair them: %s; or restore them: iwx-backup restore %s --table NAME --replace", s.ByHand("mariadb-check", "--auto-repair", of.Name), strings.TrimSuffix(database.Selector(of), " --database"))
	}
	return left.views, err
}

// subject is a database that is being dumped.
type subject struct {
	name      string
	collation string
	site      *site.Database    // nil for an unmanaged database
	definers  *database.Content // the accounts of the server if the dump is to record an unmanaged database's programs
	absent    []Program         // to record although the server lacks them
}

// omissions are the parts of a database that cannot be dumped.
type omissions struct {
	views, tables []string
	cause         error // of the first table

	apart    []string // tables that keep being emptied, altered or replaced, and so are dumped by themselves
	position Position // of the dump, if positions are being recorded
}

// dumpTo dumps a site's database to a file, even if the site has used up its quota.
func dumpTo(ctx context.Context, s *database.Server, file string, of *site.Database, collation string,
	positions *recorder) (left omissions, err error) {
	err = keepingReserve(ctx, s, file, func(ctx context.Context) error {
		return s.Homes.PastQuota(of.Site, func() (err error) {
			left, err = dumpReadable(ctx, s, file, subject{name: of.Name, collation: collation, site: of}, positions)
			return err
		})
	})
	return left, err
}

// keepingReserve runs write, and stops it before file takes the disk space that MariaDB and mail need.
func keepingReserve(ctx context.Context, s *database.Server, file string, write func(context.Context) error) error {
	if !reserve.Enabled(host.At(s.Homes.Root)) {
		return write(ctx)
	}
	return reserve.Guard(ctx, filepath.Dir(file), write)
}

// dumpReadable dumps a database to a file. mariadb-dump stops at the first object that it cannot read, and with
// --force would write half a table, so after a failure the objects are tried one by one. Views come first: they
// break whenever a customer drops a table, and cost little to try.
func dumpReadable(ctx context.Context, s *database.Server, file string, of subject, positions *recorder) (left omissions, err error) {
	ctx, cancel := fault.WithTimeout(ctx, database.DumpLimit, s.String())
	defer cancel()
	if err = writeDespiteChanges(ctx, s, file, of, &left, positions); !unreadable(err) {
		return left, err
	}
	list, err := s.Objects(ctx, of.name)
	if err != nil {
		return left, err
	}
	if left.views, _, err = FindUnreadable(ctx, s, of.name, database.NamesOf(list, database.ViewKind)); err != nil {
		return left, err
	}
	if left.views != nil {
		if err = writeDespiteChanges(ctx, s, file, of, &left, positions); !unreadable(err) {
			return left, err
		}
	}
	if left.tables, left.cause, err = FindUnreadable(ctx, s, of.name, database.NamesOf(list, database.TableKind)); err != nil {
		return left, err
	}
	err = writeDespiteChanges(ctx, s, file, of, &left, positions)
	return left, err
}

// changedTable returns the table because of which a dump has failed, if that was redefined or dropped meanwhile.
func changedTable(err error) (table string, changed bool) {
	e, ok := errors.AsType[*database.SQLError](err)
	if !ok || e.Number != "1412" && e.Number != "1146" && !strings.Contains(e.Text, "Couldn't find table") {
		return "", false
	}
	if m := quotedName().FindAll([]byte(e.Text), -1); m != nil {
		table = UnquoteName(m[len(m)-1])
	}
	return table, true
}

var quotedName = input.Pattern(backquoted)

// writeDespiteChanges is writeDump for a database whose application truncates or alters tables, which a transaction
// cannot read afterwards. It starts over, and dumps a table by itself once that has happened twice. Locks would stop
// the site for as long as the dump takes.
func writeDespiteChanges(ctx context.Context, s *database.Server, file string, of subject, left *omissions, positions *recorder) (err error) {
	const tries = 12
	seen := map[string]bool{}
	for range tries {
		err = writeDump(ctx, s, file, of, left, positions)
		table, changed := changedTable(err)
		if !changed {
			break
		}
		if seen[table] && table != "" && !slices.Contains(left.apart, table) {
			left.apart = append(left.apart, table)
		}
		seen[table] = true
	}
	return err
}

// unreadable reports whether a dump has failed because of something in the database, rather than the connection.
func unreadable(err error) bool {
	e, ok := errors.AsType[*database.SQLError](err)
	return ok && fault.CodeOf(err) == fault.Failed && !slices.Contains([]string{"1045", "1130", "1698", "2006", "2026"}, e.Number)
}

// FindUnreadable returns those of the tables or views that cannot be dumped, and the error of the first.
func FindUnreadable(ctx context.Context, s *database.Server, name string, tables []string) (broken []string, cause, err error) {
	for _, table := range tables {
		var e *database.SQLError
		if err := RunDumper(ctx, s, io.Discard, s.Patience, name, "--skip-routines", "--skip-events", "--", name, table); database.ErrorNumber(err) == "1412" { // It is only busy.
			continue
		} else if unreadable(err) && errors.As(err, &e) {
			broken, cause = append(broken, table), cmp.Or(cause, error(e))
		} else if err != nil {
			return nil, nil, err
		}
	}
	return broken, cause, nil
}

// Options returns the arguments for a dump of everything in a database, as it is at one moment.
func Options() []string {
	return []string{"--single-transaction", "--routines", "--triggers", "--events", "--hex-blob", "--no-tablespaces", "--comments", "--skip-dump-date",
		"--default-character-set=utf8mb4", database.MaxPacket}
}

// IgnoreTables returns the options with which a dump leaves out tables or views of a database.
func IgnoreTables(database string, tables []string) []string {
	return lists.Map(tables, func(table string) string { return "--ignore-table=" + database + "." + table })
}

// RunDumper runs mariadb-dump, and gives up if it writes nothing for the time patience. name is for that message.
func RunDumper(ctx context.Context, s *database.Server, to io.Writer, patience time.Duration, name string, args ...string) error {
	return watchStalls(ctx, s, to, patience, name, func(ctx context.Context, out io.Writer) error {
		cmd := s.AsAdmin(ctx, database.DumpProgram, append(Options(), args...)...)
		cmd.Stdout = out
		return s.RunClient(ctx, cmd, nil)
	})
}

// watchStalls runs dump, and cancels it if it writes nothing for the time patience.
func watchStalls(ctx context.Context, s *database.Server, to io.Writer, patience time.Duration, name string, dump func(context.Context, io.Writer) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	out := &watchedWriter{to: to, patience: patience, timer: time.AfterFunc(patience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "the dump of database %s has stalled for %s: a session may have locked a table", name, patience),
			"to find the session: %s", s.ByHand(database.ClientProgram, "-e", "SHOW FULL PROCESSLIST")))
	})}
	defer out.timer.Stop()
	err := dump(ctx, out)
	if errors.Is(err, context.Canceled) {
		err = context.Cause(ctx)
	}
	return cmp.Or(out.err, err)
}

// watchedWriter restarts a timer at each write, and keeps the first error: the client only reports a closed pipe.
type watchedWriter struct {
	to       io.Writer
	timer    *time.Timer
	patience time.Duration
	err      error
}

// Write implements io.Writer.
func (w *watchedWriter) Write(data []byte) (n int, err error) {
	n, err = w.to.Write(data)
	w.err = cmp.Or(w.err, err)
	w.timer.Reset(w.patience)
	return n, err
}

// preamble returns the beginning of a dump file. mariadb-dump records a collation only together with the name of
// the database, which would tie the dump to that name.
func preamble(collation string, left omissions) string {
	text := SetCollation + collation + ";\n"
	for _, view := range left.views {
		text += fmt.Sprintf("%sthe dump lacks view %q, which was broken\n", notePrefix, view)
	}
	for _, table := range left.tables {
		text += fmt.Sprintf("%stable %q was unreadable, so the dump has an earlier state of it, or none\n", notePrefix, table)
	}
	return text
}

// writeDump dumps a database to a file, except for left.
func writeDump(ctx context.Context, s *database.Server, file string, of subject, left *omissions, positions *recorder) error {
	name := of.name
	update := openUpdate(file)
	defer update.close()
	out := &definerFinder{to: update}
	if _, err := io.WriteString(out, preamble(of.collation, *left)); err != nil {
		return err
	}
	for _, table := range left.apart {
		if rows, err := s.Query(ctx, "SELECT 1 FROM information_schema.tables WHERE table_schema = "+database.QuoteText(name)+" AND table_name = "+database.QuoteText(table)); err != nil {
			return err
		} else if rows == nil || slices.Contains(left.tables, table) {
			continue
		}
		if _, err := dumpScope(ctx, s, nil, out, scope{name: name, only: table}); err != nil {
			return err
		}
	}
	var err error
	rest := scope{name: name, ignored: slices.Concat(left.views, left.tables, left.apart)}
	left.position, err = dumpScope(ctx, s, positions, s.Unpaused(out, name), rest)
	if err != nil {
		return err
	}
	if left.tables != nil {
		if err := carryOver(out, file, name, left.tables); err != nil {
			return err
		}
	}
	if of.definers != nil || of.absent != nil || of.site != nil && out.found && !s.Mysql {
		if err := recordPrograms(ctx, s, out, file, of, *left); err != nil {
			return err
		}
	}
	return update.commit()
}

// carryOver appends tables of the previous dump to a new one, which would otherwise replace their last good copy.
func carryOver(to io.Writer, previous, name string, tables []string) error {
	d, err := OpenSource(previous, name, nil)
	if err != nil {
		return nil // there is no good copy to lose
	}
	defer d.Close()
	w := bufio.NewWriter(to)
	_, _ = w.WriteString("\n\nSET NAMES utf8mb4, time_zone = '+00:00', foreign_key_checks = 0, sql_mode = 'NO_AUTO_VALUE_ON_ZERO';\n") // Flush has the error
	if _, err := Scan(io.NewSectionReader(d.file, 0, d.Size), func(st *Statement) error {
		if !slices.Contains(tables, st.table) {
			return nil
		}
		return WriteStatement(w, bytes.TrimSpace(st.Text), st.delimiter)
	}); err != nil {
		return err
	}
	_, _ = w.WriteString(trailer + "\n")
	return w.Flush()
}

// update replaces a file only if the new content differs. It writes nothing up to the first difference, so an
// unchanged file and its directory keep their times, and neither restic nor rsync reads them again.
type update struct {
	path     string
	old      *os.File // nil if there is none
	same     int64    // bytes written so far, all equal to those of old
	new      *atomicfile.File
	previous []byte // a buffer
}

func openUpdate(path string) *update {
	old, _ := os.Open(path) // a file that cannot be read is replaced
	return &update{path: path, old: old}
}

// Write implements io.Writer.
func (u *update) Write(data []byte) (int, error) {
	if u.new == nil {
		u.previous = slices.Grow(u.previous[:0], len(data))[:len(data)]
		if n, _ := u.old.ReadAt(u.previous, u.same); bytes.Equal(u.previous[:n], data) {
			u.same += int64(n)
			return n, nil
		}
		if err := u.diverge(); err != nil {
			return 0, err
		}
	}
	return u.new.Write(data)
}

// diverge starts the new file with the bytes that it shares with the old one.
func (u *update) diverge() (err error) {
	dir, base := filepath.Split(u.path)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries { // what killed dumps have left
		if info, err := e.Info(); err == nil && strings.HasPrefix(e.Name(), "."+base+".") && wait.FileAge(info.ModTime()) > time.Hour {
			os.Remove(dir + e.Name())
		}
	}
	if u.new, err = atomicfile.Create(u.path, 0o600); err == nil && u.same > 0 {
		_, err = io.CopyN(u.new.File, u.old, u.same)
	}
	return err
}

func (u *update) commit() error {
	if u.new == nil {
		if info, err := u.old.Stat(); err == nil && info.Size() == u.same {
			return nil
		}
		if err := u.diverge(); err != nil {
			return err
		}
	}
	return u.new.Commit()
}

func (u *update) close() {
	u.old.Close()
	if u.new != nil {
		u.new.Close()
	}
}

// Lost returns the databases that are missing in c, and that have a dump on the shared storage.
func Lost(root string, databases []*site.Database, c *database.Content) []*site.Database {
	return slices.DeleteFunc(slices.Clone(databases), func(of *site.Database) bool {
		_, err := os.Stat(filepath.Join("/", root, DumpOf(of)))
		return c.Has(of.Name) || errors.Is(err, fs.ErrNotExist)
	})
}
