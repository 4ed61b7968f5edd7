package lint

import (
	"path"
	"slices"
	"strings"
	"sync"

	"iwx/lib/queue"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"

	"mvdan.cc/sh/v3/syntax"
)

// maxNesting limits the depth of nested commands: sudo of env of sh -c of
// another sh -c, and so on.
const maxNesting = 8

// simple is one simple command that a queued command runs, with its context.
type simple struct {
	argv   []string // expansions of the shell stay as written
	env    []string // NAME=VALUE before it
	input  bool     // its standard input has data
	before []string // assignments and wrappers such as sudo(8) before it in its command line, quoted for a shell
}

func (s *simple) program() string { return path.Base(s.argv[0]) }

func (s *simple) args() []string { return s.argv[1:] }

// simpleCommands returns the simple commands that c runs: c itself, what programs such
// as sudo(8), env(1) and find(1) run for it, and the commands in the script of a
// shell.
func simpleCommands(c *queue.Command) []simple {
	first := simple{argv: c.Argv, env: c.Env, input: c.Stdin != nil}
	list := withNested(first, 0)
	if c.Stdin != nil && slices.ContainsFunc(list, func(s simple) bool { return s.readsScript() }) {
		list = append(list, parseScript(string(c.Stdin), simple{input: true}, 1)...)
	}
	return list
}

// withNested returns s and, recursively, the commands that it runs: those in its shell script, or the
// command that a wrapper such as sudo(8) starts. depth counts the levels so far, up to maxNesting.
func withNested(s simple, depth int) []simple {
	list := []simple{s}
	if depth > maxNesting {
		return list
	}
	if text, isScript := s.script(); isScript {
		return append(list, parseScript(text, s, depth+1)...)
	}
	if next, found := s.wrapped(); found {
		list = append(list, withNested(next, depth+1)...)
	}
	return list
}

// wrapper describes the arguments of a program that runs another.
type wrapper struct {
	values   string // short options that take a value
	longs    string // long options that take a separate argument
	operands int    // its own arguments before the command
	reads    bool   // it reads the standard input itself
}

// wrappers returns the option syntax of the programs that run the command in their arguments, such as sudo(8).
var wrappers = sync.OnceValue(func() map[string]wrapper {
	return map[string]wrapper{
		"sudo":            {values: "ugpCDRrtThU", longs: "--user --group --prompt --close-from --chdir --chroot --role --type --host --other-user"},
		"doas":            {values: "uC"},
		"pkexec":          {longs: "--user"},
		"gosu":            {operands: 1},
		"setpriv":         {longs: "--reuid --regid --groups"},
		"env":             {values: "uCS", longs: "--unset --chdir --split-string"},
		"nohup":           {},
		"setsid":          {},
		"nice":            {values: "n", longs: "--adjustment"},
		"ionice":          {values: "cnpPu", longs: "--class --classdata"},
		"chrt":            {values: "TPDp", operands: 1},
		"taskset":         {operands: 1},
		"timeout":         {values: "ks", longs: "--kill-after --signal", operands: 1},
		"time":            {values: "fo", longs: "--format --output"},
		"stdbuf":          {values: "ioe", longs: "--input --output --error"},
		"chroot":          {operands: 1},
		"flock":           {values: "wE", longs: "--timeout --wait --conflict-exit-code", operands: 1},
		"unshare":         {values: "SG"},
		"prlimit":         {},
		"busybox":         {},
		"eatmydata":       {},
		"unbuffer":        {},
		"exec":            {values: "a"},
		"command":         {},
		"builtin":         {},
		"systemd-run":     {values: "upMHEC", longs: "--unit --property --description --slice --uid --gid --setenv --working-directory --on-active --on-boot --on-calendar --service-type", reads: true},
		"runuser":         {values: "ugGws", longs: "--user --group --supp-group --shell --whitelist-environment"},
		"systemd-inhibit": {longs: "--what --who --why --mode"},
		"xargs":           {values: "aEILnPsd", longs: "--arg-file --delimiter --max-args --max-procs --max-lines --replace", reads: true},
	}
})

