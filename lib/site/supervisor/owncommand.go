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

var variable = input.Pattern(`\$((PORT|HOME)\b|\{(PORT|HOME)\})`)

// ownCommand returns how to start a program. port is nil for a worker.
func (s *Supervisor) ownCommand(site *unit.Site, svc *unit.Service, port *sandbox.Port, parents []string) *sandbox.Command {
	c := s.sandboxOf(site, parents)
	c.Env = slices.Concat(c.Env, svc.Env, s.databaseEnv(svc.Localhost), []string{"LANG=C.UTF-8", "PYTHONUNBUFFERED=1"})
	values := map[string]string{"HOME": strings.TrimPrefix(svc.Env[0], "HOME=")}
	if port != nil {
		values["PORT"] = strconv.Itoa(port.Number)
	}
	c.Argv = []string{"/bin/sh", "-c", `unset GOMAXPROCS; cd -P "$1" && shift && exec "$@"`, "sh", filepath.Join(site.Dir, svc.Own.Directory)}
	for _, word := range svc.Own.Command {
		c.Argv = append(c.Argv, variable().ReplaceAllStringFunc(word, func(name string) string { return cmp.Or(values[strings.Trim(name, "${}")], name) }))
	}
	if port != nil {
		relay := []string{s.Relay, "--port=" + values["PORT"], fmt.Sprintf("--drain=%ds", (svc.Own.Grace()/time.Second+1)/2)}
		c.Argv = append(relay, lists.Map(c.Argv, func(word string) string { return "--relay=" + word })...)
		c.Env, c.Held = append(c.Env, "PORT="+values["PORT"], "GOMAXPROCS=1"), []*os.File{port.Owner}
	}
	return c
}
