// Package vhost manages the virtual hosts of sites in a web server: apache2 with the layout of Debian,
// httpd with that of RHEL, or nginx. It renders them from templates and writes them. If the server's own
// test then fails, it restores the old ones. It reloads the server without closing connections.
//
// Each site has a file, iwx-DOMAIN.conf. Three more files are for requests from balancers (Forwarded,
// Proxied), and for those that no site answers (DefaultHost). The package changes no other file of the
// server, except that it sets aside those whose virtual hosts a site replaces.
package vhost

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/webconf"
	"iwx/lib/site/webmodule"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Server is a web server of this machine.
type Server struct {
	Name   string // as in site.Order: apache2, httpd, nginx
	Root   string // "" for the server itself; else its files are below it
	Syntax string // of its templates: apache, nginx
	config string // file, below Root
	sites  string // directory of virtual hosts, below Root
	pid    string // pid file, below Root
	group  string // of its workers
	undo   string // file with the virtual hosts that a Put replaces, while it runs
	loaded string // file with the virtual hosts of the last reload
	shared string // file with the addresses that the virtual hosts share with others
	tested string // file with the state of the configuration at the last test of a Put
	aging  string // file with the history of its old processes
	family host.WebServer

	workerWait time.Duration // how long a reload may take to start a worker
}

// Find returns the installed web servers: those whose configuration exists below root.
func Find(root string) (list []*Server) {
	for _, w := range host.FamilyOf(root).Web {
		s := Server{Name: w.Name, Syntax: w.Syntax, config: w.Config, sites: w.Sites, pid: w.PID, group: w.User, family: w}
		s.Root = host.At(root).Root
		s.workerWait = workerLimit
		s.undo = filepath.Join(host.At(root).Lib, "vhosts.undo."+s.Name)
		s.loaded = filepath.Join(host.At(root).Lib, "vhosts.loaded."+s.Name)
		s.shared = filepath.Join(host.At(root).Lib, "vhosts.shared."+s.Name)
		s.tested = filepath.Join(host.At(root).Lib, "vhosts.tested."+s.Name)
		s.aging = filepath.Join(host.At(root).Reloads, "old."+s.Name)
		if _, err := os.Stat(s.belowRoot(s.config)); err == nil {
			list = append(list, &s)
		}
	}
	return list
}

