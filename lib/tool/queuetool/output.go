package queuetool

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/replay"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/attempt"
	"iwx/lib/state"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// waitFlags are the flags of verbs that can wait for their entries, and print the nodes' output.
type waitFlags struct {
	await.Flags
	Text bool `name:"output" xor:"stdout" help:"Print the nodes' output, with identical outputs grouped. Implies --wait."`
}

// flags returns how to wait. For their output, it waits for the other nodes even if one has halted.
func (w waitFlags) flags() await.Flags {
	w.Asked, w.Patient = w.Asked || w.Text, w.Text
	return w.Flags
}

// waitRun is await.Flags.WaitRun, and prints the output if that was asked for.
func (w waitFlags) waitRun(c *cli.Context, server *local.Server, first, last uint64, targets queue.Targets) error {
	err := w.flags().WaitRun(c, server, first, last, targets)
	for seq := first; w.Text && seq <= last && c.Err() == nil; seq++ {
		if failed := printOutput(c, server, seq, nil, first < last); failed != nil {
			return cmp.Or(err, failed)
		}
	}
	return err
}

// reportWait is how long the results of entries may arrive after a node has reported that it is past them.
const reportWait = 5 * time.Second

// printOutput prints the output of an entry on its nodes, or only on those among them, and says whose is missing. titled
// puts the entry's number and command above it.
func printOutput(c *cli.Context, server *local.Server, seq uint64, among []cluster.Node, titled bool) error {
	r, targets, err := entries.FindCommand(c, server, entries.Name{Seq: seq})
	if err != nil {
		return err
	}
	voids, err := server.Store.Voids(c, seq, seq)
	if err != nil {
		return err
	}
	f, err := entries.LoadFleet(c, server, cluster.Selection{Include: lists.Map(among, entries.NodeName)})
	if err != nil {
		return err
	}
	var list []replayed
	limit := time.Duration(0)
	if !titled || seq == f.LastSettled() { // Results arrive in order, so one wait is enough.
		limit = reportWait
	}
	if _, err := server.Wait(c, limit, func() (bool, error) {
		attempts, err := server.Store.LastAttempts(c, r.OpID)
		attempts = lists.Filter(attempts, func(a state.Attempt) bool {
			return slices.ContainsFunc(f.Nodes, func(n cluster.Node) bool { return n.ID == a.Node })
		})
		list = entryStates(f, r, targets, voids, attempts, nil, nil)
		return !slices.ContainsFunc(list, func(p replayed) bool { return p.State == "done" && p.last == nil }), err
	}); err != nil {
		return err
	}
	addRunning(c, server, f, r, list)

	var outputs []cli.ServerOutput
	missing := map[string][]string{} // the names of nodes, by the reason
	for i := range list {
		if p := &list[i]; p.whyNoOutput() == "" {
			stdout, stderr := p.outputs()
			outputs = append(outputs, cli.ServerOutput{Server: p.Node, Stdout: []byte(stdout.String()), Stderr: []byte(stderr.String())})
		} else {
			missing[p.whyNoOutput()] = append(missing[p.whyNoOutput()], p.Node)
		}
	}
	if titled {
		c.Printf("entry %d: %s\n", seq, entries.CommandLine(r.Body))
	}
	for _, why := range slices.Sorted(maps.Keys(missing)) {
		c.Warnf("no output of entry %d from %s: %s", seq, human.JoinAtMost(missing[why], 12), why)
	}
	return c.PrintGrouped(outputs)
}

// addRunning fetches what the entry has written so far on the nodes that run it.
func addRunning(c *cli.Context, server *local.Server, f *entries.Fleet, r *queue.Record, list []replayed) {
	var asking sync.WaitGroup
	for i := range list {
		n := lists.Find(f.Nodes, func(n cluster.Node) bool { return n.Name == list[i].Node })
		if n == nil || n.Status.Running != r.Seq {
			continue
		}
		soFar := &attempt.SoFar{}
		list[i].running = soFar
		switch command, _ := decodeCommand(r.Body, r.Erased); {
		case command == nil || command.Sensitive:
			soFar.Error = "the command is sensitive"
		case !server.IsManager():
			*soFar = attempt.OutputSoFar(server.Attempts, r.Epoch, r.Seq)
		default:
			asking.Go(func() {
				if err := panics.Catch(func() error { return channel.Ask(c, server.Run, n, cluster.OutputService, r.OpID, soFar) }); err != nil {
					soFar.Error = "cannot ask the node: " + err.Error()
				}
			})
		}
	}
	asking.Wait()
	for i := range list {
		if p := &list[i]; p.running != nil && p.running.Error == "" {
			stdout, stderr := p.running.Stdout.String(), p.running.Stderr.String()
			p.Stdout, p.Stderr = &stdout, &stderr
		}
	}
}

// outputs returns the output of the running attempt if that is known, else that of the last one.
func (p *replayed) outputs() (stdout, stderr cluster.Output) {
	if p.running != nil {
		return p.running.Stdout, p.running.Stderr
	}
	return p.last.Stdout, p.last.Stderr
}

// whyNoOutput returns why the output on the node is not known, or "".
func (p *replayed) whyNoOutput() string {
	switch {
	case p.running != nil:
		return p.running.Error
	case p.last == nil && p.State == "done":
		return "it is not in the history"
	case p.last == nil || p.last.Ended == 0:
		return "the entry is " + p.State + " there"
	}
	if a := &p.last.Attempt; a.Stdout.Size+a.Stderr.Size > 0 && a.OutputSize() == 0 {
		return "it was not kept, as for a sensitive command"
	}
	return ""
}

// printAttempts prints the result and the output on each node for show, identical ones once. Unless all is set, it only
// prints those of halted nodes.
func printAttempts(c *cli.Context, list []replayed, all bool) error {
	var texts []human.Text
	nodes := map[human.Text][]string{}
	for i := range list {
		p := &list[i]
		ended := p.last != nil && p.last.Ended != 0
		if !all && (!ended || p.blocked.Seq == 0) {
			continue
		}
		head := "still running"
		if p.running == nil && ended {
			a := &p.last.Attempt.Attempt
			head = strings.TrimSuffix(fmt.Sprintf("attempt %d, %s; %s", a.Attempt, replay.DescribeExit(a), a.Note), "; ")
		}
		text := human.Text("output not available: " + oneLine(p.whyNoOutput()) + "\n")
		if p.running == nil && ended || p.whyNoOutput() == "" {
			stdout, stderr := p.outputs()
			if stdout.Size+stderr.Size == 0 {
				head += ", no output"
			}
			text = human.Text(oneLine(head)+"\n") + indented("stdout", stdout) + indented("stderr", stderr)
		}
		if nodes[text] == nil {
			texts = append(texts, text)
		}
		nodes[text] = append(nodes[text], p.Node)
	}
	for _, text := range texts {
		if err := c.Printf("\n%s, %s", strings.Join(nodes[text], ","), text); err != nil {
			return err
		}
	}
	return nil
}

// oneLine keeps a node's text from starting a line of its own.
func oneLine(text string) string { return strings.ReplaceAll(text, "\n", "; ") }
