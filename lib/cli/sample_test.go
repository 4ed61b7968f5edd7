package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/testenv"
)

// sample is a small tool with all features of the real ones.
type sample struct {
	List  listVerb  `cmd:"" help:"List the nodes."`
	Add   addVerb   `cmd:"" help:"Queue a command for the nodes."`
	Fail  failVerb  `cmd:"" help:"Fail in a chosen way."`
	Token tokenVerb `cmd:"" help:"Join tokens."`
	Inner hiddenRun `cmd:"" hidden:"" help:"Used by replays."`
}

type node struct {
	name  string
	state human.Mark
	seq   ID
	seen  time.Time
	took  time.Duration
	size  Bytes
	tags  []string
	last  string
	out   human.Text
}

func nodeTable() Table[node] {
	return Table[node]{Singular: "node", Plural: "nodes", Columns: []Column[node]{
		{Name: "name", Value: func(n node) any { return n.name }},
		{Name: "state", Value: func(n node) any { return n.state }},
		{Name: "position", Head: "POS", Value: func(n node) any { return n.seq }},
		{Name: "last_seen", Value: func(n node) any { return n.seen }},
		{Name: "took", Value: func(n node) any { return n.took }},
		{Name: "size", Value: func(n node) any { return n.size }, OmitIfNarrow: true},
		{Name: "tags", Value: func(n node) any { return n.tags }, Detail: true},
		{Name: "error", Value: func(n node) any { return n.last }, Wrap: true},
		{Name: "output", Value: func(n node) any { return n.out }, Detail: true},
	}}
}

var sampleNow = time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)

func sampleNodes() []node {
	return []node{
		{name: "web1", state: human.Mark{Text: "current", Level: human.Good}, seq: 12, seen: sampleNow.Add(-3 * time.Minute), took: 192 * time.Second, size: 1536},
		{name: "web2", state: human.Mark{Text: "halted", Level: human.Bad}, seq: 9, seen: sampleNow.Add(time.Minute), took: 250 * time.Millisecond,
			tags: []string{"a", "b"}, last: "E: tab\there\nand\\more \x1b[31m \xff", out: "one\ntwo\x07\n"},
	}
}

type listVerb struct {
	Output
	Empty bool `help:"List nothing."`
}

func (v *listVerb) Run(c *Context) error {
	c.Now = func() time.Time { return sampleNow }
	if v.Empty {
		return nodeTable().Write(c, v.Output, nil)
	}
	return nodeTable().Write(c, v.Output, sampleNodes())
}

type addVerb struct {
	Yes
	Node    []string      `short:"n" placeholder:"NODE" complete:"node" help:"Only this node."`
	Stdin   string        `placeholder:"FILE" complete:"file" help:"Standard input of the command."`
	Timeout time.Duration `default:"1h" placeholder:"TIME" help:"How long it may run."`
	Order   string        `enum:"first,last" default:"last" help:"Where it goes."`
	Command Argv          `arg:"" passthrough:"partial" complete:"command" help:"Command and its arguments."`
}

func (v *addVerb) Run(c *Context) error {
	return c.Printf("%q %q %v root=%s\n", v.Node, []string(v.Command), v.Timeout, c.Root)
}

type failVerb struct {
	How string `arg:"" enum:"hint,join,silent,panic,lines,wait,unfinished,read,hang,undo,confirm,secret,progress,redraw,missing,below,directory" help:"Which way."`
	Yes
}

