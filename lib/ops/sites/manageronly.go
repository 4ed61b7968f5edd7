package sites

import (
	"context"
	"reflect"

	"iwx/lib/ops/sites/walmode"
	"iwx/lib/site"
	"iwx/lib/state"
)

// SetManagerOnly changes site.Account.ManagerOnly for the sites of a user, and nothing else. Repeating it is safe.
func (e *Editor) SetManagerOnly(ctx context.Context, uid uint32, managerOnly bool) error {
	rows, err := e.Store.SitesOfUser(ctx, uid)
	if err != nil {
		return err
	}
	change := &Change{Restart: true, Routine: true, KeepsHosts: true}
	for _, row := range rows {
		if !row.Deleted && row.ManagerOnly != managerOnly {
			row.ManagerOnly = managerOnly
			change.Specs = append(change.Specs, row.Spec)
		}
	}
	if len(change.Specs) == 0 {
		return nil
	}
	_, err = e.Commit(ctx, change, false)
	return err
}

// keepOnManager sets ManagerOnly for the sites of a change that get programs and have a database in WAL mode, once their files
// are in place. The manager's daemon would do that a moment later, but the nodes start programs without waiting for a visitor.
func (e *Editor) keepOnManager(ctx context.Context, ch *Change, before map[string]*state.SiteRow, awaited bool) (err error) {
	var marked []site.Spec
	for i := range ch.Specs {
		spec := &ch.Specs[i]
		if spec.ManagerOnly || !ch.startsPrograms(spec, before[spec.Domain]) {
			continue
		}
		if spec.ManagerOnly, err = walmode.Applies(ctx, e.Server, &spec.Site); err != nil {
			return err
		}
		if spec.ManagerOnly {
			marked = append(marked, *spec)
		}
	}
	if marked == nil {
		return nil
	}
	if _, err := e.applier.units().Put(ctx, marked); err != nil {
		return err
	}
	ch.Drafts, err = e.drafts(ctx, site.Order{Specs: ch.Specs, WaitForReload: awaited}, Baseline())
	return err
}

// startsPrograms reports whether a change starts programs of a site that have not run with its files yet. former is nil for
// a new site.
func (ch *Change) startsPrograms(spec *site.Spec, former *state.SiteRow) bool {
	if spec.Deleted || spec.Suspended || len(spec.Programs) == 0 {
		return false
	}
	if former == nil || former.Suspended || ch.Content != nil || spec.Exchanges != former.Exchanges {
		return true
	}
	return !reflect.DeepEqual(spec.Programs, former.Programs)
}
