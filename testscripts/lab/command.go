package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
)

// session is a running script.
type session struct {
	lab   *Lab
	name  string
	ctx   context.Context // ends with the script's time
	abort context.CancelCauseFunc

	asking  *asking         // the client, between load and load-ends
	rented  bool            // the lab simulates a provider
	figures strings.Builder // printed below the script's line
}

// scriptCommand is a command of the script language.
type scriptCommand = func(*testscript.TestScript, bool, []string)

// Commands returns the commands of the script language, besides testscript's own (exec,
// stdin, stdout, stderr, cmp, env, …):
//
//	cluster [NODE...]       start the manager and these nodes, and join them; the file
//	                        recovery.key has the recovery key
//	servers NAME...         start more servers, with iwx installed and not set up
//	alone SERVER            reserve a processor for that server
//	memory SIZE             before these: give the servers this much memory, such as 2G
//	limit TIME              fail if the rest of the script takes longer than this, such as 30m
//	on SERVER CMD...        run a command there; "! on" expects it to fail
//	client CMD...           run a command on the client, in the cluster's network
//	given FILE on|client …  run a command with this file as its standard input
//	exits CODE on|client …  run a command, and expect this exit code
//	wait-for on|client …    repeat a command until it succeeds
//	wait-for RE on|client …   … until its standard output matches, whatever its exit code
//	copy FILE SERVER:PATH   copy a file there, with its mode
//	install SERVER FILE.deb install a package, or upgrade to it
//	apt SERVER PACKAGE...   install Debian packages that the image lacks
//	download SERVER DIR PACKAGE...  put the files of Debian packages into a new directory
//	power-socket FILE       let programs switch the power, see power.go
//	cut SERVER, reconnect SERVER  disconnect it from the cluster's network, and connect it
//	power-off SERVER        cut its power: data that is not synced is lost
//	power-on SERVER         start it again
//	shut-down SERVER        shut it down cleanly
//	reboot SERVER           reboot it, and wait until it is up again
//	takeovers N A B SCRIPT  N times: run "bash SCRIPT ready A B", cut the power of A, run it with "lost",
//	                        start A, run it with "back", and exchange A and B
//	load RATE HOST:PORT [SITE]  send this many requests a second from the client
//	load-ends LOST          end that; fail if more requests than this were lost. The
//	                        results are in the file load
//	report FILE             print figures below the script's line, even if it passes
//	measure BALANCER EVENT SERVER...  measure the effects of failures; the lab prints them at the end
//	internet DIR [ADDRESS]  simulate hosts of the internet, see internet.go
//	provider KIND SERVER... move servers into the network of a hosting provider, see provider.go
//	application NAME FILE   write the archive of wordpress, roundcube, dokuwiki, mediawiki or sabredav to a file;
//	                        "client NAME" uses the application, see testscripts/fixtures/browser
//	cpmove [OPTION...] PATH write a cPanel archive, see testscripts/fixtures/cpmove
//	client mailmodel ARG... send generated mail, and compare the result with a model, see testscripts/property/mailmodel
//	client lbcompare ARG... compare a web server's answers with those through a virtual IP, see testscripts/property/lbcompare
//	record-readings SERVER FILE [VERB...]  write what all reading verbs say there to a file; these verbs may fail,
//	                        see testscripts/property/readings
//	compare-readings SERVER FILE  print how they differ from that now, except for the permitted differences
//	follow [FLAG...] PAGE SECTION...  run the commands of a manual page, see page.go
//	tests SERVER PACKAGE [VARIABLE=VALUE...]
//	                        run a package's tests there, also those with the tag lab
//
// "exec on SERVER CMD... &" runs in the background until "wait". A script that cannot pass on the installed kernel has
// the line "# needs KERNEL=testing".
func (s *session) Commands() map[string]scriptCommand {
	return map[string]scriptCommand{
		"cluster":      s.cluster,
		"servers":      s.servers,
		"alone":        s.alone,
		"memory":       s.memory,
		"limit":        s.limit,
		"on":           s.remote("on"),
		"client":       s.remote("client"),
		"given":        s.given,
		"exits":        s.exits,
		"wait-for":     s.waitFor,
		"copy":         s.copy,
		"install":      s.install,
		"apt":          s.apt,
		"download":     s.download,
		"power-socket": s.powerSocket,
		"cut":          s.forServer(func(v *Server) error { return v.Link(s.ctx, false) }),
		"reconnect":    s.forServer(func(v *Server) error { return v.Link(s.ctx, true) }),
		"power-off":    s.forServer(func(v *Server) error { v.Cut(); return nil }),
		"power-on":     s.forServer(func(v *Server) error { return v.On(s.ctx) }),
		"shut-down":    s.forServer(func(v *Server) error { return v.ShutDown(s.ctx) }),
		"reboot":       s.forServer(func(v *Server) error { return v.Reboot(s.ctx) }),
		"takeovers":    s.takeovers,
		"load":         s.load,
		"load-ends":    s.loadEnds,
		"report":       s.report,
		"measure":      s.measure,
		"internet":     s.internet,
		"provider":     s.provider,
		"application":  s.application,
		"cpmove":       generateAccount,
		"follow":       s.follow,
		"tests":        s.tests,

		"record-readings":  s.recordReadings,
		"compare-readings": s.compareReadings,
	}
}

