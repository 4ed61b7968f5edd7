package phpfpm

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// warning matches what PHP prints about a setting that it ignores.
var warning = input.Pattern(`(?m)^(?:PHP )?Warning: +(?:PHP Startup: )?(.*) in Unknown on line 0`)

var boolean = input.Pattern(`^(?i:on|off|true|false|yes|no)$`)

// iniValue quotes a value, so that PHP expands neither constants nor variables in it.
func iniValue(name, value string) string {
	if site.PHPForm(name) != "" || boolean().MatchString(value) {
		return value
	}
	// In php.ini, this word stands for no file or handler. Other settings mean it literally, as in SameSite=None.
	if strings.EqualFold(value, "none") && (strings.HasSuffix(name, "_file") || strings.HasSuffix(name, "_handler")) {
		return `""`
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`).Replace(value) + `"`
}

// checkPerDirectory fails unless PHP, with the extensions of its FPM, would accept a setting in .user.ini.
func (s *Server) checkPerDirectory(ctx context.Context, name string) error {
	const script = `$s = ini_get_all()[$argv[1]] ?? null; echo $s ? ($s["access"] & INI_PERDIR ? "permitted" : "system") : "unknown";`
	cmd, extensions := command.Clean(ctx, s.CLI(), "-r", script, "--", name), s.BelowRoot(s.Layout().Extensions)
	cmd.Env = append(cmd.Env, "PHP_INI_SCAN_DIR="+extensions, "PHPRC="+filepath.Dir(extensions))
	switch out, err := cmd.Output(); {
	case err != nil:
		return fault.Errorf("cannot ask the command-line PHP %s about %s: %w", s.Version, name, fault.ExplainTimeout(ctx, err))
	case bytes.HasSuffix(out, []byte("permitted")):
		return nil
	case bytes.HasSuffix(out, []byte("system")):
		return fault.Hint(fault.New(fault.Usage, "PHP setting %q cannot be set for a site, because PHP does not permit it per directory", name),
			"set it for all sites in php.ini, or see SETTINGS in iwx-php(7)")
	}
	return fault.Hint(fault.New(fault.Usage, "PHP %s has no setting %q", s.Version, name), "check the spelling, or install its extension on every server")
}

// CheckSetting fails if this version of PHP rejects a setting, NAME=VALUE. It runs PHP with the setting and
// looks for a warning: in a pool, PHP would silently use the default instead.
func (s *Server) CheckSetting(ctx context.Context, setting string) error {
	const limit = 20 * time.Second
	ctx, cancel := fault.WithTimeout(ctx, limit, filepath.Base(s.Program()))
	defer cancel()
	name, value, _ := strings.Cut(setting, "=")
	if site.PHPForm(name) == "" {
		if err := s.checkPerDirectory(ctx, name); err != nil {
			return err
		}
	}
	out, err := command.New(ctx, s.Program(), "-n", "-d", "display_errors=1", "-d", "html_errors=0", "-d", name+"="+iniValue(name, value), "-i").CombinedOutput()
	if err != nil {
		return fault.ExplainTimeout(ctx, err)
	}
	found := warning().FindStringSubmatch(string(out))
	if found == nil {
		return nil
	}
	err = fault.New(fault.Usage, "PHP %s ignores %s: %s", s.Version, setting, found[1])
	if name != "date.timezone" {
		return err
	}
	// For a time zone, show the right form. If the value is a city, look up its region.
	zone := "Europe/Berlin"
	if zones, _ := filepath.Glob("/usr/share/zoneinfo/[A-Z]*/" + value); len(zones) > 0 {
		zone = filepath.Base(filepath.Dir(zones[0])) + "/" + value
	}
	return fault.Hint(err, "expected a value such as %s=%s", name, zone)
}
