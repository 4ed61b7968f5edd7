package sqlitefile

import (
	"context"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Database is a database that Find has found.
type Database struct {
	Path string
	Kind Kind
	Size int64 // bytes, without the journals
	UID  uint32
}

// Found is the result of Find.
type Found struct {
	Databases []Database
	Links     []string // symbolic links with a name such as app.db
}

// Find returns all databases below the directory top, whatever their names are, in no particular order. It leaves out the
// directories and databases for whose paths skip, which may be nil, returns true. It also leaves out what it cannot read,
// including top itself if that is a link. It costs one stat(2) for each file, and fails only when ctx ends.
func Find(ctx context.Context, top string, skip func(path string) bool) (Found, error) {
	s := &search{skip: skip}
	if skip == nil {
		s.skip = func(string) bool { return false }
	}
	s.directory(ctx, unix.AT_FDCWD, top, top)
	return s.Found, ctx.Err()
}

type search struct {
	Found
	skip func(path string) bool
}

// directory searches the directory name in the open directory parent.
func (s *search) directory(ctx context.Context, parent int, name, path string) {
	if len(path) >= unix.PathMax || s.skip(path) {
		return
	}
	fd, err := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	dir := os.NewFile(uintptr(fd), path)
	defer dir.Close()
	for ctx.Err() == nil {
		entries, err := dir.ReadDir(1024)
		for _, entry := range entries {
			s.entry(ctx, fd, path, entry)
		}
		if err != nil {
			return
		}
	}
}

func (s *search) entry(ctx context.Context, dir int, dirPath string, entry fs.DirEntry) {
	name := entry.Name()
	if entry.IsDir() {
		s.directory(ctx, dir, name, dirPath+"/"+name)
		return
	}
	if entry.Type() == fs.ModeSymlink {
		if hasUsualName(name) && !s.skip(dirPath+"/"+name) {
			s.Links = append(s.Links, dirPath+"/"+name)
		}
		return
	}
	var stat unix.Stat_t
	if unix.Fstatat(dir, name, &stat, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return
	}
	kind := KindOf(dir, name, &stat)
	if kind != Other && !s.skip(dirPath+"/"+name) {
		s.Databases = append(s.Databases, Database{Path: dirPath + "/" + name, Kind: kind, Size: stat.Size, UID: stat.Uid})
	}
}
