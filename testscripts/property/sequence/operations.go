package sequence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"iwx/lib/inventory"
	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/lists"
)

type operation struct {
	name   string
	weight int
	do     func(*run)
}

func operations() []operation {
	return []operation{
		{"add", 5, (*run).addAccount},
		{"add-site", 4, (*run).addSite},
		{"add-wordpress", 3, (*run).addWordPress},
		{"database", 4, (*run).changeDatabases},
		{"domain", 6, (*run).addHolding},
		{"reorder", 1, (*run).reorder},
		{"address", 2, (*run).moveAddress},
		{"mail", 4, (*run).moveMail},
		{"write", 3, func(r *run) { r.write(r.site().user) }},
		{"edit", 4, (*run).edit},
		{"apply", 5, (*run).apply},
		{"rename", 3, (*run).rename},
		{"close", 2, func(r *run) { r.addClosedFile(r.site()) }},
		{"clone", 3, (*run).clone},
		{"hand-made", 1, (*run).useHandMade},
		{"go-live-beside", 2, (*run).goLiveBeside},
		{"go-live-closed", 1, (*run).goLiveClosed},
		{"go-live", 2, (*run).goLive},
		{"split", 2, (*run).split},
		{"rollback-split", 3, (*run).rollBackSplit},
		{"grant", 2, (*run).grantDomain},
		{"queue-mail", 3, (*run).queueMail},
		{"suspend", 4, (*run).suspend},
		{"snapshot", 1, (*run).takeSnapshot},
		{"rollback", 3, (*run).rollBack},
		{"export-import", 2, (*run).exportAndImport},
		{"delete-site", 3, (*run).deleteSite},
		{"reuse-name", 2, (*run).reuseName},
		{"assign", 3, (*run).assign},
		{"delete", 3, (*run).deleteAccount},
	}
}

// site chooses a site, and lets the step change its account.
func (r *run) site() fact { return r.siteAmong(1) }

// siteAmong is like site, but only considers accounts with at least n sites.
func (r *run) siteAmong(n int) fact {
	suitable := lists.Filter(r.now.parts("", "sites"), func(s fact) bool { return len(r.now.parts(s.user, "sites")) >= n })
	name := r.pick(lists.Map(suitable, func(s fact) string { return s.name })...)
	s := *lists.Find(suitable, func(s fact) bool { return s.name == name })
	r.users = append(r.users, s.user)
	return s
}

// domains returns the domains for sites. There are few, so they often change hands.
func (r *run) domains() []string {
	return lists.Map(strings.Split("abcde", ""), func(letter string) string { return letter + r.suffix + ".example" })
}

// freeDomain chooses a domain without a site.
func (r *run) freeDomain() string {
	return r.pick(lists.Filter(r.domains(), func(name string) bool { return !slices.Contains(r.now.names("", "sites"), name) })...)
}

// word returns a name that belongs to this step.
func (r *run) word() string {
	return strings.Map(func(digit rune) rune { return digit - '0' + 'k' }, fmt.Sprintf("%06d", r.roll("word", 1e6))) + r.suffix
}

func (r *run) newUser() string {
	r.users = append(r.users, r.word())
	return r.word()
}

// checkNewOwner fails if a new account has more than a site and databases.
func (r *run) checkNewOwner(user string) {
	if text := differences(nil, r.now, func(f fact) bool {
		return f.user == user && !slices.Contains([]string{"account", "sites", "databases"}, f.kind)
	}); text != "" {
		failf("a new owner has inherited something:%s", text)
	}
}

func (r *run) addAccount() {
	s := fact{r.newUser(), "sites", r.freeDomain(), ""}
	r.do("iwx-site add %s --user %s --php --database --htaccess limited", s.name, s.user)
	r.checkNewOwner(s.user)
	r.expect(s, "data", "")
	r.install(s)
}

func (r *run) addSite() {
	s := fact{r.site().user, "sites", r.freeDomain(), ""}
	r.do("iwx-site add %s --owner %s --php --database --htaccess limited", s.name, s.user)
	r.install(s)
}

// install gives a new site its application, which has a copy of the database login, and its secrets.
func (r *run) install(s fact) {
	r.expect(s, "", "exists")
	name, root := r.now.get(s, "database"), r.now.root(s)
	check(os.WriteFile(root+"/index.php", []byte(page), 0o644))
	must(`cd %s; { echo '<?php'; grep -h ^define $(grep -l "'%s'" %s/home/database*.php) </dev/null; } >config.php
		date +%%N >data.txt; chown --reference=. *.*`, root, name, home(s.user))
	createLedger(root, r.word())
	r.fill(s, name)
	r.plant(s)
}

