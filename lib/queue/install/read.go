package install

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/queue"
	"iwx/lib/queue/filelint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// Limits of a push. The list of its items has to fit into the arguments of a program.
const (
	MaxItems = 5000          // files, links and directories
	MaxEntry = queue.MaxBody // bytes of the files in one entry
	maxTotal = 32 * MaxEntry // bytes in all entries, if separate files need several
	tooMuch  = "put the data on the shared storage, and queue a command that copies it from there"
)

// Reader reads the files of a push on the manager.
type Reader struct {
	Paths  host.Paths
	Mode   string   // for all files, in octal; "": each one's own
	Owner  string   // "USER", "USER:GROUP" or ":GROUP" for all that is pushed; "": each one's own
	Delete bool     // the named directories become trees, and missing paths are deleted
	Shares []string // the paths of the shared storage, for Delete
	Follow bool     // symbolic links are replaced by their targets

	// Skip reports whether to leave out something that is in a pushed directory. It may be nil.
	Skip func(path string) bool

	Items         []queue.Item
	Findings      []filelint.Finding // likely mistakes
	LinkedParents []Link             // the directories above the named paths that are symbolic links

	maxFile  int // bytes; 0: MaxEntry
	size     int64
	index    map[string]int // of Items, by path
	uid, gid *uint32        // from Owner
	names    map[[2]uint32][2]string
	followed []Link // what was read through a symbolic link, with paths on this machine
}

// Link is a path that leads to another one.
type Link struct{ Path, Target string }

// MovedLink returns a path that was read through a symbolic link and now leads elsewhere, or "".
func (r *Reader) MovedLink() string {
	for _, link := range r.followed {
		target, err := filepath.EvalSymlinks(link.Path)
		if err != nil || target != link.Target {
			return link.Path
		}
	}
	return ""
}

// Read adds the named files and directories to Items, with the directories above them.
func (r *Reader) Read(ctx context.Context, names []string) error {
	if len(names) > MaxItems {
		return errTooMany()
	}
	if err := r.lookUpOwner(ctx); err != nil {
		return err
	}
	r.index, r.names = map[string]int{}, map[[2]uint32][2]string{}
	for _, name := range names {
		path, err := filepath.Abs(name)
		if err != nil {
			return err
		}
		path, inside := filelint.Within(r.Paths.Root, path)
		if inside == "/" || path == r.Paths.Root {
			return fault.New(fault.Usage, "cannot push the root directory")
		}
		if r.Delete {
			if err := filelint.CheckDeletable(inside, r.Shares); err != nil {
				return err
			}
		}
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) && r.Delete {
			r.Items = append(r.Items, queue.Item{Kind: queue.ItemGone, Path: inside})
			continue
		} else if errors.Is(err, fs.ErrNotExist) {
			return fault.Hint(fault.New(fault.Usage, "cannot push %s: no such file", path), "create it on this server first, or remove it from the nodes with --delete")
		}
		// Does the operator mean the link or the files behind it? Either guess could harm the nodes.
		if target, err := os.Readlink(path); err == nil && !r.Follow && isDirectory(path) {
			return fault.Hint(fault.New(fault.Usage, "%s is a symbolic link to the directory %s", path, target),
				"to push its content, add --follow-links; to create the link: iwx-queue add --baseline -- ln -sfn %s %s",
				queue.Quote(target), queue.Quote(path))
		}
		if err := errors.Join(r.addParent(ctx, filepath.Dir(inside)), r.add(ctx, inside)); err != nil {
			return explainReading(err)
		}
	}
	// Some files would be from before the change and others from after it, such as a certificate and its key.
	if moved := r.MovedLink(); moved != "" {
		return fault.Hint(fault.New(fault.Failed, "nothing was queued: the link to %s changed while it was read", moved),
			"repeat this push")
	}
	return nil
}

// isDirectory reports whether a path leads to a directory.
func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// Override replaces the items at and below the paths that another reader has read with those of that reader.
func (r *Reader) Override(part *Reader) {
	push := queue.Push{Items: part.Items}
	covers := push.Covers()
	r.Items = slices.DeleteFunc(r.Items, func(it queue.Item) bool { return covers(it.Path) })
	for _, it := range part.Items {
		if it.Kind != queue.ItemParent {
			r.Items = append(r.Items, it)
		}
	}
	r.followed = append(r.followed, part.followed...)
}

