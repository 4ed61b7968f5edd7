// Package tool_test runs the scripts in testscripts/tools: whole tools, as processes,
// each server in a root directory of its own on loopback addresses.
//
// The format is that of testscript (github.com/rogpeppe/go-internal). A script
// finds these variables:
//
//	$MGR, $MGR2        quorum IP and own address of the manager
//	$N1 $N2 $N3        addresses of three nodes
//	$M $W1 $W2 $W3     root directories: manager, nodes web1, web2, web3
//	$WAIT              how long to wait for an event, for --timeout
//
// and these commands beside the tools and testscript's own:
//
//	exits CODE CMD...    run a command, and expect this exit code; output as with exec
//	wait-for CMD...      repeat a command until it succeeds
//	start ROOT           start iwx-queued there, and wait until it runs
//	end ROOT             end it with SIGTERM, and wait for the end
//	signal SIG ROOT      send it a signal, and wait for the effect: HUP, STOP, CONT, TERM, KILL
//	cluster [NAME...]    set up and start the manager at $M and these nodes;
//	                     web1 gets $W1 and $N1, and so on; the first entry gets number 101
//	unrecorded ROOT      change the state there to that of an earlier version, which recorded no changes
//	version [COMMIT]     use the tools of an earlier commit from here on, or this version's
//	                     again; [!commit:COMMIT] is true in a clone that lacks the commit
//	readdress ROOT IP    change the address of the server there, whose daemon must not run
//	balance ROOT         start iwx-lb daemon there, and wait until it runs; for the commands
//	                     end and signal, its name is ROOT/lb
//	serve ADDR NAME      start a web server at ADDR that answers with NAME; ! serve ADDR ends it
//	exec visit ADDR [N]  send N requests, and print how many each server answered
//	visits ADDR RATE     send this many requests a second
//	visited              end that, and fail if a request was lost
//	apache ROOT ADDR     start an apache2 with its files below ROOT, on ports 80 and 443
//	modules ROOT NAME...  load more modules into that apache2
//	nginx ROOT ADDR      start an nginx, on port 80
//	fpm ROOT VERSION     start a PHP-FPM
//	el ROOT...           have the servers there be of Enterprise Linux, before they are set up
//	httpd ROOT ADDR      start an apache2 as httpd there, with the files of its packages
//	mail ROOT ADDR       start a dovecot and a postfix
//	freshmail ROOT ADDRS  the same, for iwx-mail to configure
//	rspamd ROOT ADDR     start a rspamd with the configuration below ROOT
//	formerimap ROOT ADDR SETTINGS  start an IMAP server to import from
//	mariadbd ROOT ADDR   start an empty MariaDB
//	postsrsd ROOT ADDR   start a postsrsd likewise
//	authority ADDR MANAGER NODE [SETTING...]  start a certificate authority, see authority_test.go
//	suggest-renewal ADDR SERVER DOMAIN  have it suggest to renew the certificate on SERVER
//	exec ask ADDR URL [WANT]  request a page from the server at ADDR, and print status and text
//	exec cpmove [OPTION...] FILE  write a cPanel archive; -h lists the options
//	fill NODES           fill the state of a cluster of web1 and web2, see released_test.go
//	rows ROOT FILE       write the rows of a state to a file, and print the empty tables
//	kept ROOT FILE [EXCEPTIONS]  fail unless a state still has these rows
//	columns FILE         fail unless commands begin with the columns in a file, see columns_test.go
//	norm [RE=TEXT...]    replace what differs between runs in the last output: ids, keys,
//	                     times, addresses, process ids, and text that matches RE
//
// Golden outputs are compared with cmp after norm, and updated with
// go test ./lib/tool -update.
package tool_test

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/cli"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/testenv"
	"iwx/lib/tool/acmetool"
	"iwx/lib/tool/apitool"
	"iwx/lib/tool/dnstool"
	"iwx/lib/tool/lbtool"
	"iwx/lib/tool/mailtool"
	"iwx/lib/tool/metricstool"
	"iwx/lib/tool/nodetool"
	"iwx/lib/tool/queuedtool"
	"iwx/lib/tool/queuetool"
	"iwx/lib/tool/setuptool"
	"iwx/lib/tool/sitetool"
	"iwx/testscripts/cpmove"
)

