package phpfpm

import (
	"strings"
	"testing"

	"iwx/lib/site"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

func TestHas(t *testing.T) {
	installed := []string{"9.1", "8.4", "8.4-redis", "8.3", "7.4"}
	for part, want := range map[string]bool{
		"8.4": true, "8.4-redis": true, "8.3": true, "8.3-redis": false, "8.4-memcached": false,
		"8.2": true, "8.2-redis": false, "8.5": false, "7.3": true, "9.0": true, "9.2": false, "": false,
	} {
		if got := Has(installed, part); got != want {
			t.Errorf("%q: %t", part, got)
		}
	}
	if by := versionFor(installed, "8.2"); by != "8.3" {
		t.Errorf("PHP %s runs the sites of 8.2", by)
	}
}

// TestCheck: a missing extension is reported with the command that installs it.
func TestCheck(t *testing.T) {
	spec := site.Spec{Site: site.Site{Settings: site.Settings{PHP: "8.2"}}, Pool: "php_value[session.save_handler] = redis\n"}
	err := CheckInstalled([]string{"8.4"}, &spec)
	if err == nil || fault.Message(err) != "PHP-FPM 8.4 is missing the redis extension, which stores the sessions" || !strings.HasSuffix(fault.HintOf(err), "-redis") {
		t.Errorf("%v, hint %q", err, fault.HintOf(err))
	}
}

// TestOwnMaster: a stored pool may have settings for a shared master, and an own master does without them.
func TestOwnMaster(t *testing.T) {
	s := site.Site{Domain: "a.example", Account: site.Account{User: "a", UID: 20000}, Settings: site.Settings{PHP: "8.2", PHPSettings: []string{"memory_limit=99M"}}}
	s.SetDir("/srv/iwx/home/a")
	pool, err := Pool{Site: &s, PHP: conf.PHP{MaxChildren: 7}}.Render("")
	if err != nil || !WantsOwnMaster(pool) {
		t.Fatal(err, pool)
	}
	pool += "user = 20000\nlisten = \"" + s.PHPSocket() + "\"\nphp_admin_value[open_basedir] = /srv\n" +
		"php_admin_value[opcache.validate_permission] = on\nphp_admin_value[opcache.restrict_api] = /nonexistent/\n"
	config, workers := OwnMaster(pool, "/run/a.sock")
	for _, setting := range []string{"open_basedir", "validate_permission", "restrict_api", "\nuser = ", s.PHPSocket()} {
		if !strings.Contains(pool, setting) || strings.Contains(config, setting) {
			t.Errorf("%q should be in the pool, and not in the master:\n%s", setting, config)
		}
	}
	if workers != 7 || !strings.Contains(config, "php_admin_value[memory_limit] = 99M\n") || !strings.HasSuffix(config, "listen = \"/run/a.sock\"\n") {
		t.Errorf("%d workers:\n%s", workers, config)
	}
}

func TestManagedSettingsAreRefused(t *testing.T) {
	found := poolSetting().FindAllStringSubmatch(poolText, -1)
	if len(found) == 0 {
		t.Fatal("the template has no settings")
	}
	for _, setting := range found {
		if new(site.Site).SetPHP([]string{setting[1] + "=1"}) == nil {
			t.Errorf("a site can set %s, which the pool sets too", setting[1])
		}
	}
}
