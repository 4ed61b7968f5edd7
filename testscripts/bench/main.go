// Command bench measures iwx and similar tools on this machine, in the same run. Every
// time is the median of several runs of whole programs, as an administrator would start
// them. It prints a line for each, and at the end the tables for testscripts/bench/README.md.
//
// The manager and the nodes run on this machine, and so does an sshd that stands for all
// hosts of the other tools. These run under the best conditions: a shell without start-up
// files, open connections, their own settings for speed, and the best of several fanouts.
//
//	bench BINDIR [NODES...]
//	bench BINDIR fifty      only the command on 50 nodes, which also works with the tools of earlier releases
//	bench BINDIR exec       only iwx-node exec
//	bench BINDIR baseline   a join after many pushes
//	bench BINDIR pushes [BINDIR...]    tracked files, and a small push beside that of other versions
//	bench BINDIR passwords  a join after many new passwords
//	bench BINDIR changes
//	bench BINDIR sites
//	bench BINDIR starved
//	bench BINDIR rest [BINDIR...]    (root) what idle daemons cost, beside those of other versions
//	bench BINDIR hostile    (root)
//	bench BINDIR large      (root)
//	bench BINDIR backups    (root)
//	bench BINDIR migration [ACCOUNTSxMEGABYTES...]    (root)
//	bench BINDIR mail [capacity|logins|deliveries|memory...]    (root)
//
// With QUICK=1 it only shows that all of this works, see [load.Quick].
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"iwx/lib/ops/sites/render"
	"iwx/testscripts/fixtures/load"
)

func main() {
	os.Setenv(render.LimitedInTests, "1")
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("usage: bench BINDIR [NODES...]")
	}
	if args[0] == "serve" { // the benchmark runs itself to provide the services that are checked
		return serveServices(args[1])
	}
	var rows []string
	if len(args) > 2 && slices.Contains([]string{"mail", "mail-there", "migration", "migration-there", "rest", "pushes"}, args[1]) {
		args, rows = args[:2], args[2:]
	}
	if len(args) == 2 && slices.Contains([]string{"hostile", "large", "backups", "migration", "mail"}, args[1]) {
		return inOwnNetwork(append([]string{args[0], args[1] + "-there"}, rows...)...)
	}
	if args[0] == "attack" { // and the hostile connections
		return attackManager(args[1:])
	}
	only := ""
	if len(args) == 2 && slices.Contains([]string{"fifty", "exec", "baseline", "pushes", "passwords", "changes", "sites", "accounts", "starved", "rest", "hostile-there", "large-there", "backups-there", "migration-there", "mail-there"}, args[1]) {
		only = args[1]
	}
	sizes := load.Few([]int{1, 8, 50})
	if len(args) > 1 && only == "" {
		sizes = nil
		for _, a := range args[1:] {
			n, err := strconv.Atoi(a)
			if err != nil {
				return err
			}
			sizes = append(sizes, n)
		}
	}
	dir, err := os.MkdirTemp("", "iwx-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &bench{bin: args[0], dir: dir}
	fmt.Println(load.Machine())
	switch only {
	case "fifty":
		return errors.Join(b.cluster(50), b.peers(50))
	case "baseline":
		return b.baseline()
	case "pushes":
		return b.pushes(rows)
	case "passwords":
		return b.passwords()
	case "exec":
		return b.execs()
	case "changes":
		return b.changes()
	case "sites":
		return b.sites()
	case "accounts":
		return b.accounts()
	case "rest":
		return b.rest(rows)
	case "starved":
		return b.starved()
	case "hostile-there":
		return b.hostile()
	case "mail-there":
		return b.mail(rows)
	case "large-there":
		return b.large()
	case "backups-there":
		return b.backups()
	case "migration-there":
		return b.migration(rows)
	}
	b.versions()
	if err := b.programs(); err != nil {
		return err
	}
	if err := b.log(); err != nil {
		return err
	}
	if err := b.changes(); err != nil {
		return err
	}
	if err := b.status(); err != nil {
		return err
	}
	for _, n := range sizes {
		if err := b.cluster(n); err != nil {
			return err
		}
		if err := b.peers(n); err != nil {
			return err
		}
	}
	if err := b.execs(); err != nil {
		return err
	}
	if err := errors.Join(b.pushes(nil), b.baseline()); err != nil {
		return err
	}
	if err := b.sites(); err != nil {
		return err
	}
	if err := b.accounts(); err != nil {
		return err
	}
	if err := b.rest(nil); err != nil {
		return err
	}
	if err := b.starved(); err != nil {
		return err
	}
	fmt.Printf("\n%s", &b.readme)
	return nil
}

// bench is one run of everything.
type bench struct {
	bin    string // directory of the built tools
	dir    string
	readme readme
	quorum string // the quorum IP of its clusters; "" is 127.0.0.1
}

// report prints a line of the table.
func (b *bench) report(what, target, format string, args ...any) {
	fmt.Printf("%-58s %-9s %s\n", what, target, fmt.Sprintf(format, args...))
}

// spread is several runs of the same thing.
type spread []time.Duration

// measure times do, n times, or once in a quick run.
func measure(n int, do func() error) (spread, error) {
	var s spread
	for range load.Count(n) {
		begin := time.Now()
		if err := do(); err != nil {
			return nil, err
		}
		s = append(s, time.Since(begin))
	}
	slices.Sort(s)
	return s, nil
}

func (s spread) median() time.Duration { return s[len(s)/2] }

func (s spread) String() string {
	return fmt.Sprintf("%s  (best %s, worst %s, %d runs)", short(s.median()), short(s[0]), short(s[len(s)-1]), len(s))
}

func short(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%.1f ms", float64(d.Microseconds())/1000)
	}
	return fmt.Sprintf("%.2f s", d.Seconds())
}
