// Suite runs a tier of the tests for the Makefile. It continues after a failure, retries nothing, and ends with the
// failures and the counts.
//
//	suite [FLAG...] quick          the tests that need nothing but Go
//	suite [FLAG...] services       the tests that the quick tier skips
//	suite [FLAG...] only ARG...    go test ARG..., with the tests of both tiers
//
// The services tier has no list of its own that could miss a test: it runs whatever the quick tier has skipped. After
// make check, that answer comes from Go's test cache.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// suite holds the options of a run.
type suite struct {
	out      io.Writer
	packages []string
	skip     string // a pattern for go test -skip
	uncached bool
	ci       bool // whether a test that is skipped outside the quick tier fails
}

func main() {
	s := suite{out: os.Stdout, ci: os.Getenv("CI") == "true"}
	area := flag.String("area", "", "test only this `area`, such as mail")
	rounds := flag.Int("repeat", 0, "run the tier `n` times without the test cache, and count the failures of each test")
	flag.StringVar(&s.skip, "skip", "", "leave the tests that match this `pattern` out of the services tier")
	flag.Parse()
	s.uncached = *rounds > 0
	syscall.Umask(0o022) // Tests check the modes of files, and let other users read them.
	os.Setenv("TMPDIR", tempDir(os.Stderr, cmp.Or(os.Getenv("GOTMPDIR"), os.TempDir())))
	os.Unsetenv("GOTMPDIR") // Tests would prefer it to TMPDIR.

	if signal.Ignored(syscall.SIGHUP) { // Under nohup(1), the tests would inherit this, and some of them send the signal.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}

	var err error
	if s.packages, err = packagesOf(*area); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	tier := map[string]func() *report{
		"quick":    s.quick,
		"services": s.services,
		"only":     func() *report { return s.only(flag.Args()[1:]) },
	}[flag.Arg(0)]
	if tier == nil {
		fmt.Fprintln(os.Stderr, "usage: suite [FLAG...] quick | services | only ARG...")
		os.Exit(2)
	}
	if !s.repeat(tier, max(1, *rounds)) {
		os.Exit(1)
	}
}

// shortAndPlain matches a directory that leaves room for the tests' Unix sockets, whose paths have at most 107 bytes,
// and that needs no quotes in scripts and configuration files.
var shortAndPlain = regexp.MustCompile(`^/[\w./-]{1,15}$`)

// tempDir returns the directory for the files of the tests: the real path of the user's choice, or else /tmp.
func tempDir(notes io.Writer, chosen string) string {
	if dir, err := filepath.EvalSymlinks(chosen); err == nil && shortAndPlain.MatchString(dir) {
		return dir
	}
	fmt.Fprintf(notes, "note: using /tmp instead of %s: the tests need a plain path of at most 16 bytes\n", chosen)
	return "/tmp"
}

// packagesOf returns the packages of an area: its scripts, and the part of the library with the same name.
func packagesOf(area string) ([]string, error) {
	areas, _ := filepath.Glob("testscripts/tools/*")
	for i := range areas {
		areas[i] = filepath.Base(areas[i])
	}
	switch {
	case area == "":
		return []string{"./testscripts/tools/...", "./..."}, nil // The slowest packages start first.
	case area == "packages":
		return []string{"./testscripts/packages"}, nil
	case !slices.Contains(areas, area):
		return nil, fmt.Errorf("unknown area %q\nhint: choose one of %s, packages", area, strings.Join(areas, ", "))
	}
	packages := []string{"./testscripts/tools/" + area}
	if _, err := os.Stat("lib/" + area); err == nil {
		packages = append(packages, "./lib/"+area+"/...")
	}
	return packages, nil
}

// repeat runs a tier several times, and reports whether every run passed.
func (s suite) repeat(tier func() *report, rounds int) bool {
	failures, passed := map[string]int{}, 0
	for round := range rounds {
		began := time.Now()
		r := tier()
		r.summarize(s.out)
		for _, f := range r.failed {
			failures[f.String()]++
		}
		if len(r.failed) == 0 {
			passed++
		}
		if s.uncached {
			fmt.Fprintf(s.out, "run %d of %d took %v\n", round+1, rounds, time.Since(began).Round(time.Second))
		}
	}
	if s.uncached {
		for _, name := range slices.Sorted(maps.Keys(failures)) {
			fmt.Fprintf(s.out, "failed in %d of %d runs: %s\n", failures[name], rounds, name)
		}
		fmt.Fprintf(s.out, "%d of %d runs passed\n", passed, rounds)
	}
	return passed == rounds
}

func (s suite) quick() *report {
	r := &report{progress: s.out, quick: true}
	// Tests spend much of their time waiting, so more of them than there are processors run at once.
	s.goTest(r, append([]string{"-p", fmt.Sprint(runtime.GOMAXPROCS(0) + 1), "-parallel", "4"}, s.packages...))
	return r
}

func (s suite) services() *report {
	fmt.Fprintln(s.out, "finding the tests that make check skips")
	quick := suite{out: io.Discard, packages: s.packages}.quick()
	patterns := map[string][]string{}
	for _, t := range quick.skipped {
		patterns[t.Package] = append(patterns[t.Package], t.pattern())
	}
	// A package that failed may not have reached all of its tests, so its failure counts here too.
	r := &report{progress: s.out, failed: quick.failed, skipsFail: s.ci}

	// The scripts of an area run three at a time, and keep about one processor busy. The tests of other packages run one
	// after another and mostly wait, so they get a lane of their own instead of leaving a processor idle.
	areas, others := make(chan string, len(patterns)), make(chan string, len(patterns))
	largestFirst := func(a, b string) int { return cmp.Or(len(patterns[b])-len(patterns[a]), strings.Compare(a, b)) }
	for _, pkg := range slices.SortedFunc(maps.Keys(patterns), largestFirst) {
		slices.Sort(patterns[pkg])
		if strings.Contains(pkg, "/testscripts/tools/") {
			areas <- pkg
		} else {
			others <- pkg
		}
	}
	close(areas)
	close(others)

	// Each package has a command line of its own, so a new test in one leaves the others' results in the cache.
	work := func(packages <-chan string) {
		for pkg := range packages {
			run := strings.Join(patterns[pkg], "|")
			s.goTest(r, []string{"-parallel", "3", "-timeout", "60m", "-skip", s.skip, "-run", run, pkg})
		}
	}
	var lanes sync.WaitGroup
	lanes.Go(func() { work(others) })
	for range max(2, runtime.GOMAXPROCS(0)) {
		lanes.Go(func() { work(areas); work(others) })
	}
	lanes.Wait()
	return r
}

func (s suite) only(args []string) *report {
	r := &report{progress: s.out, skipsFail: s.ci}
	s.goTest(r, args)
	return r
}

// goTest runs go test, and adds its results to a report.
func (s suite) goTest(r *report, args []string) {
	cmd := exec.Command("go", "test", "-json", "-vet=off") // make check runs all of vet.
	if s.uncached {
		cmd.Args = append(cmd.Args, "-count=1")
	}
	cmd.Args = append(cmd.Args, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "IWX_SERVICES=1"), os.Stderr
	if r.quick {
		cmd.Env = append(cmd.Env, "IWX_SERVICES=")
	}
	if slices.Contains(args, "-race") {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	events, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	explained := false
	if err == nil {
		explained, err = r.read(events)
		events.Close()
		err = errors.Join(err, cmd.Wait())
	}
	if err != nil && !explained {
		r.add("fail", result{test: test{Package: "go test " + args[len(args)-1]}, output: err.Error() + "\n"})
	}
}
