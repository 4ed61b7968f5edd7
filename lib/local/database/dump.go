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

// KeepDump gives the last dump of a site's former database a second name, as the next dump replaces the first. It returns
// that name, "" if there is no dump.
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

// Dump writes the database of a site as it is at one moment. On an error the last dump stays. A database without
// tables is left out: it may have lost them. So are views that cannot be read, as a table of theirs is gone; it returns
// their names.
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
	ctx, cancel := fault.Within(ctx, dumpLimit, s.String())
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	f, err := atomicfile.Create(filepath.Join("/", s.homes.Root, DumpOf(of)), 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	silent := time.AfterFunc(s.patience, func() {
		stop(fault.Hint(fault.New(fault.Busy, "%s has sent nothing of database %s for %s: a session may have locked a table", s, of.Database, s.patience),
			"to find it: %s", s.ByHand(shell, "-e", "SHOW FULL PROCESSLIST")))
	})
	defer silent.Stop()
	cmd := s.asAdmin(ctx, dumper, append(args, of.Database)...)
	out := &target{file: f, written: func() { silent.Reset(s.patience) }}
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
	return []string{"--single-transaction", "--routines", "--triggers", "--events", "--hex-blob", "--no-tablespaces", "--skip-dump-date", largest}
}

// brokenViews returns the views of a database that cannot be read. The client would end at the first one.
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

// target is a file that remembers why it could not be written: the client only says that somebody has stopped to read.
type target struct {
	file    *atomicfile.File
	written func()
	err     error
}

// Write implements io.Writer.
func (t *target) Write(data []byte) (n int, err error) {
	n, err = t.file.Write(data)
	t.err = errors.Join(t.err, err)
	t.written()
	return n, err
}

// Recover brings back a dump of a site's database. If the present one has tables, it stays, and the dump becomes a
// database beside it, which the site's user can read and drop. It returns the name of the database. If it fails, what it
// has made is gone again; after it was killed, the next run begins anew.
func (s *Server) Recover(ctx context.Context, of *site.Site, c *Content, dump io.Reader, at time.Time) (name string, err error) {
	ctx, cancel := fault.Within(ctx, dumpLimit, s.String())
	defer cancel()
	name = s.RecoveredName(of, c, at)
	if c.Has(name) {
		return name, nil
	}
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
	if err := s.runClient(ctx, s.asUser(ctx, of, name), func(to io.Writer) error {
		if err := withoutDefiners(to, dump); err != nil {
			return err
		}
		_, err := io.WriteString(to, "\nDROP TABLE "+incomplete+";\n") // at once: the site writes into the database from now on
		return err
	}); err != nil {
		limited, cancel := fault.Within(context.WithoutCancel(ctx), askLimit, s.String())
		defer cancel()
		_, left := s.query(limited, "DROP DATABASE IF EXISTS `"+name+"`")
		return name, errors.Join(err, left)
	}
	if name == of.Database {
		return name, nil
	}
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

// withoutDefiners copies a dump. Views, triggers and routines become those of the user who reads it back: the
// account that has made them can be of a former network, and only an administrator can make them for others.
func withoutDefiners(to io.Writer, dump io.Reader) error {
	definer := regexp.MustCompile("^(CREATE |/\\*![0-9]+ |/\\*![0-9]+ CREATE\\*/ /\\*![0-9]+ )DEFINER=`(?:[^`]|``)*`@`(?:[^`]|``)*`")
	r, w := bufio.NewReader(dump), bufio.NewWriter(to)
	for begins := true; ; {
		line, err := r.ReadSlice('\n') // or a part of it
		if begins {
			line = definer.ReplaceAll(line, []byte("${1}DEFINER=CURRENT_USER"))
		}
		if _, err := w.Write(line); err != nil {
			return err
		}
		begins = !errors.Is(err, bufio.ErrBufferFull)
		switch {
		case errors.Is(err, io.EOF):
			return w.Flush()
		case err != nil && begins:
			return err
		}
	}
}

// Lost returns the sites whose database the server has not, and of which there is a dump on the shared storage.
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
		if rows[i].Database != "" && !rows[i].Gone {
			sites = append(sites, &rows[i].Site)
		}
	}
	return sites, err
}
