package phpfpm

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// warning matches what PHP prints about a setting that it ignores.
var warning = input.Pattern(`(?m)^(?:PHP )?Warning: +(?:PHP Startup: )?(.*) in Unknown on line 0`)

// CheckSetting fails if this version of PHP rejects a setting, NAME=VALUE. It runs PHP with the setting and
// looks for a warning: in a pool, PHP would silently use the default instead.
func (s *Server) CheckSetting(ctx context.Context, setting string) error {
	const limit = 20 * time.Second
	ctx, cancel := fault.WithTimeout(ctx, limit, filepath.Base(s.program()))
	defer cancel()
	out, err := command.New(ctx, s.program(), "-n", "-d", "display_errors=1", "-d", "html_errors=0", "-d", setting, "-i").CombinedOutput()
	if err != nil {
		return fault.ExplainTimeout(ctx, err)
	}
	found := warning().FindStringSubmatch(string(out))
	if found == nil {
		return nil
	}
	err = fault.New(fault.Usage, "PHP %s ignores %s: %s", s.Version, setting, found[1])
	name, value, _ := strings.Cut(setting, "=")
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
