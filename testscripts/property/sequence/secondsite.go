package sequence

import "os"

// This file has the operation in which one site of an account is replaced, while another depends on files in the home.

// addCopy clones a site into a new account.
func (r *run) addCopy(s fact) fact {
	copied := fact{r.newUser(), "sites", r.freeDomain(), ""}
	r.allow(copied.user, func(seen sighting) bool { return r.now.isNamedByClone(s, seen) })
	r.do("iwx-site clone %s %s --user %s", s.name, copied.name, copied.user)
	return copied
}

// deleteCopy deletes the account of a copy, so that its domain is free for the next steps.
func (r *run) deleteCopy(copied fact) {
	r.checkSecrets()
	r.do("iwx-account delete %s --purge --yes", copied.user)
}

// goLiveBeside puts the copy of one of several sites live. The account's other sites keep what they have in the home,
// whether or not their files name it.
func (r *run) goLiveBeside() {
	s := r.siteAmong(2)
	var others []string
	for _, name := range r.now.names(s.user, "sites") {
		if name != s.name {
			others = append(others, name)
		}
	}
	other := fact{s.user, "sites", r.pick(others...), ""}
	dir := home(s.user) + "/home/data-" + r.word()
	r.prepare(`mkdir %s; cd %[1]s; echo earlier >rates.txt; echo "<?php readfile('$PWD/rates.txt');" >%s/rates.php
		chown -R --reference=.. . %[2]s/rates.php`, dir, r.now.root(other))
	copied := r.addCopy(s)
	r.write(copied.user)
	r.prepare("cd %s; mkdir ../later-%s; echo later | tee rates.txt ../later-%[2]s/notes.txt; chown -R --reference=. ../later-%[2]s", dir, r.word())

	before := r.now
	r.do("iwx-site clone %s %s --replace --user %s", copied.name, s.name, s.user)
	r.checkCopy(before, copied, s)
	r.expect(other, "data", before.get(other, "data"))
	r.expect(r.now.databaseOf(other), "data", before.get(before.databaseOf(other), "data"))
	for _, name := range []string{dir + "/rates.txt", home(s.user) + "/home/later-" + r.word() + "/notes.txt"} {
		if text, err := os.ReadFile(name); string(text) != "later\n" {
			failf("%s has become %q: %v", name, text, err)
		}
	}
	r.prepare("rm %s/rates.php", r.now.root(other))
	r.deleteCopy(copied)
}
