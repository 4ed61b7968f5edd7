package nodetool

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// printer prints the output of exec.
type printer interface {
	write(server int, stderr bool, data []byte) error // see adhoc.Options.Output
	finish(results []adhoc.Result) error
}

// maxLine is the length from which a line is printed in parts, in bytes.
const maxLine = 1 << 20

// linePrinter prints whole lines as they arrive.
type linePrinter struct {
	streams  [2]io.Writer // standard output and standard error
	prefixes []string
	rest     [][2][]byte // the unfinished lines of each server
	verbatim bool        // there is one server and no prefix, so nothing has to wait for the end of a line

	mu    sync.Mutex
	lines []byte
}

// newLinePrinter returns a printer that escapes control characters. Without prefixes, standard output is passed on
// unchanged, unless it is a terminal.
func newLinePrinter(c *cli.Context, servers []string, noPrefix bool) *linePrinter {
	p := &linePrinter{streams: [2]io.Writer{c.Stdout, c.Stderr}, rest: make([][2][]byte, len(servers)), verbatim: noPrefix && len(servers) == 1}
	if noPrefix && !c.IsTerminal(c.Stdout) {
		_, p.streams[0], _ = c.Streams()
	}
	for _, name := range servers {
		if name += ": "; noPrefix {
			name = ""
		}
		p.prefixes = append(p.prefixes, name)
	}
	return p
}

func (p *linePrinter) write(server int, stderr bool, data []byte) error {
	stream := 0
	if stderr {
		stream = 1
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.verbatim {
		rest := &p.rest[server][stream]
		p.lines = p.lines[:0]
		for line := range bytes.Lines(data) {
			ended := line[len(line)-1] == '\n'
			if !ended && len(*rest)+len(line) < maxLine {
				*rest = append(*rest, line...)
				break
			}
			p.lines = append(append(append(p.lines, p.prefixes[server]...), *rest...), line...)
			if *rest = (*rest)[:0]; !ended {
				p.lines = append(p.lines, '\n')
			}
		}
		data = p.lines
	}
	_, err := p.streams[stream].Write(data)
	return err
}

// finish prints the last lines that have no newline.
func (p *linePrinter) finish([]adhoc.Result) (err error) {
	for server, streams := range p.rest {
		for stream, rest := range streams {
			if len(rest) > 0 {
				err = cmp.Or(err, p.write(server, stream == 1, []byte("\n")))
			}
		}
	}
	return err
}

// Limits of the output that a collector keeps, in bytes.
const (
	maxKeptEach = 16 << 20
	maxKept     = 256 << 20
)

// collector keeps the output until all servers have finished.
type collector struct {
	ctx     *cli.Context
	json    bool
	outputs []cli.ServerOutput
	kept    atomic.Int64
}

func newCollector(c *cli.Context, servers []string, json bool) *collector {
	outputs := lists.Map(servers, func(name string) cli.ServerOutput { return cli.ServerOutput{Server: name} })
	return &collector{ctx: c, json: json, outputs: outputs}
}

func (p *collector) write(server int, stderr bool, data []byte) error {
	o := &p.outputs[server]
	if len(o.Stdout)+len(o.Stderr)+len(data) > maxKeptEach || p.kept.Add(int64(len(data))) > maxKept {
		return errors.New("output was cut off at the limit of --group and --json, which is 16 MiB per server and 256 MiB in all")
	}
	if stderr {
		o.Stderr = append(o.Stderr, data...)
	} else {
		o.Stdout = append(o.Stdout, data...)
	}
	return nil
}

func (p *collector) finish(results []adhoc.Result) error {
	var rows []int
	var reached []cli.ServerOutput
	for i := range results {
		if rows = append(rows, i); results[i].Outcome != adhoc.OutcomeUnreachable {
			reached = append(reached, p.outputs[i])
		}
	}
	if !p.json {
		return p.ctx.PrintGrouped(reached)
	}
	return cli.Table[int]{Singular: "server", Plural: "servers", Columns: []cli.Column[int]{
		{Name: "node", Value: func(i int) any { return results[i].Server }},
		{Name: "outcome", Value: func(i int) any { return results[i].Outcome }},
		{Name: "exit", Value: func(i int) any {
			if results[i].Code < 0 {
				return nil
			}
			return results[i].Code
		}},
		{Name: "signal", Value: func(i int) any { return results[i].Signal }},
		{Name: "error", Value: func(i int) any { return results[i].Error }},
		{Name: "took", Value: func(i int) any { return time.Duration(results[i].Duration) * time.Microsecond }},
		{Name: "stdout", Value: func(i int) any { return jsonText(p.outputs[i].Stdout) }},
		{Name: "stderr", Value: func(i int) any { return jsonText(p.outputs[i].Stderr) }},
	}}.Write(p.ctx, cli.Output{JSON: true}, rows)
}

// jsonText returns an output as it is. If it is not UTF-8, which JSON cannot carry, it has escapes such as \xff.
func jsonText(output []byte) human.Text {
	if utf8.Valid(output) {
		return human.Text(output)
	}
	return human.Text(cluster.Output{Head: output, Size: int64(len(output))}.String())
}
