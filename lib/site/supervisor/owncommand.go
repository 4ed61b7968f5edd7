package supervisor

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/sandbox"
	"iwx/lib/site/unit"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

var (
	variable   = input.Pattern(`\$((PORT|HOME)\b|\{(PORT|HOME)\})`)
	assignment = input.Pattern(`^[A-Za-z_]\w*=`)
)

// startVariable carries the script that starts a program. Every user can read the arguments of a process, but only its
// owner can read its environment.
const startVariable = "IWX_START"

// evalStart is the shell command that runs that script.
const evalStart = `eval "unset GOMAXPROCS ` + startVariable + `; $` + startVariable + `"`

// ownCommand returns how to start a program. port is nil for a worker.
func (s *Supervisor) ownCommand(site *unit.Site, svc *unit.Service, port *sandbox.Port, parents []string) *sandbox.Command {
	c := s.sandboxOf(site, parents)
	c.Env = slices.Concat(c.Env, svc.Env, s.databaseEnv(svc.Localhost), []string{"LANG=C.UTF-8", "PYTHONUNBUFFERED=1"})
	c.Argv = []string{"/bin/sh", "-c", evalStart}
	number := ""
	if port != nil {
		number = strconv.Itoa(port.Number)
		relay := []string{s.Relay, "--port=" + number, fmt.Sprintf("--drain=%ds", (svc.Own.Grace()/time.Second+1)/2)}
		c.Argv = append(relay, lists.Map(c.Argv, func(word string) string { return "--relay=" + word })...)
		c.Env, c.Held = append(c.Env, "GOMAXPROCS=1"), []*os.File{port.Owner}
	}
	c.Env = append(c.Env, startVariable+"="+s.startScript(site, svc, number))
	return c
}

// startScript returns the shell commands that enter a program's directory, set its variables and execute it. They run
// as the site's user, in its sandbox. port is "" for a worker.
func (s *Supervisor) startScript(site *unit.Site, svc *unit.Service, port string) string {
	steps := s.preparation(site.Dir, svc.Own)
	if port != "" { // This comes after the file, which often has the port from a developer's machine.
		steps = append(steps, "export PORT="+port)
	}

	assignments, words := splitCommand(svc.Own.Command, strings.TrimPrefix(svc.Env[0], "HOME="), port)
	steps = append(steps, assignments...)
	steps = append(steps, "exec "+lists.Join(words, " ", sandbox.Quote))
	return strings.Join(steps, " && ")
}

// preparation returns the shell commands that enter a program's directory and read its variables file. dir is the user's
// directory, and the program's own must be set.
func (s *Supervisor) preparation(dir string, p *site.Program) []string {
	steps := []string{"cd -P " + sandbox.Quote(filepath.Join(dir, p.Directory))}
	if p.EnvFile != "" {
		read := fmt.Sprintf("cd %s && %s --variables=%s", sandbox.Quote(dir), sandbox.Quote(s.Relay), sandbox.Quote(p.EnvFile))
		steps = append(steps, "iwx_exports=$("+read+")", `eval "$iwx_exports"`)
	}
	return steps
}

// splitCommand expands a program's command. It turns the variables of a leading env(1) into shell commands, so that they
// never appear in the arguments of a process.
func splitCommand(command []string, home, port string) (assignments, words []string) {
	values := map[string]string{"HOME": home, "PORT": port}
	expand := func(name string) string { return cmp.Or(values[strings.Trim(name, "${}")], name) }
	words = lists.Map(command, func(word string) string { return variable().ReplaceAllStringFunc(word, expand) })
	if words[0] != "env" {
		return nil, words
	}
	words = words[1:]
	for len(words) > 0 && assignment().MatchString(words[0]) {
		assignments = append(assignments, "export "+sandbox.Quote(words[0]))
		words = words[1:]
	}
	return assignments, append([]string{"/usr/bin/env"}, words...)
}
