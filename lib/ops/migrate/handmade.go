package migrate

import (
	"iwx/lib/ops/sites"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// CheckNoHandMade fails if the exported sites use a database that belongs to no account. An archive would lack it, and a
// copy would write into it.
func (e *Export) CheckNoHandMade() error {
	found, err := sites.FindHandMade(e.ctx, e.server, e.sites, func(name string) bool { return !e.skips(name) })
	if err != nil || len(found) == 0 {
		return err
	}
	s := e.sites[0]
	err = fault.New(fault.Failed, "site %s uses what belongs to no account, and would be left out or shared: %s",
		s.Domain, lists.Join(found, ", ", sites.HandMade.String))
	commands := lists.Join(found, "; ", func(h sites.HandMade) string { return h.AdoptCommand(s) })
	return fault.Hint(err, "if the site does not use it, remove that setting; otherwise: %s", commands)
}