// fill gives a new database a table and an event.
func (r *run) fill(s fact, name string) {
	host := strings.TrimSpace(sql(fmt.Sprintf("SELECT MIN(host) FROM mysql.user WHERE user = '%s'", name)))
	sql(fmt.Sprintf(`USE %s; CREATE TABLE t (v TEXT, visits INT); INSERT t VALUES ('%s', 0);
		CREATE DEFINER = '%[1]s'@'%[3]s' EVENT e ON SCHEDULE EVERY 1 YEAR DO SET @a = 1;`, name, r.word(), host))
	if r.now.get(s, "suspended") != "" { // The customer could not have added that event.
		r.prepare("iwx-site suspend %s", s.name)
	} else if r.now.isOffline(s) {
		r.prepare("iwx-account suspend %s", s.user)
	}
	r.look()
	r.expect(fact{s.user, "databases", name, ""}, "data", r.word())
}

// write changes all files and databases of an account.
func (r *run) write(user string) {
	r.commands = append(r.commands, "# change the files and rows of "+user)
	for _, s := range r.now.parts(user, "sites") {
		check(os.WriteFile(r.now.root(s)+"/data.txt", []byte("text-"+r.word()+s.name[:1]), 0o644))
		check(changeLedger(r.now.root(s), "UPDATE note SET text = 'note-"+r.word()+s.name[:1]+"'"))
	}
	sql(lists.Join(r.now.names(user, "databases"), "\n", func(name string) string {
		return fmt.Sprintf("UPDATE %s.t SET v = '%s-%[1]s';", name, r.word())
	}))
	r.look()
}

func (r *run) changeDatabases() {
	s := r.site()
	name := s.user + "_" + r.pick("wiki", "forum")
	switch d := (fact{s.user, "databases", name, ""}); {
	case r.now[d] == "":
		r.do("iwx-database add %s %s", s.name, name)
		r.fill(s, name)
		r.plantRow(s.user, name)
	case r.roll("login", 3) == 0:
		password := r.newDatabaseUser(s.user, r.word())
		r.do("echo %s | iwx-database user add %s %s --grant %s=SELECT", password, s.name, r.word(), name)
		r.expect(fact{s.user, "database_users", r.word(), ""}, "", "exists")
	default:
		r.do("iwx-database delete %s %s --yes", s.name, name)
		if r.expect(d, "", ""); sql("SHOW DATABASES LIKE '"+name+"'") != "" {
			failf("database %s is still on the server", name)
		}
	}
}

// isTaken reports whether another account has kept something in a site's domain.
func (r *run) isTaken(s fact) bool {
	return differences(nil, r.now, func(f fact) bool { return f.name == s.name && f.user != s.user }) != ""
}

func (r *run) addHolding() {
	s := r.site()
	if r.isTaken(s) {
		panic(skip{})
	}
	part := fact{s.user, r.pick("zones", "dns_providers", "addresses"), s.name, ""}
	switch part.kind {
	case "zones":
		r.do("iwx-dns add %s %s TXT %s", s.name, r.word(), r.newSecret(s.user, inRecord))
	case "dns_providers":
		r.do("echo TOKEN=%s | iwx-dns provider set ./provider %s --credentials -", r.newSecret(s.user, inProvider), s.name)
	default:
		part.name = r.word() + "@" + s.name
		r.prepare("iwx-mail domain add --yes %s", s.name)
		r.do("echo '%s' | iwx-mail add --hash %s", r.newHash(s.user, inMailPassword), part.name)
		dir, err := mailserver.MakeHome(context.Background(), os.Getenv("IWX_ROOT"), part.name)
		check(err)
		must("cd %s; mkdir -p sieve; echo 'keep; # %s' >sieve/own.sieve; ln -s sieve/own.sieve .dovecot.sieve; chown -hR --reference=. .", dir, r.newSecret(s.user, inMailSettings))
		r.look()
	}
	r.expect(part, "", "exists")
}

func (r *run) edit() {
	s, before := r.site(), r.now
	if r.roll("password", 2) == 0 {
		r.do("iwx-site edit %s --new-database-password", s.name)
		r.checkBack(before, "password")
		return
	}
	alias := r.word() + "." + s.name
	if r.do("iwx-site edit %s --alias %s", s.name, alias); r.roll("back", 2) == 0 {
		r.do("iwx-site edit %s --no-alias %s", s.name, alias)
		r.checkBack(before)
	}
}

