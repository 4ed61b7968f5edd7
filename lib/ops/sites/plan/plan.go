// Package plan turns a request to add or edit a site into a sites.Change. It picks names, a user, a UID, a home and a
// certificate that conflict with nothing, and reports every mistake before anything is changed.
package plan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/drift"
	"iwx/lib/ops/sites/render"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/unit"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
)

// Plan plans a change of sites. It knows the names, users and ids that a new site cannot have.
type Plan struct {
	editor     *sites.Editor
	uids       site.UIDs // those of sites
	ctx        context.Context
	names      map[string]string // names of sites, and the domain of each; see readNames
	allNames   bool              // names has those of all sites
	users      map[string]bool   // of sites, of this server and of the nodes
	ids        map[uint32]bool   // likewise
	siteUsers  map[string]bool   // of the sites in the state; nil before readUsers
	homeOwners map[uint32]bool   // of the owners of homes; nil before newID
	former     map[uint32]bool   // of deleted sites
	added      map[string]bool   // domains of the sites that the change makes
	last       uint32            // the id that was given last
	Change     *sites.Change

	existing *webconf.Served // the virtual hosts that iwx has not made; nil before checkUnserved
	htaccess bool            // a flag sets what .htaccess may set
	searched bool            // newUser has searched the shares

	login     *login // of the database of a site that is edited, nil for none to repair
	newestPHP string // the newest version of PHP-FPM that all servers have; "" if unknown
}

// NewSites plans the sites that were asked for, all or none. It reports everything that is wrong at once, and changes nothing.
func NewSites(ctx context.Context, editor *sites.Editor, requests []Request) (*sites.Change, error) {
	p := New(ctx, editor)
	var wrong fault.List
	for i := range requests {
		r := &requests[i]
		if r.Htaccess == "" {
			p.defaultHtaccess(&r.Site.Settings)
		}
		if len(r.Errors) > 0 {
			wrong = append(wrong, r.Errors...)
		} else if err := p.Add(r); err != nil {
			wrong.Add(fault.Errorf("%s%w", r.Where, err))
		}
	}
	p.Change.LastUID = p.last
	if p.existing != nil {
		p.Change.Warnings = append(p.Change.Warnings, drift.ShadowingHosts(ctx, editor.Root, editor.Web, p.existing, p.Change.Specs)...)
	}
	return p.Change, wrong.Join()
}

// New returns a plan without sites.
func New(ctx context.Context, editor *sites.Editor) *Plan {
	first, last := editor.Config.Site.UIDs()
	p := &Plan{editor: editor, ctx: ctx, uids: site.UIDs{First: first, Last: last}, names: map[string]string{}, added: map[string]bool{}, Change: &sites.Change{NewHomes: map[string]bool{}}}
	p.Change.Inherits = map[string]string{}
	p.Change.Predecessors = map[string]*site.Spec{}
	p.Change.Certificates, p.Change.Assigned = map[string][]byte{}, map[string]string{}
	return p
}

// readNames adds the names of stored sites to p.names that can clash with names: the same ones, and the wildcards
// above them. For a wildcard, it adds those of all sites.
func (p *Plan) readNames(names []string) (err error) {
	if p.allNames {
		return nil
	}
	asked := slices.Clone(names)
	for _, name := range names {
		p.allNames = p.allNames || strings.HasPrefix(name, site.Wildcard)
		site.Covering(name, func(wildcard string) bool { asked = append(asked, wildcard); return false })
	}
	var found map[string]string
	if p.allNames {
		found, err = p.editor.Store.SiteDomains(p.ctx)
		p.allNames = err == nil
	} else {
		found, err = p.editor.Store.DomainsOf(p.ctx, asked)
	}
	maps.Copy(p.names, found)
	return err
}

