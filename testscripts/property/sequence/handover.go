package sequence

import (
	"maps"
	"slices"
	"strings"

	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/sys/host"
)

// This file has the operations that involve two customers, and says which secrets each of them names.

// isInDomains reports whether a fact is about the mail, the zone or the keys of one of the domains.
func isInDomains(f fact, domains []string) bool {
	kinds := []string{"mail_domains", "addresses", "zones", "dnssec_keys", "dns_providers"}
	return slices.Contains(kinds, f.kind) && slices.ContainsFunc(domains, func(domain string) bool {
		return dns.Within(mail.Domain(f.name), domain)
	})
}

// isDataOf reports whether a fact is about a file of a site, or the rows of its database.
func (w world) isDataOf(s, f fact) bool {
	if f.kind == "databases" {
		return f.field == "rows" && f.name == w.get(s, "database")
	}
	if w.isInNestedSite(s, f.name) {
		return false
	}
	dirs := []string{w.root(s)}
	for _, dir := range w.list(s, "app_dirs") {
		dirs = append(dirs, home(s.user)+"/"+dir)
	}
	return f.kind == ownFile && slices.ContainsFunc(dirs, func(dir string) bool { return host.Within(f.name, dir) })
}

// isNamedBySplit reports whether a secret belongs to a site. The password of its database does not, because the old
// account keeps that database.
func (w world) isNamedBySplit(s fact, seen sighting) bool {
	f := seen.where
	if f.user != s.user || seen.place == inDatabaseLogin {
		return false
	}
	return f.kind == "sites" && f.name == s.name || w.isDataOf(s, f) || isInDomains(f, w.siteNames(s))
}

// isNamedByClone reports whether the copy of a site gets a secret: the settings that the inventory gives to a clone, and
// all files and rows except those of other sites. One site of several gets none of the account's SSH and SFTP logins.
func (w world) isNamedByClone(s fact, seen sighting) bool {
	f := seen.where
	isLogin := seen.place == inAuthorizedKey || seen.place == inPassword || host.Within(f.name, home(s.user)+"/home/.ssh")
	switch {
	case f.user != s.user || seen.place == inDatabaseLogin:
		return false
	case isLogin && len(w.parts(s.user, "sites")) > 1:
		return false
	case f.kind == ownFile || f.field == "rows":
		return !slices.ContainsFunc(w.parts(s.user, "sites"), func(other fact) bool {
			return other != s && w.isDataOf(other, f)
		})
	case f.kind == "account" || f.kind == "sites" && f.name == s.name:
		return slices.ContainsFunc(places()[seen.place], func(field string) bool {
			return strings.Contains(field, ".") && inventory.Carries(inventory.Clone, field)
		})
	}
	return false
}

func (r *run) clone() {
	s := r.site()
	r.users = nil // The original counts as another account.
	copied := r.addCopy(s)
	r.checkNewOwner(copied.user)
	r.checkCopy(r.now, s, copied)
	if r.roll("refresh", 3) == 0 {
		r.write(copied.user)
		r.do("iwx-site clone %s %s --replace", s.name, copied.name)
		r.checkCopy(r.now, s, copied)
	}
	r.plant(copied)
}

// goLive changes a staging copy, puts it live, and refreshes it. The live account may change only in its content.
func (r *run) goLive() {
	s := r.site()
	copied := r.addCopy(s)
	r.write(copied.user)
	before := r.now
	r.do("iwx-site clone %s %s --replace --user %s", copied.name, s.name, s.user)
	r.checkCopy(before, copied, s)
	r.checkBack(before, "data")
	r.do("iwx-site clone %s %s --replace", s.name, copied.name)
	r.checkBack(before, "data")
	r.checkCopy(r.now, s, copied)
	r.plant(copied)
}

// An origin is the account of a site before a split, and a snapshot from that time.
type origin struct {
	user, snapshot string
	files, rows    string // the site's data in the snapshot
}

func (r *run) split() {
	s := r.siteAmong(2)
	mustResume := r.prepareSplit(s)
	r.takeSnapshot()
	snapshot, _, _ := strings.Cut(must("iwx-backup list -H -o snapshot"), "\n")
	before := r.now
	r.forget(s)
	moved := fact{r.newUser(), "sites", s.name, ""}
	r.allow(moved.user, func(seen sighting) bool { return before.isNamedBySplit(s, seen) && !r.isLeftover(s, seen.where) })
	r.leftovers = append(r.leftovers, leftover{uidOf(s.user), before.root(s)})
	flags := ""
	if r.roll("with a file", 3) == 0 {
		dump := fact{s.user, ownFile, home(s.user) + "/home/dump.sql", ""}
		flags = " --with-path home/dump.sql"
		r.allow(moved.user, func(seen sighting) bool { return seen.where == dump })
	}
	killed := r.do("iwx-account split %s %s --yes"+flags, s.name, moved.user)
	r.checkSecrets()
	r.checkCopy(before, s, moved)
	if r.now.isOffline(moved) != before.isOffline(s) {
		failf("the suspension of %s has changed", s.name)
	}
	for f, value := range before {
		kept := f.kind != "sites" && !isLink(f) || f.field == "aliases" || f.field == "own_crontab"
		if f.user == s.user && mail.Domain(f.name) == s.name && kept {
			r.expect(fact{moved.user, f.kind, f.name, ""}, f.field, value)
		}
	}
	if !killed { // The run that was killed may have said it.
		r.checkLinks(s.user, moved.user, before.siteNames(s))
		r.checkJobs(s.user, before.root(s))
	}
	if mustResume {
		r.do("iwx-site resume %s", s.name)
	}
	r.splits[moved] = origin{s.user, snapshot, before.get(s, "data"), before.get(before.databaseOf(s), "data")}
	r.plant(moved)
}

