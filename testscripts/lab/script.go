package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
)

// result is the result of a script.
type result struct {
	name    string
	proves  string // its first line
	took    time.Duration
	failed  bool
	figures string // a fact a line
	log     string
}

// round runs some scripts, a few at a time.
type round struct {
	scripts chan string
	mu      sync.Mutex // guards what follows, and the terminal
	ran     int
	failed  int
}

// Scripts returns the files of the directory's scripts whose name matches.
func Scripts(dir string, chosen *regexp.Regexp) ([]string, error) {
	all, err := filepath.Glob(filepath.Join(dir, "*.txtar"))
	if err != nil {
		return nil, err
	}
	scripts := slices.DeleteFunc(slices.Clone(all), func(file string) bool { return !chosen.MatchString(scriptName(file)) })
	if len(scripts) > 0 {
		return scripts, nil
	}
	var names []string
	for _, file := range all {
		names = append(names, scriptName(file))
	}
	return nil, fmt.Errorf("%s: no script matches %q; there are: %s", dir, chosen, strings.Join(names, ", "))
}

// Run runs the scripts, several at a time, and prints what each of them proves and whether it
// passed. After a failure the others still run, since each begins with its own servers.
func Run(ctx context.Context, first *Lab, scripts []string) error {
	begin := time.Now()
	r := &round{scripts: make(chan string, len(scripts))}
	for _, script := range scripts {
		r.scripts <- script
	}
	close(r.scripts)
	if err := r.work(ctx, first, min(first.jobs, len(scripts))); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return fmt.Errorf("ended early: %w", context.Cause(ctx))
	}
	fmt.Printf("%d of %d passed in %s\n", r.ran-r.failed, r.ran, time.Since(begin).Round(time.Second))
	if r.failed > 0 {
		return fmt.Errorf("%d of %d scripts failed; what is known about them: %s", r.failed, r.ran, first.logDir())
	}
	return nil
}

// work runs the scripts in this many labs. The first one exists already.
func (r *round) work(ctx context.Context, first *Lab, labs int) error {
	var all sync.WaitGroup
	defer all.Wait()
	for n := 2; n <= labs; n++ {
		l, err := first.Beside(ctx, n)
		if err != nil {
			return err
		}
		all.Go(func() {
			defer l.Close()
			r.take(ctx, l)
		})
	}
	r.take(ctx, first)
	return nil
}

// take runs scripts in one lab until none is left.
func (r *round) take(ctx context.Context, l *Lab) {
	for script := range r.scripts {
		if ctx.Err() != nil {
			return
		}
		result := l.script(ctx, script)
		r.note(l, result)
		l.ledger.add(ctx, script, result.failed)
		if !result.failed {
			continue
		}
		l.evidence(ctx, result)
		if l.keep {
			l.hold(ctx)
		}
	}
}

// note counts and prints a result.
func (r *round) note(l *Lab, result result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ran++
	if result.failed {
		r.failed++
	}
	l.report(result)
}

func scriptName(file string) string { return strings.TrimSuffix(filepath.Base(file), ".txtar") }

// Proves returns the first line of a script, which says what it proves.
func Proves(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	proves, ok := strings.CutPrefix(line, "# ")
	if !ok {
		return "", fmt.Errorf("%s: the first line has to say what it proves, as a comment", file)
	}
	return proves, nil
}

// script runs one script.
func (l *Lab) script(ctx context.Context, file string) (r result) {
	r.name = scriptName(file)
	begin := time.Now()
	defer func() { r.took = time.Since(begin) }()
	var err error
	if r.proves, err = Proves(file); err != nil {
		r.failed, r.log = true, err.Error()
		return r
	}
	if err := checkKernel(file, l.system); err != nil {
		r.failed, r.log = true, err.Error()
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, l.scriptLimit)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer l.endClientsAfter(ctx)()
	work := filepath.Join(l.dir, "work")
	if err := errors.Join(os.RemoveAll(work), os.MkdirAll(work, 0o700)); err != nil {
		r.failed, r.log = true, err.Error()
		return r
	}
	l.cutAll() // servers of the script before
	s := &session{lab: l, ctx: ctx, abort: abort, name: r.name}
	log := &verdict{verbose: l.verbose}
	log.do(func() {
		testscript.RunT(log, testscript.Params{
			Files: []string{file}, Cmds: s.Commands(), Setup: s.setup, Condition: s.condition, WorkdirRoot: work,
			RequireUniqueNames: true, RequireExplicitExec: true,
		})
	})
	if ctx.Err() != nil { // A killed program may have passed for an expected failure.
		log.failed = true
		log.Log("ended early:", context.Cause(ctx))
	}
	r.failed, r.figures, r.log = log.failed, s.figures.String(), log.text.String()
	return r
}

