package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// columns fails unless each command in a file still prints the recorded columns first, in their order, both
// with --json and with -H.
//
// The file has a paragraph per command: the command line, then its columns. Parentheses mark the columns that
// -H prints only if -o names them. Every command must print at least one row.
func columns(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: columns FILE")
	}
	var problems []error
	for paragraph := range strings.SplitSeq(ts.ReadFile(args[0]), "\n\n") {
		command, recorded, _ := strings.Cut(paragraph, "\n")
		if err := checkColumns(ts, command, strings.Fields(recorded)); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", command, err))
		}
	}
	ts.Check(errors.Join(problems...))
}

// recordColumns writes the file that columns reads, from what the commands in another file print with --json.
func recordColumns(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: record-columns COMMANDS FILE")
	}
	var paragraphs []string
	for command := range strings.Lines(ts.ReadFile(args[0])) {
		fields, err := firstRowFields(table(ts, command, "--json"))
		ts.Check(err)
		fields = slices.DeleteFunc(fields, isRemovedField)
		paragraphs = append(paragraphs, command+"("+strings.Join(fields, ") (")+")")
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(strings.Join(paragraphs, "\n\n")), 0o644))
}

// isRemovedField reports whether iwx-upgrade(7) lists a JSON field of the releases as removed.
func isRemovedField(name string) bool {
	return slices.Contains([]string{"age", "mounts", "problems", "profile_items", "site_faults"}, name)
}

// table returns the output of a command. It ignores the exit code, since a status may exit with 3.
func table(ts *testscript.TestScript, command string, flags ...string) string {
	words := append(strings.Fields(command), flags...)
	if err := ts.Exec(words[0], words[1:]...); !errors.As(err, new(*exec.ExitError)) {
		ts.Check(err)
	}
	return ts.ReadFile("stdout")
}

// checkColumns compares the columns of one command with the recorded ones.
func checkColumns(ts *testscript.TestScript, command string, recorded []string) error {
	var all, printed []string
	for _, name := range recorded {
		all = append(all, strings.Trim(name, "()"))
		if !strings.HasPrefix(name, "(") {
			printed = append(printed, name)
		}
	}
	fields, err := firstRowFields(table(ts, command, "--json"))
	if err != nil {
		return err
	}
	if !hasPrefix(fields, all) {
		return fmt.Errorf("new columns must come last\n\treleased: %s\n\tnow:      %s", all, fields)
	}
	if len(printed) == 0 {
		return nil
	}

	// -H prints no names, so compare its values with those of the named columns. Numbers, such as ages, differ
	// between two runs, and a state can change in between.
	numbers := regexp.MustCompile(`[0-9.]+`)
	firstRow := func(flags ...string) []string {
		line, _, _ := strings.Cut(table(ts, command, flags...), "\n")
		return strings.Split(numbers.ReplaceAllString(line, "0"), "\t")
	}
	var got, want []string
	for range 3 {
		got, want = firstRow("-Hp"), firstRow("-Hp", "-o", strings.Join(printed, ","))
		if len(want) == len(printed) && hasPrefix(got, want) {
			return nil
		}
	}
	return fmt.Errorf("-H must begin with the columns %s\n\tthese: %q\n\t-H:    %q", printed, want, got)
}

func hasPrefix(list, prefix []string) bool {
	return len(list) >= len(prefix) && slices.Equal(list[:len(prefix)], prefix)
}

// firstRowFields returns the field names of the first row in a tool's JSON, in order.
func firstRowFields(text string) (names []string, err error) {
	// The first row is the first object inside the outer one.
	_, rest, _ := strings.Cut(text, "{")
	start := strings.Index(rest, "{")
	if start < 0 {
		return nil, fmt.Errorf("no row in %q", text)
	}
	d := json.NewDecoder(strings.NewReader(rest[start:]))
	for _, err = d.Token(); err == nil && d.More(); err = d.Decode(new(json.RawMessage)) {
		name, _ := d.Token() // an error recurs in Decode
		names = append(names, fmt.Sprint(name))
	}
	return names, err
}
