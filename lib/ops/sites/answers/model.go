package answers

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
)

// Files describes the content that a site's document root is about to get.
type Files struct {
	Dir    string                 // the real path of the new files; "" if there are none
	Covers func(name string) bool // whether they replace a path in the document root; nil if they replace all
}

// WatchRules rehearses a site for Forecast. It returns nil if the site's files protect nothing that others could open.
func WatchRules(ctx context.Context, server *local.Server, one *site.Site) *Watch {
	w := &Watch{server: server}
	stored := w.stored(ctx, one.Domain)
	if stored == nil || !stored.ServesFiles() {
		return nil
	}
	s := w.watchFiles(ctx, stored)
	if s == nil {
		return nil
	}
	isValuable := func(t *target) bool { return t.kind == valuableFile }
	hasRules := s.hasRules || len(s.rules) > 0
	if !hasRules && !slices.ContainsFunc(s.targets, isValuable) {
		return nil
	}
	w.rehearse(ctx, beforehand)
	if !hasRules && !slices.ContainsFunc(s.targets, func(t *target) bool { return isValuable(t) && t.wasProtected() }) {
		return nil
	}
	return w
}

// Forecast returns what the site of WatchRules would open with new files, without changing it. Its own virtual host serves
// a model of those files in a rehearsal, so none of its programs has a say. Call it only once.
func (w *Watch) Forecast(ctx context.Context, files Files) ([]Finding, error) {
	s := w.sites[0]
	return s.forecast(ctx, w.server, s.before.Site, files)
}

// forecast compares the rehearsed answers of the site with those of a successor that has the files.
func (s *watched) forecast(ctx context.Context, server *local.Server, successor site.Site, files Files) ([]Finding, error) {
	if s.unrehearsed != nil {
		return nil, s.unrehearsed
	}
	stage, err := snapshot.NewStage(filepath.Join("/", server.Root, filepath.Dir(successor.Dir)))
	if err != nil {
		return nil, err
	}
	defer stage.Remove()
	present := ServedDirectory(server.Root, &successor)
	successor.SetDir(filepath.Join(filepath.Dir(successor.Dir), filepath.Base(stage.Dir), "model"))
	if err := s.makeModel(server, &successor, present, files); err != nil {
		return nil, fault.Errorf("cannot make a model of the files: %w", err)
	}
	if err := os.Chmod(stage.Dir, 0o711); err != nil {
		return nil, err
	}
	s.after, s.live = rendered(server, successor), nil
	s.targets = append(s.targets, s.arrivals(server.Root)...)
	trial := &Watch{server: server, sites: []*watched{s}}
	trial.rehearse(ctx, afterwards)
	return trial.Foreseen().Opened, s.unrehearsed
}

// model is a small tree with the rules of a document root, and stand-ins for the files that decide a comparison. Only
// the site's user and the web server can read it.
type model struct {
	root     *os.Root
	docroot  string // relative to root
	uid, gid int
}

// makeModel creates the directory of successor, with a model of the new files and of the present ones that stay.
func (s *watched) makeModel(server *local.Server, successor *site.Site, present string, files Files) (err error) {
	m := model{docroot: successor.RelativeRoot(), uid: int(successor.UID)}
	if _, m.gid, err = render.WebServer(server).Group(); err != nil {
		return err
	}
	dir := filepath.Join("/", server.Root, successor.Dir)
	if err := os.Mkdir(dir, 0o750); err != nil {
		return err
	}
	if m.root, err = os.OpenRoot(dir); err != nil {
		return err
	}
	defer m.root.Close()
	if err := m.root.MkdirAll(m.docroot, 0o750); err != nil {
		return err
	}
	isNew := func(name string) bool { return files.Covers == nil || files.Covers(name) }
	if err := m.addTree(files.Dir, isNew, s.filesThatMatter()); err != nil {
		return err
	}
	if files.Covers != nil {
		if err := m.addTree(present, func(name string) bool { return !isNew(name) }, s.filesThatMatter()); err != nil {
			return err
		}
	}
	return fs.WalkDir(m.root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			err = m.root.Chmod(name, 0o750) // whatever the umask
		}
		return errors.Join(err, m.root.Lchown(name, m.uid, m.gid))
	})
}

// filesThatMatter returns a filter for the names in a document root: the targets, index files, and the first valuable
// files and files that a rule denies.
func (s *watched) filesThatMatter() func(name string) bool {
	asked := map[string]bool{}
	for _, t := range s.targets {
		asked[strings.Trim(t.newPath, "/")] = true
	}
	denied := patternsOf(lostRules(s.rules, nil))
	valuables, matches := 0, make([]int, len(denied))
	return func(name string) bool {
		dir, base := path.Split(name)
		if asked[name] || strings.HasPrefix(base, "index.") && (strings.Count(dir, "/") < 2 || asked[path.Clean(dir)]) {
			return true
		}
		if valuables < maxCandidates && valuable().MatchString(base) {
			valuables++
			return true
		}
		for i, re := range denied {
			if matches[i] <= maxSingleFiles && re.MatchString("/"+name) {
				matches[i]++
				return true
			}
		}
		return false
	}
}

// addTree adds the rules and the files that matter from one directory, as far as takes accepts them.
func (m *model) addTree(dir string, takes, matters func(name string) bool) error {
	if dir == "" {
		return nil
	}
	settings, names, err := account.Overview(dir)
	if err != nil {
		return err
	}
	source, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer source.Close()
	for name, text := range settings {
		if !takes(name) {
			continue
		}
		if err := m.addFile(name, []byte(text), 0o644); err != nil {
			return err
		}
	}
	for _, name := range names {
		if _, isSetting := settings[name]; isSetting || !takes(name) || !matters(name) {
			continue
		}
		start, mode := standIn(source, name)
		if err := m.addFile(name, start, mode); err != nil {
			return err
		}
	}
	return nil
}

func (m *model) addFile(name string, content []byte, mode fs.FileMode) error {
	name = path.Join(m.docroot, name)
	if err := m.root.MkdirAll(path.Dir(name), 0o750); err != nil {
		return err
	}
	if err := m.root.WriteFile(name, content, 0o600); err != nil {
		return err
	}
	return m.root.Chmod(name, mode)
}

// standIn returns the content and the mode of a file in the model. The content only has to tell it from other files.
func standIn(dir *os.Root, name string) ([]byte, fs.FileMode) {
	info, err := dir.Lstat(name)
	if err != nil || info.Size() == 0 {
		return nil, 0o644
	}
	return []byte("model of " + name + "\n"), info.Mode().Perm()
}