func (s *session) cluster(ts *testscript.TestScript, neg bool, nodes []string) {
	never(ts, neg)
	key, err := s.lab.Cluster(s.ctx, nodes)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs("recovery.key"), key, 0o600))
}

func (s *session) servers(ts *testscript.TestScript, neg bool, names []string) {
	never(ts, neg)
	usage(ts, len(names) > 0, "servers NAME...")
	ts.Check(s.lab.Fresh(s.ctx, names))
}

func (s *session) alone(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 1, "alone SERVER")
	s.lab.alone.Store(s.server(ts, args[0]))
	ts.Defer(func() { s.lab.alone.Store(nil) })
	for _, server := range s.lab.servers {
		ts.Check(server.pin())
	}
}

func (s *session) memory(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 1, "memory SIZE")
	s.lab.memory.Store(&args[0])
	ts.Defer(func() { s.lab.memory.Store(nil) })
}

func (s *session) limit(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 1, "limit TIME")
	limit, err := time.ParseDuration(args[0])
	ts.Check(err)
	limit = testenv.Limit(limit)
	timer := time.AfterFunc(limit, func() { s.abort(fmt.Errorf("the script has reached its limit of %v", limit)) })
	ts.Defer(func() { timer.Stop() })
}

func (s *session) takeovers(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 4, "takeovers N MANAGER STANDBY SCRIPT")
	rounds, err := strconv.Atoi(args[0])
	ts.Check(err)
	manager, standby := s.server(ts, args[1]), s.server(ts, args[2])
	step := func(name string) { ts.Check(ts.Exec("bash", "-e", args[3], name, manager.name, standby.name)) }
	for range rounds {
		step("ready")
		manager.Cut()
		s.alone(ts, false, []string{standby.name}) // as a real server would be
		step("lost")
		ts.Check(manager.On(s.ctx))
		step("back")
		manager, standby = standby, manager
	}
}

// remote returns the command "on" or "client".
func (s *session) remote(place string) scriptCommand {
	return func(ts *testscript.TestScript, neg bool, args []string) {
		s.verdict(ts, neg, nil, append([]string{place}, args...))
	}
}

// given runs a command with a file as its standard input.
func (s *session) given(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, len(args) > 1, "given FILE on SERVER CMD...")
	s.verdict(ts, neg, strings.NewReader(ts.ReadFile(args[0])), args[1:])
}

// verdict runs a command, and ends the script if the result is not the expected one. A missing
// program or an unreachable server never counts as an expected failure.
func (s *session) verdict(ts *testscript.TestScript, neg bool, stdin io.Reader, args []string) {
	s.target(ts, args)
	err := s.run(ts, stdin, ts.Stdout(), ts.Stderr(), args)
	code, ran := exitCode(err)
	if neg == (err == nil) || neg && (!ran || code == 127) {
		ts.Fatalf("%s: %v", strings.Join(args, " "), orSuccess(err))
	}
}

