package migrate

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"iwx/lib/archive/reconcile"
	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
)

// importsFile returns the file that has a line for each completed import of a user. It belongs to root, and is deleted,
// mirrored and restored together with the user's files.
func (r *run) importsFile(s *site.Site) string {
	return filepath.Join("/", r.server.Root, s.Dir, ".imported")
}

// receipt returns the line for this import. Options that only permit something are not part of it.
func (r *run) receipt() string { return fmt.Sprintf("%s mail=%t\n", r.digest, !r.NoMail) }

// importedAs returns the user that this very archive was imported as, or "". Importing it again would undo all that
// has happened since.
func (r *run) importedAs() (string, error) {
	for _, s := range r.Sites {
		row, err := r.server.Store.SiteNamed(r.ctx, s.Domain)
		if err != nil {
			return "", err
		}
		if row == nil || row.Deleted || row.Origin == "" || cmp.Or(r.as, row.User) != row.User {
			continue
		}
		if text, err := atomicfile.ReadText(r.importsFile(&row.Site)); err != nil || strings.Contains(text, r.receipt()) {
			return row.User, err
		}
	}
	return "", nil
}

// remember records that the import has completed.
func (r *run) remember() error {
	file := r.importsFile(&r.change.Specs[0].Site)
	text, err := atomicfile.ReadText(file)
	if err != nil || r.op == reconcile.Clone || strings.Contains(text, r.receipt()) {
		return err
	}
	return atomicfile.Write(file, []byte(text+r.receipt()), 0o600)
}