// readUsers reads the users and ids that are taken, unless the plan has them. Most edits need none.
func (p *Plan) readUsers() error {
	if p.siteUsers != nil {
		return nil
	}
	// Users and ids of this server, and those that the nodes had when they joined.
	store := p.editor.Store
	here, err := host.ReadAccounts(p.editor.Paths)
	if err != nil {
		return err
	}
	p.users, p.ids = here.Names, here.IDs
	if p.former, err = store.FormerUIDs(p.ctx); err != nil {
		return err
	}
	if err := p.readNodeUsers(); err != nil {
		return err
	}

	// The last id that was given out, and the users and ids of the sites.
	if p.last, err = store.LastUID(p.ctx); err != nil {
		return err
	}
	users, uids, err := store.SiteUsers(p.ctx)
	if err != nil {
		return err
	}
	p.siteUsers = map[string]bool{}
	for i := range users {
		p.siteUsers[users[i]], p.users[users[i]], p.ids[uids[i]] = true, true, true
	}
	return nil
}

// readNodeUsers notes the users that the nodes had when they joined as taken. A former manager joins with the users of
// the sites, so those that were deleted with their sites since do not count.
func (p *Plan) readNodeUsers() error {
	nodes, err := p.editor.Store.Members(p.ctx)
	if err != nil {
		return err
	}
	for i := range nodes {
		for _, u := range nodes[i].Facts.Users {
			deleted, err := p.wasDeleted(u)
			if err != nil {
				return err
			}
			if !deleted {
				p.users[u.Name], p.ids[u.UID], p.ids[u.GID] = true, true, true
			}
		}
	}
	return nil
}

// wasDeleted reports whether a user is that of a deleted site.
func (p *Plan) wasDeleted(user host.User) (bool, error) {
	if !p.former[user.UID] {
		return false, nil
	}
	former, err := p.editor.Store.FormerSiteOfUser(p.ctx, user.Name)
	return former != nil, err
}

// claim notes the names, the user and the id of a site as taken.
func (p *Plan) claim(s *site.Site) {
	for _, name := range s.Names() {
		p.names[name] = s.Domain
	}
	p.users[s.User], p.ids[s.UID] = true, true
}

// Add plans a new site, and adds it to the change: it checks that the names are free, and chooses the user,
// home, PHP version, certificate and database. The request must have been parsed without errors.
func (p *Plan) Add(r *Request) error {
	s := r.Site
	s.Localhost = !r.Replace // an existing virtual host may use a MariaDB on its own server
	if err := p.readNames(s.Names()); err != nil {
		return err
	}
	if err := cmp.Or(p.checkNew(s.Domain), p.checkFree(&s, nil, cmp.Or(r.CopyOf, r.Owner)), p.readUsers()); err != nil {
		return err
	}
	if !r.Replace {
		if err := p.checkUnserved(s.Names()); err != nil {
			return err
		}
	}
	p.limitLogins(&s.Settings)
	err := cmp.Or(r.checkLoginLimit(&s), p.setPHP(&s, r.PHP), p.checkPHPSettings(&s, r.PHPSet))
	switch {
	case err != nil:
	case r.Owner != "":
		err = p.joinUser(&s, r)
	case r.Existing != nil:
		// The user stays, with its id. The home is a new one on the share, unless it exists already.
		p.setHome(&s, r.Existing.Name)
		s.UID, s.Shell = r.Existing.UID, r.Existing.Shell
		var found bool
		_, found, err = ownerOf(p.editor.Root, s.Dir)
		p.Change.NewHomes[s.Domain] = !found
	default:
		err = p.newUser(&s, r.User)
	}
	if err == nil && r.TLS != "" {
		err = p.setAuthority(&s)
	}
	if err == nil {
		err = cmp.Or(p.setQuota(&s, r.Quota), s.SetDocroot(r.Docroot))
	}
	if err == nil && !r.Replace && r.CopyOf == "" {
		err = p.findPredecessor(&s)
	}
	if err == nil && r.Proxy != "" {
		err = p.trustProxy(&s)
	}
	if err == nil && r.Database {
		err = p.setDatabase(&s)
	}
	if err != nil {
		return fault.Errorf("site %s: %w", s.Domain, err)
	}
	if r.pair != nil {
		p.setCertificate(&s, r.pair)
	}
	p.claim(&s)
	p.added[s.Domain] = true
	return p.Put(s)
}

