package plan

import (
	"fmt"
	"strings"

	"iwx/lib/ops/sites/needs"
	"iwx/lib/site"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/fault"
)

// The values of --php that are no version.
const (
	newestPHP = webconf.NewestPHP // the newest version that all servers have; also without a value
	none      = "none"            // also a value of site.web_server
)

// checkPHP checks the value of --php.
func checkPHP(version string) error {
	if version == "" || version == none || version == newestPHP {
		return nil
	}
	return site.CheckPHP(version)
}

// setPHP applies the flag --php to a site: a version, "none", or newestPHP for the newest that all servers
// have; "" changes nothing. It fails if the manager lacks that PHP-FPM.
func (p *Plan) setPHP(s *site.Site, version string) error {
	if err := checkPHP(version); err != nil {
		return err
	}
	switch version {
	case "":
		return nil
	case none:
		s.PHP = ""
		return nil
	}
	if p.editor.Web == nil {
		return fault.New(fault.Usage, `--php requires a web server, but site.web_server is "none"`)
	}
	if version == newestPHP {
		if p.newestPHP == "" {
			var err error
			if p.newestPHP, err = needs.NewestPHP(p.ctx, p.editor.Server); err != nil {
				return err
			}
		}
		if s.PHP = p.newestPHP; s.PHP != "" {
			return nil
		}
		version = "" // the servers have none in common: take the manager's newest
	}
	fpm, err := phpfpm.Named(p.editor.Root, version)
	if err != nil {
		hint := "install it on every server: iwx-queue run --baseline -- " + fault.HintOf(err)
		if newest, missing := phpfpm.Named(p.editor.Root, ""); missing == nil { // the distribution may not have the other
			hint += "\nor use the installed version: --php " + newest.Version
		}
		return fault.Hint(err, "%s", hint)
	}
	s.PHP = fpm.Version
	return nil
}

// checkPHPSettings checks the values of --php-set, each NAME=VALUE. It fails if the site's PHP-FPM would
// ignore one. It warns if the site runs no PHP, or if another limit keeps its upload size from taking effect.
func (p *Plan) checkPHPSettings(s *site.Site, settings []string) error {
	if len(settings) == 0 {
		return nil
	}
	if s.PHP == "" {
		p.Change.Warnings = append(p.Change.Warnings, fmt.Sprintf("site %[1]s does not use PHP, so these settings have no effect until you run: iwx-site edit %[1]s --php", s.Domain))
	}
	for _, setting := range settings {
		if setting = site.PHPSetting(setting); strings.HasSuffix(setting, "=") {
			continue
		}
		if err := p.checkPHPSetting(s.PHP, setting); err != nil {
			return err
		}
	}
	if limited := s.Uploads(); limited != "" {
		p.Change.Warnings = append(p.Change.Warnings, limited)
	}
	return nil
}

// checkPHPSetting asks the PHP that would run a site about a setting. Without one, only the settings that iwx knows pass.
func (p *Plan) checkPHPSetting(version, setting string) error {
	fpm, err := phpfpm.Named(p.editor.Root, version)
	if err != nil {
		fpm, err = phpfpm.Named(p.editor.Root, "")
	}
	if err == nil {
		return fpm.CheckSetting(p.ctx, setting)
	}
	if name, _, _ := strings.Cut(setting, "="); site.PHPForm(name) == "" {
		return fault.Errorf("cannot check PHP setting %q: %w", name, err)
	}
	return nil
}
