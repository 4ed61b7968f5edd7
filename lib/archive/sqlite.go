package archive

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"iwx/lib/database/sqlitecopy"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/sqlitefile"
)

// SQLite says how a Writer makes consistent copies of the SQLite databases among the user's files.
type SQLite struct {
	Scratch string // a file to create, in a directory that only root can enter
	Shared  bool   // Other servers may use the databases.
}

// userFile adds the regular file base of dir. The journals of an SQLite database are left to that.
func (t *treeWriter) userFile(dir *os.File, base, name string, st *unix.Stat_t) error {
	fd := int(dir.Fd())
	if database := sqlitefile.DatabaseOf(base); database != "" && sqlitefile.KindAt(fd, database) != sqlitefile.Other {
		return nil
	}
	if sqlitefile.KindOf(fd, base, st) == sqlitefile.Other {
		return t.regular(fd, base, name)
	}
	defer os.Remove(t.SQLite.Scratch)
	err := sqlitecopy.Source{Dir: dir, Name: base, Shared: t.SQLite.Shared}.Copy(t.ctx, t.SQLite.Scratch)
	switch {
	case err == nil:
		return t.databaseCopy(header(tar.TypeReg, name, st))
	case t.ctx.Err() != nil:
		return t.ctx.Err()
	case errors.Is(err, sqlitecopy.ErrGone):
		return unix.ENOENT
	}
	t.notes.add("a consistent copy of SQLite database %.300q, since %s; its plain files are included instead", name, fault.Message(err))
	if err := t.regular(fd, base, name); err != nil {
		return err
	}
	for _, journal := range sqlitefile.Journals(name) {
		if _, why := cleanName(journal + "/"); why != "" {
			continue
		}
		if err := t.regular(fd, path.Base(journal), journal); err != nil && !isGone(err) {
			return err
		}
	}
	return nil
}

// databaseCopy adds the scratch file with the header of its database.
func (t *treeWriter) databaseCopy(h *tar.Header) error {
	file, err := os.Open(t.SQLite.Scratch)
	if err != nil {
		return err
	}
	defer file.Close()
	if h.Size, err = file.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	if err := t.tar.WriteHeader(h); err != nil {
		return err
	}
	return t.copy(t.tar, int(file.Fd()), h.Name, []extent{{0, h.Size}})
}
