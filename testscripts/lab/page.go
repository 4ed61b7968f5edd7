package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/testscripts/conventions/manual"
)

// typed has commands that a page has its reader type on a server.
type typed struct {
	server string // as in the prompt
	text   string
}

// swapped returns the commands with the names of the manager and web1 exchanged.
func (c typed) swapped() typed {
	names := regexp.MustCompile(`\b(manager|web1)\b`)
	other := func(name string) string { return map[string]string{"manager": "web1", "web1": "manager"}[name] }
	return typed{names.ReplaceAllStringFunc(c.server, other), names.ReplaceAllStringFunc(c.text, other)}
}

// shell runs a command in the last working directory on the server, and stops at the first program
// that fails.
const shell = "set -o pipefail -e; cd \"$(cat /run/typed 2>/dev/null || echo ~)\"; trap 'pwd >/run/typed' EXIT\n"

// follow runs the commands in some sections or subsections of a manual page, or in items of its lists, as a reader would
// type them. The prompt has the name of the server, "manager# "; "all# " stands for the manager and the
// nodes web1 and web2. The output that the page shows is skipped. In the commands, adapt replaces the examples.
// The standard output is what the reader sees: each command, and all that it prints.
//
// With -swap, the manager and web1 exchange their names, as a reader has to after a takeover. With -confirm, the commands
// run in a terminal, where the reader answers each question with yes.
func (s *session) follow(ts *testscript.TestScript, neg bool, args []string) {
	never(ts, neg)
	flags := flag.NewFlagSet("follow", flag.ContinueOnError)
	swap := flags.Bool("swap", false, "exchange the names manager and web1")
	confirm := flags.Bool("confirm", false, "answer questions with yes")
	ts.Check(flags.Parse(args))
	args = flags.Args()
	usage(ts, len(args) > 1, "follow [-swap] [-confirm] PAGE SECTION...")
	page, err := os.ReadFile(filepath.Join("man", args[0]))
	ts.Check(err)
	for _, section := range args[1:] {
		list, err := commands(string(page), section)
		ts.Check(err)
		for _, c := range list {
			if c.server == "" { // The prompt "$" is outside the cluster.
				continue
			}
			if *swap {
				c = c.swapped()
			}
			c.text = strings.ReplaceAll(c.text, "192.0.2."+virtual, ts.Getenv("VIP"))
			servers := []string{c.server}
			if c.server == "all" {
				servers = []string{"manager", "web1", "web2"}
			}
			fmt.Fprintf(ts.Stdout(), "%s# %s", c.server, c.text)
			enter := s.enter
			if *confirm {
				enter = s.enterAndConfirm
			}
			var output sync.Map
			err := s.lab.each(servers, func(v *Server) error {
				out, err := enter(v, c.text)
				output.Store(v.name, out)
				return err
			})
			if out, ok := output.Load(servers[0]); ok {
				fmt.Fprintf(ts.Stdout(), "%s", out)
			}
			ts.Check(err)
		}
	}
}

// examplePassword stands for the word PASSWORD, and answers a command that asks for one.
const examplePassword = "0123456789abcdef0123456789abcdef"

// enter runs commands on a server, and returns their output. If the last one is reboot, it waits until the server is
// up again.
func (s *session) enter(v *Server, text string) ([]byte, error) {
	text, reboots := strings.CutSuffix(text, "reboot\n")
	out, err := v.Do(s.ctx, []byte(examplePassword+"\n"), "bash", "-c", "exec 2>&1; "+shell+adapt(text))
	if err != nil || !reboots {
		return out, err
	}
	return out, v.Reboot(s.ctx)
}

// enterAndConfirm runs commands in a terminal on a server, with a yes typed ahead for each of their lines.
func (s *session) enterAndConfirm(v *Server, text string) ([]byte, error) {
	answers := strings.Repeat("y\n", strings.Count(text, "\n"))
	return v.Do(s.ctx, []byte(answers), "env", "SHELL=/bin/bash", "script", "--quiet", "--return", "--command", shell+adapt(text), "/dev/null")
}

// adapt replaces the example networks 192.0.2.0/24 and 10.0.0.0/24 by the lab's, and the word PASSWORD by a
// password.
func adapt(text string) string {
	text = strings.NewReplacer("192.0.2.", clusterNet, "10.0.0.", clusterNet).Replace(text)
	return regexp.MustCompile(`\bPASSWORD\b`).ReplaceAllString(text, examplePassword)
}

// commands returns the commands in a section or subsection of a page in mdoc(7), or in an item of a list. Commands for
// one server without text between them are combined.
func commands(page, section string) (list []typed, err error) {
	_, text, ok := strings.Cut(page, "\n.Sh "+section+"\n")
	if !ok {
		_, text, ok = strings.Cut(page, "\n.Ss "+section+"\n")
		text, _, _ = strings.Cut(text, "\n.Ss ")
	}
	if !ok {
		_, text, ok = strings.Cut(page, "\n.It "+section+"\n")
		text, _, _ = strings.Cut(text, "\n.It ")
	}
	if !ok {
		return nil, fmt.Errorf("the page has no section %s", section)
	}
	text, _, _ = strings.Cut(text, "\n.Sh ")
	block := 0
	for _, e := range manual.Examples(text) {
		if e.Block != block || list[len(list)-1].server != e.Server {
			list, block = append(list, typed{server: e.Server}), e.Block
		}
		list[len(list)-1].text += e.Typed
	}
	return list, nil
}
