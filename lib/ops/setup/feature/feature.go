// Package feature implements iwx-cluster-setup enable and install.
//
// A feature, such as "mail", is a list of programs for every server and a list for the manager and the standby.
// Installer sets programs up on one server, in steps that each know whether they are needed. Enabling runs it on the
// manager, and queues "iwx-cluster-setup install" as a baseline entry for the nodes. The newest such entry is also the
// only record of which features are enabled.
package feature

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/queue"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Feature is something that a cluster can offer.
type Feature struct{ Name, Summary string }

// All returns the features, in the order in which they are set up.
func All() []Feature {
	return []Feature{
		{"web", "web server and cron"},
		{"php", "PHP-FPM and common extensions"},
		{"cache", "Varnish, for the page cache of sites"},
		{"database", "MariaDB, with a replica on the standby"},
		{"localhost", "the manager's MariaDB and caches as localhost on the nodes"},
		{"mail", "Postfix, Dovecot and rspamd"},
		{"backups", "restic, for snapshots"},
		{"firewall", "nftables rules that close the internal ports"},
	}
}

// Names returns the names of all features.
func Names() []string { return lists.Map(All(), func(f Feature) string { return f.Name }) }

// choose returns the named items of all, in its order and once each. what is their kind, for the error.
func choose(what string, all, names []string) ([]string, error) {
	for _, name := range names {
		if slices.Contains(all, name) {
			continue
		}
		suggestion := ""
		if nearest := nearest(name, all); nearest != "" {
			suggestion = ", did you mean " + nearest + "?"
		}
		return nil, fault.Hint(fault.New(fault.Usage, "unknown %s %q%s", what, fault.Shorten(name, 40), suggestion), "choose from: %s", strings.Join(all, " "))
	}
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !slices.Contains(names, name) }), nil
}

// nearest returns the item of all that name is probably meant to be, or "".
func nearest(name string, all []string) string {
	name = strings.ToLower(fault.Shorten(name, 40))
	synonyms := map[string]string{
		"apache": "web", "apache2": "web", "httpd": "web", "nginx": "web", "php-fpm": "php", "db": "database", "mariadb": "database",
		"mysql": "database", "postfix": "mail", "dovecot": "mail", "restic": "backups", "snapshots": "backups", "varnish": "cache",
	}
	if slices.Contains(all, synonyms[name]) {
		return synonyms[name]
	}
	best := slices.MinFunc(all, func(a, b string) int { return input.Distance(name, a) - input.Distance(name, b) })
	if input.Distance(name, best) > 2 {
		return ""
	}
	return best
}

// Needs has the programs that the servers need for some features.
type Needs struct {
	Features []string
	All      []string // on every server
	Manager  []string // also on the manager and the standby
}

// For returns the programs of an ordinary node, or of a server that is or can become the manager.
func (n Needs) For(manager bool) []string {
	if manager {
		return slices.Concat(n.All, n.Manager)
	}
	return n.All
}

// NeedsOf returns what features need in this manager's cluster, given its settings.
func NeedsOf(ctx context.Context, s *local.Server, features []string) (Needs, error) {
	n := Needs{Features: features}
	if features == nil {
		return n, nil
	}
	balancing, err := s.Store.Balancing(ctx)
	if err != nil {
		return n, err
	}
	n.All, n.Manager = []string{"nftables"}, []string{"rsync"}
	if s.Config.Storage.Enabled && s.Config.Storage.Server == "" {
		n.Manager = append(n.Manager, "nfs-server")
	}
	if s.Config.Storage.Enabled && s.Config.Storage.IsCeph() {
		n.All = append(n.All, "ceph")
	}
	if program := map[string]string{"ipvs": "ipvsadm", "haproxy": "haproxy"}[balancing.Engine]; program != "" {
		n.Manager = append(n.Manager, program)
	}
	for _, name := range features {
		switch name {
		case "web":
			if program := webServer(s); program != "none" {
				n.All = append(n.All, program, "cron")
			}
		case "php":
			n.All = append(n.All, "php")
		case "cache":
			n.All = append(n.All, "varnish")
		case "database":
			if hasOwnDatabase(s) {
				n.Manager = append(n.Manager, "mariadb")
			} else {
				n.Manager = append(n.Manager, "mariadb-client")
			}
		case "localhost":
			n.Manager = append(n.Manager, socketProgram)
			n.Manager = append(n.Manager, cacheNames(s)...)
		case "mail":
			n.All, n.Manager = append(n.All, "postfix", "dovecot", "sasl"), append(n.Manager, "rspamd", "postsrsd")
		case "backups":
			n.Manager = append(n.Manager, "restic")
		}
	}
	return n, nil
}

// webServer returns "apache", "nginx" or "none": the one in the settings, else the installed one, else Apache.
func webServer(s *local.Server) string {
	name := s.Config.Site.WebServer
	if installed := vhost.Find(s.Root); name == "" && len(installed) == 1 {
		name = installed[0].Name
	}
	if name == "nginx" || name == "none" {
		return name
	}
	return "apache"
}

// hasOwnDatabase reports whether the databases are, or will be, on the manager.
func hasOwnDatabase(s *local.Server) bool { return s.Config.Database.Login == "" }

// featuresVariable is in the environment of a baseline entry of Enable, with the enabled features.
const featuresVariable = "IWX_FEATURES="

// recorded returns the commands of the baseline entries of Enabling, oldest first.
func recorded(ctx context.Context, store *state.Store) (commands []*queue.Command, err error) {
	bodies, err := store.BaselineContaining(ctx, featuresVariable)
	for _, body := range bodies {
		if command, err := queue.DecodeCommand(body); err == nil && installer.IsCommand(command) && len(command.Env) == 1 {
			commands = append(commands, command)
		}
	}
	return commands, err
}

// inBaseline returns the programs that these entries install.
func inBaseline(ctx context.Context, store *state.Store) (programs []string, err error) {
	commands, err := recorded(ctx, store)
	for _, command := range commands {
		programs = append(programs, strings.FieldsFunc(strings.Join(command.Argv[2:], " "), func(r rune) bool { return strings.ContainsRune(" ,=", r) })...)
	}
	return programs, err
}

// Enabled returns the features that have been enabled on this manager.
func Enabled(ctx context.Context, store *state.Store) ([]string, error) {
	commands, err := recorded(ctx, store)
	if commands == nil {
		return nil, err
	}
	return strings.Fields(strings.TrimPrefix(commands[len(commands)-1].Env[0], featuresVariable)), nil
}

// EnabledNeeds returns what the enabled features need.
func EnabledNeeds(ctx context.Context, s *local.Server) (Needs, error) {
	features, err := Enabled(ctx, s.Store)
	if err != nil {
		return Needs{}, err
	}
	return NeedsOf(ctx, s, features)
}
