package migrate

import "testing"

func TestAccessRules(t *testing.T) {
	const (
		setup    = "AuthType Basic\nAuthUserFile /p\n"
		password = setup + "Require valid-user\n"
		office   = setup + "<RequireAny>\n# The office.\nRequire ip 192.0.2.1\nRequire user ann\n</RequireAny>\n"
		rewrite  = "# BEGIN\n<IfModule mod_rewrite.c>\nRewriteEngine on\n</IfModule>\n"
		login    = "<Files wp-login.php>\nRequire valid-user\n</Files>\n"
	)
	for _, c := range []struct{ source, target, want string }{
		{rewrite, password + "Options -Indexes", rewrite + password},
		{"Require all granted\n" + rewrite, office, rewrite + office},
		{password + rewrite, "Deny from 192.0.2.9", rewrite + "Deny from 192.0.2.9\n"},
		{password + login, "", login + setup},
	} {
		if got := splitAccess(c.source).with(splitAccess(c.target)); got != c.want {
			t.Errorf("%q with the access rules of %q: got %q, want %q", c.source, c.target, got, c.want)
		}
	}
	if splitAccess(setup + login).asksForPassword() {
		t.Error("the password of one file counts for its directory")
	}
}
