// Package conventions_test checks the order of the packages.
package conventions_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// layers returns the order of the packages. A package may import those in the rows above it and
// those to its left, and no others.
func layers() [][]string {
	return [][]string{
		// the guide for readers, which has no code
		{"lib"},
		// this machine
		{"lib/sys/testenv", "lib/sys/lists", "lib/sys/fault", "lib/sys/wait", "lib/sys/human", "lib/sys/suite", "lib/sys/atomicfile", "lib/sys/panics", "lib/sys/command", "lib/sys/input", "lib/sys/host", "lib/sys/conf", "lib/sys/sockets", "lib/sys/flock", "lib/sys/filewatch", "lib/sys/systemd", "lib/sys/daemon", "lib/sys/process", "lib/sys/packages", "lib/sys/reserve", "lib/sys/sqlitefile"},
		// the face of the tools
		{"lib/condition", "lib/condition/board", "lib/cli"},
		// the log, and running its commands
		{"lib/queue/attempt/record", "lib/queue/attempt/shim", "lib/queue/attempt", "lib/queue", "lib/queue/baseline", "lib/queue/filelint", "lib/queue/lint", "lib/queue/install", "lib/shareduser"},
		// converging servers to their desired state
		{"lib/converge", "lib/converge/storage", "lib/converge/storage/squash", "lib/converge/firewall"},
		// load balancing
		{"lib/lb/health", "lib/lb", "lib/lb/export", "lib/lb/pulse", "lib/lb/endpoint", "lib/lb/relay", "lib/lb/relay/relayhost", "lib/lb/vip", "lib/lb/ipvs", "lib/lb/haproxy"},
		// sites
		{"lib/site/webmodule", "lib/site", "lib/site/siteitem", "lib/site/hostkeys", "lib/site/hidepid", "lib/site/running", "lib/site/phpinstall", "lib/site/weblog", "lib/site/job", "lib/site/localhost", "lib/site/crontab", "lib/site/certorder", "lib/site/acme", "lib/site/account", "lib/site/webconf", "lib/site/visit", "lib/site/sandbox", "lib/site/vhost", "lib/site/phpfpm", "lib/site/phpfpm/sessions", "lib/site/unit", "lib/site/pagecache", "lib/site/locks", "lib/site/ownphp", "lib/site/supervisor", "lib/site/selftest", "lib/site/sftp", "lib/site/realip"},
		// zones
		{"lib/dns", "lib/dns/dnsitem", "lib/dns/bind", "lib/dns/lookup"},
		// mailboxes
		{"lib/mail", "lib/mail/mailitem", "lib/mail/maildir", "lib/mail/accountlist", "lib/mail/guard", "lib/mail/autoconfig", "lib/mail/mailserver", "lib/mail/mailimport"},
		// membership
		{"lib/cluster/prereq", "lib/cluster/pki", "lib/cluster/join", "lib/cluster/failover", "lib/cluster", "lib/cluster/replay", "lib/cluster/channel", "lib/cluster/api"},
		// checking a server, and copying the manager's data
		{"lib/cluster/preflight", "lib/cluster/preflight/siteprobes", "lib/cluster/statebackup", "lib/cluster/standby/changes", "lib/cluster/standby", "lib/cluster/standby/mailcopy", "lib/cluster/standby/stranded"},
		// messages to the administrators
		{"lib/alert"},
		// what belongs to an account
		{"lib/inventory"},
		// the cluster's data, in SQLite
		{"lib/state"},
		// the server that a tool runs on
		{"lib/local", "lib/local/teardown", "lib/local/held", "lib/local/front"},
		// MariaDB and restic
		{"lib/database", "lib/database/databasetest", "lib/database/direct", "lib/database/sqldump", "lib/database/recovery", "lib/database/replication", "lib/database/sqlitecopy", "lib/snapshot"},
		// the desired and the observed state
		{"lib/desired", "lib/desired/zonestate", "lib/nodestatus", "lib/nodestatus/await", "lib/nodestatus/logs"},
		// what sites, mail and DNS add to a server, and applying its profile
		{"lib/ops/sites/reload", "lib/ops/sites/drift", "lib/ops/sites/certstatus", "lib/ops/sites/sitehost", "lib/ops/sites/walmode", "lib/ops/mail", "lib/ops/dns", "lib/ops/caches", "lib/ops/appliers"},
		// the balancer's daemon, and its clients
		{"lib/ops/balancer/control", "lib/ops/balancer/pathtest", "lib/ops/balancer/client", "lib/ops/balancer/delivery", "lib/ops/balancer"},
		// commands and files for the nodes
		{"lib/ops/users", "lib/ops/users/crontabs", "lib/ops/node/adhoc", "lib/ops/node/usage", "lib/ops/queue/entries", "lib/ops/queue/tracked", "lib/ops/queue/catchup", "lib/ops/queue/receive", "lib/ops/queue/pushes"},
		// setting up and inspecting a server, and making it the manager
		{"lib/ops/setup/installer", "lib/ops/setup/feature", "lib/ops/balancer/engines", "lib/ops/node/sshinstall", "lib/ops/node/maintenance", "lib/ops/setup", "lib/ops/sites/disk", "lib/ops/services", "lib/ops/alertmail", "lib/ops/status", "lib/ops/takeover"},
		// the daemon's part in takeovers
		{"lib/ops/takeover/handover", "lib/ops/takeover/mirror", "lib/ops/takeover/sentry"},
		// keeping sites running
		{"lib/ops/sites/upkeep", "lib/ops/sites/purge"},
		// converting what earlier releases have stored
		{"lib/ops/conversions"},
		// checking mail
		{"lib/ops/mail/mailnode", "lib/ops/mail/maildns", "lib/ops/mail/mailcheck"},
		// the archive of an account
		{"lib/archive", "lib/archive/cpanel", "lib/archive/document", "lib/archive/reconcile"},
		// changing the sites of a cluster
		{"lib/ops/sites/render", "lib/ops/sites/answers", "lib/ops/sites/sitecheck", "lib/ops/sites/needs", "lib/ops/sites/ownership", "lib/ops/sites", "lib/ops/sites/plan", "lib/ops/sites/renewal", "lib/ops/sites/cascade", "lib/ops/sites/appurl", "lib/ops/sites/lifecycle", "lib/ops/sites/templatecheck", "lib/ops/sites/vhostimport", "lib/ops/accounts", "lib/ops/migrate", "lib/ops/backup"},
		// the daemon
		{"lib/queued"},
		// password changes for webmail
		{"lib/ops/mail/mailpassword"},
		// Prometheus
		{"lib/ops/metrics"},
		// the tools
		{"lib/tool/view", "lib/tool/preview", "lib/tool/launch", "lib/tool/accounttool", "lib/tool/backuptool", "lib/tool/databasetool", "lib/tool/standbytool", "lib/tool/lbtool", "lib/tool/setuptool", "lib/tool/nodetool", "lib/tool/queuetool", "lib/tool/acmetool", "lib/tool/apitool", "lib/tool/relaytool", "lib/tool/queuedtool", "lib/tool/dnstool", "lib/tool/sitetool", "lib/tool/sitedtool", "lib/tool/mailtool", "lib/tool/metricstool"},
		// the programs
		{"cmd/iwx-account", "cmd/iwx-acme", "cmd/iwx-api", "cmd/iwx-attempt", "cmd/iwx-backup", "cmd/iwx-cluster-setup", "cmd/iwx-database", "cmd/iwx-standby", "cmd/iwx-dns", "cmd/iwx-job", "cmd/iwx-lb", "cmd/iwx-mail", "cmd/iwx-metrics", "cmd/iwx-node", "cmd/iwx-queue", "cmd/iwx-queued", "cmd/iwx-relay", "cmd/iwx-site", "cmd/iwx-sited"},
	}
}

