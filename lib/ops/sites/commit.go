package sites

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/desired/zonestate"
	"iwx/lib/dns"
	"iwx/lib/lb/health"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/ops/sites/needs"
	"iwx/lib/ops/sites/reload"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/pagecache"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Change is a change of sites.
type Change struct {
	state.SiteChange
	NewHomes map[string]bool     // domains whose homes the change makes
	Taken    map[string]Adoption // what sites take over, by domain; nil for nothing
	Inherits map[string]string   // the deleted sites whose users the new sites take over, by domain
	Warnings []string            // what works and is mostly a mistake, in a sentence each
	Restart  bool                // the change only restarts the sites, which needs neither Varnish nor Redis
	Restores bool                // the caller fills the new databases afterwards
	Publish  bool                // the administrator intends it to serve what has been protected
	Routine  bool                // nobody could decide about its effect, as with a renewal, so no answers are compared

	// KeepsHosts says that the change is not about how its sites are served, as when it ends a login. A changed template
	// then neither holds it up nor is applied, except to a site that moves to another user.
	KeepsHosts bool

	// Predecessors are the deleted sites whose files new sites get, by the new domain. They are marked as suspended,
	// since nothing serves them.
	Predecessors map[string]*site.Spec

	Content Content // of an imported account; nil for none

	NewDatabases []*site.Database // Commit finds them
	databases    databaseChange
	zoneNotes    []string
	changedNames []string        // those that sites gain or give up
	exchanged    map[string]bool // by domain; see ExchangeFiles
}

// Content fills the sites of a change before they are served. If the change fails, new homes and databases are
// deleted with what is in them.
type Content interface {
	Place(ctx context.Context) error // before the homes are made
	Load(ctx context.Context) error  // after the databases are created
}

// Adoption describes the existing files and user that an imported site adopts.
type Adoption struct {
	From       string            // directory to copy, "" if the files are in their place already
	FormerUser *site.FormerUser  // the former settings of a user that stays; nil for a new user
	Replaced   []site.HiddenFile // files that its virtual host replaces

	Front *FrontPage // nil if the old virtual host serves none
}

// FrontPage describes the front page of a virtual host that is imported.
type FrontPage struct {
	At      netip.Addr // the address that the virtual host is bound to, if any
	MayMove bool       // the administrator has accepted that it changes
}

// Commit checks a change, applies it on this server, and then writes it to the state and the queue in one
// transaction. It returns the id of the last queue entry. On an error it undoes everything; the next Lock
// undoes what is left. A change of settings that would open something is such an error. awaited says that the caller
// waits for the nodes, so that they reload their web servers at once.
func (e *Editor) Commit(ctx context.Context, ch *Change, awaited bool) (op queue.OpID, err error) {
	defer func(asked int) { ch.Specs = ch.Specs[:asked] }(len(ch.Specs))
	before, warnings, err := e.prepare(ctx, ch)
	if err != nil {
		return op, err
	}
	for i := range ch.Specs {
		local.Concerns(ctx, ch.Specs[i].Domain)
	}
	if ch.KeepsHosts {
		ch.keepVirtualHosts(before)
	}
	pages, err := e.watchAnswers(ctx, ch, before)
	if err != nil {
		return op, err
	}
	e.rememberServed(ch, before)
	if ch.Drafts, err = e.drafts(ctx, site.Order{Specs: ch.Specs, WaitForReload: awaited}, Baseline()); err != nil {
		return op, err
	}
	sessionWarnings, err := e.openSessions(ctx, ch, before)
	if err != nil {
		return op, err
	}
	pages.AskBefore(ctx)

	// Save the intent first, so that the change can be undone even after a crash.
	intent, err := e.saveIntent(ctx, ch)
	if err != nil {
		return op, err
	}
	drops := lists.Map(ch.databases.removed, func(of *site.Database) site.Drop { return site.Drop{Name: of.Name, Site: of.Site} })
	if len(drops) > 0 {
		ch.Rest = &site.Intent{At: intent.At, By: intent.By, Drops: drops}
	}
	watch := zonestate.WatchNames(ctx, e.Server, append(zoneDomains(&ch.SiteChange), ch.changedNames...)...)
	if err := e.applyHere(ctx, ch, intent); err != nil {
		return op, e.undo(ctx, err)
	}
	compared := pages.Compare(ctx)
	if refusal := e.refusal(ch, before, compared, "the change was taken back"); refusal != nil {
		return op, e.takeBack(ctx, refusal)
	}
	if err := e.keepOnManager(ctx, ch, before, awaited); err != nil {
		return op, e.undo(ctx, err)
	}
	op, err = e.Save(ctx, &ch.SiteChange)
	if err != nil {
		return op, e.undo(ctx, err)
	}
	e.Poke()
	if ch.databases.server != nil || ch.Content != nil || len(before) < len(ch.Specs) {
		e.updatePauses(ctx, ch.Specs)
	}
	for _, note := range ch.zoneNotes {
		e.Notef("%s", note)
	}
	watch.Report(ctx, nil)
	e.warnIfStopped(ctx)
	e.WarnAll(slices.Concat(ch.Warnings, warnings, sessionWarnings))
	compared.Warn(e.Server, "")
	return op, errors.Join(e.dropRemoved(ctx, drops), e.applier.pruneCertificates(ctx))
}

