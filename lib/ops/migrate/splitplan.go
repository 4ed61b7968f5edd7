package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/archive/reconcile"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/answers"
	"iwx/lib/ops/sites/appurl"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/ops/sites/ownership"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// A Split is the plan to move one of an account's sites to a new account. The two accounts have different owners, so
// nothing crosses unless it belongs to the site or the administrator has named it.
type Split struct {
	*Importer
	Steps plan.Steps

	site      *site.Site
	others    []*site.Site // the sites that stay
	leftover  *site.Site   // the provisional copy that an interrupted run has left; nil for none
	selection *ownership.Selection
	export    *Export
	handover  *lifecycle.Handover
	pages     *answers.Watch // the site's answers before the move
	hasMoved  bool
}

// PlanSplit plans to move a site to the new account m.User. choice names what else is to be copied.
func (m *Importer) PlanSplit(s *site.Site, choice ownership.Choice) (*Split, error) {
	all, err := sites.OfUser(m.ctx, m.server, s)
	if err != nil {
		return nil, err
	}
	m.moving = true
	split := &Split{Importer: m, site: s, others: all[1:]}
	if split.IsDone() {
		return split, nil
	}
	err = split.plan(choice)
	if err != nil && !m.DryRun { // An interrupted run that cannot be finished must not keep the site offline.
		err = errors.Join(err, split.liftSuspension())
	}
	return split, err
}

// IsDone reports whether an earlier run has moved the site.
func (m *Split) IsDone() bool { return len(m.others) == 0 && m.site.User == m.User }

// LeavesUnassigned reports whether something stays behind that the site may need.
func (m *Split) LeavesUnassigned() bool {
	if m.IsDone() {
		return false
	}
	return slices.ContainsFunc(slices.Concat(m.selection.Paths, m.selection.Databases), func(p ownership.Part) bool {
		return !p.Taken && p.Relation != ownership.Foreign
	})
}

func (m *Split) plan(choice ownership.Choice) (err error) {
	s := m.site
	if len(m.others) == 0 {
		return fault.Hint(fault.New(fault.Failed, "%s is already the only site of account %s", s.Domain, s.User), "iwx-account show %s", s.User)
	}
	if err := m.checkUser(); err != nil {
		return err
	}
	m.selection, err = selectParts(m.ctx, m.server, append([]*site.Site{s}, m.others...), choice)
	if err != nil {
		return err
	}
	m.export, err = m.describe()
	if err != nil {
		return err
	}
	if err := m.export.CheckNoHandMade(); err != nil {
		return err
	}
	if err := m.checkDatabaseNames(); err != nil {
		return err
	}
	before, err := m.server.Store.Owners(m.ctx)
	if err != nil {
		return err
	}
	m.handover, err = lifecycle.PlanHandover(m.ctx, m.server, before, ownersAfterSplit(before, s.Domain, m.User))
	if err != nil {
		return err
	}
	return m.list()
}

// checkUser fails unless the name of the new account is unused. Homes, snapshots and mail go by that name, so the new
// owner would inherit those of an earlier one.
func (m *Split) checkUser() error {
	if err := site.CheckUser(m.User); err != nil {
		return err
	}
	editor, err := sites.Begin(m.ctx, m.server, m.DryRun) // The lock settles what an interrupted run has left half done.
	if err != nil {
		return err
	}
	editor.Unlock()
	earlier, err := m.server.Store.SiteNamed(m.ctx, m.provisional())
	if err != nil {
		return err
	}
	if earlier != nil {
		return m.checkLeftover(earlier)
	}
	if _, err := plan.UserForCopy(m.ctx, m.server, m.site, m.provisional(), m.User, m.DryRun); err != nil {
		return m.refuseName(err)
	}
	former, err := m.server.Store.FormerSiteOfUser(m.ctx, m.User)
	if err != nil {
		return err
	}
	if former != nil && former.Domain != m.provisional() {
		return fault.Hint(fault.New(fault.Failed, "the name %s was used for the deleted site %s, whose files or snapshots may still exist",
			m.User, former.Domain), anotherName)
	}
	dir := path.Join(m.server.Config.Homes(), m.User)
	if (ownership.Tree{Dir: path.Join("/", m.server.Root)}).Has(dir) {
		return fault.Hint(fault.New(fault.Failed, "%s already exists", dir), "move it out of the way, or "+anotherName)
	}
	return nil
}

// anotherName is the hint for a name that the new account cannot have.
const anotherName = "choose another name for the new account"