// drivers returns the modules that only one package may import, or two, so that they can be
// replaced in one place.
func drivers() map[string]string {
	return map[string]string{
		"github.com/alecthomas/kong":               "lib/cli",
		"github.com/olekukonko/tablewriter":        "lib/cli",
		"github.com/BurntSushi/toml":               "lib/sys/conf",
		"github.com/coreos/go-systemd/v22/daemon":  "lib/sys/daemon",
		"github.com/coreos/go-systemd/v22/dbus":    "lib/sys/systemd",
		"github.com/coreos/go-systemd/v22/journal": "lib/sys/daemon",
		"github.com/prometheus":                    "lib/ops/metrics",
		"github.com/coreos/go-systemd/v22/login1":  "lib/sys/systemd",
		"github.com/godbus/dbus":                   "lib/sys/systemd",
		"filippo.io/age":                           "lib/cluster/statebackup",
		"github.com/cloudflare/ipvs":               "lib/lb/ipvs",
		"github.com/mdlayher/netlink":              "lib/sys/sockets lib/converge/firewall lib/lb/pulse lib/lb/vip lib/lb/relay/relayhost",
		"github.com/pires/go-proxyproto":           "lib/lb/relay",
		"github.com/miekg/dns":                     "lib/dns/bind lib/dns/lookup lib/dns",
		"github.com/go-acme/lego":                  "lib/site/acme",
		"github.com/adhocore/gronx":                "lib/site/crontab",
		"github.com/emersion/go-imap":              "lib/mail/mailimport lib/ops/mail/mailcheck",
		"blitiri.com.ar/go/spf":                    "lib/ops/mail/mailcheck",
		"go.yaml.in/yaml":                          "lib/archive/cpanel",
		"github.com/gomodule/redigo":               "lib/site/phpfpm/sessions",
		"github.com/klauspost/compress":            "lib/archive",
		"modernc.org/sqlite":                       "lib/state lib/database/sqlitecopy",
		"mvdan.cc/sh/v3":                           "lib/queue/lint",
		"github.com/go-sql-driver/mysql":           "lib/database/direct",
		"database/sql":                             "lib/sys/testenv lib/state lib/database/direct lib/database/sqlitecopy",
	}
}