// condition implements [script:NAME], for a script with symbolic links to it.
func (s *session) condition(text string) (bool, error) {
	name, known := strings.CutPrefix(text, "script:")
	if !known {
		return false, fmt.Errorf("unknown condition %q", text)
	}
	return name == s.name, nil
}

// setup sets the variables of a script.
func (s *session) setup(env *testscript.Env) error {
	browser, err := filepath.Abs("testscripts/fixtures/browser")
	if err != nil {
		return err
	}
	env.Vars = append(env.Vars, s.lab.mark())
	env.Defer(s.lab.endClients)
	env.Setenv("PATH", s.lab.bin()+":"+browser+":"+os.Getenv("PATH"))
	env.Setenv("SCRIPT", s.name)                        // a script with symbolic links to it has several names
	env.Setenv("CUTS", cmp.Or(os.Getenv("CUTS"), "20")) // for the command takeovers
	env.Setenv("SEEDS", os.Getenv("SEEDS"))             // for takeovers/sequences.txtar, faults/faults.txtar and mail-model.txtar
	env.Setenv("FAULTS", os.Getenv("FAULTS"))
	env.Setenv("ENGINE", os.Getenv("ENGINE"))
	env.Setenv("SLOWER", cmp.Or(os.Getenv("SLOWER"), "1")) // for the load in takeovers/automatic.txtar
	env.Setenv("MANUAL", filepath.Join(browser, "../../../man"))
	env.Setenv("METER", filepath.Join(browser, "../../lab/meter")) // a Perl program that says what each unit costs
	env.Setenv("QUORUM", fmt.Sprint(clusterNet, quorum))
	env.Setenv("VISITORS", filepath.Join(browser, "../visitors.py")) // keeps connections busy, and counts those that are lost
	env.Setenv("SHARE", s.lab.share())                               // which the servers see as /lab
	env.Setenv("CLIENT", clusterNet+clientHost)
	env.Setenv("VIP", clusterNet+virtual)
	env.Setenv("PHP", releases()[s.lab.system].PHP)
	for _, h := range hosts() {
		env.Setenv(strings.ToUpper(h.name), h.address())
	}
	dist, err := filepath.Abs(s.lab.dist)
	env.Setenv("DIST", dist)
	return err
}

func (l *Lab) report(r result) {
	word := "ok  "
	if r.failed {
		word = "FAIL"
	}
	fmt.Printf("%s %5.0fs  %-14s %s\n", word, r.took.Seconds(), r.name, r.proves)
	for line := range strings.Lines(r.figures) {
		fmt.Printf("%12s%s\n", "", strings.TrimSpace(line))
	}
	if r.failed || l.verbose {
		fmt.Println(strings.TrimRight(r.log, "\n"))
	}
}

// hold waits for an interrupt, so that somebody can look at the servers.
func (l *Lab) hold(ctx context.Context) {
	fmt.Printf("the servers are left running; from another terminal: %s/on SERVER COMMAND...; to go on: interrupt\n", l.bin())
	<-ctx.Done()
}

// verdict implements testscript.T for one script.
type verdict struct {
	verbose bool
	failed  bool
	text    strings.Builder
}

// ended is the value with which a script's goroutine panics to end the script.
type ended struct{}

// do runs f, until its end or that of the script.
func (v *verdict) do(f func()) {
	defer func() {
		if r := recover(); r != nil && r != (ended{}) {
			panic(r)
		}
	}()
	f()
}

func (v *verdict) Log(args ...any)                    { fmt.Fprintln(&v.text, args...) }
func (v *verdict) Verbose() bool                      { return v.verbose }
func (v *verdict) Parallel()                          {}
func (v *verdict) FailNow()                           { v.failed = true; panic(ended{}) }
func (v *verdict) Fatal(args ...any)                  { v.Log(args...); v.FailNow() }
func (v *verdict) Run(_ string, f func(testscript.T)) { v.do(func() { f(v) }) }

// Skip fails: nothing is skipped here.
func (v *verdict) Skip(args ...any) { v.Fatal(append([]any{"skipped:"}, args...)...) }
