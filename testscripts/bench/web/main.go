// Command web measures load balancing: the requests that are lost when a server
// behind a balancer dies or hangs, and the number of requests that a balancer can
// handle. It runs iwx and other balancers in the same network namespaces, one after
// the other; the figures are medians. At the end it prints the tables for testscripts/bench/README.md.
//
//	web BINDIR [CONTENDER...]
//	web BINDIR relay [EARLIER]            what the relay costs; EARLIER has the tools of a release without one
//	web BINDIR sizes                      what each hop costs for 12 kB and for 1 MB, against nginx
//	web BINDIR speed                      only the requests a second
//	web BINDIR outages                    only the outages, behind iwx
//	web BINDIR php                        changes to many PHP sites on a cluster
//	web BINDIR scale [FLAG...]            the schedulers wlc and site, with WordPress on 1, 2 and 4 servers
//	web BINDIR pages [PART...]            what WordPress pages cost, or the parts warm, stopped, cache, floods and many
//
// With QUICK=1 it only shows that all of this works, see [load.Quick]. It needs root, and changes nothing outside its own namespaces. Balancers that use
// IPVS are measured in the lab: see testscripts/lab.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/ops/sites/render"
	"iwx/testscripts/fixtures/load"
)

func main() {
	os.Setenv(render.LimitedInTests, "1")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench/web:", err)
		os.Exit(1)
	}
}

// run runs the program, which starts itself again in other namespaces, as a web server and as its
// visitors.
func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("usage: go run ./testscripts/bench/web BINDIR [CONTENDER...]")
	}
	switch args[0] {
	case "load":
		return load.Command(ctx, args[1:], os.Stdout)
	case "serve":
		return serve(ctx, args[1], args[2])
	}
	return bench(ctx, args[0], args[1:])
}

// bench measures the contenders, all or those that are named.
func bench(ctx context.Context, bin string, names []string) error {
	var only func(*field, context.Context, io.Writer) error
	switch {
	case slices.Equal(names, []string{"php"}):
		only, names = (*field).php, nil
	case slices.Equal(names, []string{"speed"}):
		only, names = func(f *field, ctx context.Context, w io.Writer) error { return f.speed(ctx, contenders(), w) }, nil
	case slices.Equal(names, []string{"outages"}):
		only, names = (*field).ownOutages, nil
	case slices.Equal(names, []string{"sizes"}):
		only, names = (*field).sizes, nil
	case len(names) > 0 && names[0] == "relay":
		earlier := strings.Join(names[1:], "")
		only, names = func(f *field, ctx context.Context, w io.Writer) error { return f.relay(ctx, w, earlier) }, nil
	case len(names) > 0 && names[0] == "scale":
		args := names[1:]
		only, names = func(f *field, ctx context.Context, w io.Writer) error { return f.scale(ctx, w, args) }, nil
	case len(names) > 0 && names[0] == "pages":
		parts := names[1:]
		only, names = func(f *field, ctx context.Context, w io.Writer) error { return f.pages(ctx, w, parts...) }, nil
	}
	list, err := chosen(names)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "iwx-benchlb-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	f, err := newField(ctx, dir, bin)
	if err != nil {
		return err
	}
	defer f.close()
	fmt.Println(load.Machine())
	versions(ctx, bin)
	if only != nil {
		var table strings.Builder
		err := only(f, ctx, &table)
		fmt.Printf("\n%s", &table)
		return err
	}
	var table load.Table
	for _, c := range load.Few(list) {
		fmt.Fprintf(os.Stderr, "%s: servers are killed, hung and cut off\n", c.name)
		if err := f.measure(ctx, c, &table); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	fmt.Printf(outages, rate, outage, slow, haproxyPage, haproxyTuned, nginxTuned)
	fmt.Print(&table)
	var forREADME strings.Builder
	forREADME.WriteString(table.Markdown())
	for _, measure := range []func(context.Context, io.Writer) error{
		func(ctx context.Context, w io.Writer) error { return f.speed(ctx, list, w) }, f.checks, verdicts, f.php,
		func(ctx context.Context, w io.Writer) error { return f.relay(ctx, w, "") }, f.sizes,
		func(ctx context.Context, w io.Writer) error { return f.pages(ctx, w) },
	} {
		fmt.Fprintln(&forREADME)
		if err := measure(ctx, &forREADME); err != nil {
			return err
		}
	}
	fmt.Printf("\n%s", &forREADME)
	return nil
}

// chosen returns the named contenders, or all.
func chosen(names []string) (list []contender, err error) {
	for _, c := range contenders() {
		if len(names) == 0 || slices.Contains(names, c.name) {
			list = append(list, c)
		}
	}
	if len(list) < len(names) {
		return nil, fmt.Errorf("%s: not all of them are contenders", strings.Join(names, " "))
	}
	return list, nil
}

// versions prints the versions of the measured programs.
func versions(ctx context.Context, bin string) {
	for _, argv := range [][]string{{filepath.Join(bin, "iwx-lb"), "--version"}, {"haproxy", "-v"}, {"nginx", "-v"}, {"wrk", "-v"}} {
		out, _ := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput() // wrk -v fails
		line, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		fmt.Println(line)
	}
}

// outages is the legend of the first table.
const outages = `
Outages, behind balancers that are proxies. Each of three servers is away once, while visitors
ask %d times a second, each on a connection of their own: the median, and the worst if it differs.
A server is away for %v behind each of them. slow: longer than %v. out after: until the balancer
sends nothing there (nginx does not report it), and how many times iwx that is; never: not while it was
away. harm for: until the last request that was lost or slow. back after: from the server's return to
its first answer. iwx: as it comes, a minute after its start. All check by HTTP but nginx, which makes no
checks. haproxy:
%shaproxy-tuned:
%snginx: its defaults, with connections to servers kept open; nginx-tuned, besides:
%s`
