package cli

import (
	"path"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/input"
)

// hidden stands for a secret.
const hidden = "HIDDEN"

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
				words[i] = before + hidden
			}
		}
	}
	return append([]string{c.Tool}, hideCredentials(words)...)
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

const secretName = `[\w-]*(?:pass|pwd|secret|token|api.?key|access.?key|auth|credential)[\w-]*`

var (
	urlLogin   = input.Pattern(`(://)[^\s]*@`)
	urlQuery   = input.Pattern(`(://[^\s?]*\?)\S+`)
	secretFlag = input.Pattern(`(?i)^-` + secretName + `$`)

	// secretTail matches up to the end of a word, since only a shell knows where the secret in a script ends.
	secretTail = input.Pattern(`(?is)(` + secretName + `(?:=|"?: |":)|\s-` + secretName + `\s|identified (?:by|via|with)\s|` +
		`(?:mysql|mariadb|sshpass).*?\s-p|curl.*?\s(?:-u|--user)).+`)
)

// hideCredentials hides what looks like a credential in the commands and URLs that users pass to a verb.
func hideCredentials(words []string) (public []string) {
	flag, previous := "", "" // flag is how the program in the words takes a password.
	for _, word := range words {
		shown := word
		switch program := path.Base(word); {
		case flag != "" && previous == flag, flag == "-u" && previous == "--user",
			strings.HasPrefix(previous, "-") && !strings.HasPrefix(word, "-") && secretFlag().MatchString(previous):
			shown = hidden
		case flag != "" && strings.HasPrefix(word, flag) && word != flag:
			shown = flag + hidden
		case strings.ContainsAny(word, "=: \t\n"): // Most commands need none of the patterns compiled.
			shown = urlLogin().ReplaceAllString(shown, "${1}"+hidden+"@")
			shown = urlQuery().ReplaceAllString(shown, "${1}"+hidden)
			shown = secretTail().ReplaceAllString(shown, "${1}"+hidden)
		case strings.HasPrefix(program, "mysql"), strings.HasPrefix(program, "mariadb"), program == "sshpass":
			flag = "-p"
		case program == "curl":
			flag = "-u"
		}
		public, previous = append(public, shown), word
	}
	return public
}
