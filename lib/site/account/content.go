package account

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

// Content describes a directory before Fill copies it. All names are relative to the directory.
type Content struct {
	Bytes    int64
	LeftOut  []string          // sockets, devices and the like: up to 100
	Outside  []string          // links that lead out of the directory: up to 100
	Links    bool              // there are links
	PHP      bool              // there are programs in PHP
	Access   map[string]string // the texts of files such as .htaccess, by name
	Settings map[string]string // the texts of .htaccess and .user.ini, by name, whether or not the web server reads them
	Programs map[string]string // the texts of programs in PHP that are directly in the directory, by name: up to 50
	Samples  []string          // a file or link of each kind, and directories: up to 500
	kinds    map[string]int    // the places of samples, by their kind
}

// SettingsFiles are the names of files in which customers have settings for a directory.
func SettingsFiles() []string { return []string{".htaccess", ".user.ini"} }

// sample adds a file to c.Samples, which has one path for each kind of file. Two files are of one kind if
// they have the same type, extension, and two uppermost directories. Each directory near the top is a kind
// of its own. Of each kind the smallest path is kept, whatever the order in the directory. Hidden files are
// ignored. fileType is the S_IFMT part of the mode.
func (c *Content) sample(relPath string, fileType uint32) {
	const maxSamples, levels = 500, 2
	if strings.HasPrefix(path.Base(relPath), ".") {
		return
	}
	dirs := strings.Split(path.Dir(relPath), "/")
	kind := fmt.Sprint(strings.Join(dirs[:min(levels, len(dirs))], "/"), fileType, path.Ext(relPath))
	if fileType == unix.S_IFDIR && len(dirs) <= levels {
		kind = relPath
	}
	switch n, found := c.kinds[kind]; {
	case found && relPath < c.Samples[n]:
		c.Samples[n] = relPath
	case !found && len(c.Samples) < maxSamples:
		c.kinds[kind] = len(c.Samples)
		c.Samples = append(c.Samples, relPath)
	}
}

// appendLimited appends a name to a list that has fewer than 100.
func appendLimited(list *[]string, name string) {
	const most = 100
	if len(*list) < most {
		*list = append(*list, name)
	}
}

// OpenContent opens a directory that may be a user's. It fails if the path contains a link: a link of
// a user's can lead root anywhere. The caller must close the directory.
func OpenContent(dir string) (*os.File, error) {
	how := &unix.OpenHow{Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, dir, how)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.New(fault.Failed, "%s does not exist", dir)
	case errors.Is(err, unix.ELOOP):
		return nil, fault.Hint(fault.New(fault.Failed, "the path %s contains a symlink, and users' symlinks are not followed", dir),
			"if the directory is correct, use its real path in the configuration")
	case err != nil:
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return os.NewFile(uintptr(fd), dir), nil
}

// Survey reads an open directory with all that is in it. It follows no links. The only files that it
// opens are those with the names in access, in which web servers read settings, and Programs.
func Survey(ctx context.Context, dir *os.File, access ...string) (*Content, error) {
	c := &Content{Access: map[string]string{}, Settings: map[string]string{}, Programs: map[string]string{}, kinds: map[string]int{}}
	return c, c.add(ctx, dir, ".", access)
}

// add adds the files of an open directory, and of all below it, to c. relDir is its path relative to the
// top. access has the names of files in which the web server reads settings, such as .htaccess; add fails if
// one is a link, no regular file, or too large.
func (c *Content) add(ctx context.Context, dir *os.File, relDir string, access []string) error {
	return forEachFile(ctx, dir, func(name string, st *unix.Stat_t) error {
		relPath := path.Join(relDir, name)
		c.PHP = c.PHP || strings.HasSuffix(name, ".php")
		if slices.Contains(access, name) {
			// Accept only a regular file: a link could lead elsewhere in a copy, and a pipe could be endless.
			bad := func(why string) error {
				return fault.New(fault.Failed, "has settings in %s, which %s", filepath.Join(dir.Name(), name), why)
			}
			f, err := openIn(dir, name, unix.O_RDONLY)
			if errors.Is(err, unix.ELOOP) {
				return bad("is a symlink")
			}
			if err != nil {
				return err
			}
			defer f.Close()
			const maxBytes = 1 << 20
			if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > maxBytes {
				return errors.Join(bad("is not a valid settings file"), err)
			}
			text, err := io.ReadAll(io.LimitReader(f, maxBytes))
			if err != nil {
				return err
			}
			c.Access[relPath] = string(text)
		}
		if slices.Contains(SettingsFiles(), name) {
			c.Settings[relPath] = readSettings(dir, name)
		}
		const mostPrograms = 50
		if relDir == "." && strings.HasSuffix(name, ".php") && len(c.Programs) < mostPrograms {
			c.Programs[relPath] = readSettings(dir, name)
		}
		c.sample(relPath, st.Mode&unix.S_IFMT)
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			c.Bytes += st.Size
		case unix.S_IFDIR:
			sub, err := openIn(dir, name, unix.O_RDONLY|unix.O_DIRECTORY)
			if err != nil {
				return err
			}
			defer sub.Close()
			return c.add(ctx, sub, relPath, access)
		case unix.S_IFLNK:
			c.Links = true
			to, err := readLinkIn(dir, name)
			if path.IsAbs(to) || strings.HasPrefix(path.Join(relDir, to)+"/", "../") {
				appendLimited(&c.Outside, relPath)
			}
			return err
		default:
			appendLimited(&c.LeftOut, relPath)
		}
		return nil
	})
}

