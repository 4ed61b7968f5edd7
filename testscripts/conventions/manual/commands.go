package manual

import (
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/input"

	"github.com/alecthomas/kong"
)

var (
	// commandLine matches a tool's name and its words, up to the end of the clause or of the shell command.
	commandLine = input.Pattern(`(?:^|[ \t(` + "`" + `'"]|sbin/)(iwx-[a-z-]+)((?: +(?:'[^'\n]*'|"[^"\n]*"|[^\s;|&<>#()` + "`" + `'"])+)+)`)
	word        = input.Pattern(`(?:'[^']*'|"[^"]*"|\S)+`)
	nextCommand = input.Pattern(`([,.:]) | (or|and|then|with|to) | (iwx-)`)
	placeholder = input.Pattern(`\b[A-Z]{2,}\b|\bN\b|[%${]|\.\.\.`)

	// unitCommand matches the commands in which the name of a tool stands for its systemd unit.
	unitCommand = input.Pattern(`(journalctl|systemctl) [^;&|'"\n]*`)

	// prose matches the words that follow a tool's name when a sentence is about the tool.
	prose = input.Pattern(`^([^a-z-].*|-|is|has|does|did|was|will|cannot|can|on|in|for|enables|creates|writes|stops|printed|adds|command|that|.*%.*)$`)
)

// Tools maps the name of each tool to its parser.
type Tools map[string]*kong.Kong

// CheckMentions looks up the verbs and flags of each command that a text mentions. It returns
// the number of commands too.
func (tools Tools) CheckMentions(text string) (commands int, problems []string) {
	text = unitCommand().ReplaceAllString(text, "")
	for _, m := range commandLine().FindAllStringSubmatch(nextCommand().ReplaceAllString(text, "; $3"), -1) {
		if parser := tools[m[1]]; parser != nil {
			commands++
			if err := checkWords(parser.Model.Node, word().FindAllString(m[2], -1)); err != nil {
				problems = append(problems, fmt.Sprintf("%s%s: %v", m[1], m[2], err))
			}
		}
	}
	return commands, problems
}

func checkWords(n *kong.Node, words []string) error {
	for ; len(words) > 0 && words[0] != "--"; words = words[1:] {
		w := strings.TrimRight(words[0], ",.:")
		verbs := n.Children
		switch name, _, hasValue := strings.Cut(w, "="); {
		case len(name) > 1 && name[0] == '-' && !strings.Contains(name, "%"):
			for _, name := range spread(name) {
				flags := visibleFlags(n)
				i := slices.IndexFunc(flags, func(f *kong.Flag) bool { return slices.Contains(flagNames(f), name) })
				if i < 0 {
					return fmt.Errorf("no flag %s", name)
				}
				if !flags[i].IsBool() && !hasValue && len(words) > 1 && words[1][0] != '-' {
					words = words[1:]
				}
			}
		case len(verbs) > 0:
			i := slices.IndexFunc(verbs, func(v *kong.Node) bool { return v.Name == w })
			if i < 0 && (w == "" || prose().MatchString(w)) {
				return nil
			} else if i < 0 {
				return fmt.Errorf("no verb %s", w)
			}
			n = verbs[i]
		case slices.ContainsFunc(n.Positional, func(p *kong.Positional) bool { return p.Passthrough }):
			return nil // The rest belongs to another program.
		}
	}
	return nil
}

// CheckExample parses each command in a line of shell as the tool would, with its values and required arguments. It
// leaves out commands with placeholders.
func (tools Tools) CheckExample(line string) (commands int, problems []string) {
	line, _, _ = strings.Cut(unitCommand().ReplaceAllString(line, "$1"), " # ")
	for _, m := range commandLine().FindAllStringSubmatch(line, -1) {
		if tools[m[1]] == nil || placeholder().MatchString(m[2]) {
			continue
		}
		commands++
		words := word().FindAllString(m[2], -1)
		for i := range words {
			words[i] = strings.Trim(words[i], `'"`)
		}
		_ = kong.Visit(tools[m[1]].Model, func(node kong.Visitable, next kong.Next) error {
			if value, ok := node.(*kong.Value); ok {
				value.Set = false // kong remembers the flags of the previous command.
			}
			return next(nil)
		})
		if _, err := tools[m[1]].Parse(words); err != nil && !slices.Contains(words, "--help") && !slices.Contains(words, "--version") {
			problems = append(problems, fmt.Sprintf("%s%s: %v", m[1], m[2], err))
		}
	}
	return commands, problems
}
