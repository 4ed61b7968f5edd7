// Package running tells whether iwx-sited runs on this server, and reads what it reports about the sites. It changes
// nothing, so the load balancer can use it without package unit, which configures that daemon.
package running

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/wait"
)

// Server is a server that may run iwx-sited.
type Server struct{ host.Paths }

// On returns the server whose files are below root, which is "" for the machine itself.
func On(root string) Server { return Server{host.At(root)} }

// Daemon is the name of the program that runs the sites, and of its systemd unit.
const Daemon = "iwx-sited"

// ControlSocket is where root sends the daemon a JSON list of domains to load again. The answer is a JSON string
// with the error, empty on success.
func (s Server) ControlSocket() string { return filepath.Join(s.SiteRun, "control") }

// DaemonRuns reports whether the daemon listens.
func (s Server) DaemonRuns() bool {
	err := sockets.TryDial(context.Background(), "unix", s.ControlSocket(), 0)
	return err == nil || errors.Is(err, syscall.EAGAIN)
}

// WhyStopped returns a message if sites need the daemon and it does not run, else "".
func (s Server) WhyStopped() string {
	if s.DaemonRuns() || s.Domains() == nil {
		return ""
	}
	return Daemon + " is not running"
}

// Domains returns the domains of the stored units.
func (s Server) Domains() (domains []string) {
	names, _ := site.FileNames(s.SiteUnits) // without the directory, there are none
	for _, name := range names {
		if domain, is := strings.CutSuffix(name, ".json"); is && name[0] != '.' {
			domains = append(domains, domain)
		}
	}
	return domains
}

// NoticeDir returns the directory of the notices that the daemon writes.
func (s Server) NoticeDir() string { return filepath.Join(s.SiteRun, "notices") }

// Noted returns the text of a site's notice of one kind, or "" unless that is recent.
func (s Server) Noted(kind, domain string, within time.Duration) string {
	path := filepath.Join(s.NoticeDir(), kind+"_"+domain)
	if info, err := os.Stat(path); err != nil || wait.FileAge(info.ModTime()) > within {
		return ""
	}
	text, _ := atomicfile.ReadText(path)
	return text
}

// Busy is the kind of the notice behind BusySites. It is about the whole server, and has no domain.
const Busy = "busy"

// BusySites returns the domains of the sites whose requests have recently waited for a worker: true for those
// that still do.
func (s Server) BusySites() (busy map[string]bool) {
	_ = json.Unmarshal([]byte(s.Noted(Busy, "", 5*time.Second)), &busy) // The daemon renews it every second while there are any.
	return busy
}
