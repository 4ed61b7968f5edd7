package archive

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/site"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// links is the part of an unpacker that decides on links. An absolute link can only be judged once the old home is
// known, and the file that names it may come last.
type links struct {
	homes   []home
	user    string // of a cPanel archive
	settled bool   // homes is complete

	aside     map[string]string // the targets of links that were dropped or are waiting, by name
	asideSize int
	waiting   []waitingLink
}

type waitingLink struct {
	name  string
	mtime unix.Timespec
}

// learn takes the old home from a file that has just been written to the current directory.
func (u *unpacker) learn(name, base string) {
	if path.Dir(name) == "cp" && u.user == "" {
		u.user = base
	}
	if name != AccountFile && name != panelPaths || u.settled {
		return
	}
	fd, err := unix.Openat(u.at.fd(), base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), name)
	defer f.Close()
	data, _ := io.ReadAll(io.LimitReader(f, maxAccount)) // Read and Translate report what is wrong with it
	u.settled = true
	if name == AccountFile {
		var a struct {
			OldHome string `json:"old_home"`
		}
		if json.Unmarshal(input.Text(data), &a) == nil && IsOldHome(path.Clean(a.OldHome)) {
			u.homes = append(u.homes, lists.Map(site.OldHomePaths(path.Clean(a.OldHome)), oldHome)...)
		}
		return
	}
	const most = 10
	for dir := range strings.FieldsSeq(string(input.Text(data))) {
		if dir = path.Clean(dir); path.IsAbs(dir) && strings.Count(dir, "/") > 1 && len(u.homes) < most {
			u.homes = append(u.homes, home{dir, "."})
		}
	}
}

var panelHomes = input.Pattern(`^/home[0-9]*/([^/]+)`)

func (u *unpacker) symlink(name, target string, mtime unix.Timespec) error {
	if target == "" || len(target) > maxPath {
		return refusal(fmt.Sprintf("is a symbolic link whose target is empty or longer than %d bytes", maxPath))
	}
	p, homes := placeOf(name), u.homes
	// cPanel moves accounts between /home, /home2 and so on, and their links keep the earlier path.
	m := panelHomes().FindStringSubmatch(target)
	if m != nil && m[1] == u.user && p.tree == panelHome {
		homes = append(homes[:len(homes):len(homes)], home{m[0], "."})
	}
	safe, keep := judge(p, target, homes)
	switch {
	case keep:
		return u.create(name, func(dir int, base string) error {
			if err := unix.Symlinkat(safe, dir, base); err != nil {
				return err
			}
			return setTime(dir, base, mtime)
		})
	case p.tree != "" && u.aside != nil && (!u.settled || m != nil && u.user == "" && p.tree == panelHome):
		u.waiting = append(u.waiting, waitingLink{name, mtime})
	case essential().MatchString(name[len(p.top):]):
		return refusal(fmt.Sprintf("is a symbolic link to %.300q, so the archive lacks its content", target))
	case p.tree == "":
		u.notes.add("%.300q is a symbolic link, which only the user's files may contain", p.rest)
	default:
		u.notes.add("%.300q is a symbolic link to %.300q, outside the account", name[len(p.top):], target)
	}
	if u.aside == nil {
		return nil
	}
	u.aside[name] = target
	if u.asideSize += len(name) + len(target); len(u.aside) > maxSetAside || len(u.waiting) > maxSetAside || u.asideSize > maxAccount {
		return excess(fmt.Sprintf("exceeds the limit of %d absolute symbolic links", maxSetAside))
	}
	return nil
}

// checkAside fails if an entry lies below a link that has not been created. Otherwise an entry replaces such a link.
func (u *unpacker) checkAside(name string) error {
	if len(u.aside) == 0 {
		return nil
	}
	delete(u.aside, name)
	for dir := path.Dir(name); dir != "." && !strings.HasPrefix(u.at.path, dir+"/"); dir = path.Dir(dir) {
		if _, found := u.aside[dir]; found {
			return notDirectory(dir)
		}
	}
	return nil
}

// finishLinks decides on the links that are still waiting.
func (u *unpacker) finishLinks() error {
	targets := u.aside
	u.aside = nil
	for _, link := range u.waiting {
		if target, found := targets[link.name]; found {
			if err := u.symlink(link.name, target, link.mtime); u.isFatal(link.name, err) {
				return u.explain(link.name, err)
			}
		}
	}
	return nil
}

func (u *unpacker) hardLink(name string, h *tar.Header, prefix string) error {
	source, why := cleanName(h.Linkname)
	if why != "" || source == "" {
		return refusal(fmt.Sprintf("is a hard link to %.300q, outside the archive", h.Linkname))
	}
	if source = prefix + source; source == name { // tar(1) was given the file twice
		return nil
	}
	if target, found := u.aside[source]; found {
		return u.symlink(name, target, timespec(h.ModTime))
	}
	from := cursor{root: u.at.root}
	defer from.close()
	parent, base := path.Split(source)
	var st unix.Stat_t
	dir, err := from.enter(parent)
	if err == nil {
		err = unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW)
	}
	_, through := errors.AsType[notDirectory](err)
	switch kind := st.Mode & unix.S_IFMT; {
	case err == unix.ENOENT || through || kind == unix.S_IFDIR:
		return refusal(fmt.Sprintf("is a hard link to %.300q, which is not a file in the archive", h.Linkname))
	case err != nil:
		return err
	case kind == unix.S_IFLNK: // at another depth, its target means something else
		n, err := unix.Readlinkat(dir, base, u.buffer)
		if err != nil {
			return err
		}
		return u.symlink(name, string(u.buffer[:n]), st.Mtim)
	}
	if p, q := placeOf(name), placeOf(source); p.isUsers() && q.isUsers() {
		return u.create(name, func(to int, link string) error { return unix.Linkat(dir, base, to, link, 0) })
	}

	// Mail and dumps get another owner than the user's files, so they must not share an inode with them.
	if st.Mode&0o400 == 0 {
		return refusal(fmt.Sprintf("is a hard link to %.300q, which is unreadable", h.Linkname))
	}
	fd, err := unix.Openat(dir, base, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), source)
	return cmp.Or(u.file(name, &tar.Header{Size: st.Size, Mode: int64(st.Mode & 0o777), ModTime: time.Unix(st.Mtim.Unix())}, f), f.Close())
}
