package migrate

import (
	"io/fs"
	"os"
	"path"
	"slices"

	"iwx/lib/archive"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// This file limits a clone to the files and databases that its target owns. Any others may be in use by another site.

// owns reports whether a path belongs to the target alone.
func (t *target) owns(name string) bool { return t.owners.Of(t.site, name) == ownership.Own }

// dropUnowned removes the staged files and dumps that would replace something which the target does not own.
func (r *run) dropUnowned(t *target) error {
	files, err := os.OpenRoot(r.staged(archive.FilesDir))
	if err != nil {
		return err
	}
	defer files.Close()
	if err := files.RemoveAll(sshDir); err != nil {
		return err
	}
	if err := t.prune(files, "."); err != nil {
		return err
	}
	if len(t.spared) > 0 {
		r.result.Notes = append(r.result.Notes, "unchanged, because they are not known to belong to "+t.site.Domain+": "+
			human.JoinAtMost(t.spared, 20)+"; see --app-dir in iwx-accounts(7)")
	}
	for _, of := range t.owners.Databases(t.site, ownership.Unassigned) {
		ofSource, isCopied := r.dumps[of.Name]
		if !isCopied {
			continue
		}
		if err := os.RemoveAll(r.staged(archive.DatabasesDir, ofSource+".sql")); err != nil {
			return err
		}
		r.sparedDatabases = append(r.sparedDatabases, of.Name)
		r.Skip("database %s is unchanged, because it is not known to belong to %s; see --app-database in iwx-accounts(7)", of.Name, t.site.Domain)
	}
	return nil
}

// prune is dropUnowned for one staged directory. A path that the target's account lacks replaces nothing, so it stays.
func (t *target) prune(files *os.Root, dir string) error {
	entries, err := fs.ReadDir(anyNames{files}, dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		relation := t.owners.Of(t.site, name)
		isMixed := len(t.owners.Below(name)) > 0 || dir == "." && relation != ownership.Foreign
		switch {
		case e.IsDir() && t.live.IsDir(name) && isMixed:
			err = t.prune(files, name)
		case relation == ownership.Own:
		case relation == ownership.Unassigned && !t.live.Has(name):
			t.added = append(t.added, name)
		default:
			if slices.Contains(t.owners.Paths(t.site, ownership.Unassigned), name) {
				t.spared = append(t.spared, name)
			}
			err = files.RemoveAll(name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fromSource says for the paths at which that changes whether the staged version replaces the live one. tops has the
// topmost staged directories.
func (t *target) fromSource(staged ownership.Tree, tops []string) map[string]bool {
	replaced := map[string]bool{}
	for _, name := range slices.Concat(tops, t.owners.Below(".")) {
		if owned := t.owns(name); owned && staged.Has(name) || !owned && t.live.Has(name) {
			replaced[name] = owned
		}
	}
	for _, name := range t.added {
		replaced[name] = true
	}
	return replaced
}

// stageOwn puts one of the target's files among the staged ones, with its present mode and the given text. A link stays
// a link.
func (t *target) stageOwn(staged ownership.Tree, name string, text []byte) error {
	if _, links := staged.Resolve(path.Dir(name)); links != nil {
		err := fault.New(fault.Failed, "site %s cannot keep its own %s, because %s is a link in the source", t.site.Domain, name, links[0])
		return fault.Hint(err, "give both sites the same layout, or delete that file")
	}
	files, err := os.OpenRoot(staged.Dir)
	if err != nil {
		return err
	}
	defer files.Close()
	if err := t.stageDirectory(files, path.Dir(name)); err != nil {
		return err
	}
	if err := files.RemoveAll(name); err != nil {
		return err
	}
	if link := t.readLink(name); link != "" {
		return files.Symlink(link, name)
	}
	if err := files.WriteFile(name, text, 0o600); err != nil {
		return err
	}
	return t.copyMode(files, name)
}

// stageDirectory creates one of the target's directories among the staged files, unless it exists.
func (t *target) stageDirectory(files *os.Root, dir string) error {
	if _, err := files.Lstat(dir); err == nil {
		return nil
	}
	if err := t.stageDirectory(files, path.Dir(dir)); err != nil {
		return err
	}
	if err := files.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return t.copyMode(files, dir)
}

func (t *target) copyMode(files *os.Root, name string) error {
	info, err := t.files.Lstat(name)
	if err != nil {
		return err
	}
	return files.Chmod(name, info.Mode().Perm())
}
