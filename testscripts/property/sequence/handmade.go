package sequence

import (
	"fmt"
	"os"
	"strings"
)

// joomla is the configuration.php of a site, with the names of a database and its user, and the password.
const joomla = `<?php
class JConfig {
	public $host = 'localhost';
	public $db = '%s';
	public $user = '%s';
	public $password = '%s';
}
`

// useHandMade lets a site use a database that was made by hand. No operation may share it or leave it out unnoticed, until
// the account has adopted it. From then on, it is one of the account's databases.
func (r *run) useHandMade() {
	s := r.site()
	name, login, password := "hand_"+r.word(), "cms_"+r.word(), "Hand-"+r.word()
	r.commands = append(r.commands, "# create database "+name+" by hand, and name it in the configuration.php of "+s.name)
	sql(fmt.Sprintf("CREATE DATABASE %s; CREATE TABLE %[1]s.article (n INT); GRANT ALL ON `%s`.* TO %s@localhost IDENTIFIED BY '%s';",
		name, strings.ReplaceAll(name, "_", `\_`), login, password))
	config := r.now.root(s) + "/configuration.php"
	check(os.WriteFile(config, fmt.Appendf(nil, joomla, name, login, password), 0o644))
	must("chown --reference=%s %s", r.now.root(s), config)

	r.takeSnapshot()
	before := r.now
	r.mustName(name, 1, "iwx-site clone %s %s --user %s", s.name, r.freeDomain(), r.word())
	r.mustName(name, 1, "iwx-site export --user %s --to hand-made.tar", s.user)
	r.mustName(name, 3, "iwx-backup restore %s --replace", s.name)
	r.look()
	r.checkBack(before)

	r.do("iwx-database adopt %s %s", s.name, name)
	r.fill(s, name)
	copied := r.addCopy(s)
	text, err := os.ReadFile(r.now.root(copied) + "/configuration.php")
	check(err)
	if strings.Contains(string(text), "'"+name+"'") || strings.Contains(string(text), password) {
		failf("the copy has the original's login:\n%s", text)
	}
	r.deleteCopy(copied)
	check(os.Remove(config)) // The other steps expect a site to use only the database that it was created with.
}

// mustName runs a command that has to end with an exit status, and to mention a name.
func (r *run) mustName(name string, status int, format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	r.commands = append(r.commands, line)
	out, _, err := execute(line, 0)
	r.said += "$ " + line + "\n" + out
	if fmt.Sprint(err) != fmt.Sprint("exit status ", status) || !strings.Contains(out, name) {
		failf("expected exit status %d and a mention of %s: %v", status, name, err)
	}
}