// process returns the functions that use the state of the whole process. Programs pass their
// results in; packages that call them could not be tested.
func process() map[string][]string {
	return map[string][]string{
		"os":      {"Exit", "Stdin", "Stdout", "Stderr", "Args"},
		"syscall": {"Exit"},
		"time":    {"Now"},
	}
}

// mayUse returns the exceptions to process, as "file name".
func mayUse() []string {
	return []string{
		"lib/cli/cli.go time.Now",        // cli.Main passes it on
		"lib/sys/wait/wait.go time.Now",  // a clock that only measures
		"lib/sys/wait/clock.go time.Now", // that of files
		"lib/sys/testenv/clock.go time.Now",
	}
}

// source is a Go file of the tree.
type source struct {
	name string // "lib/sys/conf/conf.go"
	file *ast.File
}

func (s source) pkg() string { return path.Dir(s.name) }

// problems returns all violations of the rules in the files, sorted.
func problems(sources []source) []string {
	place := map[string]int{}
	for _, row := range layers() {
		for _, pkg := range row {
			place[pkg] = len(place)
		}
	}
	var list []string
	for _, s := range sources {
		if _, known := place[s.pkg()]; known {
			list = append(list, badImports(s, place)...)
		} else {
			list = append(list, s.pkg()+" is not in the order of packages")
		}
		if slices.Contains([]string{"util", "utils", "common", "helper", "helpers"}, path.Base(s.pkg())) {
			list = append(list, s.pkg()+" says nothing about what is in it")
		}
		list = append(list, badUses(s)...)
		list = append(list, badFunctions(s)...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// isTool reports whether a package is the command line of a program, which only that program may import. The order of
// the packages keeps the rest of lib from importing anything in lib/tool.
func isTool(pkg string) bool {
	return strings.HasPrefix(pkg, "lib/tool/") && strings.HasSuffix(pkg, "tool")
}

func badImports(s source, place map[string]int) (list []string) {
	for _, spec := range s.file.Imports {
		name, _ := strconv.Unquote(spec.Path.Value)
		if own, ok := strings.CutPrefix(name, "iwx/"); ok {
			at, known := place[own]
			if !known || at >= place[s.pkg()] {
				list = append(list, fmt.Sprintf("%s imports %s, which is not below it", s.name, own))
			} else if isTool(own) && !strings.HasPrefix(s.name, "cmd/") {
				list = append(list, fmt.Sprintf("%s imports the tool %s", s.name, own))
			}
		}
		for driver, owner := range drivers() {
			if (name == driver || strings.HasPrefix(name, driver+"/")) && !slices.Contains(strings.Fields(owner), s.pkg()) {
				list = append(list, fmt.Sprintf("%s imports %s, which is for %s alone", s.name, name, owner))
			}
		}
	}
	return list
}

// badUses finds functions that only programs may use, also if their package is imported under
// another name.
func badUses(s source) (list []string) {
	if strings.HasPrefix(s.name, "cmd/") {
		return nil
	}
	local := map[string]string{}
	for _, spec := range s.file.Imports {
		name, _ := strconv.Unquote(spec.Path.Value)
		local[path.Base(name)] = name
		if spec.Name != nil {
			local[spec.Name.Name] = name
		}
	}
	ast.Inspect(s.file, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if x, ok := sel.X.(*ast.Ident); ok && slices.Contains(process()[local[x.Name]], sel.Sel.Name) {
			use := local[x.Name] + "." + sel.Sel.Name
			if !slices.Contains(mayUse(), s.name+" "+use) {
				list = append(list, s.name+" uses "+use)
			}
		}
		return true
	})
	return list
}

// badFunctions finds init, and programs that are more than one statement.
func badFunctions(s source) (list []string) {
	for _, decl := range s.file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		switch {
		case !ok || f.Recv != nil:
		case f.Name.Name == "init":
			list = append(list, s.name+" has an init function")
		case strings.HasPrefix(s.name, "cmd/") && f.Name.Name != "main":
			list = append(list, s.name+" has a function besides main")
		case strings.HasPrefix(s.name, "cmd/") && len(f.Body.List) != 1:
			list = append(list, s.name+": main is not one statement")
		}
	}
	return list
}

// tree parses every Go file of the suite that is not a test.
func tree(t *testing.T) []source {
	t.Helper()
	var sources []source
	root := "../.."
	for _, dir := range []string{"lib", "cmd"} {
		err := filepath.WalkDir(filepath.Join(root, dir), func(name string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if d.IsDir() && d.Name() == "testdata" {
				return fs.SkipDir
			}
			if d.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return nil
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			rel, err := filepath.Rel(root, name)
			sources = append(sources, source{filepath.ToSlash(rel), file})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return sources
}

func TestOrderOfPackages(t *testing.T) {
	sources := tree(t)
	if !slices.ContainsFunc(sources, func(s source) bool { return s.name == "lib/sys/fault/fault.go" }) {
		t.Fatal("the tree was not found")
	}
	for _, problem := range problems(sources) {
		t.Error(problem)
	}
}

func TestOrderIsWrittenOnce(t *testing.T) {
	all := slices.Concat(layers()...)
	slices.Sort(all)
	if len(slices.Compact(slices.Clone(all))) != len(all) {
		t.Errorf("a package is in the order twice: %v", all)
	}
}

func TestBreachesAreFound(t *testing.T) {
	tests := []struct{ name, text, want string }{
		{"lib/queue/a.go", `package queue; import "iwx/lib/sys/fault"`, ""},
		{"lib/cli/cli.go", `package cli; import "time"; var now = time.Now`, ""},
		{"cmd/iwx-queue/main.go", `package main; import "os"; func main() { os.Exit(0) }`, ""},
		{"lib/queue/a.go", `package queue; import "iwx/lib/state"`, "lib/queue/a.go imports lib/state, which is not below it"},
		{"lib/queue/a.go", `package queue; import "iwx/lib/cluster/replay"`, "lib/queue/a.go imports lib/cluster/replay, which is not below it"},
		{"lib/queue/a.go", `package queue; import "iwx/lib/unlisted"`, "lib/queue/a.go imports lib/unlisted, which is not below it"},
		{"lib/tool/sitetool/a.go", `package sitetool; import "iwx/lib/tool/dnstool"`, "lib/tool/sitetool/a.go imports the tool lib/tool/dnstool"},
		{"lib/queued/a.go", `package queued; import "iwx/lib/tool/view"`, "lib/queued/a.go imports lib/tool/view, which is not below it"},
		{"lib/unlisted/a.go", `package unlisted`, "lib/unlisted is not in the order of packages"},
		{"lib/state/helpers/a.go", `package helpers`, "lib/state/helpers is not in the order of packages\nlib/state/helpers says nothing about what is in it"},
		{"lib/queue/a.go", `package queue; import "github.com/alecthomas/kong"`, "lib/queue/a.go imports github.com/alecthomas/kong, which is for lib/cli alone"},
		{"lib/cluster/api/a.go", `package api; import _ "modernc.org/sqlite/lib"`, "lib/cluster/api/a.go imports modernc.org/sqlite/lib, which is for lib/state lib/database/sqlitecopy alone"},
		{"lib/cluster/api/a.go", `package api; import "filippo.io/age/armor"`, "lib/cluster/api/a.go imports filippo.io/age/armor, which is for lib/cluster/statebackup alone"},
		{"lib/sys/daemon/a.go", `package daemon; import "github.com/coreos/go-systemd/v22/dbus"`, "lib/sys/daemon/a.go imports github.com/coreos/go-systemd/v22/dbus, which is for lib/sys/systemd alone"},
		{"lib/queue/a.go", `package queue; import "os"; func f() { os.Exit(1) }`, "lib/queue/a.go uses os.Exit"},
		{"lib/queue/a.go", `package queue; import system "os"; var w = system.Stdout`, "lib/queue/a.go uses os.Stdout"},
		{"lib/queue/a.go", `package queue; import "time"; var now = time.Now`, "lib/queue/a.go uses time.Now"},
		{"lib/queue/a.go", `package queue; func init() {}`, "lib/queue/a.go has an init function"},
		{"cmd/iwx-queue/main.go", `package main; func main() { a := 1; _ = a }`, "cmd/iwx-queue/main.go: main is not one statement"},
		{"cmd/iwx-queue/main.go", `package main; func main() { f() }; func f() {}`, "cmd/iwx-queue/main.go has a function besides main"},
	}
	for _, tt := range tests {
		file, err := parser.ParseFile(token.NewFileSet(), tt.name, tt.text, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(problems([]source{{tt.name, file}}), "\n"); got != tt.want {
			t.Errorf("%s: %s\ngot  %q\nwant %q", tt.name, tt.text, got, tt.want)
		}
	}
}