func (v *failVerb) Run(c *Context) error {
	switch v.How {
	case "hint":
		return fault.Hint(fault.New(fault.Busy, "manager is away"), "try again")
	case "join":
		return errors.Join(errors.New("first"), fault.Hint(fault.New(fault.Unhealthy, "second"), "fix it"))
	case "silent":
		return Exit(77)
	case "lines":
		return errors.New("one\ntwo \x1b[1m")
	case "missing", "below", "directory":
		_, err := input.ReadFile(c, map[string]string{"missing": "/none/x", "below": "/etc/passwd/x", "directory": "/etc"}[v.How], 1)
		return err
	case "wait":
		c.Notef("waiting")
		<-c.Done()
		return fmt.Errorf("poll: %w", c.Err())
	case "unfinished":
		c.Notef("waiting")
		<-c.Done()
		return fault.ErrUnfinished
	case "read":
		c.Notef("waiting")
		_, err := io.ReadAll(c.Stdin)
		return fmt.Errorf("standard input: %w", err)
	case "hang":
		c.Notef("waiting")
		<-c.Done()
		c.Notef("draining")
		select {}
	case "undo":
		c.Notef("starting")
		c.Printf("a result\n")
		<-c.Done()
		c.Notef("undone")
		return c.Err()
	case "confirm":
		return c.Confirm(v.Yes.Yes, "delete node web2?")
	case "progress":
		p := c.Progress()
		p.Show("web1  waiting", "web2  waiting")
		p.Show("web1  \x1b[1m done", strings.Repeat("0123456789", 5), "3", "4", "5")
		p.Clear()
		return nil
	case "redraw":
		n := 0
		return c.Redraw(time.Millisecond, func() error {
			n++
			c.Notef("%s", human.Mark{Text: fmt.Sprint("page ", min(n, 2)), Level: human.Bad})
			if err := c.Printf("2\n3\n4\n5\n"); err != nil {
				return err
			}
			return Exit(77)
		})
	case "secret":
		_, err := c.Secret("token")
		return err
	}
	panic("lost my way")
}

type tokenVerb struct {
	List   tokenList   `cmd:"" help:"List the join tokens."`
	Revoke tokenRevoke `cmd:"" help:"Revoke a join token."`
}

type tokenList struct{ Output }

func (*tokenList) Run(c *Context, s *store) error { return c.Printf("tokens: %s\n", s.state) }

type store struct{ state string }

// ProvideStore gives verbs the store, and closes it.
func (*sample) ProvideStore(c *Context) (*store, error) {
	if c.Root == "/none" {
		return nil, fault.New(fault.Busy, "there is no store")
	}
	s := &store{"open"}
	c.Cleanup(func() { c.Notef("closed the %s store", s.state) })
	c.Cleanup(func() { s.state = "idle" })
	return s, nil
}

type tokenRevoke struct {
	ID   string `arg:"" complete:"token" help:"Token to revoke."`
	File string `arg:"" optional:"" empty:"" complete:"file" help:"A file."`
}

func (v *tokenRevoke) Run(c *Context) error { return c.Printf("revoked %s\n", v.ID) }

type hiddenRun struct{}

func (*hiddenRun) Run(c *Context) error { return nil }

func sampleTool() Tool {
	return Tool{
		Name:     "sample",
		Summary:  "a tool for the tests",
		Grammar:  func() any { return &sample{} },
		Examples: map[string]string{"add": "sample add -- apt-get -y install php-gd"},
		Complete: func(c *Context, kind string) []Candidate {
			if kind == "columns of cli.listVerb" {
				return []Candidate{{Value: "name"}, {Value: "state"}}
			}
			switch {
			case kind == "node" && c.Root != "":
				return []Candidate{{"below", c.Root}}
			case kind == "node":
				return []Candidate{{"web1", "current"}, {"web2", "halted at 9: it's \"bad\""}, {"db:1", ""}}
			case kind == "token":
				return []Candidate{{"t7", "for web3"}, {"t8", "for web4 $(touch x)"}}
			}
			return nil
		},
		completeWithin: testenv.Wait(), // on a machine that runs many tests
	}
}

// runSample runs the sample tool and returns what a shell would see.
func runSample(args ...string) (code int, stdout, stderr string) {
	var out, err bytes.Buffer
	code = Main(sampleTool(), args, strings.NewReader(""), &out, &err)
	return code, out.String(), err.String()
}

func check(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\n%s\nwant:\n%s", what, got, want)
	}
}