// checkNew fails if there is a site with this domain. The caller has called readNames.
func (p *Plan) checkNew(domain string) error {
	switch {
	case p.added[domain]:
		return fault.New(fault.Usage, "site %s is listed twice", domain)
	case p.names[domain] == domain:
		return fault.Hint(fault.New(fault.Failed, "site %s already exists", domain), "iwx-site show %[1]s; to change it: iwx-site edit %[1]s", domain)
	}
	return nil
}

// defaultHtaccess applies site.htaccess to a new site.
func (p *Plan) defaultHtaccess(s *site.Settings) {
	if s.ServesFiles() && render.DefaultsToOwn(p.editor.Server, p.editor.Web, cmp.Or(s.Template, "default")) {
		s.Htaccess = site.OwnHtaccess
	}
}

// limitLogins gives a new site the default limit on logins, if it has no setting and that would have an effect.
func (p *Plan) limitLogins(s *site.Settings) {
	if s.LoginLimit == 0 && s.HasOwnApache() && p.canLimitLogins(s.Template) {
		s.LoginLimit = site.DefaultLoginLimit
	}
}

// canLimitLogins reports whether the page cache is enabled, and a template passes requests through it.
func (p *Plan) canLimitLogins(template string) bool {
	if p.editor.Web == nil || !unit.On(p.editor.Root, nil).CacheActive() {
		return false
	}
	t, err := vhost.FindTemplate(p.editor.Root, template, p.editor.Web.Syntax)
	return err == nil && strings.Contains(t.Text, site.CacheHeader)
}

// Put checks a site, renders its virtual host and PHP pool, and adds it to the change. A site with the former
// layout, in the user's own directory, gets the layout of new sites.
func (p *Plan) Put(s site.Site) error {
	s.SetDir(s.Dir)
	s.SetSettings(s.OwnSettings())
	if s.Password != "" && s.Keys == nil { // Servers find the users with a login by their Keys.
		s.Keys = []string{}
	}
	s.InForce = render.Limits(p.editor.Server, &s)
	if err := cmp.Or(s.Check(), p.CheckStored(&s), p.checkServed(&s)); err != nil {
		return err
	}
	if err := p.followProxy(&s); err != nil {
		return err
	}
	text, err := render.VHost(p.editor.Server, p.editor.Web, &s)
	if err != nil && s.Suspended { // a broken template keeps no site from being suspended
		text, err = p.editor.Web.RenderBuiltin(vhost.FieldsOf(p.editor.Root, &s))
	}
	if err != nil {
		return fault.Errorf("site %s: %w", s.Domain, err)
	}
	pool, err := render.Pool(p.ctx, p.editor.Server, p.editor.Web, &s)
	if err != nil {
		return err
	}
	p.Change.Specs = append(p.Change.Specs, site.Spec{Site: s, VHost: text, Pool: pool})
	return nil
}

// Update is Put and then CheckHtaccess, for a site that is stored as row.
func (p *Plan) Update(row *state.SiteRow, s site.Site) error {
	if err := p.Put(s); err != nil {
		return err
	}
	return p.CheckHtaccess(row, &p.Change.Specs[len(p.Change.Specs)-1])
}

// DropBadCertificate takes a certificate that can no longer be served from a site that is being suspended, so that it
// does not stand in the way.
func (p *Plan) DropBadCertificate(s *site.Site) {
	if err := p.CheckStored(s); err != nil {
		p.editor.Warnf("%v; the site has been suspended without it", err)
		s.Certificate = ""
	}
}

