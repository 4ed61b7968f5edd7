package sqldump

import (
	"context"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
)

// A Group is several databases that are restored together. Their views may read each other's tables and views,
// so no order of the databases suits every case. A database whose programs cannot all be created yet stays Incomplete
// until Finish. The zero value is an empty group.
type Group struct {
	unfinished []*Restore
}

// Finish creates the programs that had to wait for other databases, and grants the privileges on them. If one of them
// still cannot be created, it warns for a site's database, and otherwise fails.
func (g *Group) Finish(ctx context.Context) (warnings []string, err error) {
	refusals, err := g.createPostponed(ctx)
	if err != nil {
		return nil, err
	}
	var failed fault.List
	for _, p := range g.unfinished {
		more, err := p.server.RunGrants(ctx, p.laterGrants)
		if err != nil {
			return warnings, err
		}
		warnings = append(warnings, more...)
		failed.Add(p.server.Exec(ctx, database.DropDatabase(database.BusyName(p.name))))
		for _, refusal := range refusals[p.name] {
			if p.of != nil {
				warnings = append(warnings, notRestored+refusal.Text)
				continue
			}
			err := fault.Errorf("database %s was restored without %s", p.name, refusal.Text)
			failed.Add(fault.Hint(err, "restore what that needs; then: iwx-backup restore %s --replace", p.selector))
		}
	}
	return warnings, failed.Join()
}

// createPostponed tries the postponed programs again as long as that helps. It returns the last errors, by database.
func (g *Group) createPostponed(ctx context.Context) (map[string][]*database.SQLError, error) {
	refusals := map[string][]*database.SQLError{}
	for hasHelped := true; hasHelped; {
		hasHelped = false
		for _, p := range g.unfinished {
			if len(p.postponed) == 0 {
				continue
			}
			left, failed, err := p.createRecorded(ctx, p.dump, p.postponed)
			if err != nil {
				return nil, p.halfRestored(err)
			}
			hasHelped = hasHelped || len(left) < len(p.postponed)
			p.postponed = left
			refusals[p.name] = failed
		}
	}
	return refusals, nil
}
