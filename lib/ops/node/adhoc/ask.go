package adhoc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Answer is the result and the output of a question to one node.
type Answer struct {
	Result
	Stdout, Stderr []byte
}

// MaxAnswer limits the output of one node, in bytes.
const MaxAnswer = 4 << 20

// Ask runs a command that changes nothing on the nodes, now and outside the queue. input may be nil.
func Ask(ctx context.Context, server *local.Server, nodes []cluster.Node, timeout time.Duration, input []byte, argv ...string) ([]Answer, error) {
	answers := make([]Answer, len(nodes))
	o := Options{
		Servers: lists.Map(nodes, func(n cluster.Node) string { return n.Name }),
		Command: &queue.Command{Argv: argv, Dir: "/", Umask: 0o022, Timeout: timeout, QueuedAt: server.Now(), QueuedBy: server.Operator()},
		Output: func(i int, stderr bool, data []byte) error {
			switch a := &answers[i]; {
			case len(a.Stdout)+len(a.Stderr)+len(data) > MaxAnswer:
				return errors.New("its answer exceeds the limit of " + human.Size(MaxAnswer))
			case stderr:
				a.Stderr = append(a.Stderr, data...)
			default:
				a.Stdout = append(a.Stdout, data...)
			}
			return nil
		},
	}
	if input != nil {
		o.Input = bytes.NewReader(input)
	}
	results, err := Run(ctx, server, o)
	for i := range results {
		answers[i].Result = results[i]
	}
	return answers, err
}

// Failure returns why the node has not answered, or "".
func (a *Answer) Failure() string {
	if a.Outcome == cluster.OutcomeDone {
		return ""
	}
	line, _, _ := strings.Cut(string(a.Stderr), "\n")
	return cmp.Or(strings.TrimPrefix(line, "iwx-queue: "), a.String())
}
