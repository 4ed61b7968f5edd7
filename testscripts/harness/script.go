package harness

import (
	"cmp"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/ops/sites/render"
	"iwx/lib/sys/testenv"
)

var update = flag.Bool("update", false, "write golden outputs into the scripts")

// Run runs the scripts in the current directory, as parallel subtests.
func Run(t *testing.T) { runScripts(t, ".", nil, nil) }

// RunFiles is like Run for some scripts. They get more variables, each as NAME=VALUE.
func RunFiles(t *testing.T, files []string, variables ...string) { runScripts(t, "", files, variables) }

func runScripts(t *testing.T, dir string, files, variables []string) {
	t.Parallel()
	buildPebble := pebbleBuilder()
	testscript.Run(t, testscript.Params{
		Dir:                dir,
		Files:              files,
		UpdateScripts:      *update,
		RequireUniqueNames: true,
		Setup: func(env *testscript.Env) error {
			// testscript leaves the scripts' parent directory behind if -run selects only some of them.
			t.Cleanup(func() { os.Remove(filepath.Dir(env.WorkDir)) })
			env.Vars = append(env.Vars, variables...)
			return setup(env)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits":     exits,
			"wait-for":  waitFor,
			"settle":    settle,
			"locked":    locked,
			"start":     start,
			"end":       end,
			"signal":    sendSignal,
			"cluster":   makeCluster,
			"readdress": readdress,
			"stored":    stored,
			"forget":    forget,
			"age":       age,
			"balance":   balance,
			"cache":     cache,
			"serve":     serve,
			"version":   version,
			"visits":    visits,
			"visited":   visited,
			"norm":      normalise,
			"shown":     shown,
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
			"mysqld":    mysqld,
			"named":     named,
			"authority": authority,

			"balance-with":    balanceWith,
			"in-pool":         inPool,
			"suggest-renewal": suggestRenewal,
			"internet":        internet,
			"own-world":       ownWorld,
			"formerimap":      formerIMAP,
			"push-history":    pushHistory,
			"account-history": accountHistory,
			"switch-over":     switchOver,
			"database-ip":     databaseIP,
			"fail-over":       failOver,
			"unrecorded":      unrecorded,

			"fill": fill,
			"rows": saveRows,
			"kept": kept,

			"record-readings": recordReadings,
			"same-readings":   sameReadings,

			"columns":        columns,
			"record-columns": recordColumns,

			"former-homes": func(ts *testscript.TestScript, _ bool, args []string) { ts.Check(FormerHomes(args[0])) },
		},
		Condition: func(name string) (bool, error) { return condition(name, buildPebble) },
	})
}

// condition evaluates a condition of a script.
func condition(name string, buildPebble func() error) (bool, error) {
	switch kind, value, _ := strings.Cut(name, ":"); kind {
	case "services":
		return testenv.Services(), nil
	case "root":
		return testenv.Root(), nil
	case "ipv6":
		return testenv.IPv6(), nil
	case "installed":
		return testenv.Installed(value), nil
	case "authority":
		if !testenv.Services() {
			return false, nil
		}
		return true, buildPebble()
	case "commit":
		return testenv.HasCommit(value), nil
	}
	return false, fmt.Errorf("unknown condition %q", name)
}

// raceOptions spare every tool that the race detector is in a second of sleep
// before it exits.
const raceOptions = "atexit_sleep_ms=10"

// setup gives a script its servers.
func setup(env *testscript.Env) error {
	if testenv.Root() {
		if err := privateTmp(env); err != nil {
			return fmt.Errorf("giving the script its own /tmp: %w", err)
		}
	}
	block, err := claimBlock(env.Defer)
	if err != nil {
		return err
	}
	for name, last := range map[string]int{"MGR": 1, "MGR2": 2, "N1": 11, "N2": 12, "N3": 13} {
		env.Setenv(name, fmt.Sprintf("%s%d", block, last))
	}
	for name, dir := range map[string]string{"M": "mgr", "W1": "web1", "W2": "web2", "W3": "web3"} {
		env.Setenv(name, filepath.Join(env.WorkDir, dir))
	}
	if err := watchProcesses(env, testenv.Root()); err != nil {
		return err
	}
	env.Setenv("TOOLS", toolsDir())
	env.Setenv("BLOCK", block)
	packaging, err := filepath.Abs("../../../packaging")
	if err != nil {
		return err
	}
	env.Setenv("PACKAGING", packaging)
	env.Setenv("WAIT", testenv.Wait().String())
	env.Setenv("PHP", testenv.PHP())
	env.Setenv("CERTIFICATES", cmp.Or(os.Getenv("IWX_TEST_CERTIFICATES"), "12"))
	env.Setenv("LATE", cmp.Or(os.Getenv("IWX_TEST_LATE"), "6s"))
	env.Setenv("IWX_TEST_SCALE", os.Getenv("IWX_TEST_SCALE"))
	env.Setenv("IWX_ACCOUNT_SEEDS", os.Getenv("IWX_ACCOUNT_SEEDS"))
	env.Setenv("IWX_SEQUENCE", os.Getenv("IWX_SEQUENCE"))
	env.Setenv("IWX_MAIL_SEEDS", os.Getenv("IWX_MAIL_SEEDS"))
	env.Setenv("IWX_WEB_SEED", os.Getenv("IWX_WEB_SEED"))
	env.Setenv("IWX_WEB_REQUESTS", os.Getenv("IWX_WEB_REQUESTS"))
	env.Setenv("IWX_MYSQL", os.Getenv("IWX_MYSQL"))
	env.Setenv("GOGC", os.Getenv("GOGC"))
	env.Setenv(render.LimitedInTests, "1")
	env.Setenv("TZ", "UTC")
	env.Setenv("NO_COLOR", "1")
	env.Setenv("GORACE", raceOptions)
	env.Values[daemons{}] = map[string]*exec.Cmd{}
	env.Values[standIns{}] = map[string]net.Listener{}
	env.Values[sites{}] = map[string]*site{}
	env.Values[visitors{}] = &crowd{}
	env.Values[logsKey{}] = &logs{failed: env.T().(interface{ Failed() bool }).Failed}
	return nil
}
