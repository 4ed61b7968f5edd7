package site

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// OutputDir is the directory in a user's home that has the output of its sites' programs.
const OutputDir = ".iwx-programs"

// OutputFiles returns the names in OutputDir of a site's current file, and of the one before the last rotation.
func OutputFiles(domain string) (current, rotated string) { return domain + ".log", domain + ".log.1" }

// Program is a command that iwx-sited keeps running for a site: its web application, or a worker. See iwx-programs(7).
type Program struct {
	Name        string   `json:"name"`
	Command     []string `json:"command"`                // $PORT and $HOME are expanded, and nothing else
	Directory   string   `json:"directory,omitempty"`    // relative to Site.Dir; "" for the document root
	Web         bool     `json:"web,omitempty"`          // it answers all requests to the site
	Copies      int      `json:"copies,omitempty"`       // of a worker, in the whole cluster; 0 for one
	StopTimeout int      `json:"stop_timeout,omitempty"` // seconds; 0 for a minute
	Stopped     bool     `json:"stopped,omitempty"`      // a web application then answers with status 503
	EnvFile     string   `json:"env_file,omitempty"`     // has its variables; relative to Site.Dir
	Static      []string `json:"static,omitempty"`       // "PATH=DIR"; see StaticDirectories
	StopFirst   bool     `json:"stop_first,omitempty"`   // the old release exits before the new one starts, as a worker always does
}

const (
	maxPrograms    = 20
	maxCopies      = 32
	maxCommand     = 4096 // bytes
	maxStopTimeout = 3600
)

var programName = input.Pattern(`^[a-z0-9][a-z0-9-]{0,29}$`)

// String names the program in messages.
func (p Program) String() string {
	if p.Web {
		return "web application " + p.Name
	}
	return "worker " + p.Name
}

// Grace returns how long the program may take to stop before it is killed.
func (p Program) Grace() time.Duration {
	return cmp.Or(time.Duration(p.StopTimeout)*time.Second, time.Minute)
}

// IsActiveWorker reports whether the program is a worker that has not been stopped.
func (p Program) IsActiveWorker() bool { return !p.Web && !p.Stopped }

// HasWebApplication reports whether one of the site's programs answers its requests.
func (s *Settings) HasWebApplication() bool { return s.WebApplication() != nil }

// WebApplication returns the program that gets the site's requests, even if it is stopped, or nil.
func (s *Settings) WebApplication() *Program {
	for i := range s.Programs {
		if s.Programs[i].Web {
			return &s.Programs[i]
		}
	}
	return nil
}

// ApplicationService is the name of the site's web application, see host.Paths.SiteSocket.
func (s *Site) ApplicationService() string { return s.Key() + "-app" }

// Target returns where the web server forwards the site's requests, in the form of Proxy.
func (s *Site) Target() string {
	if s.HasWebApplication() {
		return UnixTarget + host.At("").SiteSocket(s.ApplicationService())
	}
	return s.Proxy
}

// RoutesLike reports whether the web server forwards the same requests to the same place for both versions of a site.
func (s *Site) RoutesLike(other *Site) bool {
	if s.Target() != other.Target() {
		return false
	}
	mine, theirs := s.WebApplication(), other.WebApplication()
	if mine == nil || theirs == nil {
		return mine == theirs
	}
	return slices.Equal(mine.Static, theirs.Static)
}

// CheckPrograms validates the programs, and the settings that conflict with them.
func (s *Settings) CheckPrograms() error {
	names := map[string]bool{}
	for _, p := range s.Programs {
		if !programName().MatchString(p.Name) || names[p.Name] {
			return fault.New(fault.Usage, "program %.50q needs a unique name of up to 30 lower-case letters, digits and hyphens", p.Name)
		}
		if err := cmp.Or(p.check(), p.checkStatic(s.Docroot)); err != nil {
			return fault.Errorf("%s: %w", p, err)
		}
		names[p.Name] = true
	}
	switch web := lists.Filter(s.Programs, func(p Program) bool { return p.Web }); {
	case len(s.Programs) > maxPrograms:
		return fault.New(fault.Usage, "a site can have at most %d programs", maxPrograms)
	case len(web) > 1:
		return fault.Hint(fault.New(fault.Usage, "a site can have only one web application"), "to replace it, use its name: %s", web[0].Name)
	case web != nil && (s.Redirect != "" || s.Proxy != "" || s.Shield || s.Cache > 0):
		return fault.Hint(fault.New(fault.Usage, "%s cannot be combined with a redirect, a proxy, the page cache or the shield", web[0]),
			"turn those off with iwx-site edit, or remove the application with iwx-site program delete")
	}
	return nil
}

func (p Program) check() error {
	switch text := strings.Join(p.Command, " "); {
	case text == "" || p.Command[0] == "" || len(text) > maxCommand || strings.Contains(text, "\x00") || !utf8.ValidString(text):
		return fault.New(fault.Usage, "expected a command of 1 to %d bytes of text", maxCommand)
	case p.Directory != "" && !isAppDir(p.Directory):
		return fault.New(fault.Usage, "directory %.100q is not a path of up to 500 bytes in %s, %s or %s", p.Directory, RootName, HomeName, SitesName)
	case p.EnvFile != "" && !isAppDir(p.EnvFile):
		return fault.New(fault.Usage, "variables file %.100q is not a path of up to 500 bytes in %s, %s or %s", p.EnvFile, RootName, HomeName, SitesName)
	case p.Copies < 0 || p.Copies > maxCopies:
		return fault.New(fault.Usage, "expected 1 to %d copies, not %d", maxCopies, p.Copies)
	case p.StopTimeout < 0 || p.StopTimeout > maxStopTimeout:
		return fault.New(fault.Usage, "expected a stop timeout of 1 to %d seconds, not %d", maxStopTimeout, p.StopTimeout)
	case p.Web && p.Copies > 1:
		return fault.New(fault.Usage, "it starts on demand on each server; only workers have copies")
	}
	return nil
}
