package migrate

import (
	"bufio"
	"bytes"
	"cmp"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// moves has the absolute paths of an account's files, by those that they had before.
type moves map[string]string

// movesOf returns the moves from a tree to the directory to.
func movesOf(from ownership.Tree, to string) moves {
	m := moves{}
	for old, dir := range from.Prefixes() {
		m[old] = path.Join("/", from.Root, to, dir)
		m[strings.ReplaceAll(old, "/", `\/`)] = strings.ReplaceAll(m[old], "/", `\/`) // as in JSON
	}
	return m
}

// move changes the paths in the account's settings from those of a tree to the directory to. It returns the moves.
func (r *run) move(from ownership.Tree, to string) moves {
	m := movesOf(from, to)
	apply := func(text string) string { return string(m.apply([]byte(text))) }
	r.Crontab = apply(r.Crontab)
	for i := range r.Sites {
		r.Sites[i].PHPSettings = lists.Map(r.Sites[i].PHPSettings, apply)
		r.Sites[i].OwnCrontab = apply(r.Sites[i].OwnCrontab)
		r.Sites[i].Programs = lists.Map(r.Sites[i].Programs, func(p site.Program) site.Program {
			p.Command = lists.Map(p.Command, apply)
			return p
		})
	}
	return m
}

func (m moves) apply(text []byte) []byte {
	for old, now := range m {
		if bytes.Contains(text, []byte(old)) {
			whole := regexp.MustCompile(`(^|[^\w.~-])` + regexp.QuoteMeta(old) + `($|[^\w.-])`)
			for range 2 { // Two paths may share a separator.
				text = whole.ReplaceAll(text, []byte("${1}"+now+"${2}"))
			}
		}
	}
	return text
}

// relocate gives an imported account its user here. If that changes its directory, it adapts the settings and the text
// files. before are the sites that the user has already.
func (r *run) relocate(user string, before []*site.Site) error {
	from, to := site.Account{Dir: cmp.Or(r.Dir, path.Join(archive.DefaultHomes, r.Account.User))}, path.Join(r.server.Config.Homes(), user)
	if len(before) > 0 {
		to = before[0].Dir
	}
	if user != r.Account.User { // The old home cannot become a link.
		from.OldHome, r.OldHome, r.Account.User = r.OldHome, "", user
	} else if from.Dir == to || !strings.HasPrefix(r.ID, "iwx-") {
		return nil
	}
	m := r.move(ownership.Tree{Site: &site.Site{Account: from}, Root: r.server.Root}, to)
	if len(r.Databases) > 0 {
		r.Skip("paths that begin with %s are changed in text files and the crontab, but not inside the databases", cmp.Or(from.OldHome, from.Dir))
	}
	if r.DryRun { // It has not unpacked the content of the files.
		return nil
	}
	defer r.server.AnnounceIfSlow("adapt the files to " + to)()
	changed, left := map[string]bool{}, map[string]bool{}
	err := r.eachText(func(in *os.Root, name string, old []byte, whole bool) error {
		switch text := m.apply(old); {
		case bytes.Equal(text, old):
		case !whole || serialized().Match(old):
			left[name] = true
		default:
			changed[name] = true
			return in.WriteFile(path.Base(name), text, 0o600)
		}
		return nil
	})
	if len(changed) > 0 {
		r.result.Notes = append(r.result.Notes, "adapted to the new directory: "+human.JoinAtMost(slices.Sorted(maps.Keys(changed)), 20))
	}
	if len(left) > 0 {
		r.Skip("these files are too large or serialized, so they still name the old directory: %s", human.JoinAtMost(slices.Sorted(maps.Keys(left)), 20))
	}
	return err
}

// eachText calls use for the staged text files, as readText does. It skips logs and dumps.
func (r *run) eachText(use func(in *os.Root, name string, text []byte, whole bool) error) error {
	buffer := bufio.NewReaderSize(nil, appurl.MaxFile)
	return archive.WalkIn(r.stage, archive.FilesDir, func(in *os.Root, dir string, e fs.DirEntry) error {
		name := strings.TrimPrefix(path.Join(dir, e.Name()), archive.FilesDir+"/")
		if !e.Type().IsRegular() || ownership.IsRecord(name) {
			return r.ctx.Err()
		}
		return readText(buffer, in, e.Name(), func(text []byte, whole bool) error { return cmp.Or(use(in, name, text, whole), r.ctx.Err()) })
	})
}

// readText calls use with the content of a text file, or with overlapping parts of a large one. It skips other files.
func readText(buffer *bufio.Reader, in *os.Root, name string, use func(text []byte, whole bool) error) error {
	const overlap = 4 << 10
	f, err := in.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // A live file may have become a named pipe.
	if err != nil {
		return err
	}
	defer f.Close()
	head := make([]byte, overlap)
	if n, _ := f.ReadAt(head, 0); bytes.IndexByte(head[:n], 0) >= 0 && path.Ext(name) != ".php" { // Peek repeats an error
		return nil
	}
	buffer.Reset(f)
	for first := true; ; first = false {
		text, err := buffer.Peek(appurl.MaxFile)
		if err == io.EOF {
			return use(text, first)
		}
		if err != nil {
			return err
		}
		if err := use(text, false); err != nil {
			return err
		}
		_, _ = buffer.Discard(appurl.MaxFile - overlap) // these bytes are in the buffer
	}
}
