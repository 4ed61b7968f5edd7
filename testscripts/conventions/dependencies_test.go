package conventions_test

import (
	"go/ast"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// imports maps each of our packages to the packages that it imports.
type imports map[string][]string

func importsOf(sources []source) imports {
	all := imports{}
	for _, s := range sources {
		for _, spec := range s.file.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			all[s.pkg()] = append(all[s.pkg()], strings.TrimPrefix(name, "iwx/"))
		}
	}
	return all
}

// chains returns the shortest chain of imports from pkg to each package that it depends on.
func (all imports) chains(pkg string) map[string]string {
	chains := map[string]string{pkg: pkg}
	for queue := []string{pkg}; len(queue) > 0; queue = queue[1:] {
		for _, name := range all[queue[0]] {
			if chains[name] == "" {
				chains[name], queue = chains[queue[0]]+" > "+name, append(queue, name)
			}
		}
	}
	return chains
}

// driverPackages matches the packages that configure the kernel or another server program.
const driverPackages = `converge/storage|lb/(ipvs|haproxy|vip|pulse|endpoint|relay/relayhost)|dns/bind|mail/(mailserver|mailimport)|` +
	`site/(account|vhost|webconf|webmodule|phpfpm|unit|pagecache|supervisor|sandbox|sftp|realip|localhost)|cluster/standby`

func TestWhatLayersMustNotDependOn(t *testing.T) {
	all := importsOf(tree(t))
	for _, rule := range []struct {
		why, packages, forbidden string
		onlyDirectly             bool
	}{
		{why: "the core knows only types and rules",
			packages: `state|alert|local|cluster(/(replay|api|join|pki|prereq|failover))?`, forbidden: `cluster/preflight|` + driverPackages},
		{why: "rules and drivers know no command line",
			packages: `(state|alert|condition|cluster|queue|converge|lb|site|dns|mail|archive)(/.*)?`, forbidden: `cli`},
		{why: "the queue knows nothing of hosting",
			packages: `queue(/.*)?`, forbidden: `(site|mail|dns|lb)(/.*)?`},
		{why: "the path of a queued command does not lead through hosting code",
			packages: `cluster/replay|local(/held)?|nodestatus/await`, forbidden: `(site|mail|dns)(/.*)?`, onlyDirectly: true},
		{why: "operations talk to the user through local.UI",
			packages: `ops/.*|database(/.*)?|snapshot|desired|nodestatus`, forbidden: `cli`, onlyDirectly: true},
	} {
		applies, forbidden := regexp.MustCompile(`^lib/(`+rule.packages+`)$`), regexp.MustCompile(`^lib/(`+rule.forbidden+`)$`)
		checked := 0
		for pkg := range all {
			if !applies.MatchString(pkg) {
				continue
			}
			checked++
			for name, chain := range all.chains(pkg) {
				if forbidden.MatchString(name) && (!rule.onlyDirectly || slices.Contains(all[pkg], name)) {
					t.Errorf("%s: %s", rule.why, chain)
				}
			}
		}
		if checked == 0 {
			t.Errorf("%s: the rule applies to no package", rule.why)
		}
	}
}

// hostingPackages matches the packages about sites, mail, DNS and databases, and the operations on them.
const hostingPackages = `(site|mail|dns|database|snapshot|archive)(/.*)?|ops/(sites|mail|dns|accounts|backup|migrate)(/.*)?`

// hostingLinkedBy returns, for each program that must work without the drivers of hosting, the hostingPackages that it may
// import nevertheless. Any other one counts as a driver. None of these configures a web, mail, name or database server.
func hostingLinkedBy() map[string][]string {
	common := []string{
		// The types and rules that the state stores, and that servers send to each other.
		"lib/site", "lib/site/certorder", "lib/site/weblog", "lib/mail", "lib/mail/guard", "lib/dns",
		// What package desired needs to describe a server.
		"lib/site/siteitem", "lib/site/hostkeys", "lib/mail/mailitem", "lib/dns/dnsitem",
	}
	return map[string][]string{
		"cmd/iwx-queue": common,
		// The balancer also has to see whether the programs of the manager's sites run.
		"cmd/iwx-lb": append(slices.Clone(common), "lib/site/running", "lib/site/phpinstall"),
	}
}

func TestCoreProgramsImportNoHostingDriver(t *testing.T) {
	all := importsOf(tree(t))
	hosting := regexp.MustCompile(`^lib/(` + hostingPackages + `)$`)
	for program, allowed := range hostingLinkedBy() {
		chains := all.chains(program)
		for name, chain := range chains {
			if hosting.MatchString(name) && !slices.Contains(allowed, name) {
				t.Errorf("%s imports a driver of hosting: %s", program, chain)
			}
		}
		for _, name := range allowed {
			if chains[name] == "" {
				t.Errorf("%s no longer imports %s; remove it from hostingLinkedBy", program, name)
			}
		}
	}
}

func TestProgramsRunThroughPackageCommand(t *testing.T) {
	supervisors := map[string]string{
		"lib/sys/command":                 "implements the policy",
		"lib/sys/testenv":                 "builds programs for tests",
		"lib/queue/attempt":               "starts a shim that outlives the daemon",
		"lib/queue/attempt/shim":          "supervises a queued command",
		"lib/local/held":                  "hands the terminal and signals to iwx-queue run's command",
		"lib/site/sandbox":                "starts a site's processes in their namespaces",
		"lib/site/job":                    "runs a cron job",
		"lib/site/unit/daemon.go":         "starts iwx-sited without systemd",
		"lib/site/localhost":              "starts the database relay without systemd",
		"lib/converge/storage/release.go": "leaves an umount behind that hangs in the kernel",
		"lib/database/sandbox.go":         "supervises a temporary MariaDB",
		"lib/mail/mailimport":             "keeps an IMAP session open until it has logged out",
	}
	for _, s := range tree(t) {
		if supervisors[s.pkg()]+supervisors[s.name] != "" {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok {
				x, _ := sel.X.(*ast.Ident)
				if name := x.String() + "." + sel.Sel.Name; slices.Contains([]string{"exec.Command", "exec.CommandContext", "os.StartProcess", "syscall.ForkExec"}, name) {
					t.Errorf("%s calls %s; use lib/sys/command", s.name, name)
				}
			}
			return true
		})
	}
}

// Work that needs one of these packages belongs in ops. iwx-sited only passes an inherited socket on.
func TestToolsSpeakNoProtocol(t *testing.T) {
	protocol := regexp.MustCompile(`^(net(/(http|smtp|textproto))?|crypto/tls)$`)
	for pkg, names := range importsOf(tree(t)) {
		exempt := !strings.HasPrefix(pkg, "lib/tool/") || pkg == "lib/tool/sitedtool"
		if i := slices.IndexFunc(names, protocol.MatchString); i >= 0 && !exempt {
			t.Errorf("%s imports %s", pkg, names[i])
		}
	}
}