// apply changes one setting with a file that has nothing else, and may apply the earlier description afterwards.
func (r *run) apply() {
	s, before := r.site(), r.now
	ofSite, ofAccount := settings(inventory.Export)
	key := r.pick(lists.Filter(slices.Concat(ofSite, ofAccount), func(key string) bool { return samples()[key] != "" })...)
	if key == "closed" && len(r.now.closedPatterns(s)) > 0 { // The sample would open them.
		panic(skip{})
	}
	part, text := accountOf(s.user), fmt.Sprintf("%q: %s", key, samples()[key])
	if slices.Contains(ofSite, key) {
		part, text = s, fmt.Sprintf(`"sites": [{"domain": %q, %s}]`, s.name, text)
	}
	back := r.roll("back", 2) == 0 && !strings.HasSuffix(key, "suspended") // An older file resumes nothing.
	if back {
		r.prepare("iwx-account dump %s >before.toml", s.user)
	}
	r.do(`printf %%s '{"user": %q, %s}' >change.json; iwx-account apply change.json`, s.user, text)
	if r.checkBack(before, key, "state"); r.now.get(part, key) == "" {
		failf("%s was not set", key)
	}
	if back {
		r.do("iwx-account apply --delete --yes before.toml")
		r.checkBack(before)
	}
}

func (r *run) rename() {
	s, name, before := r.site(), r.freeDomain(), r.now
	r.do("iwx-site rename %s %s", s.name, name)
	r.expect(fact{s.user, "sites", name, ""}, "data", before.get(s, "data"))
	if r.roll("back", 2) == 0 {
		r.do("iwx-site rename %s %s", name, s.name)
		if zone := (fact{s.user, "zones", name, ""}); before[zone] == "" && r.now[zone] != "" { // It keeps the copied records.
			r.do("iwx-dns delete --yes %s", name)
		}
		r.checkBack(before)
	}
}

// checkCopy fails unless a site has the data of another, and the settings that a clone carries.
func (r *run) checkCopy(from world, s, copied fact) {
	ofSite, ofAccount := settings(inventory.Clone)
	for _, key := range append(ofSite, "data") {
		r.expect(copied, key, from.get(s, key))
	}
	for _, key := range ofAccount {
		r.expect(accountOf(copied.user), key, from.get(accountOf(s.user), key))
	}
	r.expect(r.now.databaseOf(copied), "data", from.get(from.databaseOf(s), "data"))
}

func (w world) databaseOf(s fact) fact { return fact{s.user, "databases", w.get(s, "database"), ""} }

// suspend suspends or resumes a site or an account.
func (r *run) suspend() {
	tool, part, field, before := "iwx-site", r.site(), "suspended", r.now
	if r.roll("account", 2) == 0 {
		tool, part, field = "iwx-account", accountOf(part.user), "account_suspended"
	}
	if before.get(part, field) != "" {
		r.do(tool+" resume %s", part.name)
		r.expect(part, field, "")
		r.checkBack(before, field, "state")
		return
	}
	r.do(tool+" suspend %s", part.name)
	if r.expect(part, field, "true"); r.roll("back", 2) == 0 {
		r.visit()
		r.checkMail()
		r.do(tool+" resume %s", part.name)
		r.checkBack(before)
	}
}

func (r *run) takeSnapshot() {
	r.whileBooking(func() { r.prepare("iwx-backup create") })
	r.look()
	r.snapshot = maps.Clone(r.now)
}

// forget notes that a site is gone, so that a later one with the same database is not mistaken for it.
func (r *run) forget(s fact) {
	delete(r.snapshot, r.now.databaseOf(s))
	delete(r.splits, s)
}