// explainReading adds the next step to an error that may come from a change of the files while they are read.
func explainReading(err error) error {
	isChange := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ELOOP) || errors.Is(err, syscall.EINVAL)
	if isChange && fault.HintOf(err) == "" {
		err = fault.Hint(err, "nothing was queued; correct or remove the link, or repeat this push if the files were just changing")
	}
	return fault.WithCode(err, fault.Usage)
}

func errTooMany() error {
	return fault.Hint(fault.New(fault.Usage, "the push exceeds the limit of %d files and directories", MaxItems), tooMuch)
}

// addParent adds a directory above a pushed path, after those above it.
func (r *Reader) addParent(ctx context.Context, inside string) error {
	if _, has := r.index[inside]; has || inside == "/" {
		return nil
	}
	path := filepath.Join(r.Paths.Root, inside)
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := r.addParent(ctx, filepath.Dir(inside)); err != nil {
		return err
	}
	if err := r.noteLinkedParent(path, inside); err != nil {
		return err
	}
	return r.put(ctx, queue.Item{Kind: queue.ItemParent, Path: inside}, info)
}

// noteLinkedParent adds a directory to LinkedParents if it is a symbolic link.
func (r *Reader) noteLinkedParent(path, inside string) error {
	info, err := os.Lstat(path)
	if err != nil || info.Mode()&fs.ModeSymlink == 0 {
		return err
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	r.followed = append(r.followed, Link{path, target})
	_, targetInside := filelint.Within(r.Paths.Root, target)
	r.LinkedParents = append(r.LinkedParents, Link{inside, targetInside})
	return nil
}

// add adds a file or a link, or a directory with all that it contains.
func (r *Reader) add(ctx context.Context, inside string) error {
	if i, has := r.index[inside]; has && r.Items[i].Kind != queue.ItemParent {
		return nil
	}
	path, it := filepath.Join(r.Paths.Root, inside), queue.Item{Path: inside}
	if r.Follow {
		target, err := filepath.EvalSymlinks(path)
		if parent, _ := filepath.EvalSymlinks(filepath.Dir(path)); err == nil && host.Within(parent, target) {
			err = errors.New("it leads to a directory that contains it")
		}
		if err != nil {
			return fmt.Errorf("cannot follow %s: %w", inside, err)
		}
		if target != path {
			r.followed = append(r.followed, Link{path, target})
		}
		path = target
	}
	info, err := os.Lstat(path)
	if err = errors.Join(err, ctx.Err(), filelint.CheckNotState(r.Paths, path)); err != nil {
		return err
	}
	switch mode := info.Mode(); {
	case mode.IsRegular():
		it.Kind = queue.ItemFile
		it.Content, info, err = r.readFile(path)
	case mode.IsDir() && r.Delete:
		it.Kind = queue.ItemTree
	case mode.IsDir():
		it.Kind = queue.ItemDir
	case mode&fs.ModeSymlink != 0:
		var target string
		target, err = os.Readlink(path)
		it.Kind, it.Content = queue.ItemLink, []byte(target)
	default:
		err = fault.Hint(fault.New(fault.Usage, "%s is not a regular file", path), "devices, FIFOs and sockets cannot be pushed; nothing was queued")
	}
	if err == nil {
		err = r.put(ctx, it, info)
	}
	if err != nil {
		return err
	}
	r.Findings = append(r.Findings, filelint.File(r.Paths, path, inside, it.Content)...)
	if !it.Kind.IsDir() {
		return nil
	}

	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	names, err := dir.Readdirnames(MaxItems + 1)
	if dir.Close(); err != nil && err != io.EOF {
		return err
	}
	if len(names) > MaxItems {
		return errTooMany()
	}
	slices.Sort(names)
	for _, name := range names {
		if r.Skip != nil && r.Skip(filepath.Join(inside, name)) {
			continue
		}
		if err := r.add(ctx, filepath.Join(inside, name)); err != nil {
			return err
		}
	}
	return nil
}

// readFile returns the content of a file, and the attributes of the one that it has read.
func (r *Reader) readFile(path string) ([]byte, fs.FileInfo, error) {
	f, info, err := openRegular(path)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	limit := cmp.Or(r.maxFile, MaxEntry)

	// A buffer that has to grow takes several times the file's size. The size is only a guess, since the file may change.
	var content bytes.Buffer
	content.Grow(int(min(info.Size(), int64(limit))) + bytes.MinRead)
	if _, err := content.ReadFrom(io.LimitReader(f, int64(limit)+1)); err != nil {
		return nil, nil, err
	}
	if content.Len() > limit {
		return nil, nil, fault.Hint(fault.New(fault.Usage, "%s exceeds the limit of %d bytes per entry", path, limit), tooMuch)
	}
	r.size += int64(content.Len())
	if r.size > maxTotal && r.hasDirectory() {
		return nil, nil, ErrTooLarge()
	}
	if r.size > maxTotal {
		return nil, nil, errTooLarge("the files exceed the limit of %s in total", maxTotal)
	}
	return content.Bytes(), info, nil
}

// hasDirectory reports whether a directory is being pushed. Its files cannot be divided among several entries.
func (r *Reader) hasDirectory() bool {
	isPushed := func(it queue.Item) bool { return it.Kind == queue.ItemDir || it.Kind == queue.ItemTree }
	return r.maxFile == 0 && slices.ContainsFunc(r.Items, isPushed)
}

// ErrTooLarge returns the error for files that have to be in one entry, and do not fit.
func ErrTooLarge() error { return errTooLarge("the files exceed the limit of %s per push", MaxEntry) }

func errTooLarge(format string, limit int64) error {
	return fault.Hint(fault.New(fault.Usage, format, human.Size(limit)), "push them in parts, or "+tooMuch)
}

// put adds the item with its attributes. A directory that has only been a parent so far keeps its place.
func (r *Reader) put(ctx context.Context, it queue.Item, info fs.FileInfo) (err error) {
	a := attributesOf(info)
	it.Mode, it.UID, it.GID = a.Mode, a.UID, a.GID
	if r.Mode != "" && it.Kind == queue.ItemFile {
		if it.Mode, err = ParseMode(r.Mode); err != nil {
			return err
		}
	}
	if r.uid != nil && it.Kind != queue.ItemParent {
		it.UID = *r.uid
	}
	if r.gid != nil && it.Kind != queue.ItemParent {
		it.GID = *r.gid
	}
	if it.Owner, it.Group, err = r.namesOf(ctx, it.UID, it.GID); err != nil {
		return err
	}
	if i, has := r.index[it.Path]; has {
		r.Items[i] = it
		return nil
	}
	if len(r.Items) >= MaxItems {
		return errTooMany()
	}
	r.index[it.Path], r.Items = len(r.Items), append(r.Items, it)
	return nil
}

// lookUpOwner resolves Owner on this server, so that every node gets the same IDs.
func (r *Reader) lookUpOwner(ctx context.Context) error {
	unknown := func(what, database, name string, err error) error {
		if !errors.Is(err, host.ErrNoAccount) {
			return err
		}
		return fault.Hint(fault.New(fault.Usage, "this server has no %s %q%s", what, name, host.FilesOnly(err)), "look it up: getent %s %s", database, queue.Quote(name))
	}
	name, group, hasGroup := strings.Cut(r.Owner, ":")
	if name != "" {
		u, err := host.LookupUser(ctx, name)
		if err != nil {
			return unknown("user", "passwd", name, err)
		}
		r.uid, r.gid = &u.UID, &u.GID
	}
	if hasGroup {
		_, gid, err := host.LookupGroup(ctx, group)
		if err != nil {
			return unknown("group", "group", group, err)
		}
		r.gid = &gid
	}
	return nil
}

// namesOf returns the names of a user and a group, or the number for one that has none.
func (r *Reader) namesOf(ctx context.Context, uid, gid uint32) (owner, group string, err error) {
	if names, known := r.names[[2]uint32{uid, gid}]; known {
		return names[0], names[1], nil
	}
	owner, group = fmt.Sprint(uid), fmt.Sprint(gid)
	if u, err := host.LookupUser(ctx, owner); err == nil {
		owner = u.Name
	} else if !errors.Is(err, host.ErrNoAccount) {
		return "", "", err
	}
	if name, _, err := host.LookupGroup(ctx, group); err == nil {
		group = name
	} else if !errors.Is(err, host.ErrNoAccount) {
		return "", "", err
	}
	r.names[[2]uint32{uid, gid}] = [2]string{owner, group}
	return owner, group, nil
}
