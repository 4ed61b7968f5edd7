package lint

import (
	"slices"
	"strings"
	"unicode"

	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// operator matches an argument that a shell would interpret itself: a pipe, a
// list, or a redirection such as 2>&1.
var operator = input.Pattern(`^(\|\|?|\|&|&&?|;;?|[0-9]*(>>?|<|>\||<>|<<<?)(&[0-9-])?|&>>?|[0-9&]*>>?/dev/null)$`)

// Argv applies the quoting rule of all verbs that start a command. Several arguments are a program and its arguments.
// A single one with blanks or shell syntax is a line for sh(1), unless a program of that name is installed.
func Argv(words []string, installed func(string) bool) []string {
	if len(words) == 1 && strings.ContainsAny(words[0], " \t\n;&|<>$`*?(") && !installed(words[0]) {
		return []string{"sh", "-c", words[0]}
	}
	return words
}

// Missing returns the first program that c runs if it is not installed, and otherwise "". It does not judge the later
// commands of a script, which the earlier ones may install.
func Missing(c *queue.Command, installed func(string) bool) string {
	for _, s := range simpleCommands(c) {
		name := s.argv[0]
		isRelative := strings.Contains(name, "/") && !strings.HasPrefix(name, "/")
		if name == queue.Quote(name) && !isRelative && !installed(name) && !isBuiltin(name, installed) {
			return name
		}
		_, wraps := s.wrapped()
		if _, isScript := s.script(); !isScript && !wraps {
			break
		}
	}
	return ""
}

// CheckWords returns a usage error, with a corrected command as its hint, if argv needs a shell or was
// mangled by copying. installed reports whether a program or file of that name exists. asTyped means that
// argv comes from the user's shell, with the quotes removed; only then are operators such as | among the
// arguments refused.
func CheckWords(argv []string, asTyped bool, installed func(string) bool) error {
	if len(argv) == 0 || argv[0] == "" {
		return nil // Check reports this
	}
	argv = Argv(argv, installed)
	first, line := argv[0], strings.Join(argv, " ")
	dash := input.LeadingDash(first)
	switch {
	case isAssignment(first):
		if len(argv) == 1 {
			return fault.Hint(fault.New(fault.Usage, "%s has no effect on later commands: each entry has its own environment", first),
				"set it for a single command: --env %s", queue.Quote(first))
		}
		return fault.Hint(fault.New(fault.Usage, "%s before a command requires a shell", first), "set it with a flag instead: --env %s", queue.Quote(first))
	case unprintable(first) >= 0 && !installed(first):
		return fault.Hint(fault.New(fault.Usage, "invalid program name %q: it contains the invisible character %U", first, unprintable(first)),
			"it was probably pasted from a document: retype the command")
	case dash != 0 && !installed(first):
		return fault.Hint(fault.New(fault.Usage, "invalid program name %q: it starts with %#U, probably pasted from a web page", first, dash), "retype it with - or --")
	case strings.ContainsAny(first[len(first)-1:], "#$%") && (strings.Contains(first, "@") || prompt().MatchString(first)) && !installed(first):
		return fault.Hint(fault.New(fault.Usage, "%q is a shell prompt, not a program", first), "omit it: iwx-queue add -- %s", queue.Join(argv[1:]))
	case isBuiltin(first, installed):
		return fault.Hint(fault.New(fault.Usage, "%s is a shell builtin, not a program: its effect ends with that shell", first),
			"%s", builtinHint(argv))
	}
	if i := strayOperator(argv); i >= 0 && asTyped {
		return fault.Hint(fault.New(fault.Usage, "argument %s needs a shell: %s would receive it literally", queue.Quote(argv[i]), queue.Quote(first)),
			"run it in a shell: sh -c %s", queue.Quote(line))
	}
	return nil
}

// unprintable returns the first character of a program's name that an editor or a web
// page leaves there without showing it, such as a no-break space, a zero-width space or
// the ^Z that ends files of DOS, or -1. Bytes that are not UTF-8 may be a name in another
// encoding.
func unprintable(name string) rune {
	for _, r := range name {
		if r != ' ' && r != '\t' && r != '\n' && !unicode.IsPrint(r) {
			return r
		}
	}
	return -1
}

// prompt matches a shell's prompt, which comes along when a command is copied from a
// terminal or a manual.
var prompt = input.Pattern(`^([#$%]|[^\s/]*[a-z0-9~\])][#$])$`)

// builtinHint returns the advice for a user who tries to queue the shell builtin argv[0].
func builtinHint(argv []string) string {
	switch argv[0] {
	case "cd", "pushd":
		return "set the directory: --cwd DIR; or use a shell: sh -c 'cd DIR && COMMAND'"
	case "export", "declare", "typeset", "set":
		return "set the variable for a single command: --env KEY=VALUE"
	case "umask":
		return "set the mask for a single command: iwx-queue add --umask MASK -- COMMAND"
	case "exec":
		if len(argv) > 1 {
			return "omit it: iwx-queue add -- " + queue.Join(argv[1:])
		}
	case "source", ".":
		return "bash -c " + queue.Quote(strings.Join(append([]string{"."}, argv[1:]...), " ")+" && COMMAND")
	}
	return "run it in the same shell as the commands that follow: sh -c " + queue.Quote(queue.Join(argv))
}

// isBuiltin reports whether a word is only useful in a shell: builtins that
// change the shell itself, and reserved words (POSIX XCU 2.4 and 2.14).
func isBuiltin(word string, installed func(string) bool) bool {
	// On some servers there are programs of these names, which have no effect either.
	always := []string{
		".", ":", "source", "cd", "export", "exec", "ulimit", "umask", "alias", "unalias", "set", "unset", "eval", "read", "shopt",
		"pushd", "popd", "dirs", "declare", "typeset", "local", "readonly", "return", "exit", "break", "continue", "shift", "trap", "wait",
		"jobs", "fg", "bg", "hash", "getopts", "let", "mapfile", "readarray", "disown", "builtin",
		"if", "then", "else", "elif", "fi", "for", "while", "until", "do", "done", "case", "esac", "select", "function", "coproc",
		"{", "}", "!", "[[", "]]", "((",
	}
	// And some of these, which work.
	unlessInstalled := []string{
		"time", "times", "type", "command", "history", "fc", "help", "bind", "complete", "compgen", "enable", "caller", "logout", "suspend",
	}
	return slices.Contains(always, word) || slices.Contains(unlessInstalled, word) && !installed(word)
}

// strayOperator returns the index of the first shell operator in argv, such as | or >, that the program
// does not take as an argument; -1 if there is none. The user has then probably meant it for a shell.
func strayOperator(argv []string) int {
	// Find the command that sudo(8) and the like run. Scripts do not count, nor do find(1) and
	// xargs(1), whose arguments have operators of their own.
	program := simple{argv: argv}
	for range maxNesting {
		next, found := program.wrapped()
		if base := program.program(); !found || base == "find" || base == "xargs" {
			break
		}
		program = next
	}
	from := len(argv) - len(program.argv)
	for i := from; i < len(argv); i++ {
		arg := argv[i]
		if !operator().MatchString(arg) || i > from && takesOperator(program.program(), argv[from+1:i], arg) {
			continue
		}
		// A pipe or a redirection needs a word after it.
		complete := strings.Contains(arg, ">&") || strings.HasSuffix(arg, "/dev/null") || arg == ";" || arg == "&"
		if i < len(argv)-1 || i == 0 || complete {
			return i
		}
	}
	return -1
}

// takesOperator reports whether a shell operator is a normal argument of the program, given the arguments
// before it: the ; of find(1), the operators of expr(1) and test(1), the arguments of a shell script, and
// the separator or pattern of a text tool.
func takesOperator(program string, before []string, operator string) bool {
	switch program {
	case "find":
		return operator == ";"
	case "expr", "test", "[":
		return len(operator) == 1
	case "sh", "bash", "dash", "ash", "ksh", "zsh", "ssh", "tr":
		return len(before) > 0 || program == "tr"
	case "grep", "egrep", "fgrep", "zgrep", "rg", "sed", "awk", "gawk", "mawk", "perl", "cut", "sort", "join", "paste", "column", "xargs",
		"jq", "psql", "mysql", "sqlite3", "printf":
		if len(before) == 0 {
			return true
		}
		last := before[len(before)-1]
		return strings.HasPrefix(last, "-") || len(operands(before, "")) == 0
	}
	return false
}