// Forget removes the files in which Put and Reload keep their records, for a server that leaves its cluster. Two
// stay while the next Put needs them to correct virtual hosts: that of a killed Put, and that of the shared addresses.
// Repeating it is safe.
func Forget(root string) (err error) {
	needed := map[string]bool{}
	for _, s := range Find(root) {
		hosts, _ := filepath.Glob(s.File("*")) // the patterns are valid
		needed[s.undo], needed[s.shared] = true, len(hosts) > 0
	}
	records, _ := filepath.Glob(filepath.Join(host.At(root).Lib, "vhosts.*"))
	for _, path := range records {
		if !needed[path] {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// Named returns the web server with a name. If it is not installed, the error's hint is the command that
// installs it.
func Named(root, name string) (*Server, error) {
	for _, s := range Find(root) {
		if s.Name == name {
			return s, nil
		}
	}
	return nil, fault.Hint(fault.New(fault.Failed, "web server %s is not installed here", name), "%s", host.FamilyOf(root).InstallPackages(name))
}

// belowRoot returns a path below the server's root.
func (s *Server) belowRoot(path string) string { return filepath.Join(s.Root, "/", path) }

// Installed reports whether the server's program exists. A removed package may leave its configuration.
func (s *Server) Installed() bool {
	_, err := exec.LookPath(s.Name)
	return err == nil
}

// A virtual host's file has the domain between these two in its name.
const (
	filePrefix = "iwx-"
	fileSuffix = ".conf"
)

// File returns the path of a domain's virtual host.
func (s *Server) File(domain string) string {
	name := filePrefix + domain + fileSuffix
	if domain == otherNamesFile || domain == SelfTestFile {
		name = "zz-iwx-" + domain + fileSuffix // after all sites
	}
	return filepath.Join(s.belowRoot(s.sites), name)
}

// domainOf returns the domain whose virtual host is in the file with that name, "" for none. The names of
// the files that belong to no site have no dot, see forwardedFile.
func domainOf(file string) string {
	name, ours := strings.CutPrefix(file, filePrefix)
	domain, whole := strings.CutSuffix(name, fileSuffix)
	if !ours || !whole || !strings.Contains(domain, ".") {
		return ""
	}
	return domain
}

// Group returns the group of the server's workers.
func (s *Server) Group() (name string, gid int, err error) {
	for _, candidate := range []string{s.group, s.Name} {
		if gid, found := s.lookUp("/etc/group", candidate); found {
			return candidate, gid, nil
		}
	}
	return "", 0, fault.New(fault.Failed, "group %s of %s does not exist", s.group, s.Name)
}

// User returns the id of the workers' user, which has the name of their group.
func (s *Server) User() (uid int, err error) {
	name, _, err := s.Group()
	if err != nil {
		return 0, err
	}
	uid, found := s.lookUp("/etc/passwd", name)
	if !found {
		return 0, fault.New(fault.Failed, "user %s of %s does not exist", name, s.Name)
	}
	return uid, nil
}

// lookUp returns the id of a name in passwd(5) or group(5), below the root or in the machine's own file.
func (s *Server) lookUp(file, name string) (id int, found bool) {
	for _, path := range []string{s.belowRoot(file), file} {
		if id, found := host.LookUpID(path, name); found {
			return int(id), true
		}
	}
	return 0, false
}

// TestConfig has the server test its whole configuration. The error has the server's message.
func (s *Server) TestConfig(ctx context.Context) error { return s.testConfigFile(ctx, "") }

// testConfigFile has the server test the configuration file config, or its own if config is "". If the cause of an
// error is known, such as a missing module, the hint says how to fix it.
func (s *Server) testConfigFile(ctx context.Context, config string) error {
	args := []string{"-t"}
	if s.Syntax == "nginx" {
		args = append(args, "-q")
	}
	_, err := s.queryConfig(ctx, config, args...)
	if err == nil {
		return nil
	}
	if lacks := webmodule.MissingFromError(s.Syntax, err.Error()); lacks.Module != "" {
		return fault.Hint(err, "%s", webmodule.Enable(s.Name, lacks.Module))
	}
	// On Enterprise Linux, the ssl.conf of mod_ssl names localhost.crt. httpd-init.service creates that file when
	// systemd first starts httpd, and the package does not start it. Until then, every test fails.
	if host.FamilyOf(s.Root).ManualStart && strings.Contains(err.Error(), "localhost.crt") {
		return fault.Hint(err, "start it once: systemctl enable --now %s", s.Name)
	}
	return err
}

// CheckModules fails if the server lacks modules that the virtual hosts of the changes need. The error's
// hint is the command that enables all of them. CheckModules ignores virtual hosts that exist already. It
// succeeds if the server cannot list its modules because its configuration is broken: Put reports that.
func (s *Server) CheckModules(ctx context.Context, changes []Change) error {
	listing := ""
	var lacking []string
	var firstErr error
	for _, c := range changes {
		if s.Difference(c.Domain, c.Text) == "" {
			continue
		}
		for _, need := range webmodule.Needs(s.Syntax, c.Text) {
			// List the modules only once, and only if one is needed.
			if listing == "" {
				var err error
				if listing, err = s.listModules(ctx); err != nil || listing == "" {
					return ctx.Err()
				}
			}
			if webmodule.Has(s.Syntax, listing, need.Module) || slices.Contains(lacking, need.Module) {
				continue
			}
			lacking = append(lacking, need.Module)
			if firstErr == nil {
				firstErr = fault.New(fault.Failed, "%s is missing the module %s, which the virtual host of %s needs for %s", s.Name, need.Module, c.Domain, need.Directive)
			}
		}
	}
	return fault.Hint(firstErr, "%s", webmodule.Enable(s.Name, lacking...))
}

// Modules returns the modules that the server has, as package webmodule calls them; none if
// it cannot list them because its configuration is broken.
func (s *Server) Modules(ctx context.Context) []string {
	listing, err := s.listModules(ctx)
	if err != nil {
		return nil
	}
	return webmodule.Names(s.Syntax, listing)
}

// listModules returns the output with which the server lists its modules. Apache reads its whole
// configuration for that, which is slow with many sites. So it first gets a copy without the sites, and the
// real configuration if anything fails.
func (s *Server) listModules(ctx context.Context) (string, error) {
	flag := webmodule.Listing(s.Syntax)
	if s.Syntax != "nginx" {
		names, _ := site.FileNames(s.belowRoot(s.sites)) // without it, there are none
		if listing, err := s.queryOnly(ctx, slices.DeleteFunc(names, func(name string) bool { return domainOf(name) != "" }), flag); err == nil {
			return listing, nil
		}
	}
	return s.queryConfig(ctx, "", flag)
}

// Existing reads the virtual hosts of the server that are not iwx's.
func (s *Server) Existing() (*webconf.Served, error) {
	return webconf.Read(webconf.Source{Syntax: s.Syntax, File: s.belowRoot(s.config), Base: s.belowRoot(s.family.Base), Ours: s.ours(), Site: s.File("")})
}

// ours returns a function that reports whether a file is iwx's.
func (s *Server) ours() func(file string) bool {
	begins, last := strings.TrimSuffix(s.File(""), fileSuffix), []string{s.File(otherNamesFile), s.File(SelfTestFile)}
	return func(file string) bool {
		name, found := strings.CutPrefix(file, begins)
		return found && !strings.Contains(name, "/") || slices.Contains(last, file)
	}
}

// queryConfig runs the server's program with arguments that only read a configuration, and returns the output.
// config is "" for the server's own configuration.
func (s *Server) queryConfig(ctx context.Context, config string, args ...string) (string, error) {
	return s.queryWithin(ctx, s.plusReadingTime(queryLimit), config, args...)
}

// queryLimit is how long the server's program may take to read a configuration without sites.
const queryLimit = time.Minute

// queryWithin is queryConfig with a time limit.
func (s *Server) queryWithin(ctx context.Context, limit time.Duration, config string, args ...string) (string, error) {
	ctx, cancel := fault.WithTimeout(ctx, limit, strings.Join(append([]string{s.Name}, args...), " "))
	defer cancel()
	if config == "" && (s.Root != "" || s.Syntax == "nginx") {
		config = s.belowRoot(s.config)
	}
	program := s.Name
	if s.Root == "" {
		program = cmp.Or(s.family.Control, s.Name)
	}
	switch {
	case s.Syntax == "nginx":
		args = append(args, "-c", config)
	case config != "":
		args = append(args, "-f", config)
	}
	return command.Combined(ctx, program, args...)
}