// rollBack returns a site or an account to the last snapshot, whatever has happened since.
func (r *run) rollBack() {
	s := r.site()
	if r.snapshot[r.now.databaseOf(s)] == "" {
		r.takeSnapshot()
	}
	r.write(s.user)
	before, covered, departed := r.now, []fact{s}, r.departedData(s.user)
	if r.roll("account", 2) == 0 {
		r.do("iwx-backup restore %s --replace", s.name)
	} else {
		r.do("iwx-backup restore %s --account --replace", s.name)
		covered = r.now.parts(s.user, "sites")
		for _, name := range r.snapshot.sharedDatabases(s.user) {
			d := fact{s.user, "databases", name, ""}
			r.expect(d, "data", r.snapshot.get(d, "data"))
		}
		r.expect(accountOf(s.user), "crontab", r.snapshot.get(accountOf(s.user), "crontab"))
	}
	for _, now := range r.now.parts(s.user, "sites") {
		d, want, then := r.now.databaseOf(now), before, now
		if slices.Contains(covered, now) && r.snapshot[d] != "" { // It may have had another name.
			want = r.snapshot
			then = *lists.Find(want.parts(s.user, "sites"), func(s fact) bool { return want.databaseOf(s) == d })
		}
		r.expect(now, "programs", cmp.Or(want.get(then, "programs"), before.get(now, "programs"))) // A newer one stays.
		r.expect(now, "own_crontab", want.get(then, "own_crontab"))
		r.expect(now, "data", want.get(then, "data"))
		r.expect(d, "data", want.get(d, "data"))
	}
	if after := r.departedData(s.user); !maps.Equal(after, departed) {
		failf("the files of sites that have left have changed from %q to %q", departed, after)
	}
	r.checkBack(before, "data", "databases", "database_users", "crontab", "own_crontab", "programs")
}

func (r *run) exportAndImport() {
	user, before := r.site().user, r.now
	for f := range r.now {
		if f.user == user && r.isTaken(f) { // Imports refuse such a domain.
			panic(skip{})
		}
	}
	for _, s := range r.now.parts(user, "sites") {
		for _, alias := range r.now.list(s, "aliases") {
			if r.isTaken(fact{user, s.kind, alias, ""}) {
				panic(skip{})
			}
		}
	}
	for _, s := range r.now.parts(user, "sites") {
		r.forget(s)
	}
	r.do("rm -f account.tar; iwx-site export --user %s --to account.tar", user)
	r.do("iwx-account delete %s --purge --yes", user)
	for _, domain := range before.names(user, "mail_domains") {
		must("test ! -e $IWX_ROOT%s/%s", mailserver.Mailboxes, domain)
	}
	must("test ! -e %s", home(user))
	r.do("iwx-site import --archive account.tar --yes")
	r.do("iwx-account start-jobs %s", user)
	r.checkBack(before, "dns_providers", "dnssec_keys", "mail_grants")
	if names := slices.Concat(r.now.names(user, "dns_providers"), r.now.names(user, "dnssec_keys")); names != nil {
		failf("an import has brought the provider logins or DNSSEC keys of %s", names)
	}
}

func (r *run) deleteSite() {
	s, before := r.siteAmong(2), r.now
	if r.roll("back", 2) == 0 {
		r.forget(s)
		r.do("iwx-site delete %s --purge --yes", s.name)
		r.expect(s, "", "")
		return
	}
	r.do("iwx-site delete %s --yes", s.name)
	r.do("iwx-backup restore %s", s.name)
	r.checkBack(before)
}

// isNeededByOthers reports whether a fact is about the DNS of a domain in which another account has a site.
func (r *run) isNeededByOthers(f fact) bool {
	if f.kind != "zones" && f.kind != "dns_providers" && f.kind != "dnssec_keys" {
		return false
	}
	return slices.ContainsFunc(r.now.parts("", "sites"), func(s fact) bool {
		return s.user != f.user && slices.Contains(r.now.siteNames(s), f.name)
	})
}

// hasDNSOfOthers reports whether an account has such parts. It outlasts its deletion then, without sites.
func (r *run) hasDNSOfOthers(user string) bool {
	return differences(nil, r.now, func(f fact) bool { return f.user == user && r.isNeededByOthers(f) }) != ""
}

func (r *run) deleteAccount() {
	user, before := r.site().user, r.now
	r.do("iwx-account delete %s --yes", user)
	isLeft := func(f fact) bool {
		if f.kind == "account" {
			return f.user == user && !r.hasDNSOfOthers(user)
		}
		return f.user == user && !r.isNeededByOthers(f)
	}
	if text := differences(nil, r.now, isLeft); text != "" {
		failf("a deleted account has left something:%s", text)
	}
	if r.roll("back", 3) == 0 {
		r.checkMail()
		for _, name := range before.names(user, "sites") {
			r.do("iwx-backup restore %s", name)
		}
		except := []string{"mail_grants"}
		if slices.ContainsFunc(before.parts(user, "sites"), r.isTaken) { // A site does not rejoin another account's zone.
			except = append(except, "alone")
		}
		r.checkBack(before, except...)
	}
}
