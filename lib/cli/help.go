package cli

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/lists"
)

// helpText returns the help of the tool or of one of its verbs. It fits on a page, and leaves
// the rest to the manual.
func helpText(n *kong.Node, t Tool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "usage: %s\n\n", usageLine(n))
	if n.Help != "" {
		b.WriteString(strings.ToUpper(n.Help[:1]) + withoutFullStop(n.Help[1:]) + ".")
	}
	b.WriteByte('\n')
	if n.Detail != "" {
		fmt.Fprintf(&b, "\n%s\n", strings.TrimSpace(n.Detail))
	}

	var arguments, flags [][2]string
	verbs := visibleVerbs(n)
	for _, p := range n.Positional {
		if p.Help != "" {
			arguments = append(arguments, [2]string{strings.ToUpper(p.Name), withoutFullStop(p.Help) + defaultNote(p)})
		}
	}
	for _, f := range visibleFlags(n) {
		left := "    --" + f.Name
		if f.Short != 0 {
			left = "-" + string(f.Short) + ", --" + f.Name
		}
		if f.Tag.Negatable != "" {
			left += ", --no-" + f.Name
		}
		if !isSwitch(f) {
			left += " " + placeholder(f)
		}
		flags = append(flags, [2]string{left, withoutFullStop(f.Help) + defaultNote(f.Value)})
	}
	writeVerbs(&b, verbs)
	writeSection(&b, "arguments", arguments)
	writeSection(&b, "flags", flags)

	if examples := t.Examples[strings.TrimSpace(strings.TrimPrefix(n.FullPath(), t.Name))]; examples != "" {
		b.WriteString("\nexamples:\n")
		for line := range strings.Lines(examples) {
			b.WriteString("  " + strings.TrimSpace(line) + "\n")
		}
	}
	b.WriteByte('\n')
	if len(verbs) > 0 {
		fmt.Fprintf(&b, "Run %s VERB --help for help on a verb.\n", n.FullPath())
	}
	fmt.Fprintf(&b, "See %s(8) for the manual.\n", t.Name)
	return b.String()
}

// usageLine returns the synopsis of a verb: "iwx-queue show [FLAG]... ENTRY".
func usageLine(n *kong.Node) string {
	line := n.FullPath() + " [FLAG]..."
	for _, f := range visibleFlags(n) {
		if f.Required {
			line += " --" + f.Name + " " + placeholder(f)
		}
	}
	if len(visibleVerbs(n)) > 0 {
		if n.DefaultCmd != nil {
			return line + " [VERB]"
		}
		return line + " VERB"
	}
	for _, p := range n.Positional {
		name := strings.ToUpper(p.Name)
		if !p.Required {
			name = "[" + name + "]"
		}
		if p.PassthroughMode != kong.PassThroughModeNone {
			name = "[--] " + name
		}
		if p.Target.Kind() == reflect.Slice { // IsCumulative is false for Argv
			name += "..."
		}
		line += " " + name
	}
	return line
}

func visibleVerbs(n *kong.Node) []*kong.Node {
	return slices.DeleteFunc(slices.Clone(n.Children), func(child *kong.Node) bool { return child.Hidden || child.Type != kong.CommandNode })
}

// visibleFlags returns the flags of the node, then those that it inherits.
func visibleFlags(n *kong.Node) []*kong.Flag {
	var list []*kong.Flag
	for ; n != nil; n = n.Parent {
		list = append(list, lists.Filter(n.Flags, func(f *kong.Flag) bool { return !f.Hidden })...)
	}
	return list
}

func placeholder(f *kong.Flag) string {
	return cmp.Or(f.PlaceHolder, strings.ToUpper(f.Name))
}

func isSwitch(f *kong.Flag) bool { return f.IsBool() || f.IsCounter() }

// writeSection writes a titled list in two columns. Text that is too long is wrapped within the second one.
func writeSection(b *strings.Builder, title string, rows [][2]string) {
	if len(rows) == 0 {
		return
	}
	width := 0
	for _, row := range rows {
		width = max(width, len(row[0]))
	}
	width = min(width, 26)
	fmt.Fprintf(b, "\n%s:\n", title)
	for _, row := range rows {
		left := row[0]
		if len(left) > width {
			fmt.Fprintf(b, "  %s\n", left)
			left = ""
		}
		for _, line := range wrapText(row[1], 78-width-4) {
			fmt.Fprintf(b, "  %-*s  %s\n", width, left, line)
			left = ""
		}
	}
}

// defaultNote returns a default for the help, unless it is off, empty or zero.
func defaultNote(v *kong.Value) string {
	switch v.Default {
	case "", "false", "0", "0s":
		return ""
	}
	return " (" + v.Default + ")"
}

// withoutFullStop returns a help text without its full stop, for a list.
func withoutFullStop(help string) string { return strings.TrimSuffix(help, ".") }
