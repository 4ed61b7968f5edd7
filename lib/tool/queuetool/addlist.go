package queuetool

import (
	"bytes"
	"errors"
	"strings"
	"unicode/utf8"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/queue/entries"
	"iwx/lib/queue"
	"iwx/lib/queue/lint"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/tool/launch"
)

// This file reads the list of commands for "iwx-queue add -".

// maxList limits a list of commands, in bytes.
const maxList = 8 << 20

// readList reads one command per line of standard input, and fails at the first bad line.
func (v *addVerb) readList(c *cli.Context, server *local.Server, members memberReader) ([]commandLine, error) {
	if len(v.Command) > 1 {
		err := fault.New(fault.Usage, "unexpected %q after -: the commands are read from standard input", v.Command[1])
		return nil, fault.Hint(err, "put flags before it: iwx-queue add [FLAG...] -")
	}
	if v.Stdin == "-" {
		err := fault.New(fault.Usage, "standard input cannot be used for both the command list and --stdin")
		return nil, fault.Hint(err, "put one of them in a file")
	}
	stdin, err := v.input(c)
	if err != nil {
		return nil, err
	}
	text, err := readListText(c)
	if err != nil {
		return nil, err
	}
	var commands []commandLine
	for _, line := range splitLines(text) {
		argv, err := v.parseLine(line.text, members)
		if err != nil {
			return nil, line.explain(err)
		}
		if len(argv) == 0 {
			continue
		}
		command, err := v.buildCommand(server, argv, stdin)
		if err != nil {
			return nil, line.explain(err)
		}
		commands = append(commands, commandLine{command: command, number: line.number})
	}
	if len(commands) == 0 {
		return nil, fault.New(fault.Usage, "standard input contains no commands")
	}
	return commands, nil
}

// readListText returns standard input. It fails if that is too long, or is a script.
func readListText(c *cli.Context) (string, error) {
	text, _, err := c.ReadInput("-", maxList)
	if err != nil {
		return "", fault.Hint(err, "a list must have one command per line\n"+
			"to pass data to a command: iwx-queue add --stdin - -- COMMAND")
	}
	count := bytes.Count(text, []byte("\n"))
	if count > entries.MaxBatch {
		err := fault.New(fault.Usage, "standard input has %d lines; the limit is %d", count, entries.MaxBatch)
		return "", fault.Hint(err, "run them as a script on the nodes: iwx-queue push FILE; iwx-queue add -- FILE\n"+
			"or split the list: split -l %d", entries.MaxBatch)
	}
	if bytes.HasPrefix(text, []byte("#!")) {
		first, _, _ := bytes.Cut(text, []byte("\n"))
		err := fault.New(fault.Usage, "standard input is a script (%.60q), not a list of commands", first)
		return "", fault.Hint(err, "run it as one command: iwx-queue add --stdin - -- sh -s\n"+
			"or push the file and run it: iwx-queue push FILE; iwx-queue add -- FILE")
	}
	return string(text), nil
}

// listLine is a line of the list, together with those that continue it.
type listLine struct {
	text   string
	number int // of the first one
}

// splitLines returns the lines of a list. A backslash at the end of a line continues it.
func splitLines(text string) []listLine {
	var lines []listLine
	raw := strings.Split(text, "\n")
	for next := 0; next < len(raw); {
		number := next + 1
		first := strings.TrimRight(raw[next], " \t")
		next++
		if !isContinued(first) {
			lines = append(lines, listLine{text: first, number: number})
			continue
		}
		parts := []string{strings.TrimSuffix(first, `\`)}
		for next < len(raw) {
			part, continues := strings.CutSuffix(strings.TrimRight(raw[next], " \t"), `\`)
			parts = append(parts, part)
			next++
			if !continues {
				break
			}
		}
		lines = append(lines, listLine{text: strings.Join(parts, ""), number: number})
	}
	return lines
}

// isContinued reports whether a line ends with a backslash that is neither quoted nor in a comment.
func isContinued(line string) bool {
	if !strings.HasSuffix(line, `\`) {
		return false
	}
	_, err := cli.CommandWords(line)
	var quote *cli.QuoteError
	return errors.As(err, &quote) && quote.Quote == '\\'
}

// parseLine returns the checked words of a line, and none for an empty line or a comment.
func (v *addVerb) parseLine(line string, members memberReader) ([]string, error) {
	argv, err := cli.CommandWords(line)
	if err != nil || len(argv) == 0 {
		return nil, err
	}
	if !v.Yes.Yes {
		// In another encoding, a special space or a curly quote would pass unnoticed. Comments may have any.
		if !utf8.ValidString(strings.Join(argv, " ")) {
			return nil, fault.Hint(fault.New(fault.Usage, "it is not UTF-8"),
				"convert the file, for example: iconv -f WINDOWS-1252 -t UTF-8\nif those bytes are intended, add --yes")
		}
		if err := input.CheckTyped(line); err != nil {
			return nil, err
		}
	}
	if err := v.checkProgram(argv, members); err != nil {
		return nil, err
	}
	return argv, lint.CheckWords(argv, false, launch.Installed)
}

// explain adds the line's number to an error, and a hint to one of cli.CommandWords. An error without an exit code of
// its own becomes a usage error.
func (line listLine) explain(err error) error {
	code := fault.Usage
	if _, ok := errors.AsType[*fault.Error](err); ok {
		code = fault.CodeOf(err)
	}
	var shell *cli.ShellError
	var quote *cli.QuoteError
	switch {
	case errors.As(err, &shell):
		hint := "run it in a shell: sh -c " + queue.Quote(strings.TrimSpace(line.text))
		if shell.Quotable {
			hint += "\nor quote it to pass it literally: '" + shell.Token + "'"
		}
		err = fault.Hint(err, "%s", hint)
	case errors.As(err, &quote):
		err = fault.Hint(err, "close it, or escape it with a backslash; nothing was queued")
	}
	return fault.New(code, "line %d: %w", line.number, err)
}
