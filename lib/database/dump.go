package database

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// DumpName is the name of the last dump in the directory of a site, where only root can read it. So it is among the
// files that snapshots, the mirror of the standby and the kept home of a deleted site have.
const DumpName = "database.sql"

// DumpOf returns the path of the last dump of a site's database, on the shared storage.
func DumpOf(of *site.Site) string { return path.Join(of.Dir, DumpName) }

// Keep is KeepDump below this server's root directory.
func (s *Server) Keep(of *site.Site) (name string, err error) { return KeepDump(s.homes.Root, of) }

// KeepDump links the last dump of a site to a name with its time, since the next dump replaces the file. It
// returns that name, or "" if there is no dump.
func KeepDump(root string, of *site.Site) (name string, err error) {
	last := filepath.Join("/", root, DumpOf(of))
	info, err := os.Stat(last)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	name = strings.TrimSuffix(last, ".sql") + info.ModTime().Local().Format("_20060102_150405.sql")
	if err := os.Link(last, name); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return name, nil
}

// Dump writes a consistent dump of a site's database to DumpOf(of). After an error, the last dump stays. It
// skips a database without tables, which may have lost them. It leaves out views that cannot be read, because
// one of their tables is gone, and returns their names.
func (s *Server) Dump(ctx context.Context, of *site.Site, c *Content) (broken []string, err error) {
	if !c.Has(of.Database) {
		return nil, nil
	}
	if broken, err = s.brokenViews(ctx, of.Database); err != nil {
		return nil, err
	}
	args := dumpOptions()
	for _, view := range broken {
		args = append(args, "--ignore-table="+of.Database+"."+view)
	}
	ctx, cancel := fault.WithTimeout(ctx, dumpLimit, s.String())
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	f, err := atomicfile.Create(filepath.Join("/", s.homes.Root, DumpOf(of)), 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	stallTimer := time.AfterFunc(s.patience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "%s has sent nothing of database %s for %s: a session may have locked a table", s, of.Database, s.patience),
			"to find it: %s", s.ByHand(shell, "-e", "SHOW FULL PROCESSLIST")))
	})
	defer stallTimer.Stop()
	cmd := s.asAdmin(ctx, dumper, append(args, of.Database)...)
	out := &dumpFile{file: f, written: func() { stallTimer.Reset(s.patience) }}
	cmd.Stdout = out
	if err = s.runClient(ctx, cmd, nil); errors.Is(err, context.Canceled) {
		err = context.Cause(ctx)
	}
	if out.err != nil || err != nil {
		return nil, errors.Join(out.err, err)
	}
	return broken, f.Commit()
}

// dumpOptions returns the arguments for a dump of everything in a database, as it is at one moment.
func dumpOptions() []string {
	return []string{"--single-transaction", "--routines", "--triggers", "--events", "--hex-blob", "--no-tablespaces", "--skip-dump-date", maxPacket}
}

