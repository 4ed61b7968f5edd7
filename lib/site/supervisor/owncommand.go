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

// ownCommand returns how to start a program. port is nil for a worker.
func (s *Supervisor) ownCommand(site *unit.Site, svc *unit.Service, port *sandbox.Port, parents []string) *sandbox.Command {
	c := s.sandboxOf(site, parents)
	c.Env = slices.Concat(c.Env, svc.Env, s.databaseEnv(svc.Localhost), []string{"LANG=C.UTF-8", "PYTHONUNBUFFERED=1"})
	c.Argv = []string{"/bin/sh", "-c", `eval "unset GOMAXPROCS ` + startVariable + `; $` + startVariable + `"`}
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
	steps := []string{"cd -P " + sandbox.Quote(filepath.Join(site.Dir, svc.Own.Directory))}
	if svc.Own.EnvFile != "" {
		read := fmt.Sprintf("cd %s && %s --variables=%s", sandbox.Quote(site.Dir), sandbox.Quote(s.Relay), sandbox.Quote(svc.Own.EnvFile))
		steps = append(steps, "iwx_exports=$("+read+")", `eval "$iwx_exports"`)
	}
	if port != "" { // This comes after the file, which often has the port from a developer's machine.
		steps = append(steps, "export PORT="+port)
	}

	values := map[string]string{"HOME": strings.TrimPrefix(svc.Env[0], "HOME="), "PORT": port}
	expand := func(name string) string { return cmp.Or(values[strings.Trim(name, "${}")], name) }
	words := lists.Map(svc.Own.Command, func(word string) string { return variable().ReplaceAllStringFunc(word, expand) })
	if words[0] == "env" { // The shell sets these variables, so that they never appear in the arguments of env(1).
		words = words[1:]
		for len(words) > 0 && assignment().MatchString(words[0]) {
			steps = append(steps, "export "+sandbox.Quote(words[0]))
			words = words[1:]
		}
		words = append([]string{"/usr/bin/env"}, words...)
	}
	steps = append(steps, "exec "+lists.Join(words, " ", sandbox.Quote))
	return strings.Join(steps, " && ")
}