// wrapped returns the command that s runs from its arguments, as sudo(8), env(1) and find -exec do. The
// bool is false if s runs none.
func (s *simple) wrapped() (simple, bool) {
	next := *s
	switch s.program() {
	case "find":
		i := slices.IndexFunc(s.argv, func(a string) bool { return slices.Contains([]string{"-exec", "-execdir", "-ok", "-okdir"}, a) })
		if i < 0 || i+1 == len(s.argv) {
			return next, false
		}
		next.argv, next.before = s.argv[i+1:], nil
		if end := slices.IndexFunc(next.argv, func(a string) bool { return a == ";" || a == "+" }); end > 0 {
			next.argv = next.argv[:end]
		}
		return next, true
	case "command":
		if hasShort(s.args(), "vV", "") {
			return next, false // it only prints the commands
		}
	}
	w, known := wrappers()[s.program()]
	if !known {
		return next, false
	}
	rest := afterOptions(s.args(), w.values, strings.Fields(w.longs))
	for len(rest) > 0 && isAssignment(rest[0]) {
		next.env = append(slices.Clone(next.env), rest[0])
		rest = rest[1:]
	}
	if len(rest) <= w.operands {
		return next, false
	}
	next.argv = rest[w.operands:]
	next.before = slices.Concat(s.before, quoteWords(s.argv[:len(s.argv)-len(next.argv)]))
	next.input = s.input || w.reads
	return next, true
}

// script returns the shell script that s runs from its arguments, as sh -c, su -c, eval and env -S do.
// found is false if it runs none.
func (s *simple) script() (text string, found bool) {
	args := s.args()
	switch s.program() {
	case "eval":
		return strings.Join(args, " "), len(args) > 0
	case "env":
		for i, arg := range args {
			if text, found := strings.CutPrefix(arg, "--split-string="); found {
				return text, true
			}
			if (arg == "-S" || arg == "--split-string") && i+1 < len(args) {
				return strings.Join(args[i+1:], " "), true
			}
			if text, found := strings.CutPrefix(arg, "-S"); found && text != "" {
				return strings.Join(append([]string{text}, args[i+1:]...), " "), true
			}
		}
		return "", false
	case "su", "runuser", "flock", "script":
		for i, arg := range args {
			if text, found := strings.CutPrefix(arg, "--command="); found {
				return text, true
			}
			short := len(arg) > 1 && arg[0] == '-' && arg[1] != '-' && strings.HasSuffix(arg, "c")
			if (short || arg == "--command") && i+1 < len(args) {
				return args[i+1], true
			}
		}
		return "", false
	case "watch":
		return strings.Join(afterOptions(args, "nqs", []string{"--interval"}), " "), true
	}
	if !s.isShell() {
		return "", false
	}
	rest, flags := s.shellOptions()
	if !strings.Contains(flags, "c") || len(rest) == 0 {
		return "", false
	}
	return rest[0], true
}

func (s *simple) isShell() bool {
	return slices.Contains([]string{"sh", "bash", "rbash", "dash", "ash", "ksh", "mksh", "zsh"}, s.program())
}

// shellOptions returns the arguments after the options of a shell, and the
// letters of these options. Each -o and -O takes one more argument, wherever it
// is in a group.
func (s *simple) shellOptions() (rest []string, flags string) {
	for rest = s.args(); len(rest) > 0; rest = rest[1:] {
		arg := rest[0]
		switch {
		case arg == "--" || arg == "-":
			return rest[1:], flags
		case arg == "--rcfile" || arg == "--init-file":
			rest = rest[min(1, len(rest)-1):]
		case strings.HasPrefix(arg, "--"):
		case len(arg) > 1 && (arg[0] == '-' || arg[0] == '+'):
			flags += arg[1:]
			values := strings.Count(arg, "o") + strings.Count(arg, "O")
			rest = rest[min(values, len(rest)-1):]
		default:
			return rest, flags
		}
	}
	return rest, flags
}

// readsScript reports whether s is a shell that reads its commands from
// standard input.
func (s *simple) readsScript() bool {
	if !s.isShell() || isHelp(s.args()) {
		return false
	}
	rest, flags := s.shellOptions()
	return !strings.Contains(flags, "c") && (strings.Contains(flags, "s") || len(rest) == 0)
}

// parseScript returns the simple commands of a shell script. They inherit environment and standard input
// from parent, the command that runs the script. If the script is not valid bash, it splits the text at
// the operators and ignores quotes: a false lint finding does less harm than a missed one.
func parseScript(text string, parent simple, depth int) (commands []simple) {
	parent.before = nil
	file, err := syntax.NewParser(syntax.Variant(syntax.LangBash)).Parse(strings.NewReader(text), "")
	if err == nil {
		w := walker{text: text, depth: depth, around: []simple{parent}, piped: map[*syntax.Stmt]bool{}}
		syntax.Walk(file, w.visit)
		return w.found
	}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(";&|(){}\n", r) }) {
		argv := strings.Fields(line)
		for len(argv) > 0 && slices.Contains([]string{"if", "then", "elif", "else", "while", "until", "do", "!", "time"}, argv[0]) {
			argv = argv[1:]
		}
		if len(argv) > 0 {
			parent.argv = argv
			commands = append(commands, withNested(parent, depth)...)
		}
	}
	return commands
}