// checkUnserved fails if a virtual host that iwx has not made serves one of the names: only one
// of the two would answer.
func (p *Plan) checkUnserved(names []string) error {
	if p.editor.Web == nil {
		return nil
	}
	if p.existing == nil {
		var err error
		if p.existing, err = p.editor.Web.Existing(); err != nil {
			p.editor.Warnf("cannot check whether %s already serves these names: %v", p.editor.Web.Name, err)
			p.existing = &webconf.Served{}
		}
	}
	for _, name := range names {
		foreign := p.existing.Serving(name)
		if foreign == nil {
			continue
		}
		of := ""
		if len(foreign.Names) > 0 && !strings.EqualFold(foreign.Names[0], name) {
			of = " of " + foreign.Names[0]
		}
		return fault.Hint(fault.New(fault.Failed, "%s is already served by the virtual host%s in %s", name, of, foreign.Files[0]), "iwx-site import %s", name)
	}
	return nil
}

// setQuota sets the quota of a site; "" changes nothing. It fails if this server cannot enforce quotas, and
// warns if the site uses more already.
func (p *Plan) setQuota(s *site.Site, size string) error {
	if err := s.SetQuota(size); err != nil || size == "" {
		return err
	}
	return p.checkQuota(s)
}

func (p *Plan) checkQuota(s *site.Site) error {
	if s.Quota == 0 {
		return nil
	}
	if storage := p.editor.Config.Storage; !storage.HasQuotas() {
		return fault.Hint(fault.New(fault.Failed, "the files are on %s, which iwx does not manage, so the quota must be set there", storage.Server),
			"omit --quota, and run this on the file server instead: setquota -u %d 0 %d 0 0 FILESYSTEM", s.UID, s.Quota>>10)
	}
	if err := account.CheckQuotas(filepath.Join("/", p.editor.Root, sites.Share(p.editor.Server))); err != nil {
		return err
	}
	if space, err := (account.Homes{Root: p.editor.Root}).Space(s); err == nil && space.Used > s.Quota {
		p.Change.Warnings = append(p.Change.Warnings, fmt.Sprintf("user %s already uses %s, which exceeds the quota, and can no longer write files", s.User, human.Size(space.Used)))
	}
	return nil
}

// CheckHtaccess guards against opening files by accident. It fails if the old virtual host of a site (row)
// let .htaccess set everything, the new one (spec) does not, and the site has such files: rules that close
// paths might be ignored. The flag --htaccess overrides it. A suspended site passes, and its spec is marked,
// so that the check applies when it is resumed.
func (p *Plan) CheckHtaccess(row *state.SiteRow, spec *site.Spec) error {
	wasOpen := render.IsOpen(row.VHost) || strings.HasSuffix(row.VHost, render.WasOpen)
	if row.Suspended && !strings.Contains(row.VHost, "AllowOverride") && strings.Contains(row.VHost, "<VirtualHost") {
		// A suspended virtual host does not show the setting. If an earlier template made it, assume it was
		// open.
		text, err := render.VHost(p.editor.Server, p.editor.Web, &row.Site)
		wasOpen = wasOpen || err != nil || text != row.VHost
	}
	if p.htaccess || !wasOpen || render.IsOpen(spec.VHost) {
		return nil
	}
	if spec.Suspended {
		spec.VHost += render.WasOpen
		return nil
	}
	root := filepath.Join(p.editor.Root, row.Root)
	for _, pattern := range []string{".htaccess", "*/.htaccess"} {
		found, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fault.Hint(fault.New(fault.Failed, "site %s: %s has been unrestricted until now and would be partly ignored, which could expose files that it protects", row.Domain, found[0]),
				"read iwx-htaccess(7), then run: iwx-site edit %[1]s --htaccess limited\nor, if all your customers trust each other: iwx-site edit %[1]s --htaccess full", row.Domain)
		}
	}
	return nil
}
