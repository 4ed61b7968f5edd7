package plan

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// sitesOfUser returns the sites of a user: first those of this change, then the stored ones. It leaves out those
// that are being deleted.
func (p *Plan) sitesOfUser(uid uint32) (list []*site.Site, err error) {
	for i := range p.Change.Specs {
		if s := &p.Change.Specs[i]; s.UID == uid && !s.Deleted {
			list = append(list, &s.Site)
		}
	}
	rows, err := p.editor.Store.SitesOfUser(p.ctx, uid)
	return append(list, state.PresentSites(rows)...), err
}

// siteOfUser returns a site with the current settings of the named user, or nil if the user has none.
func (p *Plan) siteOfUser(name string) (*site.Site, error) {
	if i := slices.IndexFunc(p.Change.Specs, func(s site.Spec) bool { return s.User == name && !s.Deleted }); i >= 0 {
		return &p.Change.Specs[i].Site, nil
	}
	return sites.FindUser(p.ctx, p.editor.Server, name)
}

// joinUser makes s an additional site of the user r.Owner. The request's settings for the user apply to all its sites.
func (p *Plan) joinUser(s *site.Site, r *Request) error {
	other, err := p.siteOfUser(r.Owner)
	if other == nil {
		return cmp.Or(err, fault.Hint(fault.New(fault.Failed, "no site has the user %.100q", r.Owner), "iwx-site list; to create a user: --user NAME"))
	}
	s.Account = other.Account
	siblings, err := p.sitesOfUser(s.UID)
	if err != nil {
		return err
	}
	s.Additional, s.Docroot = true, freeRoot(s.Domain, lists.Map(siblings, (*site.Site).RelativeRoot))
	if r.Shell {
		s.Shell = site.LoginShell
	}
	if err := cmp.Or(r.applyToUser(s)...); err != nil {
		return err
	}
	if p.added[other.Domain] { // Commit takes the user's settings from the first of its sites
		s.InForce = render.Limits(p.editor.Server, s)
		other.Account = s.Account
	}
	return nil
}

// freeRoot returns the document root for an additional site. The usual one may be taken, since a renamed site keeps
// its directory.
func freeRoot(domain string, taken []string) string {
	dir := path.Join(site.SitesName, domain)
	for n := 2; slices.ContainsFunc(taken, func(root string) bool { return ownership.Within(root, dir) }); n++ {
		dir = path.Join(site.SitesName, fmt.Sprint(domain, "-", n))
	}
	return dir
}

// rejoinUser gives a deleted site the present settings of its user, if that user still has other sites or has been
// restored with one. Otherwise it gets those that the user had last.
func (p *Plan) rejoinUser(s *site.Site) (rejoined bool, err error) {
	other, err := p.siteOfUser(s.User)
	if err != nil {
		return false, err
	}
	if other == nil {
		last, err := p.editor.Store.FormerSiteOfUser(p.ctx, s.User)
		if last != nil && last.UID == s.UID {
			s.Account = last.Account
		}
		return false, err
	}
	if other.UID != s.UID {
		former, err := p.editor.Store.FormerSite(p.ctx, other.Domain)
		if former == nil || former.UID != s.UID {
			return false, err
		}
	}
	s.Account = other.Account
	return true, nil
}

// setApplication applies --app-dir and --app-database. Empty values change nothing.
func (p *Plan) setApplication(s *site.Site, dirs, databases []string) error {
	if err := s.SetAppDirs(dirs); err != nil {
		return err
	}
	for _, dir := range s.AppDirs {
		if dirs != nil && !ownership.Live(p.editor.Root, s).Has(dir) {
			p.Change.Warnings = append(p.Change.Warnings, path.Join(s.Dir, dir)+" does not exist")
		}
	}
	switch strings.Join(databases, ",") {
	case "":
	case "auto":
		s.AppDatabases = nil
	case "none":
		s.AppDatabases = databases
	default:
		s.AppDatabases = lists.Map(databases, strings.TrimSpace)
		for _, name := range s.AppDatabases {
			if _, err := sites.FindDatabase(p.ctx, p.editor.Server, s, name); err != nil {
				return err
			}
		}
	}
	return nil
}
