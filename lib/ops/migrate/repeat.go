package migrate

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/archive/reconcile"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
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

// checkMayRefresh fails if this import would replace the data of an account, unless that was asked for. present are the
// sites of that account.
func (r *run) checkMayRefresh(present []*site.Site) error {
	if r.Again || len(present) == 0 {
		return nil
	}
	user := present[0].User
	if !atomicfile.IsMissing(present[0].LiveMarkPath(r.server.Root)) {
		const message = "account %s has been live since iwx-account start-jobs, and this archive would replace its files and databases"
		return fault.Hint(fault.New(fault.Failed, message, user), "to replace them anyway, add --again")
	}
	if !r.Refresh {
		err := fault.New(fault.Failed, "account %s was imported before, and this archive would replace its files and databases", user)
		return fault.Hint(err, "if its visitors still go to the old server, add --refresh")
	}
	return nil
}

// checkRenamed fails if a site of the archive has been renamed since an earlier import. A refresh would otherwise miss
// the account, or create that site a second time.
func (r *run) checkRenamed(origin string) error {
	for _, s := range r.Sites {
		former, err := r.server.Store.FormerSite(r.ctx, s.Domain)
		if err != nil {
			return err
		}
		if former == nil || former.Origin != origin || cmp.Or(r.as, former.User) != former.User {
			continue
		}
		rows, err := r.server.Store.SitesOfUser(r.ctx, former.UID)
		if err != nil {
			return err
		}
		now := lists.Find(rows, func(row state.SiteRow) bool { return !row.Deleted && row.CreatedAt.Equal(former.CreatedAt) })
		if now != nil && !slices.ContainsFunc(rows, func(row state.SiteRow) bool { return slices.Contains(row.Names(), s.Domain) }) {
			return fault.Hint(fault.New(fault.Failed, "site %s has been renamed to %s since it was imported", s.Domain, now.Domain),
				"to refresh it, give it the old name as an alias first: iwx-site edit %s --alias %s", now.Domain, s.Domain)
		}
	}
	return nil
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
