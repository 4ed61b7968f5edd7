package sites

import (
	"reflect"

	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// A web application takes over all requests to its site. Adding one therefore ends the protection by .htaccess, and removing
// one has the web server hand out the files that the application has kept to itself. Every change of a site is checked for
// both here, whichever command has planned it.

// MayExpose lets the change disable the access rules of a site, or publish the files of its web application, with only a
// warning. That is for an administrator who has asked for it.
func (ch *Change) MayExpose(domain string) {
	if ch.mayExpose == nil {
		ch.mayExpose = map[string]bool{}
	}
	ch.mayExpose[domain] = true
}

// ExchangeFiles declares that a change gives a site the files of source, which describes it as it was in an archive or a
// snapshot. The present files then say nothing about what the change exposes. It fails if a web application has kept the new
// files private, and the site would serve them.
func (e *Editor) ExchangeFiles(ch *Change, source, after *site.Site) error {
	ch.MayExpose(after.Domain)
	if after.Suspended || !sitecheck.Publishes(e.Root, source, after) {
		return nil
	}
	return fault.Hint(publishingError(source, after),
		"set the application first: iwx-site program set %[1]s %[2]s --web -- COMMAND\n"+
			"or keep the site offline until you have checked its files: iwx-site suspend %[1]s", after.Domain, source.WebApplication().Name)
}

// checkExposure fails if a change would show visitors what they could not get until now. before has the sites before the
// change, by domain.
func (e *Editor) checkExposure(ch *Change, before map[string]*state.SiteRow) error {
	var wrong fault.List
	for i := range ch.Specs {
		after := &ch.Specs[i]
		row := before[after.Domain]
		if row == nil || after.Deleted || ch.mayExpose[after.Domain] {
			continue
		}
		wrong.Add(e.checkRulesHold(&row.Site, &after.Site))
		wrong.Add(e.checkFilesStayPrivate(&row.Site, &after.Site))
	}
	return wrong.Join()
}

// checkRulesHold fails if a new web application would bypass rules in .htaccess that Apache enforces.
func (e *Editor) checkRulesHold(before, after *site.Site) error {
	application := after.WebApplication()
	enforced := before.HasOwnApache() || before.ServesFiles() && e.Web != nil && e.Web.Syntax == "apache"
	if application == nil || !enforced {
		return nil
	}
	protected := *after
	protected.Docroot = before.Docroot // The rules in force are there, even if the change also moves the document root.
	rules := sitecheck.Bypassed(e.Root, &protected)
	if rules == nil {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "site %s: %s", after.Domain, sitecheck.DescribeBypassed(rules)),
		"%s\nto do without them: iwx-site program set %s %s --web --ignore-htaccess -- COMMAND",
		sitecheck.BypassedHint, after.Domain, application.Name)
}

// checkFilesStayPrivate fails if the web server would serve the files of a web application that is removed.
func (e *Editor) checkFilesStayPrivate(before, after *site.Site) error {
	if !sitecheck.Publishes(e.Root, before, after) {
		return nil
	}
	return fault.Hint(publishingError(before, after),
		"to take it offline: iwx-site program stop %[1]s %[2]s\n"+
			"to serve that directory anyway: iwx-site program delete %[1]s %[2]s --publish", after.Domain, before.WebApplication().Name)
}

func publishingError(before, after *site.Site) error {
	return fault.New(fault.Failed, "site %s: without %s, visitors could download its files in %s",
		after.Domain, before.WebApplication(), after.DocumentRoot())
}

// exposureWarnings names what the web applications of a change leave unprotected. It looks at the sites' present files, so
// it covers imported ones once they are in place.
func (e *Editor) exposureWarnings(ch *Change, before map[string]*state.SiteRow) (warnings []string) {
	for i := range ch.Specs {
		after := &ch.Specs[i]
		var former *site.Program
		if row := before[after.Domain]; row != nil {
			former = row.WebApplication()
		}
		switch {
		case after.Deleted:
		case former != nil && after.ServesFiles():
			warnings = append(warnings, "without a web application, visitors can download the files in "+after.DocumentRoot())
		case ch.Content != nil || !reflect.DeepEqual(former, after.WebApplication()):
			if rules := sitecheck.Bypassed(e.Root, &after.Site); rules != nil {
				warnings = append(warnings, "site "+after.Domain+": "+sitecheck.DescribeBypassed(rules))
			}
		}
	}
	return warnings
}
