package supervisor

import (
	"fmt"

	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
)

// The sites of an account keep their sessions in one directory, and each removes the files there that are too old by its
// own session.gc_maxlifetime. So a site without that setting gets the longest one of the account.

// sessionSettings returns the lines that a service's pool needs for that. The caller holds the lock.
func (s *Supervisor) sessionSettings(site *unit.Site, svc *unit.Service) string {
	own, sharesFiles := phpfpm.SessionLifetime(svc.Config)
	if svc.PHP == "" || !sharesFiles || own != 0 {
		return ""
	}
	longest := 0
	for _, other := range s.sites {
		if other.UID == site.UID {
			longest = max(longest, sessionLifetime(other))
		}
	}
	if longest <= phpfpm.DefaultSessionLifetime {
		return ""
	}
	return fmt.Sprintf("php_value[session.gc_maxlifetime] = %d\n", longest)
}

// sessionLifetime returns the seconds that a site has set for its session files, or 0. site may be nil.
func sessionLifetime(site *unit.Site) (longest int) {
	if site == nil {
		return 0
	}
	for _, svc := range site.Services {
		if svc.PHP != "" {
			seconds, _ := phpfpm.SessionLifetime(svc.Config)
			longest = max(longest, seconds)
		}
	}
	return longest
}

// renewSessionSettings restarts the services whose sessionSettings have changed. The caller holds the lock.
func (s *Supervisor) renewSessionSettings() {
	for svc := range s.running {
		if svc.run != nil && svc.run.sessions != s.sessionSettings(svc.site, &svc.Service) {
			s.replace(svc)
		}
	}
}