// walker collects the simple commands of a script.
type walker struct {
	text   string
	depth  int
	around []simple              // the context of each open node
	piped  map[*syntax.Stmt]bool // statements that read the output of another
	found  []simple
}

// visit is the callback of syntax.Walk, which passes nil when it leaves a node. It collects the simple
// commands in w.found. The stack w.around tracks whether a pipe or a redirection gives them standard
// input. It always returns true, to visit all children.
func (w *walker) visit(node syntax.Node) bool {
	if node == nil {
		w.around = w.around[:len(w.around)-1]
		return true
	}
	here := w.around[len(w.around)-1]
	switch n := node.(type) {
	case *syntax.Stmt:
		here.input = here.input || w.piped[n]
		for _, r := range n.Redirs {
			switch r.Op {
			case syntax.RdrIn, syntax.RdrInOut, syntax.Hdoc, syntax.DashHdoc, syntax.WordHdoc, syntax.DplIn:
				here.input = true
				if call, ok := n.Cmd.(*syntax.CallExpr); ok && len(call.Args) == 1 && call.Args[0].Lit() == "exec" {
					w.around[len(w.around)-1].input = true // It applies to the commands that follow.
				}
			case syntax.RdrOut, syntax.AppOut, syntax.RdrAll, syntax.AppAll, syntax.RdrClob:
				// Record ">FILE" as "tee FILE", so that the lint rules see the write.
				w.found = append(w.found, simple{argv: []string{"tee", w.word(r.Word)}, input: true})
			}
		}
	case *syntax.BinaryCmd:
		if n.Op == syntax.Pipe || n.Op == syntax.PipeAll {
			w.piped[n.Y] = true
		}
	case *syntax.ProcSubst:
		here.input = here.input || n.Op == syntax.CmdOut
	case *syntax.FuncDecl:
		here.input = true // That depends on the caller.
	case *syntax.CallExpr:
		w.call(n, here)
	}
	w.around = append(w.around, here)
	return true
}

// call adds the simple command n, and the commands that it runs, to w.found. here has the environment and
// the standard input that n inherits.
func (w *walker) call(n *syntax.CallExpr, here simple) {
	if len(n.Args) == 0 {
		return
	}
	here.argv = lists.Map(n.Args, w.word)
	for _, assign := range n.Assigns {
		here.env = append(slices.Clone(here.env), w.source(assign))
		here.before = append(slices.Clone(here.before), w.source(assign))
	}
	w.found = append(w.found, withNested(here, w.depth)...)
}

// word returns a word without its quotes; expansions stay as written.
func (w *walker) word(word *syntax.Word) string { return w.parts(word.Parts, false) }

func (w *walker) parts(parts []syntax.WordPart, quoted bool) string {
	return lists.Join(parts, "", func(part syntax.WordPart) string { return w.part(part, quoted) })
}

// backslash matches a character that a backslash quotes.
var backslash = input.Pattern(`(?s)\\(.)`)

// part returns a part of a word without its quotes. What a shell would expand stays as it is written.
func (w *walker) part(part syntax.WordPart, quoted bool) string {
	switch p := part.(type) {
	case *syntax.Lit:
		if quoted {
			return p.Value
		}
		return backslash().ReplaceAllString(p.Value, "$1")
	case *syntax.SglQuoted:
		return p.Value
	case *syntax.DblQuoted:
		return w.parts(p.Parts, true)
	}
	return w.source(part)
}

// source returns the text of a node.
func (w *walker) source(node syntax.Node) string {
	from, to := int(node.Pos().Offset()), int(node.End().Offset())
	if from > to || to > len(w.text) {
		return ""
	}
	return w.text[from:to]
}

// quoteWords quotes the words of a command for advice. It leaves those with an expansion as they are: in a
// script, quotes would keep the shell from expanding them.
func quoteWords(words []string) (quoted []string) {
	for _, word := range words {
		if !strings.ContainsAny(word, "$`*?") {
			word = queue.Quote(word)
		}
		quoted = append(quoted, word)
	}
	return quoted
}

// assignment matches NAME=VALUE, XBD 3.231, and bash's NAME+=VALUE.
var assignment = input.Pattern(`^[A-Za-z_][A-Za-z0-9_]*\+?=`)

func isAssignment(word string) bool { return assignment().MatchString(word) }