// run runs a command at the place that its first word names.
func (s *session) run(ts *testscript.TestScript, stdin io.Reader, stdout, stderr io.Writer, args []string) error {
	if args[0] == "on" {
		return s.server(ts, args[1]).Run(s.ctx, Command{Args: args[2:], Stdin: stdin, Stdout: stdout, Stderr: stderr})
	}
	cmd := exec.CommandContext(s.ctx, filepath.Join(s.lab.bin(), args[0]), args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Dir = stdin, stdout, stderr, ts.MkAbs(".")
	cmd.Env = append(os.Environ(), "PATH="+ts.Getenv("PATH"), "PWD="+cmd.Dir, s.lab.mark())
	return cmd.Run()
}

// exitCode returns the code of a command that ran, and whether it did.
func exitCode(err error) (code int, ran bool) {
	var local *exec.ExitError
	var remote exited
	switch {
	case err == nil:
		return 0, true
	case errors.As(err, &local):
		return local.ExitCode(), true
	case errors.As(err, &remote):
		return int(remote), true
	}
	return 0, false
}

// target checks that a command names the client or a server of the lab.
func (s *session) target(ts *testscript.TestScript, args []string) {
	usage(ts, len(args) > 1, "on SERVER CMD... | client CMD...")
	switch args[0] {
	case "client":
	case "on":
		usage(ts, len(args) > 2, "on SERVER CMD...")
		s.server(ts, args[1])
	default:
		ts.Fatalf("%s: only what runs on a server or at the client's seat can be asked for here", args[0])
	}
}

func (s *session) server(ts *testscript.TestScript, name string) *Server {
	server, known := s.lab.servers[name]
	if !known {
		ts.Fatalf("there is no server %s in the lab", name)
	}
	return server
}

// forServer returns a command that takes one or more servers, one after the other.
func (s *session) forServer(do func(*Server) error) scriptCommand {
	return func(ts *testscript.TestScript, neg bool, names []string) {
		never(ts, neg)
		usage(ts, len(names) > 0, "a server, or several")
		for _, name := range names {
			ts.Check(do(s.server(ts, name)))
		}
	}
}

func (s *session) exits(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) > 1, "exits CODE on|client ...")
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	s.target(ts, args[1:])
	err = s.run(ts, nil, ts.Stdout(), ts.Stderr(), args[1:])
	code, ran := exitCode(err)
	if !ran {
		ts.Check(err)
	}
	if code != want {
		ts.Fatalf("exit code %d, want %d", code, want)
	}
}

// waitLimit is how long a script waits for one event: ten times the boot time of a
// server on an idle machine.
const waitLimit = 10 * time.Minute

// waitFor repeats a command until it has the expected result. The script goes on with the output of
// the last try.
func (s *session) waitFor(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) > 1, "wait-for [RE] on|client ...")
	pattern := ""
	if args[0] != "on" && args[0] != "client" {
		pattern, args = args[0], args[1:]
	}
	wanted := matcher(ts, pattern)
	s.target(ts, args)
	late := fmt.Sprintf("not within %v: %s", s.lab.wait, strings.Join(args, " "))
	deadline := time.After(s.lab.wait)
	defer time.AfterFunc(2*s.lab.wait, func() { s.abort(errors.New(late)) }).Stop() // A try may hang.
	defer time.AfterFunc(s.lab.wait/5, func() {
		fmt.Fprintf(os.Stderr, "lab: %s, in %s, is still waiting for: %s %s\n", s.name, s.lab.dir, pattern, strings.Join(args, " "))
	}).Stop()
	for {
		var out, errs bytes.Buffer
		started := time.Now()
		err := s.run(ts, nil, &out, &errs, args)
		done := wanted(out.Bytes(), err)
		failed := ""
		if !done {
			// The server has one processor, so leave most of it to the work that the script waits for.
			select {
			case <-time.After(min(max(2*time.Since(started), 200*time.Millisecond), 2*time.Second)):
				continue
			case <-s.ctx.Done():
				failed = s.ctx.Err().Error()
			case <-deadline:
				failed = late
			}
		}
		ts.Stdout().Write(out.Bytes())
		ts.Stderr().Write(errs.Bytes())
		if failed != "" {
			ts.Fatalf("%s", failed)
		}
		return
	}
}

