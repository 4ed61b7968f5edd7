package phpinstall

import (
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
)

// Version 0.1 ran all sites as pools of the distribution's PHP-FPM. After an upgrade each stays there until it is applied
// again, so that server has to keep running.

// SharedPool returns the path of a site's pool.
func (s *FPM) SharedPool(domain string) string {
	return filepath.Join(s.Pools(), "iwx-"+domain+".conf")
}

// WhyStopped returns a message if an installed PHP-FPM still has pools of sites and does not run, else "".
func WhyStopped(root string) string {
	for _, s := range Find(root) {
		if files, _ := filepath.Glob(s.SharedPool("*")); files == nil {
			continue
		}
		for tries := 0; s.PID() == 0; tries++ { // at a reload, the pid file is missing for a moment
			if tries == 10 {
				return s.Service() + " is not running"
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	return ""
}

// PID returns the process id of the server, 0 if it does not run.
func (s *FPM) PID() int {
	pid, _ := host.ReadPID(s.pidFile())
	if found, err := process.Get(pid); pid == 0 || err != nil || found.State == 'Z' || !strings.HasPrefix(found.Name, "php-fpm") {
		return 0
	}
	return pid
}
