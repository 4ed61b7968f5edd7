package imports

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
)

// model is the model of a site.
type model struct {
	*Candidate
	old   string   // document root so far
	root  string   // directory with the model
	dir   *os.Root // the same: through it, no link of the site leads to real files
	pages []probedPath
	files map[string]bool

	oldAnswers, newAnswers []vhost.Answer // of the old and the new virtual host, for each page
}

// The texts of files in a model. That of a program is vhost.Program.
const fileText = "iwx file "

// build makes the model of a site, and chooses the pages to ask for.
func (m *model) build(existing *webconf.Served) error {
	if err := os.Mkdir(m.root, 0o755); err != nil {
		return err
	}
	var err error
	if m.dir, err = os.OpenRoot(m.root); err != nil {
		return err
	}
	defer m.dir.Close()
	if err := m.own("."); err != nil {
		return err
	}
	if err := m.addSettings(); err != nil {
		return err
	}
	indexes := existing.Index(&m.Found)
	dirs, err := m.addSamples(indexes)
	if err != nil {
		return err
	}
	if err := m.addPossible(dirs); err != nil {
		return err
	}
	m.addExamples(existing.Examples(&m.Found, m.Content.Settings))
	if err := m.addPairs(indexes); err != nil {
		return err
	}
	m.pages = append(m.pages, probedPath{path: "/" + absentInside, kind: missing, user: true})
	return nil
}

// ask adds a path to the pages to ask for.
func (m *model) ask(name string, kind pageKind) {
	one := probedPath{path: path.Join("/", name), kind: kind}
	if strings.HasSuffix(name, "/") && one.path != "/" {
		one.path += "/"
	}
	if !slices.Contains(m.pages, one) {
		m.pages = append(m.pages, one)
	}
}