// Check makes the checks of Commit, and returns its warnings. The change cannot be committed afterwards.
func (e *Editor) Check(ctx context.Context, ch *Change) (warnings []string, err error) {
	_, warnings, err = e.prepare(ctx, ch)
	return append(ch.Warnings, warnings...), err
}

// prepare adds the other sites of the same users to a change, and checks it. It returns the sites before the
// change, by domain.
func (e *Editor) prepare(ctx context.Context, ch *Change) (before map[string]*state.SiteRow, warnings []string, err error) {
	if err := e.followNestedSites(ctx, ch); err != nil {
		return nil, nil, err
	}
	users, err := e.shareSettings(ctx, ch)
	if err == nil {
		before, err = e.storedSites(ctx, ch.Specs)
	}
	if err == nil {
		warnings, err = e.check(ctx, ch, before)
	}
	if err == nil {
		err = e.checkDatabases(ctx, ch, users)
	}
	return before, append(warnings, lifetimeWarnings(ch.Specs, users, before)...), err
}

// check fails if a DNS zone of the changed sites cannot be served, a server lacks software that they need, or they would
// publish an application's source. It returns warnings for lacks that do not stop the change. before has the sites before the
// change, by domain.
func (e *Editor) check(ctx context.Context, ch *Change, before map[string]*state.SiteRow) (warnings []string, err error) {
	if err := e.checkSourceStaysPrivate(ch, before); err != nil {
		return nil, err
	}
	if err := e.checkRedirects(ctx, ch, before); err != nil {
		return nil, err
	}
	newZones, err := e.checkZones(ctx, ch, before)
	if err != nil {
		return nil, err
	}
	if err := e.applier.checkModules(ctx, ch.Specs); err != nil {
		if command := fault.HintOf(err); command != "" { // the nodes probably lack them too
			err = fault.Hint(err, "install it on every server: iwx-queue run --baseline -- sh -c '%s'", command)
		}
		return nil, err
	}
	needed := ch.Specs
	if ch.Restart {
		needed = lists.Map(needed, func(s site.Spec) site.Spec { s.Cache, s.Shield = 0, false; return s })
	}
	unchecked, err := e.checkHostWarnings(ctx, ch.Specs, before)
	if err != nil {
		return nil, err
	}
	warnings, err = needs.Check(ctx, e.Server, e.Web, needed, newZones)
	return slices.Concat(cacheWarnings(ch.Specs, before), unchecked, warnings), err
}