// FindSettings returns the texts of .htaccess and .user.ini in a document root, by relative path; see skim.
func FindSettings(root string) (map[string]string, error) {
	texts, _, err := overview(root, quickDirs)
	return texts, err
}

// The numbers of directories that skim visits.
const (
	quickDirs    = 200    // This takes milliseconds.
	thoroughDirs = 20_000 // This covers an application with all its plugins.
)

// Overview is a thorough FindSettings, and also returns the relative paths of up to 200,000 regular files.
func Overview(root string) (texts map[string]string, files []string, err error) {
	return overview(root, thoroughDirs)
}

func overview(root string, mostDirs int) (texts map[string]string, files []string, err error) {
	const mostFiles = 200_000
	texts = map[string]string{}
	err = skim(root, mostDirs, func(dir *os.File, relDir string, entries []fs.DirEntry) {
		for _, name := range SettingsFiles() {
			if text := readSettings(dir, name); text != "" {
				texts[path.Join(relDir, name)] = text
			}
		}
		for _, e := range entries {
			if e.Type().IsRegular() && len(files) < mostFiles {
				files = append(files, path.Join(relDir, e.Name()))
			}
		}
	})
	return texts, files, err
}

// skim visits at most mostDirs directories breadth first, with the first 1,000 names of each.
func skim(root string, mostDirs int, visit func(dir *os.File, relDir string, entries []fs.DirEntry)) error {
	const mostNames = 1000
	top, err := OpenContent(root)
	if err != nil {
		return err
	}
	defer top.Close()
	for dirs, n := []string{"."}, 0; n < len(dirs); n++ {
		dir, err := openIn(top, dirs[n], unix.O_RDONLY|unix.O_DIRECTORY)
		if err != nil {
			continue // it was replaced
		}
		entries, _ := dir.ReadDir(mostNames)
		slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
		visit(dir, dirs[n], entries)
		dir.Close()
		for _, e := range entries {
			if e.IsDir() && len(dirs) < mostDirs {
				dirs = append(dirs, path.Join(dirs[n], e.Name()))
			}
		}
	}
	return nil
}

// readSettings returns the text of a file in dir. It returns "" if the file cannot be read, is no regular
// file, or is larger than 1 MiB.
func readSettings(dir *os.File, name string) string {
	f, err := openIn(dir, name, unix.O_RDONLY)
	if err != nil {
		return ""
	}
	defer f.Close()
	const most = 1 << 20
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > most {
		return ""
	}
	text, _ := io.ReadAll(io.LimitReader(f, most))
	return string(text)
}

// forEachFile calls do for each name in a directory, with its status; links are not followed. It ignores
// files that are removed meanwhile. It stops at the first error, and adds the path if that has none.
func forEachFile(ctx context.Context, dir *os.File, do func(name string, st *unix.Stat_t) error) error {
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		var st unix.Stat_t
		err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
		if err == nil {
			err = do(name, &st)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			if e := (*fs.PathError)(nil); errors.As(err, &e) || errors.Is(err, context.Canceled) {
				return err
			}
			return &fs.PathError{Op: "copy", Path: filepath.Join(dir.Name(), name), Err: err}
		}
	}
	return nil
}

// openIn opens a path below an open directory. It fails if any part of the path is a link or leads out of
// dir, and does not block on a named pipe. A new file gets the mode 0600.
func openIn(dir *os.File, name string, flags int) (*os.File, error) {
	how := &unix.OpenHow{Flags: uint64(flags) | unix.O_NOFOLLOW | unix.O_CLOEXEC | unix.O_NONBLOCK, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS}
	if flags&unix.O_CREAT != 0 {
		how.Mode = 0o600
	}
	fd, err := unix.Openat2(int(dir.Fd()), name, how)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), filepath.Join(dir.Name(), name)), nil
}

func readLinkIn(dir *os.File, name string) (string, error) {
	buffer := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(int(dir.Fd()), name, buffer)
	return string(buffer[:max(n, 0)]), err
}

// WebUser is the user and the group that a web server runs as.
type WebUser struct{ UID, GID int }

