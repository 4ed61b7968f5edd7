package sitecheck

import (
	"strings"
	"testing"

	"iwx/lib/site"
)

func TestForeignHandlers(t *testing.T) {
	for _, c := range []struct{ htaccess, handler, want string }{
		{site.OwnHtaccess, "application/x-httpd-php", ""},
		{site.OwnHtaccess, "application/x-lsphp74", "causes status 500"},
		{site.FullHtaccess, "application/x-httpd-ea-php74", ""},
		{site.FullHtaccess, "proxy:unix:/run/php/www.sock|fcgi://localhost", ""},
	} {
		s := &site.Site{Settings: site.Settings{PHP: "8.2", Htaccess: c.htaccess}}
		got := foreignPHP(s, map[string]string{".htaccess": "<Files *.php>\nSetHandler " + c.handler + "\n</Files>\n"})
		if (got == nil) != (c.want == "") || got != nil && !strings.Contains(got[0].Detail, c.want) {
			t.Errorf("%s with %s: got %v, want %q", c.handler, c.htaccess, got, c.want)
		}
	}
}