// cacheWarnings says what a page cache cannot do, if the change turns one on, and names new rules that look like a mistake.
func cacheWarnings(specs []site.Spec, before map[string]*state.SiteRow) (warnings []string) {
	var domains []string
	for i := range specs {
		row := before[specs[i].Domain]
		for _, rule := range specs[i].CacheIgnore {
			if pagecache.IsPersonal(rule) && (row == nil || !slices.Contains(row.CacheIgnore, rule)) {
				warnings = append(warnings, fmt.Sprintf("%s looks like a login or a cart, whose visitors would get a stranger's pages; to undo that: iwx-site edit %s --cache-keep '%[1]s'",
					rule, specs[i].Domain))
			}
		}
		if specs[i].HasCache() && !specs[i].Deleted && (row == nil || row.Cache == 0) {
			domains = append(domains, specs[i].Domain)
		}
	}
	if domains == nil {
		return warnings
	}
	return append(warnings, fmt.Sprintf("address, GeoIP and Referer rules of %s do not apply to every request for a cached page; see iwx-cache(7)",
		human.JoinAtMost(domains, 5)))
}

// checkZones fails if the names of the sites would give a DNS zone that cannot be served, or end a signed one
// too early. It reports whether BIND gets new zones. before has the sites before the change, by domain.
func (e *Editor) checkZones(ctx context.Context, ch *Change, before map[string]*state.SiteRow) (newZones bool, err error) {
	specs := ch.Specs
	var names, former, certified []string
	for i := range specs {
		if !specs[i].Deleted {
			names = append(names, specs[i].Names()...)
		}
		if row := before[specs[i].Domain]; row != nil {
			former = append(former, row.Names()...)
			if row.Challenges == "" && specs[i].Challenges != "" { // CAA records matter from now on.
				certified = append(certified, specs[i].Names()...)
			}
		}
	}
	staying := lists.Set(names)
	leaving := lists.Filter(former, func(name string) bool { return !staying[name] })
	if ch.zoneNotes, err = dnsops.Release(ctx, e.Server, leaving, &ch.SiteChange); err != nil {
		return false, err
	}
	adopted, err := e.Store.AdoptedZones(ctx)
	if err != nil {
		return false, err
	}
	known := lists.Set(former)
	added := lists.Filter(names, func(name string) bool {
		return !known[name] && !slices.ContainsFunc(adopted, func(zone string) bool { return dns.Within(name, zone) })
	})
	ch.changedNames = slices.Concat(added, leaving, certified)
	if added != nil && dnsops.Serves(e.Server) {
		ch.zoneNotes = append(ch.zoneNotes, "added "+human.JoinAtMost(added, 5)+" to the cluster's DNS")
	}
	return dnsops.CheckNames(ctx, e.Server, names, former)
}

// zoneDomains returns the zones and the mail domains that a change writes or deletes.
func zoneDomains(ch *state.SiteChange) []string {
	domains := slices.Concat(ch.DeletedZones, ch.KeptZones)
	for _, zone := range ch.Zones {
		domains = append(domains, zone.Name)
	}
	for _, domain := range ch.MailDomains {
		domains = append(domains, domain.Name)
	}
	for _, name := range ch.DeletedMail {
		if !strings.Contains(name, "@") {
			domains = append(domains, name)
		}
	}
	return domains
}

// storedSites returns the stored version of each site in specs, by domain. New and deleted sites are left out.
func (e *Editor) storedSites(ctx context.Context, specs []site.Spec) (map[string]*state.SiteRow, error) {
	rows := map[string]*state.SiteRow{}
	for i := range specs {
		row, err := e.Store.SiteNamed(ctx, specs[i].Domain)
		if err != nil {
			return nil, err
		}
		if row != nil && row.Domain == specs[i].Domain && !row.Deleted {
			rows[row.Domain] = row
		}
	}
	return rows, nil
}