// addSettings copies the settings of the site, and makes the files that they name.
func (m *model) addSettings() error {
	for _, name := range slices.Sorted(maps.Keys(m.Content.Settings)) {
		if err := m.write(name, m.Content.Settings[name]); err != nil {
			return err
		}
	}
	for _, text := range m.Content.Settings {
		for _, found := range regexp.MustCompile(regexp.QuoteMeta(m.old)+`/([^"':;,\s]+)`).FindAllStringSubmatch(text, -1) {
			info, err := os.Lstat(filepath.Join(m.old, found[1]))
			if err == nil && info.Mode().IsRegular() && filepath.IsLocal(found[1]) {
				content := ""
				if path.Ext(found[1]) != ".php" {
					content = vhost.Passwords()
				}
				if err := m.write(filepath.Clean(found[1]), content); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// addSamples makes a file of each kind that the site has, and the start pages that its directories have. It returns
// these directories.
func (m *model) addSamples(indexes []string) (dirs []string, err error) {
	dirs = []string{""}
	m.ask("", real)
	for _, name := range slices.Sorted(slices.Values(m.Content.Samples)) {
		info, err := os.Lstat(filepath.Join(m.old, name))
		if err != nil {
			continue // it is gone
		}
		asked := name
		switch {
		case info.IsDir():
			asked += "/"
			dirs = append(dirs, name)
			if err = m.mkdir(name); err == nil {
				err = m.addStartPages(name, indexes)
			}
		case info.Mode().IsRegular():
			err = m.write(name, "")
		case info.Mode()&os.ModeSymlink != 0:
			err = m.link(name)
		}
		if err != nil {
			return nil, err
		}
		m.ask(asked, real)
	}
	return dirs, m.addStartPages("", indexes)
}

// addStartPages makes the files of a directory that can stand for it, if the site has them.
func (m *model) addStartPages(dir string, indexes []string) error {
	for _, index := range indexes {
		if _, err := os.Lstat(filepath.Join(m.old, dir, index)); err == nil {
			if err := m.write(path.Join(dir, index), ""); err != nil {
				return err
			}
		}
	}
	return nil
}

// addPossible makes files that each directory could get, and asks for one that does not exist.
func (m *model) addPossible(dirs []string) error {
	for _, dir := range dirs {
		for _, name := range []string{"x.html", "x.txt", "x.php"} {
			if name = path.Join(dir, name); !m.files[name] && (m.PHP != "" || path.Ext(name) != ".php") {
				if err := m.write(name, ""); err != nil {
					return err
				}
				m.ask(name, possible)
			}
		}
		m.ask(path.Join(dir, absent), missing)
	}
	return nil
}

// addExamples makes files that the rules of the old virtual host are about. names are paths that the rules match.
func (m *model) addExamples(names []string) {
	add := func(name string) {
		switch {
		case m.files[name]:
		case m.write(name, "") == nil:
			m.ask(name, possible)
		default: // a link on the way leads out of the model
			m.ask(name, missing)
		}
	}
	for _, name := range names {
		name = strings.TrimPrefix(path.Join("/", name), "/")
		if name == "" || strings.ContainsAny(name, "\x00\n") {
			continue
		}
		info, err := os.Lstat(filepath.Join(m.old, name))
		switch {
		case path.Ext(name) != "":
			add(name)
		case err != nil:
			m.ask(name, missing)
			m.ask(name+"/x", missing)
		case info.IsDir():
			add(path.Join(name, "x.html"))
			add(path.Join(name, "x.php"))
		default:
			add(name)
		}
	}
}

// addPairs makes a directory for each pair of files that can stand for a directory: its answer shows which of the two
// the web server prefers.
func (m *model) addPairs(names []string) error {
	for a := range names {
		for b := a; b < len(names); b++ {
			dir := pairName(a, b)
			for _, name := range []string{names[a], names[b]} {
				if err := m.write(path.Join(dir, name), ""); err != nil {
					return err
				}
			}
			m.pages = append(m.pages, probedPath{path: "/" + dir + "/", kind: possible, user: true})
		}
	}
	return nil
}

// Names that no site has.
const (
	absent       = "iwx-absent"
	absentInside = "iwx-absent-inside" // for a user with a password
)

// pairName returns the name of the directory with two files that can stand for it.
func pairName(a, b int) string { return fmt.Sprintf("iwx-index-%d-%d", a, b) }

// mkdir makes a directory of the model, with the owner and mode that it has on the site.
func (m *model) mkdir(name string) error {
	if _, err := m.dir.Lstat(name); err == nil {
		return nil
	}
	if err := m.mkdir(path.Dir(name)); err != nil {
		return err
	}
	if err := m.dir.Mkdir(name, 0o755); err != nil {
		return err
	}
	return m.own(name)
}

// own gives a file of the model the owner and mode of that on the site.
func (m *model) own(name string) error {
	info, err := os.Lstat(filepath.Join(m.old, name))
	if err != nil {
		info, err = os.Lstat(m.old) // a file that is only possible
		if err != nil || !info.IsDir() {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		return m.dir.Lchown(name, int(st.Uid), int(st.Gid))
	}
	st := info.Sys().(*syscall.Stat_t)
	if err := m.dir.Lchown(name, int(st.Uid), int(st.Gid)); err != nil || info.Mode()&os.ModeSymlink != 0 {
		return err
	}
	return m.dir.Chmod(name, info.Mode().Perm())
}

// write writes a file of the model. Without a text, it has one by which an answer is recognized.
func (m *model) write(name, text string) error {
	if m.files[name] {
		return nil
	}
	if err := m.mkdir(path.Dir(name)); err != nil {
		return err
	}
	if text == "" && path.Ext(name) == ".php" {
		text = vhost.Program(name)
	} else if text == "" {
		text = fileText + name + "\n"
	}
	if err := m.dir.WriteFile(name, []byte(text), 0o644); err != nil {
		return err
	}
	m.files[name] = true
	return m.own(name)
}

// link copies a link, and makes a file where it leads to in the site. It does nothing if the model has a directory in its
// place, with files that settings or other links name.
func (m *model) link(name string) error {
	if _, err := m.dir.Lstat(name); err == nil {
		return nil
	}
	to, err := os.Readlink(filepath.Join(m.old, name))
	if err != nil {
		return err
	}
	if err := m.mkdir(path.Dir(name)); err != nil {
		return err
	}
	if err := m.dir.Symlink(to, name); err != nil {
		return err
	}
	m.files[name] = true
	if !filepath.IsAbs(to) {
		to = filepath.Join(m.old, path.Dir(name), to)
	}
	if target, is := strings.CutPrefix(filepath.Clean(to), m.old+"/"); is {
		if info, err := os.Lstat(to); err == nil && info.Mode().IsRegular() {
			_ = m.write(target, "") // without it if another link on the way leads out of the model
		}
	}
	return m.own(name)
}

// copy copies the model into the document root of the new site, below the root of homes.
func (m *model) copy(ctx context.Context, homes account.Homes, owner account.WebUser, s *site.Site, root string) error {
	if err := homes.Make(ctx, s); err != nil {
		return err
	}
	if err := homes.Fill(ctx, m.root, owner, s); err != nil {
		return err
	}
	dir, err := os.OpenRoot(filepath.Join(homes.Root, s.Root))
	if err != nil {
		return err
	}
	defer dir.Close()
	for name, text := range m.Content.Settings { // Fill has replaced the path of the model
		f, err := dir.OpenFile(name, os.O_WRONLY|os.O_TRUNC, 0)
		if err != nil {
			return err
		}
		_, err = f.WriteString(account.Moved(text, m.old, filepath.Join(root, s.Root)))
		if err := cmp.Or(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}