// refuseName rewords an error about the provisional site, whose name and hints mean nothing to the administrator.
func (m *Split) refuseName(err error) error {
	reason := strings.TrimPrefix(fault.Message(err), "site "+m.provisional()+": ")
	return fault.Hint(fault.New(fault.CodeOf(err), "cannot create account %s: %s", m.User, reason), anotherName)
}

// databaseNames returns the names of the databases' copies, by those of the originals.
func (m *Split) databaseNames() map[string]string {
	names := map[string]string{}
	for i, d := range reconcile.CopyOf(m.export.Account, archive.Describe(m.User, nil), m.site.Domain, nil).Databases {
		names[m.export.Databases[i].Name] = d.Name
	}
	return names
}

// checkDatabaseNames fails if another account has the name of a copy. The move would only find that out once the site
// has been taken offline and copied.
func (m *Split) checkDatabaseNames() error {
	var own uint32 // No site has the UID of root.
	if m.leftover != nil {
		own = m.leftover.UID
	}
	for _, name := range slices.Sorted(maps.Values(m.databaseNames())) {
		if err := m.server.Store.CheckDatabaseFree(m.ctx, name, own); err != nil {
			return m.refuseName(err)
		}
	}
	return nil
}

// checkLeftover fails unless the site with the provisional name is what an interrupted run of this split has left.
func (m *Split) checkLeftover(earlier *state.SiteRow) error {
	ids, err := sites.ReadIDs(m.server)
	if err != nil {
		return err
	}
	discard := "discard its copy: iwx-site delete --purge " + earlier.Domain
	if earlier.User != m.User {
		return fault.Hint(fault.New(fault.Failed, "the move of %s to account %s is unfinished", m.site.Domain, earlier.User),
			"finish it: iwx-account split %s %s\nor %s", m.site.Domain, earlier.User, discard)
	}
	if !ids.IsCopy(&earlier.Site, m.site, m.provisional()) {
		return fault.Hint(fault.New(fault.Failed, "site %s already exists, and is not a copy of %s", earlier.Domain, m.site.Domain),
			"iwx-site show %s", earlier.Domain)
	}
	m.leftover = &earlier.Site
	return nil
}

// describe returns the export of the selection.
func (m *Split) describe() (*Export, error) {
	return describeSites(m.ctx, m.server, m.site, false, m.selection)
}

// ownersAfterSplit returns the owners of all domains once a site belongs to another user.
func ownersAfterSplit(before state.Owners, domain, user string) state.Owners {
	after := maps.Clone(before)
	for name, owner := range before {
		if owner.Site == domain {
			after[name] = state.Owner{User: user, Site: domain}
		}
	}
	return after
}

// list writes the plan down: first what crosses, then what stays, and whether the site is online afterwards.
func (m *Split) list() error {
	s, tree := m.site, ownership.Live(m.server.Root, m.site)
	copies, err := lifecycle.CopySteps(m.ctx, m.server, []*site.Site{s})
	if err != nil {
		return err
	}
	copies = lists.Filter(copies, func(step plan.Step) bool { return step.Name != m.provisional() })
	services, err := appurl.Services(m.ctx, tree)
	if err != nil {
		return err
	}
	roots := map[string]string{}
	for _, other := range lists.Filter(m.others, func(other *site.Site) bool { return other.ServesFiles() }) {
		roots[other.Domain], _ = tree.Resolve(other.RelativeRoot())
	}
	newNames := m.databaseNames()
	unadaptable, err := m.findUnadaptable(newNames)
	if err != nil {
		return err
	}
	if err := m.checkKeepsWorking(unadaptable); err != nil {
		return err
	}
	if err := m.checkDependencies(); err != nil {
		return err
	}

	m.Steps = slices.Concat(
		leftoverSteps(m.leftover),
		movingSteps(s, m.User),
		partSteps("path", m.selection.Paths, nil),
		partSteps("database", m.selection.Databases, newNames),
		m.handover.Steps,
		stayingSteps(s),
		suspensionSteps(s, m.User, unadaptable),
		tieSteps(m.selection, roots, services),
		lifecycle.References(m.others, s.Domain, append(s.Names(), wordsFor(s, m.selection)...)),
		copies)
	slices.SortStableFunc(m.Steps, func(a, b plan.Step) int { return cmp.Compare(rank(a), rank(b)) })
	return nil
}

// rank orders the steps of a split.
func rank(step plan.Step) int {
	return slices.Index([]string{"delete", "create", "move", "copy", "revoke", "leave", "keep", "suspend", "resume"}, step.Action)
}

// leftoverSteps lists the copy of an interrupted run, which may be nil.
func leftoverSteps(leftover *site.Site) (steps plan.Steps) {
	if leftover == nil {
		return nil
	}
	const detail = "an interrupted run has left it"
	steps.Add("delete", "site", leftover.Domain, detail)
	for _, name := range leftover.DatabaseNames() {
		steps.Add("delete", "database", name, detail)
	}
	return steps
}

