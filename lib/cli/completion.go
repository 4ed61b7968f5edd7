package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/lists"

	"github.com/alecthomas/kong"
)

// The shells ask the tool itself for completions: "TOOL __complete WORD..." has the words
// that follow the tool's name, up to the cursor. The last word is the one to complete, and
// may be empty.
//
// The first line of the answer is "KIND START LABEL". What is completed begins at the byte
// START of the last word (--node=web), and LABEL names it (NODE). KIND is "values" if they
// follow, each on a line, with a tab and a description. Otherwise the shell finds them
// itself: "file", "dir", "user", "group", or "command", where START is the word at which
// the command begins; the tool itself is word 0.
//
// The shells' side is in the directory completions.

// completionLimit is how long a person who has pressed TAB is kept waiting, on a
// server that is busy: on any other it takes a few milliseconds.
const completionLimit = 500 * time.Millisecond

// completion is the answer to a shell.
type completion struct {
	kind   string
	start  int
	label  string
	values []Candidate
}

// complete answers the completion request of a shell. words is the command line up to the cursor. It
// prints the line "KIND START LABEL", then one line for each candidate for the last word. It prints
// nothing if the search fails, panics or takes too long.
func (t Tool) complete(c *Context, words []string) error {
	ctx, cancel := context.WithTimeout(c.Context, cmp.Or(t.completeWithin, completionLimit))
	defer cancel()
	quiet := *c
	quiet.Context, quiet.Stderr = ctx, io.Discard
	result := make(chan completion, 1)
	go func() {
		var found completion
		defer func() {
			_ = recover()
			result <- found
		}()
		defer quiet.Clean()
		found = t.completion(&quiet, words)
	}()
	var found completion
	select {
	case found = <-result:
	case <-ctx.Done(): // a goroutine that ignores its context ends with the process
	}
	if found.kind == "" {
		return nil
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s %d %s\n", found.kind, found.start, found.label)
	for _, v := range found.values {
		b.WriteString(printable(v.Value))
		if v.Help != "" {
			b.WriteString("\t" + printable(v.Help))
		}
		b.WriteByte('\n')
	}
	_, err := io.WriteString(c.Stdout, b.String())
	return err
}

// completion returns the candidates for the last of the words, which are the command line without the name
// of the tool. The zero completion offers nothing.
func (t Tool) completion(c *Context, words []string) completion {
	var g globals
	parser, err := t.parser(&g)
	if err != nil {
		return completion{}
	}
	c.Root = c.Getenv("IWX_ROOT")
	// Read the finished words, to learn the verb, the given flags and the arguments.
	verb, last := parser.Model.Node, len(words)-1
	given := map[*kong.Flag]bool{}
	onlyArguments := false
	for i := 0; i < last; i++ {
		word := words[i]
		switch {
		case !onlyArguments && word == "--":
			onlyArguments = true
		case !onlyArguments && len(word) > 1 && word[0] == '-':
			flags, start := flagsIn(verb, word)
			for _, f := range flags {
				given[f] = true
			}
			if len(flags) == 0 || isSwitch(flags[len(flags)-1]) {
				continue
			}
			f := flags[len(flags)-1]
			if start == 0 { // the next word is its value
				i++
			}
			if i == last {
				return t.values(c, verb, f.Value, placeholder(f), 0)
			}
			if f.Name == "root" {
				c.Root = words[i][start:]
			}
		case c.Positional == nil && verbNamed(verb, word) != nil:
			verb = verbNamed(verb, word)
		case takesCommand(verb, len(c.Positional)):
			return completion{kind: "command", start: i + 1, label: "command"}
		default:
			c.Positional = append(c.Positional, word)
		}
	}

	// Complete the last word: as a flag or its value, a verb, a command, or an argument.
	word, arguments := words[last], len(c.Positional)
	if !onlyArguments && strings.HasPrefix(word, "-") {
		if flags, start := flagsIn(verb, word); start > 0 {
			f := flags[len(flags)-1]
			return t.values(c, verb, f.Value, placeholder(f), start)
		}
		return flagsLeft(verb, given)
	}
	if verbs := visibleVerbs(verb); len(verbs) > 0 {
		return completion{kind: "values", label: "verb", values: lists.Map(verbs, func(v *kong.Node) Candidate { return Candidate{v.Name, withoutFullStop(v.Help)} })}
	}
	if takesCommand(verb, arguments) {
		return completion{kind: "command", start: last + 1, label: "command"}
	}
	for i, p := range verb.Positional {
		if i == arguments || i < arguments && p.Target.Kind() == reflect.Slice {
			return t.values(c, verb, p, strings.ToUpper(p.Name), 0)
		}
	}
	if onlyArguments {
		return completion{}
	}
	return flagsLeft(verb, given)
}

// flagsIn returns the flags of the verb in one word, such as -Ho or --node=web1. start is the offset in
// the word at which the value of the last flag begins, or 0 if the word has no value.
func flagsIn(verb *kong.Node, word string) (flags []*kong.Flag, start int) {
	visible := visibleFlags(verb)
	if long, ok := strings.CutPrefix(word, "--"); ok {
		name, _, hasValue := strings.Cut(long, "=")
		for _, f := range visible {
			named := f.Name == name || slices.Contains(f.Aliases, name)
			if named && hasValue && !isSwitch(f) {
				return []*kong.Flag{f}, len("--" + name + "=")
			}
			if named {
				return []*kong.Flag{f}, 0
			}
		}
		return nil, 0
	}
	for i, letter := range word[1:] {
		for _, f := range visible {
			if f.Short != letter {
				continue
			}
			flags = append(flags, f)
			if start = 1 + i + len(string(letter)); !isSwitch(f) && start < len(word) {
				return flags, start
			}
		}
	}
	return flags, 0
}

// flagsLeft offers the flags that were not given, and those that can be repeated.
func flagsLeft(verb *kong.Node, given map[*kong.Flag]bool) completion {
	found := completion{kind: "values", label: "flag"}
	for _, f := range visibleFlags(verb) {
		if given[f] && !f.IsCumulative() {
			continue
		}
		for _, name := range flagNames(f) {
			found.values = append(found.values, Candidate{name, withoutFullStop(f.Help)})
		}
	}
	return found
}

// flagNames returns "--node" and "-n", and for a flag that can be taken back also "--no-node".
func flagNames(f *kong.Flag) []string {
	names := []string{"--" + f.Name}
	if f.Tag.Negatable != "" {
		names = append(names, "--no-"+f.Name)
	}
	if f.Short != 0 {
		names = append(names, "-"+string(f.Short))
	}
	return names
}

func verbNamed(n *kong.Node, name string) *kong.Node {
	for _, v := range visibleVerbs(n) {
		if v.Name == name {
			return v
		}
	}
	return nil
}

// takesCommand reports whether the verb's argument number i is a command line.
func takesCommand(verb *kong.Node, i int) bool {
	return len(verb.Positional) > i && verb.Positional[i].Target.Type() == reflect.TypeFor[Argv]()
}

// valuesOf returns the verb's own flags, and its arguments.
func valuesOf(verb *kong.Node) []*kong.Value {
	return append(lists.Map(verb.Flags, func(f *kong.Flag) *kong.Value { return f.Value }), verb.Positional...)
}

// values returns the candidates for the flag or argument v, by its tag "complete": the shell itself finds
// files, directories, users and groups; without the tag, they are the values of the enum; Tool.Complete
// supplies all other kinds. label and start are passed on to the shell.
func (t Tool) values(c *Context, verb *kong.Node, v *kong.Value, label string, start int) completion {
	found := completion{kind: "values", start: start, label: label}
	kind := v.Tag.Get("complete")
	if kind == "column" {
		kind = "columns of " + verb.Target.Type().String()
	} else if v.Name == "exclude" && slices.ContainsFunc(valuesOf(verb), func(v *kong.Value) bool { return v.Tag.Get("complete") == "server" }) {
		kind = "server"
	}

	// In a list, complete the last element, and do not offer the others again.
	taken := map[string]bool{}
	isServerList := kind == "node" || kind == "server" || strings.HasSuffix(kind, "-node")
	if isServerList || v.Flag != nil && v.IsSlice() && v.Tag.Sep == ',' {
		list := c.Args[len(c.Args)-1][start:]
		list = list[:strings.LastIndexByte(list, ',')+1]
		found.start, taken = start+len(list), lists.Set(strings.Split(list, ","))
	}
	switch kind {
	case "file", "dir", "user", "group":
		found.kind = kind
	case "":
		if v.Enum != "" {
			found.values = lists.Map(v.EnumSlice(), func(value string) Candidate { return Candidate{Value: value} })
		}
	default:
		if t.Complete == nil {
			break
		}
		if home, ok := strings.CutPrefix(c.Root, "~/"); ok { // the shell has not expanded it
			c.Root = filepath.Join(os.Getenv("HOME"), home)
		}
		if root, err := absoluteRoot(c.Root); err == nil {
			c.Root = root
			found.values = t.Complete(c, kind)
		}
	}
	found.values = slices.DeleteFunc(found.values, func(one Candidate) (again bool) {
		again, taken[one.Value] = taken[one.Value], true
		return again
	})
	return found
}