// Fill copies the directory from into the document root of a site, which must be empty. The copies belong to
// the site's user and to the web server's group, which gets the access that formerOwner, the web server's
// former user, had. Fill copies links as they are, and leaves out sockets and devices. In the SettingsFiles,
// it replaces the old path with the new one. Until the copy is complete, it is root's, so that nobody can
// change it. Everything is on the disk when Fill returns.
func (h Homes) Fill(ctx context.Context, from string, formerOwner WebUser, s *site.Site) error {
	source, err := OpenContent(from)
	if err != nil {
		return err
	}
	defer source.Close()
	dir, err := OpenContent(filepath.Join(h.Root, s.Dir))
	if err != nil {
		return err
	}
	defer dir.Close()
	const filling = ".filling"
	target, _, err := makeDir(dir, filling)
	if err != nil {
		return err
	}
	defer target.Close()
	c := &copying{formerReader: formerOwner, uid: int(s.UID), gid: h.GID, from: filepath.Clean(from), root: filepath.Join(h.Root, s.Root)}
	if err := c.directory(ctx, source, target); err != nil {
		return err
	}
	if err := setModeAndOwner(target, int(s.UID), h.GID, rootMode); err != nil {
		return err
	}
	if err := unix.Renameat(int(dir.Fd()), filling, int(dir.Fd()), site.RootName); err != nil {
		return &fs.PathError{Op: "fill", Path: filepath.Join(h.Root, s.Root), Err: err}
	}
	return unix.Syncfs(int(dir.Fd()))
}

// copying is a run of Fill.
type copying struct {
	formerReader WebUser
	uid, gid     int    // of the copies
	from, root   string // the former directory, and the document root
	files        int    // copied so far
}

// Moved returns the text of a file of settings after a directory has moved: AuthUserFile and
// auto_prepend_file, for example, need absolute paths.
func Moved(text, from, to string) string {
	path := regexp.MustCompile(`(^|[^\w./-])` + regexp.QuoteMeta(from) + `(/|["':;,\s)]|$)`)
	return path.ReplaceAllString(text, "${1}"+strings.ReplaceAll(to, "$", "$$")+"${2}")
}

// directory copies the files, directories and links in from to the directory to, recursively, and skips
// other types. In files such as .htaccess, it replaces the old path of the document root with the new one.
func (c *copying) directory(ctx context.Context, from, to *os.File) error {
	return forEachFile(ctx, from, func(name string, st *unix.Stat_t) error {
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			source, err := openIn(from, name, unix.O_RDONLY)
			if err != nil {
				return err
			}
			defer source.Close()
			if info, err := source.Stat(); err != nil || !info.Mode().IsRegular() {
				return err // the user has replaced it
			}
			target, err := openIn(to, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL)
			if err != nil {
				return err
			}
			defer target.Close()
			if slices.Contains(SettingsFiles(), name) {
				text, err := io.ReadAll(io.LimitReader(source, st.Size))
				if err == nil {
					_, err = target.WriteString(Moved(string(text), c.from, c.root))
				}
				if err != nil {
					return err
				}
			} else if _, err := target.ReadFrom(source); err != nil {
				return err
			}
			c.files++
			wait.Report(ctx, "%s, %d files", c.from, c.files)
			return c.finish(source, target, 0)
		case unix.S_IFDIR:
			source, err := openIn(from, name, unix.O_RDONLY|unix.O_DIRECTORY)
			if err != nil {
				return err
			}
			defer source.Close()
			if err := unix.Mkdirat(int(to.Fd()), name, 0o700); err != nil {
				return err
			}
			target, err := openIn(to, name, unix.O_RDONLY|unix.O_DIRECTORY)
			if err != nil {
				return err
			}
			defer target.Close()
			if err := c.directory(ctx, source, target); err != nil {
				return err
			}
			return c.finish(source, target, unix.S_ISGID)
		case unix.S_IFLNK:
			linkTarget, err := readLinkIn(from, name)
			if err != nil {
				return err
			}
			if err := unix.Symlinkat(linkTarget, int(to.Fd()), name); err != nil {
				return err
			}
			return unix.Fchownat(int(to.Fd()), name, c.uid, c.gid, unix.AT_SYMLINK_NOFOLLOW)
		}
		return nil
	})
}

// finish gives a copy its new owner and group, and the mode and times of its source. The new group, the web
// server's, gets the permissions that the web server had on the source as owner, group or other. extraBits
// are added to the mode. The mode is set after the owner, since chown(2) can clear bits.
func (c *copying) finish(source, target *os.File, extraBits uint32) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(source.Fd()), &st); err != nil {
		return err
	}
	if err := target.Chown(c.uid, c.gid); err != nil {
		return err
	}
	perm := st.Mode & 0o777
	webAccess := perm & 0o7
	switch {
	case int(st.Uid) == c.formerReader.UID:
		webAccess = perm >> 6
	case int(st.Gid) == c.formerReader.GID:
		webAccess = perm >> 3 & 0o7
	}
	if err := unix.Fchmod(int(target.Fd()), perm&0o707|webAccess<<3|extraBits); err != nil {
		return err
	}
	const itself = "" // with AT_EMPTY_PATH
	return unix.UtimesNanoAt(int(target.Fd()), itself, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_EMPTY_PATH)
}
