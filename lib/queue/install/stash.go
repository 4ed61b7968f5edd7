package install

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/lists"
)

// hiddenPrefix begins the names of the temporary files and directories of a push.
const hiddenPrefix = ".iwx-"

// newFile returns the name under which change i is written, before it is renamed to its target.
func (j *journal) newFile(i int) string {
	return filepath.Join(filepath.Dir(j.Changes[i].Target), j.hiddenName(i, "new"))
}

// oldFile returns the name that the old file of change i has until the push has ended.
func (j *journal) oldFile(i int) string {
	change := j.Changes[i]
	return filepath.Join(cmp.Or(change.Stash, filepath.Dir(change.Target)), j.hiddenName(i, "old"))
}

// hiddenName leaves out the name of the target, which may already have the maximum length.
func (j *journal) hiddenName(i int, suffix string) string {
	return fmt.Sprintf("%s%d-%d-%d.%s", hiddenPrefix, j.Op.Epoch, j.Op.Seq, i, suffix)
}

// stashes returns the directories that hold old files, each once.
func (j *journal) stashes() (dirs []string) {
	for _, change := range j.Changes {
		if change.Stash != "" {
			dirs = lists.AppendNew(dirs, change.Stash)
		}
	}
	return dirs
}

// chooseStashes decides where the old files wait while the check runs. They must not stay in their directories, since
// programs such as logrotate read every file there, even hidden ones.
//
// A stash on the same file system is best: restoring is then a rename, which needs no space and keeps all attributes.
// That is the one among iwx's own files, or else one at the top of the file system. If the push covers that directory
// or writes into it, files are copied to iwx's stash. Only a directory stays beside its old name then, because moving it
// to another file system could be cut short.
func (n Node) chooseStashes(j *journal, job *Job) {
	name := fmt.Sprintf("%s%d-%d", hiddenPrefix, j.Op.Epoch, j.Op.Seq)
	ownMount, covers := mountOf(n.Lib), job.paths().Covers
	for i := range j.Changes {
		change := &j.Changes[i]
		if !change.replaces() {
			continue
		}
		change.Stash = filepath.Join(n.Replaced, name)
		dir, err := filepath.EvalSymlinks(filepath.Dir(change.Target))
		if err != nil || mountOf(dir) == ownMount {
			continue
		}
		top := topOfMount(dir)
		if top != dir && !covers(strings.TrimPrefix(top, n.Root)) && unix.Access(top, unix.W_OK) == nil {
			change.Stash = filepath.Join(top, name)
			continue
		}
		info, err := os.Lstat(change.Target)
		if err == nil && info.IsDir() {
			change.Stash = ""
		}
	}
}

// mount identifies a part of the directory tree within which files can be renamed.
type mount struct {
	id           uint64 // tells bind mounts apart
	major, minor uint32 // tell subvolumes of btrfs apart
}

// mountOf returns the mount of a directory, or the zero value if that cannot be read.
func mountOf(dir string) mount {
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_MNT_ID, &stat); err != nil {
		return mount{}
	}
	return mount{stat.Mnt_id, stat.Dev_major, stat.Dev_minor}
}

// topOfMount returns the highest directory above dir that is on the same mount, or dir itself.
func topOfMount(dir string) string {
	own := mountOf(dir)
	for dir != "/" && mountOf(filepath.Dir(dir)) == own {
		dir = filepath.Dir(dir)
	}
	return dir
}
