package cli

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/input"
)

// PublicCommand returns the tool's name and arguments without secrets, for logs. It hides:
//
//   - the value of a flag or argument with the tag secret:"", where NAME=VALUE in a list keeps its name;
//   - what a verb's method Secrets() []string returns;
//   - with --sensitive, all flags and the arguments of the command;
//   - in any word, the usual ways to write credentials.
func (c *Context) PublicCommand() []string {
	if c.verb == nil {
		return []string{c.Tool}
	}
	var secrets []string
	if verb, ok := c.verb.Target.Addr().Interface().(interface{ Secrets() []string }); ok {
		secrets = verb.Secrets()
	}
	words := slices.Clone(c.Args)
	for _, v := range valuesOf(c.verb) {
		if v.Name == "sensitive" && !v.Target.IsZero() {
			words = append(strings.Fields(c.verb.Path()), "--sensitive")
			for _, argument := range c.verb.Positional {
				words = append(words, textsOf(argument)...)
			}
		} else if v.Tag.Has("secret") {
			texts := textsOf(v)
			for i, arg := range c.Args { // A flag that is not a list has only kept its last value.
				if text, ok := strings.CutPrefix(arg, "--"+v.Name+"="); ok || i > 0 && c.Args[i-1] == "--"+v.Name {
					texts = append(slices.Clip(texts), text)
				}
			}
			for _, text := range texts {
				if _, value, named := strings.Cut(text, "="); named && v.IsSlice() {
					text = value
				}
				secrets = append(secrets, text)
			}
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) }) // One may end with another.
	for i := range words {
		for _, secret := range secrets {
			if before, ok := strings.CutSuffix(words[i], secret); ok && secret != "" && (before == "" || strings.HasSuffix(before, "=")) {
				words[i] = before + input.Hidden
			}
		}
	}
	return append([]string{c.Tool}, input.HideCredentials(words)...)
}

// textsOf returns the words of a value. Of a command, it returns only the program, unless that is a shell line.
func textsOf(v *kong.Value) []string {
	switch value := v.Target.Interface().(type) {
	case string:
		return []string{value}
	case []string:
		return value
	case Argv:
		if len(value) > 0 && !strings.ContainsAny(value[0], " \t\n=<") {
			return value[:1]
		}
	}
	return nil
}
