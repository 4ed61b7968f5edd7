package migrate

import (
	"bytes"
	"cmp"
	"path"
	"regexp"
	"strings"

	"iwx/lib/archive"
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
	r.paths = m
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
	tree := ownership.Tree{Site: &site.Site{Account: from}, Root: r.server.Root, Dir: r.staged(archive.FilesDir)}
	relocation := &Relocation{adapter: adapter{paths: r.move(tree, to)}, tree: tree}
	if len(r.Databases) > 0 {
		r.Skip("paths that begin with %s are changed in text files and the crontab, but in the databases only in WordPress's upload_path", cmp.Or(from.OldHome, from.Dir))
	}
	if r.DryRun { // It has not unpacked the content of the files.
		return nil
	}
	defer r.server.AnnounceIfSlow("adapt the files to " + to)()
	moved, err := relocation.Files(r.ctx)
	if err != nil {
		return err
	}
	if len(moved.Changed) > 0 {
		r.result.Notes = append(r.result.Notes, "adapted to the new directory: "+human.JoinAtMost(moved.Changed, 20))
	}
	if len(moved.Uneditable) > 0 {
		r.Skip("these files are too large or serialized, so they still name the old directory: %s", human.JoinAtMost(moved.Uneditable, 20))
	}
	return nil
}
