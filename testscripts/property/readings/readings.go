// Package readings records what every reading verb of the tools says about a cluster, and compares two such records.
// It shows that an operation, such as a switchover and the one back, has left the cluster as it was.
//
// The verbs come from the tools' grammars, so a new verb or column is compared without a change here. The list in
// permitted.go has all differences that are not faults.
package readings

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"iwx/lib/cli"
)

// samples returns the arguments for the verbs, by the kind that their tag "complete" names. The cluster must have
// these objects.
func samples() map[string][]string {
	return map[string][]string{
		"account":  {"ann"},
		"address":  {"ann@shop.example"},
		"ban":      {"203.0.113.7"},
		"domain":   {"shop.example"},
		"key":      {"site.memory_percent", "backup.repository"},
		"node":     {"web1", "web2"},
		"owner":    {"shop.example"},
		"policy":   {"http"},
		"probe":    {"http"},
		"site":     {"shop.example"},
		"template": {"default"},
		"zone":     {"shop.example", "parked.example"},
	}
}

// commandLines returns the command lines for all visible verbs that only read, as the tag journal:"no" says. A verb runs
// without optional arguments, and with each sample for its first argument. entries are the samples for queue entries.
func commandLines(tools map[string]cli.Tool, entries []string) ([]string, error) {
	arguments := samples()
	arguments["entry"] = entries

	// This verb only reads too, but the journal records it because it prints customers' data.
	commands := []string{"iwx-account dump --json --secrets"}
	for _, name := range slices.Sorted(maps.Keys(tools)) {
		parser, err := tools[name].Parser()
		if err != nil {
			return nil, err
		}
		for _, verb := range parser.Model.Leaves(true) {
			if !onlyReads(verb) {
				continue
			}
			lines, err := commandsOf(verb, arguments)
			if err != nil {
				return nil, err
			}
			commands = append(commands, lines...)
		}
	}

	// This check creates a mailbox for a moment, so the nodes are behind right after it.
	i := slices.IndexFunc(commands, func(command string) bool { return isOneOf(command, []string{"iwx-mail check"}) })
	return slices.Concat(commands[:i], commands[i+1:], commands[i:i+1]), nil
}

func onlyReads(verb *kong.Node) bool {
	return verb.Tag.Get("journal") == "no" || readsWithoutArgument(verb)
}

func readsWithoutArgument(verb *kong.Node) bool {
	return len(verb.Positional) > 0 && verb.Positional[0].Tag.Get("journal") == "if-set"
}

func hasFlag(verb *kong.Node, name string) bool {
	return slices.ContainsFunc(verb.Flags, func(flag *kong.Flag) bool { return flag.Name == name })
}

// commandsOf returns the command lines for one verb.
func commandsOf(verb *kong.Node, arguments map[string][]string) ([]string, error) {
	words := []string{verb.Name}
	for parent := verb.Parent; parent != nil; parent = parent.Parent {
		words = slices.Insert(words, 0, parent.Name)
	}
	if hasFlag(verb, "json") {
		words = append(words, "--json")
	}
	if hasFlag(verb, "all") {
		words = append(words, "--all")
	} else if hasFlag(verb, "limit") { // New rows must not push out the old ones.
		words = append(words, "--limit", "1000")
	}
	command := strings.Join(words, " ")
	if len(verb.Positional) == 0 || readsWithoutArgument(verb) {
		return []string{command}, nil
	}

	var commands []string
	first := verb.Positional[0]
	if !first.Required {
		commands = append(commands, command)
	}
	kind := first.Tag.Get("complete")
	if len(arguments[kind]) == 0 {
		return nil, fmt.Errorf("%s: package readings has no sample for an argument of the kind %q", command, kind)
	}
	for _, argument := range arguments[kind] {
		commands = append(commands, command+" "+argument)
	}
	return commands, nil
}

// A Reading is what one command has said.
type Reading struct {
	Command string `json:"command"`
	Exit    int    `json:"exit"`
	Output  any    `json:"output"` // decoded JSON, or else a list of lines
}

// A Runner runs a command line on the manager, and returns its standard output and exit code.
type Runner func(command string) (output string, exit int)

// Record runs the reading verbs of the tools. It fails if one of them is refused or fails without a result, because two
// such failures would compare as equal. That is expected of the verbs in unused, whose features the cluster lacks.
func Record(run Runner, tools map[string]cli.Tool, unused ...string) ([]Reading, error) {
	listed, _ := run("iwx-queue list --baseline -H -o entry")
	commands, err := commandLines(tools, strings.Fields(listed))
	if err != nil {
		return nil, err
	}

	var readings []Reading
	var failed []string
	for _, command := range commands {
		output, exit := run(command)
		if exit != 0 && output == "" && !isOneOf(command, unused) {
			failed = append(failed, fmt.Sprintf("%s (exit code %d)", command, exit))
		}
		readings = append(readings, Reading{Command: command, Exit: exit, Output: decode(output)})
	}
	if failed != nil {
		return nil, fmt.Errorf("these commands have no result:\n\t%s", strings.Join(failed, "\n\t"))
	}
	return readings, nil
}

// isOneOf reports whether a command line begins with one of the verbs, which include their tools' names.
func isOneOf(command string, verbs []string) bool {
	return slices.ContainsFunc(verbs, func(verb string) bool { return strings.HasPrefix(command+" ", verb+" ") })
}

func decode(output string) any {
	var value any
	if err := json.Unmarshal([]byte(output), &value); err == nil {
		return value
	}
	lines := []any{}
	for line := range strings.Lines(output) {
		lines = append(lines, strings.TrimSuffix(line, "\n"))
	}
	return lines
}
