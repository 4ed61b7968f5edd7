package backup

import (
	"errors"
	"slices"

	"iwx/lib/ops/sites/answers"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// suspendIfOpened marks a deleted site as suspended if its template would now serve what the site denied until its
// deletion. It then returns the error that says so. planned is the site as it would return, and its files must be in place.
func (r *Recovery) suspendIfOpened(former *state.FormerSite, planned *site.Site) error {
	compared := answers.CompareReturning(r.ctx, r.Server, &former.Site, planned)
	findings := slices.Concat(compared.Opened, compared.Unchecked)
	if len(findings) == 0 {
		return nil
	}
	former.SetSuspended(true)
	var wrong []error
	for _, finding := range findings {
		wrong = append(wrong, fault.New(fault.Failed, "%s", finding))
	}
	suspended := fault.Hint(fault.New(fault.Failed, "site %s has been restored, and is suspended", former.Domain),
		"template %s has changed since the deletion; put its rules back, and run: iwx-site resume %s\n"+
			"if visitors are meant to get it: iwx-site resume %[2]s --publish", former.Template, former.Domain)
	return errors.Join(append(wrong, suspended)...)
}
