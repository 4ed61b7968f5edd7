// Package launch has what the verbs that start a command share: iwx-queue run, add and push, and iwx-node exec. It turns
// their arguments and flags into a queue.Command, and guards against common mistakes.
package launch

import (
	"cmp"
	"os"
	"strings"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/atomicfile"
)

// Flags say how a command runs.
type Flags struct {
	Timeout *time.Duration `placeholder:"TIME" help:"Time limit, or 0 for none (default: queue.timeout in iwx.toml(5))."`
	Env     []string       `sep:"none" placeholder:"KEY=VALUE" secret:"" help:"Set an environment variable. May be repeated."`
	Cwd     string         `placeholder:"DIR" complete:"dir" help:"Working directory (default on the nodes: /)."`

	by string `kong:"-"` // the operator, who is looked up once for a whole list
}

// Build returns the checked command for the words on the command line.
func (f *Flags) Build(server *local.Server, words []string) (*queue.Command, error) {
	if f.by == "" {
		f.by = server.Operator()
	}
	command := &queue.Command{
		Argv: lint.Argv(words, Installed), Env: f.Env, Dir: cmp.Or(f.Cwd, "/"), Umask: 0o022,
		Timeout: *cmp.Or(f.Timeout, &server.Config.Queue.Timeout), QueuedAt: server.Now(), QueuedBy: f.by,
	}
	return command, command.Check()
}

// Installed reports whether this server has a program of that name or path, where a node would look for it.
func Installed(name string) bool {
	if strings.Contains(name, "/") {
		return atomicfile.Exists(name)
	}
	return queue.LookPath(name, defaultEnv()) != ""
}

var defaultEnv = sync.OnceValue(func() []string {
	tool, _ := os.Executable() // If it is unknown, the tools are only found in the usual places.
	return queue.Environment(tool, nil)
})

// Confirm prints the findings and asks the question; nil means yes. If there is no terminal to ask on, it fails if
// strict, and otherwise continues. It does nothing with --yes, or if queue.lint is off.
func Confirm(c *cli.Context, server *local.Server, yes cli.Yes, found []lint.Finding, strict bool, question string) error {
	if yes.Yes || !server.Config.Queue.Lint || len(found) == 0 {
		return nil
	}
	const most = 10 // More would scroll the question off the screen.
	for _, f := range found[:min(len(found), most)] {
		c.Warnf("%s", f.Detail)
		c.Hint(f.Remedy)
	}
	if len(found) > most {
		c.Warnf("and %d more", len(found)-most)
	}
	if !strict && !c.CanAsk() {
		return nil
	}
	return c.Ask("%s", question)
}