// openSessions creates the Redis users for the sites whose PHP pool is new or changed. If each server keeps
// its own sessions instead, it returns a warning for each web policy without persistence, which would log
// visitors out. before has the sites before the change, by domain.
func (e *Editor) openSessions(ctx context.Context, ch *Change, before map[string]*state.SiteRow) (warnings []string, err error) {
	if ch.Restart {
		return nil, nil
	}
	var pools []site.Spec // other changes do not need Redis
	for _, spec := range ch.Specs {
		if row := before[spec.Domain]; !spec.Suspended && !spec.Deleted && (row == nil || row.Suspended || row.Pool != spec.Pool) {
			pools = append(pools, spec)
		}
	}
	hasFormer := func(uid uint32) bool { // The user's other sites keep their pools, as do nodes until they run the entry.
		rows, err := e.Store.SitesOfUser(ctx, uid)
		return err != nil || len(rows) > 0
	}
	if err := e.setRedisUsers(ctx, pools, hasFormer); err != nil {
		return nil, err
	}
	if e.Config.PHP.Sessions != "sticky" || !slices.ContainsFunc(pools, func(s site.Spec) bool { return s.PHP != "" }) {
		return nil, nil
	}
	setup, err := e.Store.Balancing(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range setup.Policies {
		if (p.Check.Kind == health.HTTP || p.Check.Kind == health.HTTPS) && p.Persistence == 0 && !p.OneServer {
			warnings = append(warnings, fmt.Sprintf("policy %s will log visitors out because each server has its own sessions; enable persistence: iwx-lb edit %s --vip %s --persistence 30m", &p, p.Name(), p.VIP))
		}
	}
	return warnings, nil
}

// saveIntent saves the intent of a change in the state, so that settleLeftovers can undo the change after a
// crash.
func (e *Editor) saveIntent(ctx context.Context, ch *Change) (*site.Intent, error) {
	intent := &site.Intent{At: e.Now(), By: e.Operator(), Loads: ch.Content != nil, Revives: len(ch.Revived) > 0}
	for _, spec := range ch.Specs {
		taken := ch.Taken[spec.Domain]
		intent.Begun = append(intent.Begun, site.Begun{Spec: spec, NewHome: ch.NewHomes[spec.Domain], FormerUser: taken.FormerUser, Replaced: taken.Replaced})
	}
	ch.WebServer = e.webName
	return intent, e.Store.SaveSiteIntent(ctx, intent)
}

// undo undoes a change that has failed with the error cause, even after an interrupt. It returns cause,
// together with its own error if it cannot undo everything.
func (e *Editor) undo(c context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c), undoLimit)
	defer cancel()
	if undoErr := e.settleLeftovers(ctx); undoErr != nil {
		return fault.Hint(fault.New(fault.CodeOf(cause), "%w; the rollback also failed: %w", cause, undoErr),
			"fix the cause; the next site change will finish the rollback")
	}
	return cause
}

// applyHere applies a change on the manager, before the state has it. It uses a copy of the applier that also
// makes homes and databases, and takes new certificates from the change.
func (e *Editor) applyHere(ctx context.Context, ch *Change, intent *site.Intent) error {
	applier := e.applierFor(intent)
	applier.homes = func(ctx context.Context, specs []site.Spec) error {
		if ch.Content != nil {
			if err := ch.Content.Place(ctx); err != nil {
				return err
			}
		}
		if err := e.makeHomes(ctx, specs); err != nil {
			return err
		}
		if err := e.fillHomes(ctx, ch); err != nil {
			return err
		}
		return ch.makeDatabases(ctx)
	}
	applier.fetch = func(ctx context.Context, digest string) ([]byte, error) {
		if pem := ch.Certificates[digest]; pem != nil {
			return pem, nil
		}
		return e.applier.fetch(ctx, digest)
	}
	if err := applier.apply(ctx, ch.Specs); err != nil {
		return err
	}
	e.applier.request = applier.request
	return applier.reload(ctx, reload.OnlyIfDue)
}
