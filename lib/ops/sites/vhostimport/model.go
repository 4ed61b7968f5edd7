package vhostimport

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

	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/lists"
)

// model is a small imitation of a document root, with a sample of each kind of file. The old and the new
// virtual host both serve it, so that their answers can be compared without running the site's programs.
type model struct {
	*Candidate
	old   string   // document root so far
	root  string   // directory with the model
	dir   *os.Root // the same: through it, no link of the site leads to real files
	pages []probedPath
	files map[string]bool

	oldAnswers, newAnswers []vhost.Answer // of the old and the new virtual host, for each page
}

// fileText begins the text of a plain file in a model, and the name of the file follows. The text of a program is
// vhost.Program.
const fileText = "iwx file "

// build creates the model, a small imitation of the document root, in m.root. It lists in m.pages the paths to
// request from the old and the new virtual host.
func (m *model) build(existing *webconf.Served) error {
	if err := os.Mkdir(m.root, 0o755); err != nil {
		return err
	}
	var err error
	if m.dir, err = os.OpenRoot(m.root); err != nil {
		return err
	}
	defer m.dir.Close()
	if err := m.copyOwner("."); err != nil {
		return err
	}
	if err := m.addSettings(); err != nil {
		return err
	}
	indexes := existing.Index(&m.Website)
	dirs, err := m.addSamples(indexes)
	if err != nil {
		return err
	}
	if err := m.addPossible(dirs); err != nil {
		return err
	}
	m.addExamples(existing.Examples(&m.Website, m.Content.Settings))
	if err := m.addPairs(indexes); err != nil {
		return err
	}
	m.pages = append(m.pages, probedPath{path: "/" + absentInside, kind: missing, user: true})
	return nil
}

// addPage adds a path to the pages to ask for.
func (m *model) addPage(name string, kind pageKind) {
	one := probedPath{path: path.Join("/", name), kind: kind}
	if strings.HasSuffix(name, "/") && one.path != "/" {
		one.path += "/"
	}
	m.pages = lists.AppendNew(m.pages, one)
}

// addSettings copies the site's settings files, such as .htaccess, into the model. For each file in the
// document root that they name by its absolute path, it writes a substitute: a test program for PHP, or else
// a password file.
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

// addSamples recreates the sample files, links and directories of the site in the model, and lists them as
// pages to request. indexes has the names of index files. It returns the directories, with "" for the
// document root.
func (m *model) addSamples(indexes []string) (dirs []string, err error) {
	dirs = []string{""}
	m.addPage("", real)
	for _, name := range slices.Sorted(slices.Values(m.Content.Samples)) {
		info, err := os.Lstat(filepath.Join(m.old, name))
		if err != nil {
			continue // it is gone
		}
		page := name
		switch {
		case info.IsDir():
			page += "/"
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
		m.addPage(page, real)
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

// addPossible adds to each directory of the model an HTML, a text and a PHP file that the site could get
// later. It lists them as pages to request, and also one path that does not exist.
func (m *model) addPossible(dirs []string) error {
	for _, dir := range dirs {
		for _, name := range []string{"x.html", "x.txt", "x.php"} {
			if name = path.Join(dir, name); !m.files[name] && (m.PHP != "" || path.Ext(name) != ".php") {
				if err := m.write(name, ""); err != nil {
					return err
				}
				m.addPage(name, possible)
			}
		}
		m.addPage(path.Join(dir, absent), missing)
	}
	return nil
}

// addExamples lists pages that test the rules of the old virtual host; names are paths that the rules match.
// It creates the file for a name with an extension or of an existing file, and two files in an existing
// directory. Other names are requested as missing paths.
func (m *model) addExamples(names []string) {
	add := func(name string) {
		switch {
		case m.files[name]:
		case m.write(name, "") == nil:
			m.addPage(name, possible)
		default: // a link on the way leads out of the model
			m.addPage(name, missing)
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
			m.addPage(name, missing)
			m.addPage(name+"/x", missing)
		case info.IsDir():
			add(path.Join(name, "x.html"))
			add(path.Join(name, "x.php"))
		default:
			add(name)
		}
	}
}

// addPairs creates a directory for each name of an index file, and for each pair of them. The answers for these
// directories show which names the web server uses, and in which order.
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
	return m.copyOwner(name)
}

// copyOwner gives a file of the model the owner and mode of the site's file with that name. If the site has
// no such file, it gets the owner of the document root.
func (m *model) copyOwner(name string) error {
	info, err := os.Lstat(filepath.Join(m.old, name))
	if err != nil {
		info, err = os.Lstat(m.old) // a file that is only possible
		if err != nil || !info.IsDir() {
			return err
		}
		uid, gid := atomicfile.Owner(info)
		return m.dir.Lchown(name, uid, gid)
	}
	uid, gid := atomicfile.Owner(info)
	if err := m.dir.Lchown(name, uid, gid); err != nil || info.Mode()&os.ModeSymlink != 0 {
		return err
	}
	return m.dir.Chmod(name, info.Mode().Perm())
}

// write creates a file in the model, unless it exists. An empty text is replaced by one that identifies the
// file in an answer: a program that prints its name for PHP, and otherwise the name itself.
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
	return m.copyOwner(name)
}

// link copies a symbolic link of the site into the model, and creates its target if that is a file in the
// document root. It does nothing if the model has something of that name already.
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
	return m.copyOwner(name)
}

// copy copies the model into a scratch home for the site s below homes.Root, as the import will copy the real
// files. It rewrites the old document root in the settings files to the new one, which is below root.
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
