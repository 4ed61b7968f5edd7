package migrate

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/database"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// This file keeps the settings files of a site whose other files a clone replaces. They describe one installation, with
// its address, logins and keys, so they are never deployed.

// findSettings returns the target's settings files, and the links that stand for them. It omits those of applications that
// the source no longer has.
func (t *target) findSettings(staged ownership.Tree) ([]string, error) {
	if t.files == nil {
		return nil, nil
	}
	names := slices.Concat(t.live.VariablesFiles(), staged.VariablesFiles())
	docroot, _ := t.live.Resolve(t.site.RelativeRoot())
	err := archive.WalkIn(t.live.Dir, ".", func(_ *os.Root, dir string, e fs.DirEntry) error {
		name := path.Join(dir, e.Name())
		switch {
		case !ownership.IsContent(name), e.IsDir() && (appurl.IsLibrary(name) || !staged.IsDir(name)):
			return fs.SkipDir
		case e.IsDir() || !appurl.IsSettingsFile(name) || appurl.IsSettingsCache(staged, name) || !t.owns(name):
		case appurl.IsNeverCode(name, docroot) || len(t.toSource.named(t.read(name))) > 0:
			resolved, _ := t.live.Resolve(name)
			names = append(names, name, resolved)
		}
		return t.ctx.Err()
	})
	names = lists.Filter(names, func(name string) bool {
		isLink := t.readLink(name) != ""
		return ownership.IsContent(name) && t.owns(name) && (isLink || len(t.read(name)) > 0)
	})
	return lists.Unique(names), err
}

// ownSettings has the texts of the settings files that a target keeps, by their paths.
type ownSettings struct {
	texts     map[string][]byte
	differing []string // the source has other settings in these
	reasons   []string // why the target cannot go online with them
}

// withdrawSettings removes the source's settings from the staged files wherever the target has its own, and returns those.
func (a *adapter) withdrawSettings(staged ownership.Tree) (*ownSettings, error) {
	names, err := a.target.findSettings(staged)
	if err != nil {
		return nil, err
	}
	files, err := os.OpenRoot(staged.Dir)
	if err != nil {
		return nil, err
	}
	defer files.Close()
	own := &ownSettings{texts: map[string][]byte{}}
	for _, name := range names {
		resolved, _ := staged.Resolve(name)
		theirs := ownership.ReadText(files, resolved, appurl.MaxFile)
		text := a.target.read(name)
		if theirs != nil && !bytes.Equal(text, theirs) {
			own.differing = append(own.differing, name)
		}
		text, reason := a.adaptOwn(name, text, theirs)
		own.texts[name] = text
		if reason != "" {
			own.reasons = append(own.reasons, reason)
		}
	}
	for _, name := range names {
		if err := removeWithVariants(files, staged, name); err != nil {
			return nil, err
		}
	}
	return own, nil
}

// removeWithVariants removes a settings file, and those beside it that would override the target's, such as .env.local.
func removeWithVariants(files *os.Root, staged ownership.Tree, name string) error {
	dir := path.Dir(name)
	if resolved, _ := staged.Resolve(dir); resolved != dir || !staged.IsDir(dir) {
		return nil
	}
	entries, err := fs.ReadDir(anyNames{files}, dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		other := path.Join(dir, e.Name())
		if e.IsDir() || other != name && !appurl.IsVariant(other, name) {
			continue
		}
		if err := files.Remove(other); err != nil {
			return err
		}
	}
	return nil
}

// adaptOwn makes a settings file of the target find the tables that the source's version of it uses. If it cannot, it
// also returns a reason.
func (a *adapter) adaptOwn(name string, own, theirs []byte) (text []byte, reason string) {
	text = appurl.WithPrefixOf(name, own, theirs)
	if path.Base(name) == appurl.WordPressFile {
		text = appurl.WithOwnKeys(text, a.domain)
	}
	if len(a.named(text)) > 0 {
		adapted, clean := a.replaceIn(name, text)
		if !clean {
			return text, "the settings in its own " + name + " still name the original's database or login"
		}
		text = adapted
	}
	var needed []site.Database
	for _, ofSource := range a.named(theirs) {
		copied, isCopied := a.copies[ofSource]
		if isCopied && !a.target.leadsTo(text, copied.Name) {
			needed = append(needed, copied)
		}
	}
	if len(needed) == 0 {
		return text, ""
	}
	if used := a.target.toSource.named(text); len(needed) == 1 && len(used) == 1 && len(a.named(theirs)) == 1 {
		switched := a.target.toSource
		switched.copies = map[string]site.Database{used[0]: needed[0]}
		if adapted, clean := switched.replaceIn(name, text); clean {
			return adapted, ""
		}
	}
	return text, "its own " + name + " lacks the login of database " + needed[0].Name + ", which iwx-database add puts into its home"
}

// leadsTo reports whether a text names one of the target's databases, or loads the file with its login.
func (t *target) leadsTo(text []byte, name string) bool {
	for _, of := range t.dumped {
		if of.Name == name && bytes.Contains(text, []byte(path.Base(database.LoginFile(of)))) {
			return true
		}
	}
	return ownership.NamesDatabase(text, name)
}

// restore puts the target's settings among the staged files.
func (own *ownSettings) restore(t *target, staged ownership.Tree) error {
	for _, name := range slices.Sorted(maps.Keys(own.texts)) {
		if err := t.stageOwn(staged, name, own.texts[name]); err != nil {
			return err
		}
	}
	return nil
}