// prepareSplit does what a split asks for if the shared crontab has a job for the site: it removes the job, or suspends
// the site. It reports whether it has suspended it.
func (r *run) prepareSplit(s fact) (suspended bool) {
	root := r.now.root(s) + "/"
	if !strings.Contains(r.now.get(accountOf(s.user), "crontab"), root) || r.now.get(s, "suspended") != "" {
		return false
	}
	r.prepare("! iwx-account split %s %s --yes", s.name, r.word())
	suspended = r.roll("suspend", 2) == 0
	if suspended {
		r.prepare("iwx-site suspend %s", s.name)
	} else {
		r.prepare("iwx-site cron show %s | sed '\\|%s|d' >jobs; echo @yearly true >>jobs; iwx-site cron set %[1]s jobs", s.name, root)
	}
	r.look()
	return suspended
}

// rollBackSplit returns a site to the time before its split. That names nothing which the split has not named.
func (r *run) rollBackSplit() {
	candidates := map[string]fact{}
	for s := range r.splits {
		if r.now[s] != "" {
			candidates[s.name] = s
		}
	}
	s := candidates[r.pick(slices.Collect(maps.Keys(candidates))...)]
	from := r.splits[s]
	r.users = append(r.users, s.user)
	r.write(s.user)
	r.do("iwx-backup restore %s --replace --at %s"+r.pick("", " --user "+from.user), s.name, from.snapshot)
	r.checkSecrets()
	r.expect(s, "data", from.files)
	r.expect(r.now.databaseOf(s), "data", from.rows)
}

// assign gives the mail, the zone and the keys of a domain to another account.
func (r *run) assign() {
	to := r.site().user
	owners := map[string]string{}
	for _, f := range slices.Concat(r.now.parts("", "mail_domains"), r.now.parts("", "zones")) {
		if f.user != to {
			owners[f.name] = f.user
		}
	}
	domain := r.pick(slices.Collect(maps.Keys(owners))...)
	from, before := owners[domain], r.now
	r.users = append(r.users, from)
	isNamed := func(f fact) bool { return f.user == from && isInDomains(f, []string{domain}) }
	r.allow(to, func(seen sighting) bool { return isNamed(seen.where) })
	killed := r.do("iwx-account assign %s %s", to, domain)
	for f, value := range before {
		if isNamed(f) && !isLink(f) {
			r.expect(fact{to, f.kind, f.name, ""}, f.field, value)
		}
	}
	if killed {
		return
	}
	if !strings.Contains(r.said, from) {
		failf("%s was taken from %s, which the command has not named", domain, from)
	}
	r.checkLinks(from, to, []string{domain})
}

// isLink reports whether a fact lets an address get the mail of another, or send as it.
func isLink(f fact) bool { return f.field == "forward" || f.field == "to" || f.field == "send_as" }

// checkLinks fails if domains have changed hands, and a forward or a permission still connects them
// with the old account.
func (r *run) checkLinks(from, to string, domains []string) {
	for f := range r.now {
		if !isLink(f) {
			continue
		}
		for _, target := range r.now.list(f, f.field) {
			other := fact{from, "mail_domains", mail.Domain(target), ""}
			leadsThere := f.user == from && isInDomains(other, domains) && r.now[other] == ""
			leadsBack := f.user == to && isInDomains(f, domains) && r.now[other] != ""
			if leadsThere || leadsBack {
				failf("%s has kept the %s %s", f.name, f.field, target)
			}
		}
	}
}

// checkJobs fails if the old account of a site still has a job for its document root that the command has not named.
func (r *run) checkJobs(user, root string) {
	for line := range strings.Lines(r.now.get(accountOf(user), "crontab")) {
		if strings.Contains(line, root+"/") && !strings.Contains(r.said, strings.Fields(line)[1]) {
			failf("%s has kept a job without being named: %s", user, line)
		}
	}
}

// reuseName deletes an account, and gives its user name to a new customer with a new domain.
func (r *run) reuseName() {
	user := r.site().user
	if r.hasDNSOfOthers(user) {
		panic(skip{})
	}
	purge := r.pick("", "--purge")
	r.do("iwx-account delete %s --yes "+purge, user)
	r.checkMail()
	r.retire(user)
	if purge == "" { // The new customer gets the files and the last dumps, since --user names their directory.
		r.allow(user, func(seen sighting) bool {
			return seen.where.user == user && (seen.where.kind == ownFile || seen.where.field == "rows")
		})
	}
	s := fact{user, "sites", r.word() + ".example", ""}
	r.do("iwx-site add %s --user %s --php --database --htaccess limited", s.name, user)
	r.checkNewOwner(user)
	if purge == "" {
		r.expect(s, "suspended", "true") // Nobody has agreed to publish them yet.
		r.do("iwx-site resume %s", s.name)
	}
	r.install(s)
}
