package harness

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/cli"
	"iwx/lib/sys/testenv"
	"iwx/lib/tool/accounttool"
	"iwx/lib/tool/acmetool"
	"iwx/lib/tool/apitool"
	"iwx/lib/tool/backuptool"
	"iwx/lib/tool/databasetool"
	"iwx/lib/tool/dnstool"
	"iwx/lib/tool/lbtool"
	"iwx/lib/tool/mailtool"
	"iwx/lib/tool/metricstool"
	"iwx/lib/tool/nodetool"
	"iwx/lib/tool/queuedtool"
	"iwx/lib/tool/queuetool"
	"iwx/lib/tool/setuptool"
	"iwx/lib/tool/sitetool"
	"iwx/lib/tool/standbytool"
	"iwx/testscripts/fixtures/cpmove"
	"iwx/testscripts/property/lbcompare"
	"iwx/testscripts/property/mailmodel"
	"iwx/testscripts/property/roundtrip"
	"iwx/testscripts/property/sequence"
	"iwx/testscripts/property/sqlvalues"
	"iwx/testscripts/property/webcompare"
)

// Tools are the programs under test, which the test binary turns into when it
// is run under their names.
func Tools() map[string]cli.Tool {
	return map[string]cli.Tool{
		"iwx-cluster-setup": setuptool.Tool(),
		"iwx-account":       accounttool.Tool(),
		"iwx-backup":        backuptool.Tool(),
		"iwx-database":      databasetool.Tool(),
		"iwx-standby":       standbytool.Tool(),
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

// Main is the TestMain of an area. It puts the tools and the helper programs of the scripts in PATH.
func Main(m *testing.M) {
	commands := map[string]func(){}
	for name, tool := range Tools() {
		commands[name] = func() { os.Exit(cli.Main(tool, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	}
	commands["iwx-api"] = func() { os.Exit(cli.Main(apitool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	commands["iwx-acme"] = func() { os.Exit(cli.Main(acmetool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
	commands["promote-on-one-thread"] = func() { // strace(1) counts by thread
		runtime.LockOSThread()
		os.Exit(cli.Main(standbytool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	commands["roundtrip"] = func() { roundtrip.Main(os.Args[1:]) }
	commands["sequence"] = func() { sequence.Main(os.Args[1:]) }
	commands["mailmodel"] = func() { mailmodel.Main(os.Args[1:]) }
	commands["webcompare"] = func() { os.Exit(webcompare.Main(os.Args[1:], os.Stderr)) }
	commands["lbcompare"] = func() { os.Exit(lbcompare.Main(os.Args[1:], os.Stdout, os.Stderr)) }
	commands["sqlvalues"] = func() { os.Exit(sqlvalues.Main(os.Args[1:], os.Stdout, os.Stderr)) }
	commands["cpmove"] = func() { os.Exit(cpmove.Main(os.Args[1:], os.Stderr)) }
	commands["cheapen-restic-key"] = func() {
		if err := cheapenResticKey(os.Getenv("RESTIC_REPOSITORY"), os.Getenv("RESTIC_PASSWORD_FILE")); err != nil {
			fmt.Fprintln(os.Stderr, "cheapen-restic-key:", err)
			os.Exit(1)
		}
	}
	commands["mariadb-data"] = mariadbData
	commands["visit"] = visit
	commands["ask"] = ask
	commands["resolve"] = resolve
	commands["downgrade"] = downgrade
	commands["damage-state"] = damageState
	commands["late-systemd"] = lateSystemd
	if signal.Ignored(os.Interrupt) {
		// A shell has started this in the background, and testscript ends programs by this
		// signal: those that are started from here on do not ignore it.
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	testscript.Main(withHelpers{m}, commands)
}

// withHelpers runs the tests once the programs that the test binary cannot stand in for are beside the tools.
type withHelpers struct{ m *testing.M }

func (w withHelpers) Run() int {
	// Site users run iwx-sited as their relay, so they must be able to reach it.
	err := errors.Join(testenv.Build(toolsDir(), "iwx-attempt", "iwx-job", "iwx-relay", "iwx-sited"), wrapRestic(), openUp(toolsDir()))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return w.m.Run()
}

// toolsDir returns the directory of the tools, which testscript has put first in PATH.
func toolsDir() string { return filepath.SplitList(os.Getenv("PATH"))[0] }

// openUp lets all users reach a directory below the temporary directory.
func openUp(dir string) error {
	for ; dir != "/" && dir != filepath.Clean(os.TempDir()); dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}