// copy copies a file of the script to a server.
func (s *session) copy(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 2, "copy FILE SERVER:PATH")
	name, path, ok := strings.Cut(args[1], ":")
	usage(ts, ok && filepath.IsAbs(path), "copy FILE SERVER:/PATH")
	ts.Check(s.send(s.server(ts, name), ts.MkAbs(args[0]), path))
}

// send writes a file of this machine to a path on a server, with its mode. It uses the directory
// that both share, since a package would take minutes over SSH.
func (s *session) send(to *Server, file, path string) error {
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	const name = "handed-over"
	defer os.Remove(filepath.Join(s.lab.share(), name))
	if err := command(s.ctx, "cp", file, filepath.Join(s.lab.share(), name)); err != nil {
		return err
	}
	mode := "0" + strconv.FormatInt(int64(info.Mode().Perm()), 8)
	_, err = to.Do(s.ctx, nil, "install", "-D", "-m", mode, "/lab/"+name, path)
	return err
}

func (s *session) install(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 2, "install SERVER FILE.deb")
	to := s.server(ts, args[0])
	path := "/var/tmp/" + filepath.Base(args[1])
	ts.Check(s.send(to, ts.MkAbs(args[1]), path))
	_, err := to.Do(s.ctx, nil, "dpkg", "--install", path)
	ts.Check(err)
}

// report keeps a file with figures for the script's report; stdout is the output of the last
// command.
func (s *session) report(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) == 1, "report FILE")
	s.figures.WriteString(ts.ReadFile(args[0]))
	ts.Logf("%s", ts.ReadFile(args[0])) // Only the log is shown if the script fails.
}

// tests builds a package's tests and runs them on a server.
func (s *session) tests(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	usage(ts, len(args) >= 2, "tests SERVER PACKAGE [VARIABLE=VALUE...]")
	const program = "/root/lab.test"
	build := exec.CommandContext(s.ctx, "go", "test", "-c", "-tags", "lab", "-o", ts.MkAbs("lab.test"), args[1])
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		ts.Fatalf("%s: %v\n%s", args[1], err, out)
	}
	ts.Check(s.send(s.server(ts, args[0]), ts.MkAbs("lab.test"), program))
	run := slices.Concat([]string{"env", "IWX_SERVICES=1"}, args[2:], []string{program, "-test.v"})
	out, err := s.server(ts, args[0]).Do(s.ctx, nil, run...)
	ts.Logf("%s", out)
	ts.Check(err)
}

// never refuses "!" before a command that has no expected failure.
func never(ts *testscript.TestScript, neg bool) {
	if neg {
		ts.Fatalf("this command does not take !")
	}
}

func usage(ts *testscript.TestScript, right bool, text string) {
	if !right {
		ts.Fatalf("usage: %s", text)
	}
}

// orSuccess returns the error of a command, or the reason why its success is an error.
func orSuccess(err error) any {
	if err == nil {
		return "succeeded, and should not have"
	}
	return err
}

// matcher returns a function that reports whether a command had the expected result: a line of its
// standard output matches the pattern, or without a pattern, it succeeded.
func matcher(ts *testscript.TestScript, pattern string) func(stdout []byte, err error) bool {
	if pattern == "" {
		return func(_ []byte, err error) bool { return err == nil }
	}
	re, err := regexp.Compile("(?m)" + pattern)
	ts.Check(err)
	return func(stdout []byte, _ error) bool { return re.Match(stdout) }
}