var update = flag.Bool("update", false, "write golden outputs into the scripts")

// tools are the programs under test, which the test binary turns into when it
// is run under their names.
func tools() map[string]cli.Tool {
	return map[string]cli.Tool{
		"iwx-cluster-setup": setuptool.Tool(),
		"iwx-dns":           dnstool.Tool(),
		"iwx-lb":            lbtool.Tool(),
		"iwx-mail":          mailtool.Tool(),
		"iwx-metrics":       metricstool.Tool(),
		"iwx-node":          nodetool.Tool(),
		"iwx-queue":         queuetool.Tool(),
		"iwx-queued":        queuedtool.Tool(),
		"iwx-site":          sitetool.Tool(),
	}
}

func TestMain(m *testing.M) {
	commands := map[string]func(){}
	for name, tool := range tools() {
		commands[name] = func() { os.Exit(cli.Main(tool, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	}
	commands["iwx-api"] = func() { os.Exit(cli.Main(apitool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	commands["iwx-acme"] = func() { os.Exit(cli.Main(acmetool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	commands["promote-on-one-thread"] = func() { // strace(1) counts by thread
		runtime.LockOSThread()
		os.Exit(cli.Main(setuptool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	commands["cpmove"] = func() { os.Exit(cpmove.Main(os.Args[1:], os.Stderr)) }
	commands["visit"] = visit
	commands["ask"] = ask
	commands["resolve"] = resolve
	commands["late-systemd"] = lateSystemd
	if signal.Ignored(os.Interrupt) {
		// A shell has started this in the background, and testscript ends programs by this
		// signal: those that are started from here on do not ignore it.
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	testscript.Main(m, commands)
}

func TestScripts(t *testing.T) {
	scripts := wholeScripts(t)
	buildShim(t)
	buildPebble := pebbleBuilder()
	testscript.Run(t, testscript.Params{
		Files:              scripts,
		UpdateScripts:      *update,
		RequireUniqueNames: true,
		Setup:              setup,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits":     exits,
			"wait-for":  waitFor,
			"start":     start,
			"end":       end,
			"signal":    sendSignal,
			"cluster":   makeCluster,
			"readdress": readdress,
			"balance":   balance,
			"serve":     serve,
			"version":   version,
			"visits":    visits,
			"visited":   visited,
			"norm":      normalise,
			"apache":    apache,
			"modules":   modules,
			"earlier":   earlier,
			"nginx":     nginx,
			"fpm":       fpm,
			"el":        el,
			"httpd":     httpd,
			"mail":      mail,
			"freshmail": freshMail,
			"rspamd":    rspamd,
			"postsrsd":  postsrsd,
			"mariadbd":  mariadbd,
			"named":     named,
			"authority": authority,

			"suggest-renewal": suggestRenewal,
			"formerimap":      formerIMAP,
			"unrecorded":      unrecorded,

			"fill": fill,
			"rows": saveRows,
			"kept": kept,

			"columns": columns,

			"former-homes": func(ts *testscript.TestScript, _ bool, args []string) { ts.Check(formerHomes(args[0])) },
		},
		Condition: func(name string) (bool, error) {
			if name == "root" {
				return testenv.Root(), nil
			}
			if name == "authority" {
				err := buildPebble()
				if err != nil {
					t.Logf("no certificate authority: %v", err)
				}
				return err == nil, nil
			}
			if commit, ok := strings.CutPrefix(name, "commit:"); ok {
				_, err := testenv.Earlier(commit)
				if errors.Is(err, testenv.ErrNoHistory) {
					return false, nil
				}
				return err == nil, err
			}
			if program, ok := strings.CutPrefix(name, "installed:"); ok {
				return testenv.Installed(program), nil
			}
			return false, fmt.Errorf("no condition is called %q", name)
		},
	})
}

// wholeScripts returns the scripts. It fails when one has the command stop, testscript's own: it
// ends the script there and lets it pass. To end a daemon is "end".
func wholeScripts(t *testing.T) []string {
	t.Helper()
	scripts, err := filepath.Glob("../../testscripts/tools/*/*.txtar")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, name := range scripts {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if commands, _, _ := strings.Cut(string(text), "\n-- "); strings.Contains("\n"+commands, "\nstop") {
			t.Errorf("%s: stop lets the rest of a script pass; to end a daemon: end ROOT", filepath.Base(name))
		}
	}
	return scripts
}

// buildShim puts iwx-attempt and iwx-sited beside the tools, where they look for them.
func buildShim(t *testing.T) {
	t.Helper()
	tool, err := exec.LookPath("iwx-cluster-setup")
	if err != nil {
		t.Fatal(err)
	}
	build := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", filepath.Dir(tool)+"/", "iwx/cmd/iwx-attempt", "iwx/cmd/iwx-sited")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for dir := filepath.Dir(tool); dir != "/" && dir != os.TempDir(); dir = filepath.Dir(dir) { // sites run iwx-sited as their relay
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
}

// raceOptions spare every tool that the race detector is in a second of sleep
// before it exits.
const raceOptions = "atexit_sleep_ms=10"

// setup gives a script its servers.
func setup(env *testscript.Env) error {
	block, err := claimBlock(env)
	if err != nil {
		return err
	}
	for name, last := range map[string]int{"MGR": 1, "MGR2": 2, "N1": 11, "N2": 12, "N3": 13} {
		env.Setenv(name, fmt.Sprintf("%s%d", block, last))
	}
	for name, dir := range map[string]string{"M": "mgr", "W1": "web1", "W2": "web2", "W3": "web3"} {
		env.Setenv(name, filepath.Join(env.WorkDir, dir))
	}
	env.Defer(func() { endServers(env.WorkDir) })
	tool, err := exec.LookPath("iwx-queued")
	if err != nil {
		return err
	}
	env.Setenv("TOOLS", filepath.Dir(tool))
	env.Setenv("BLOCK", block)
	packaging, err := filepath.Abs("../../packaging")
	if err != nil {
		return err
	}
	env.Setenv("PACKAGING", packaging)
	env.Setenv("WAIT", testenv.Wait().String())
	env.Setenv("PHP", testenv.PHP())
	env.Setenv("CERTIFICATES", cmp.Or(os.Getenv("IWX_TEST_CERTIFICATES"), "12"))
	env.Setenv("LATE", cmp.Or(os.Getenv("IWX_TEST_LATE"), "6s"))
	env.Setenv("TZ", "UTC")
	env.Setenv("NO_COLOR", "1")
	env.Setenv("GORACE", raceOptions)
	env.Values[daemons{}] = map[string]*exec.Cmd{}
	env.Values[sites{}] = map[string]*site{}
	env.Values[visitors{}] = &crowd{}
	env.Values[logsKey{}] = &logs{failed: env.T().(interface{ Failed() bool }).Failed}
	return nil
}

// claimBlock returns a block of loopback addresses, "127.a.b.", that no other
// script has, in this process or another: a port on its last address stands for
// it until the script ends. A block where a server of a killed test listens is not free.
// All are of the same length, as the columns of tables depend on it.
func claimBlock(env *testscript.Env) (string, error) {
	for a := 20; a < 100; a++ {
		for b := range 10 {
			block := fmt.Sprintf("127.%d.%d.", a, b)
			l, err := net.Listen("tcp", block+"254:2480")
			if err != nil {
				continue
			}
			const tables = "/proc/thread-self/net" // a test may have given the first thread another network
			if slices.ContainsFunc(append(sockets.Listeners(tables, "tcp"), sockets.Listeners(tables, "udp")...), func(other sockets.Listener) bool {
				return strings.HasPrefix(other.At.String(), block) && other.At.String() != l.Addr().String()
			}) {
				l.Close()
				continue
			}
			env.Defer(func() { l.Close() })
			return block, nil
		}
	}
	return "", fmt.Errorf("no block of loopback addresses is free")
}
