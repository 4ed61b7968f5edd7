package sequence

import (
	"os"
	"path"
	"strings"

	"iwx/lib/sys/host"
)

// This file nests one WordPress in another, and has the rules for sites that lie inside each other.

// addWordPress adds a site in a subdirectory of another, as cPanel does with an addon domain. Both get WordPress.
func (r *run) addWordPress() {
	outer := r.site()
	inner := fact{outer.user, "sites", r.freeDomain(), ""}
	docroot := path.Join(strings.TrimPrefix(r.now.root(outer), home(outer.user)+"/"), r.word())
	r.prepare("cd %s; mkdir %s; chown --reference=. %[2]s", r.now.root(outer), r.word())
	r.do("iwx-site add %s --owner %s --docroot %s --php --database --htaccess limited", inner.name, inner.user, docroot)
	r.install(inner)
	r.commands = append(r.commands, "# unpack WordPress in "+outer.name+" and "+inner.name)
	for _, s := range []fact{outer, inner} {
		r.unpackWordPress(r.now.root(s))
	}
}

// unpackWordPress adds WordPress to a document root, with the login of the site's page. Every step searches all files,
// so this leaves out the parts that WordPress does not load on its way to the database.
func (r *run) unpackWordPress(root string) {
	must(`cd %s; tar -xzf "$($PACKAGING/../testscripts/fixtures/application wordpress)" --strip-components=1 \
			--wildcards --no-wildcards-match-slash --exclude=wordpress/index.php \
			'wordpress/*.php' 'wordpress/wp-includes/*.php' wordpress/wp-includes/l10n wordpress/wp-includes/pomo
		{ cat config.php; echo '$table_prefix = "wp_"; require_once ABSPATH . "wp-settings.php";'; } >wp-config.php
		chown -R --reference=. wp-* *.php`, root)
}

// isInNestedSite reports whether a file in the document root of a site is in that of another one below it.
func (w world) isInNestedSite(s fact, file string) bool {
	for _, other := range w.parts(s.user, "sites") {
		if isInside(file, w.root(other), w.root(s)) {
			return true
		}
	}
	return false
}

// isInside reports whether a file is in a directory that lies strictly below another.
func isInside(file, inner, outer string) bool {
	return inner != outer && host.Within(inner, outer) && host.Within(file, inner)
}

// A leftover is the document root that a split has left in an account.
type leftover struct {
	uid  uint32
	root string
}

// isLeftover reports whether a fact is about a file that another site has left in the document root of s.
func (r *run) isLeftover(s, f fact) bool {
	for _, left := range r.leftovers {
		if f.kind == ownFile && left.uid == uidOf(s.user) && isInside(f.name, left.root, r.now.root(s)) {
			return true
		}
	}
	return false
}

// departedData returns the data files in the document roots that the last snapshot has for a user, and no present site
// does. A rollback must leave them as they are, even if they are missing.
func (r *run) departedData(user string) map[string]string {
	data := map[string]string{}
	for _, s := range r.snapshot.parts(user, "sites") {
		text, _ := os.ReadFile(r.snapshot.root(s) + "/data.txt")
		data[r.snapshot.root(s)] = string(text)
	}
	for _, s := range r.now.parts(user, "sites") {
		delete(data, r.now.root(s))
	}
	return data
}
