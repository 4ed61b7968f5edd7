// Command lab runs iwx on whole Debian servers: user-mode Linux kernels in a
// network namespace, with systemd, NFS and power cuts, on one machine, as root.
//
// It builds a disk image if there is none for the present [Recipe], runs
// testscripts/lab/*.txtar (see [session.Commands]), starts the servers that the scripts
// need (see [Server]), and ends them. If a script fails, it prints the directory with the
// consoles, the journals and the state of iwx.
//
// It is a test driver, which is not installed, and which no package of iwx imports.
// The kernel's Documentation/virt/uml describes user-mode Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/testscripts/fixtures/load"
	"iwx/testscripts/property/lbcompare"
	"iwx/testscripts/property/mailmodel"
)

// options has the flags.
type options struct {
	name        string
	run         string
	logs        string
	scripts     string
	dist        string
	system      string // the name of its Release
	ledger      ledger
	limit       time.Duration
	scriptLimit time.Duration
	jobs        int
	keep        bool
	shell       bool
	onlyImage   bool
	verbose     bool
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "lab:", err)
		}
		os.Exit(1)
	}
}

// parse reads the command line.
func parse(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("lab", flag.ContinueOnError)
	f.StringVar(&o.name, "name", "lab", "`name` of this lab: several run side by side under names of their own")
	f.StringVar(&o.run, "run", "", "run only the scripts whose name matches this `regexp`")
	f.StringVar(&o.logs, "logs", "", "`directory` for consoles and journals of failed scripts (default /var/tmp/iwx-lab-NAME/failed)")
	f.StringVar(&o.scripts, "scripts", "testscripts/lab", "`directory` of the scripts")
	f.StringVar(&o.dist, "dist", "dist", "`directory` with the Debian packages under test")
	f.StringVar(&o.system, "release", "13", "`number` of the release of Debian on the servers, bare for 13 with nothing installed, or el for Enterprise Linux")
	f.StringVar((*string)(&o.ledger), "ledger", "", "record results with this `program`, and skip the scripts that have passed")
	f.DurationVar(&o.limit, "limit", 6*time.Hour, "end the whole run of scripts after this `time`")
	f.DurationVar(&o.scriptLimit, "script-limit", 2*time.Hour, "end each script after this `time`")
	f.IntVar(&o.jobs, "jobs", 1, "run this `number` of scripts at a time, each with servers of its own")
	f.BoolVar(&o.keep, "keep", false, "after a failed script, leave the servers running and wait for an interrupt")
	f.BoolVar(&o.shell, "shell", false, "set up a cluster of manager, web1 and web2, and run a shell in its network")
	f.BoolVar(&o.onlyImage, "image", false, "only build the disk image, unless it exists")
	f.BoolVar(&o.verbose, "v", false, "print every command of the scripts")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("%s: no arguments are taken; to run one script: -run NAME", f.Arg(0))
	}
	if !regexp.MustCompile(`^[a-z0-9]{1,8}$`).MatchString(o.name) {
		return o, fmt.Errorf("-name %s: 1 to 8 small letters and digits are wanted", o.name)
	}
	if _, ok := releases()[o.system]; !ok {
		return o, fmt.Errorf("-release %s: the lab has %s", o.system, strings.Join(slices.Sorted(maps.Keys(releases())), ", "))
	}
	if _, err := regexp.Compile(o.run); err != nil {
		return o, fmt.Errorf("-run: %w", err)
	}
	if o.jobs < 1 || o.jobs > 8 {
		return o, fmt.Errorf("-jobs %d: 1 to 8 are wanted", o.jobs)
	}
	if o.keep {
		o.jobs = 1 // nothing else should run while somebody uses the servers
	}
	return o, nil
}

func run(args []string) error {
	if len(args) > 0 && args[0] == "load" { // the client of the command load, see load.go
		return load.Command(context.Background(), args[1:], os.Stdout)
	}
	if len(args) >= 2 && args[0] == "internet" { // see internet.go
		return serveInternet(args[1], args[2:]...)
	}
	if len(args) > 0 && args[0] == "mailmodel" { // for the command mailmodel of the client, see lab.go
		mailmodel.Main(args[1:])
		return nil
	}
	if len(args) > 0 && args[0] == "lbcompare" { // likewise
		return lbcompare.Run(args[1:], os.Stdout)
	}
	o, err := parse(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if o.onlyImage {
		_, _, err := ImageOf(ctx, o.system) // Its lock ends with this process.
		return err
	}
	var scripts []string
	if !o.shell {
		if scripts, err = Scripts(o.scripts, regexp.MustCompile(o.run)); err != nil {
			return err
		}
		if scripts = o.ledger.pending(ctx, scripts); len(scripts) == 0 {
			return nil
		}
		if !slices.ContainsFunc(scripts, func(script string) bool { return checkKernel(script, o.system) == nil }) {
			return checkKernel(scripts[0], o.system) // Otherwise, the scripts that can run do.
		}
		limited, cancel := context.WithTimeout(ctx, o.limit)
		defer cancel()
		ctx = limited
	}
	l, err := Open(ctx, o)
	if err != nil {
		return err
	}
	defer l.Close()
	if o.shell {
		return l.Shell(ctx)
	}
	defer l.reportFigures()
	return Run(ctx, l, scripts)
}