// brokenViews returns the views of a database that fail CHECK TABLE. mariadb-dump would stop at the first
// one.
func (s *Server) brokenViews(ctx context.Context, name string) (broken []string, err error) {
	views, err := s.query(ctx, "SELECT table_name FROM information_schema.tables WHERE table_schema = '"+strings.NewReplacer(`\`, `\\`, "'", "''").Replace(name)+"' AND table_type = 'VIEW'")
	if err != nil || len(views) == 0 {
		return nil, err
	}
	var checks []string
	for _, view := range views {
		checks = append(checks, "CHECK TABLE "+quoteName(name)+"."+quoteName(view))
	}
	rows, err := s.query(ctx, checks...)
	for _, row := range rows {
		f := strings.SplitN(row, "\t", 4) // view, "check", "status" or "Error", text
		if view := strings.TrimPrefix(f[0], name+"."); strings.EqualFold(f[2], "error") && !slices.Contains(broken, view) {
			broken = append(broken, view)
		}
	}
	return broken, err
}

// dumpFile writes a dump to a file, and keeps the write errors: the client only reports a closed pipe.
type dumpFile struct {
	file    *atomicfile.File
	written func()
	err     error
}

// Write implements io.Writer.
func (t *dumpFile) Write(data []byte) (n int, err error) {
	n, err = t.file.Write(data)
	t.err = errors.Join(t.err, err)
	t.written()
	return n, err
}

// Recover loads a dump, made at the time at, and returns the name of the database. If the site's database has
// tables, it stays, and the dump goes into a new database, which the site's user can read and drop. After an
// error, Recover drops what it has made; after a kill, the next run starts over.
func (s *Server) Recover(ctx context.Context, of *site.Site, c *Content, dump io.Reader, at time.Time) (name string, err error) {
	ctx, cancel := fault.WithTimeout(ctx, dumpLimit, s.String())
	defer cancel()
	name = s.RecoveredName(of, c, at)
	if c.Has(name) {
		return name, nil
	}

	// Make an empty database for the site's user. The table incomplete marks it until the dump is loaded.
	if err := s.LetIn(ctx, of); err != nil {
		return name, err
	}
	statements := []string{"DROP DATABASE IF EXISTS `" + name + "`", "CREATE DATABASE `" + name + "` CHARACTER SET utf8mb4",
		"CREATE TABLE `" + name + "`." + incomplete + " (x INT)"}
	for _, from := range s.from {
		statements = append(statements, "GRANT ALL ON "+grantPattern(name)+" TO '"+of.Database+"'@'"+from+"'")
	}
	if _, err := s.query(ctx, statements...); err != nil {
		return name, err
	}

	// Load the dump as the site's user, so that it can do nothing that the user cannot.
	if err := s.runClient(ctx, s.asUser(ctx, of, name), func(to io.Writer) error {
		if err := withoutDefiners(to, dump); err != nil {
			return err
		}
		_, err := io.WriteString(to, "\nDROP TABLE "+incomplete+";\n") // at once: the site writes into the database from now on
		return err
	}); err != nil {
		limited, cancel := fault.WithTimeout(context.WithoutCancel(ctx), askLimit, s.String())
		defer cancel()
		_, dropErr := s.query(limited, "DROP DATABASE IF EXISTS `"+name+"`")
		return name, errors.Join(err, dropErr)
	}
	if name == of.Database {
		return name, nil
	}

	// The user may only read and drop a copy beside the site's database.
	statements = nil
	for _, from := range s.from {
		user := "'" + of.Database + "'@'" + from + "'"
		statements = append(statements, "REVOKE ALL ON "+grantPattern(name)+" FROM "+user,
			"GRANT SELECT, LOCK TABLES, SHOW VIEW, TRIGGER, DROP ON "+grantPattern(name)+" TO "+user)
	}
	_, err = s.query(ctx, statements...)
	return name, err
}

// RecoveredName returns the name of the database that Recover makes of a dump from the time at.
func (s *Server) RecoveredName(of *site.Site, c *Content, at time.Time) string {
	if !c.Has(of.Database) {
		return of.Database
	}
	return of.Database + at.Local().Format("_20060102_150405")
}

// withoutDefiners copies a dump, and replaces each DEFINER by CURRENT_USER. So views, triggers and routines
// belong to the user who loads the dump: their former account may be gone, and only an administrator can make
// them for another account.
func withoutDefiners(to io.Writer, dump io.Reader) error {
	definer := regexp.MustCompile("^(CREATE |/\\*![0-9]+ |/\\*![0-9]+ CREATE\\*/ /\\*![0-9]+ )DEFINER=`(?:[^`]|``)*`@`(?:[^`]|``)*`")
	r, w := bufio.NewReader(dump), bufio.NewWriter(to)
	for atLineStart := true; ; {
		line, err := r.ReadSlice('\n') // a long line comes in parts
		if atLineStart {
			line = definer.ReplaceAll(line, []byte("${1}DEFINER=CURRENT_USER"))
		}
		if _, err := w.Write(line); err != nil {
			return err
		}
		atLineStart = !errors.Is(err, bufio.ErrBufferFull)
		switch {
		case errors.Is(err, io.EOF):
			return w.Flush()
		case err != nil && atLineStart:
			return err
		}
	}
}

// Lost returns the sites whose database is missing in c, and that have a dump on the shared storage.
func Lost(root string, sites []*site.Site, c *Content) []*site.Site {
	return slices.DeleteFunc(slices.Clone(sites), func(of *site.Site) bool {
		_, err := os.Stat(filepath.Join("/", root, DumpOf(of)))
		return c.Has(of.Database) || errors.Is(err, fs.ErrNotExist)
	})
}

// Sites returns the sites that have a database.
func Sites(ctx context.Context, store *state.Store) (sites []*site.Site, err error) {
	rows, err := store.Sites(ctx)
	for i := range rows {
		if rows[i].Database != "" && !rows[i].Deleted {
			sites = append(sites, &rows[i].Site)
		}
	}
	return sites, err
}
