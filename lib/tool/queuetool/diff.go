package queuetool

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"errors"
	"fmt"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// answer is the result and the output of a question to one node.
type answer struct {
	adhoc.Result
	stdout, stderr []byte
}

// maxAnswer limits the output of one node, in bytes.
const maxAnswer = 4 << 20

// askNodes runs a command that changes nothing on the nodes, now and outside the queue. input may be nil.
func askNodes(c *cli.Context, server *local.Server, nodes []cluster.Node, timeout time.Duration, input []byte, argv ...string) ([]answer, error) {
	answers := make([]answer, len(nodes))
	o := adhoc.Options{
		Servers: lists.Map(nodes, nameOf),
		Command: &queue.Command{Argv: argv, Dir: "/", Umask: 0o022, Timeout: timeout, QueuedAt: c.Now(), QueuedBy: server.Operator()},
		Output: func(i int, stderr bool, data []byte) error {
			switch a := &answers[i]; {
			case len(a.stdout)+len(a.stderr)+len(data) > maxAnswer:
				return errors.New("its answer exceeds the limit of " + human.Size(maxAnswer))
			case stderr:
				a.stderr = append(a.stderr, data...)
			default:
				a.stdout = append(a.stdout, data...)
			}
			return nil
		},
	}
	if input != nil {
		o.Input = bytes.NewReader(input)
	}
	results, err := adhoc.Run(c, server, o)
	for i := range results {
		answers[i].Result = results[i]
	}
	return answers, err
}

// failure returns why the node has not answered, or "".
func (a *answer) failure() string {
	if a.Outcome == cluster.OutcomeDone {
		return ""
	}
	line, _, _ := strings.Cut(string(a.stderr), "\n")
	return cmp.Or(strings.TrimPrefix(line, "iwx-queue: "), a.String())
}

// compare asks the nodes what the push would change. Each answer has that as its standard output, and as its standard
// error the files that only the node has.
func compare(b *batch, nodes []cluster.Node, push *queue.Push, timeout *time.Duration, secret bool) ([]answer, error) {
	if daemon := b.server.QueueDaemon(); !daemon.Runs() {
		return nil, fault.Hint(fault.New(fault.Busy, "iwx-queued is not running here, so nothing was compared"), "%s", daemon.Hint())
	}
	var input bytes.Buffer
	if err := gob.NewEncoder(&input).Encode(push); err != nil {
		return nil, err
	}
	argv := []string{"iwx-queue", "unpack", "--diff"}
	if secret {
		argv = append(argv, "--sensitive")
	}
	return askNodes(b.ctx, b.server, nodes, *cmp.Or(timeout, new(5*time.Minute)), input.Bytes(), argv...)
}

// extras returns the quoted paths that only the node has.
func (a *answer) extras() []string {
	if a.failure() != "" {
		return nil
	}
	return strings.FieldsFunc(string(a.stderr), func(r rune) bool { return r == '\n' })
}

// printComparison prints the answers of compare. It fails unless all nodes were compared.
func printComparison(c *cli.Context, answers []answer, asJSON bool) (err error) {
	var compared []cli.ServerOutput
	var failures []error
	code := fault.Unhealthy
	for _, a := range answers {
		if a.failure() == "" {
			if len(a.stdout) == 0 {
				a.stdout = []byte("no changes\n")
			}
			for _, path := range a.extras() {
				a.stdout = fmt.Appendf(a.stdout, "%s: not on the manager; stays without --delete\n", path)
			}
			compared = append(compared, cli.ServerOutput{Server: a.Server, Stdout: a.stdout})
			continue
		}
		if a.Outcome == adhoc.OutcomeUnreachable || a.Outcome == cluster.OutcomeUnknown {
			code = fault.Busy
		}
		failures = append(failures, fault.Errorf("%s was not compared: %s", a.Server, a.failure()))
	}
	if asJSON {
		err = cli.Table[answer]{Singular: "node", Plural: "nodes", Columns: []cli.Column[answer]{
			{Name: "node", Value: func(a answer) any { return a.Server }},
			{Name: "changed", Value: func(a answer) any {
				if a.failure() != "" {
					return nil
				}
				return len(a.stdout) > 0
			}},
			{Name: "diff", Value: func(a answer) any { return human.Text(a.stdout) }},
			{Name: "error", Value: func(a answer) any { return a.failure() }},
			{Name: "extra", Value: func(a answer) any { return a.extras() }},
		}}.Write(c, cli.Output{JSON: true}, answers)
	} else if err = c.PrintGrouped(compared); len(answers) == 0 {
		c.Notef("there are no nodes to compare")
	}
	if err != nil || failures == nil {
		return err
	}
	c.PrintError(errors.Join(failures...))
	return cli.Exit(code)
}

// printDiff is the node's part of compare.
func printDiff(c *cli.Context, secret bool) error {
	var push queue.Push
	if err := gob.NewDecoder(c.Stdin).Decode(&push); err != nil {
		return fault.Errorf("cannot read the files to compare: %w", err)
	}
	server, err := local.Open(c)
	if err != nil {
		return err
	}
	node := receiver(c, server)
	text, err := node.Diff(c, &push, secret)
	if err != nil {
		return err
	}
	if !push.IsUndo() {
		extras, err := node.Extras(&push)
		if extras = lists.Map(extras, queue.Quote); err != nil {
			extras = append(extras, "(and more)")
		}
		for _, path := range extras {
			c.Notef("%s", path)
		}
	}
	return c.PrintFile(string(text))
}