// movingSteps lists the site with the settings that go with it.
func movingSteps(s *site.Site, user string) (steps plan.Steps) {
	steps.Add("create", "user", user, "with the limits and the shell of "+s.User)
	steps.Add("move", "site", s.Domain, "from account "+s.User+" to account "+user)
	for _, alias := range s.Aliases {
		steps.Add("move", "alias", alias, "")
	}
	if s.Certificate != "" {
		steps.Add("move", "certificate", s.Domain, "with its private key")
	}
	for _, p := range s.Programs {
		steps.Add("move", "program", p.Name+" of "+s.Domain, "")
	}
	if s.OwnCrontab != "" {
		steps.Add("move", "crontab", s.Domain, "")
	}
	return steps
}

// stayingSteps lists the logins that stay with the old account.
func stayingSteps(s *site.Site) (steps plan.Steps) {
	if len(s.Keys) > 0 {
		steps.Add("leave", "SSH keys", s.User, human.Count(len(s.Keys), "key", "keys"))
	}
	if s.Password != "" {
		steps.Add("leave", "SFTP password", s.User, "")
	}
	for _, u := range s.DatabaseUsers {
		steps.Add("leave", "database user", u.Name, "gets no privileges on the copies")
	}
	if s.PHP != "" {
		steps.Add("leave", "PHP sessions", s.User, "visitors have to log in again")
	}
	return steps
}

// partSteps lists the paths or databases of a selection. newNames has the names of the copies, where those differ.
func partSteps(kind string, parts []ownership.Part, newNames map[string]string) (steps plan.Steps) {
	for _, part := range parts {
		switch {
		case part.Taken && newNames[part.Name] != "":
			steps.Add("copy", kind, part.Name, fmt.Sprintf("%s; the copy is %s", reason(part.Relation), newNames[part.Name]))
		case part.Taken:
			steps.Add("copy", kind, part.Name, reason(part.Relation))
		case part.Relation == ownership.Shared:
			steps.Warn("leave", kind, part.Name, "is shared with other sites, and is not copied")
		default:
			steps.Add("leave", kind, part.Name, reason(part.Relation))
		}
	}
	return steps
}

// reason says whose a part is.
func reason(r ownership.Relation) string {
	switch r {
	case ownership.Own:
		return "belongs to the site"
	case ownership.Shared:
		return "is shared with other sites"
	case ownership.Foreign:
		return "belongs to other sites"
	case ownership.Former:
		return "was left by a site that was split off or deleted"
	}
	return "belongs to no site"
}

// missingSteps warns of the paths that the selected files lead to or name, and that stay behind.
func missingSteps(selection *ownership.Selection) (steps plan.Steps) {
	const most = 20
	for _, link := range selection.Broken {
		steps.Warn("leave", "path", link.Target, "is not copied, so the link %s will lead nowhere", link.Name)
	}
	for _, named := range selection.Missing[:min(most, len(selection.Missing))] {
		steps.Warn("leave", "path", named.Target, "is not copied, but %s names it; if the site needs it, add --with-path %s",
			named.Name, queue.Quote(named.Target))
	}
	return steps
}

// tieSteps warns of what still connects the selected files with the old account. roots has the document roots of the
// sites that stay, by domain, and services has the result of appurl.Services.
func tieSteps(selection *ownership.Selection, roots, services map[string]string) (steps plan.Steps) {
	steps = missingSteps(selection)
	for _, part := range selection.Paths {
		for _, domain := range slices.Sorted(maps.Keys(roots)) {
			below, isNested := strings.CutPrefix(part.Name, roots[domain]+"/")
			if isNested && part.Taken && part.Relation == ownership.Own {
				steps.Warn("keep", "path", part.Name, "stays online at %s/%s until you delete it from the old account", domain, below)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if selection.Takes(name) {
			steps.Warn("keep", "login", "in "+name, "gives both accounts access to %s; change it for one of them", services[name])
		}
	}
	return steps
}

// wordsFor returns the names by which a command could refer to the files or the databases of a site.
func wordsFor(s *site.Site, selection *ownership.Selection) (words []string) {
	for _, part := range selection.Paths {
		if part.Taken && part.Relation == ownership.Own {
			words = append(words, strings.TrimPrefix(part.Name, site.HomeName+"/")) // Jobs start in the home.
		}
	}
	for _, part := range selection.Databases {
		if part.Taken && part.Name != s.User { // The user's name is part of every absolute path.
			words = append(words, part.Name)
		}
	}
	return words
}
