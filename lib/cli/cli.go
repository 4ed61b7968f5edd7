// Package cli gives all tools of the suite the same command line: exit codes and hints, help,
// tables for people and for scripts, questions, shell completion, and the journal's record of who did what.
//
// A Tool has a name, a kong grammar and its dynamic completions. Main runs it: it parses the
// arguments, runs the verb, and reports its error.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/suite"
)

// Tool is one program of the suite.
type Tool struct {
	Name    string // "iwx-queue"
	Summary string // one line, lower case, no full stop: "the command queue of the cluster"

	// Grammar returns a pointer to a fresh kong grammar. Each verb is a struct
	// with a method Run(*Context) error. Run may have a further parameter, for which the
	// grammar has a method: ProvideServer(*Context) (*local.Server, error) opens the server
	// for Run(*Context, *local.Server) error. The flags --root, --version and --help are added
	// to every grammar.
	Grammar func() any

	// Complete returns the values that the shell offers for a flag or argument
	// with the tag complete:"KIND". It has half a second, and offers nothing on errors.
	// For -o, the kind is "columns of " and the type of the verb. May be nil.
	Complete func(c *Context, kind string) []Candidate

	// Examples are the command lines at the end of a verb's help, one per line, by the verb: "dns
	// add", or "" for a tool without verbs.
	Examples map[string]string

	completeWithin time.Duration // 0: completionLimit
}

// Candidate is one value that the shell offers.
type Candidate struct {
	Value string // inserted as it is
	Help  string // shown beside it, may be ""
}

// globals are the flags that every tool has.
type globals struct {
	Root    string      `env:"IWX_ROOT" placeholder:"DIR" complete:"dir" help:"Use this directory instead of / as the server's root."`
	Version versionFlag `help:"Print the version."`
	Help    helpFlag    `short:"h" help:"Print this help."`
}

// The flags that answer by themselves stop the parse with these.
var (
	errHelp    = errors.New("help was asked for")
	errVersion = errors.New("the version was asked for")
)

type helpFlag bool

// BeforeReset runs before kong misses a required flag or argument.
func (helpFlag) BeforeReset() error { return errHelp }

type versionFlag bool

// BeforeReset runs before kong misses a required flag or argument.
func (versionFlag) BeforeReset() error { return errVersion }

// Main runs the tool with args (without the program's name) and returns the
// exit code of the process. SIGINT, SIGTERM, SIGHUP and a broken pipe on standard output cancel the verb's context;
// see interruptions.
func Main(t Tool, args []string, stdin io.Reader, stdout, stderr io.Writer) (code int) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(context.Canceled)
	signals := catchSignals(cancel)
	defer signals.end(ctx, stdout)

	// Set a fixed umask: the web server, the name server and the users of sites read the files that the
	// tools and their children create. Secret files get an explicit mode.
	callerUmask := syscall.Umask(0o022)

	mark := newColourMark()
	c := &Context{
		Context:    ctx,
		Umask:      callerUmask,
		Tool:       t.Name,
		Args:       args,
		Stdin:      input.Reader(ctx, stdin),
		Stdout:     &escaper{w: stdout, colourMark: mark, failed: signals.outputFailed},
		Stderr:     &escaper{w: stderr, colourMark: mark},
		Now:        time.Now,
		Getenv:     os.Getenv,
		streams:    streams{stdin, stdout, stderr},
		colourMark: mark,
	}
	defer func() {
		if p := recover(); p != nil {
			fmt.Fprintf(c.Stderr, "%s: internal error: %v\n", c.Tool, p)
			if c.Getenv("IWX_DEBUG") != "" {
				c.Stderr.Write(debug.Stack())
			} else {
				fmt.Fprintln(c.Stderr, "hint: please report this; IWX_DEBUG=1 prints a stack trace")
			}
			code = int(fault.Failed)
		}
		c.writeRecord(code)
	}()
	return c.finish(t.run(c, args, signals))
}

// run parses args and runs the verb that they name. For "__complete" it answers the completion request of
// a shell instead.
func (t Tool) run(c *Context, args []string, signals *interruptions) error {
	if len(args) > 1 && args[0] == "__complete" {
		return t.complete(c, args[1:])
	}
	var g globals
	onlyVerb := t.ignoreOtherVerbs(args)
	parser, err := t.parser(&g, onlyVerb...)
	if err != nil {
		return err
	}
	if root := parser.Model.Node; len(args) == 0 && len(root.Children) > 0 && root.DefaultCmd == nil {
		fmt.Fprint(c.Stderr, helpText(parser.Model.Node, t))
		return Exit(fault.Usage)
	}
	if len(args) > 0 && args[0] == "help" { // "help VERB" is "VERB --help"
		args = append(slices.Clone(args[1:]), "--help")
	}
	parsed, err := parseLong(parser, args)
	if err != nil {
		return t.parseFailed(c, err)
	}

	// Refuse an empty flag or argument, as in --node "$NODE" when a script has not set that
	// variable. Nearly always it would mean the default, which the caller did not ask for: all nodes,
	// no check. The tag empty:"" is for values that may be empty, with empty:"unset" as if the flag
	// was not given; the words of an Argv may be empty too.
	for _, path := range parsed.Path {
		value, name := path.Positional, ""
		switch {
		case path.Flag != nil:
			value, name = path.Flag.Value, "--"+path.Flag.Name
		case value != nil:
			name = strings.ToUpper(value.Name)
		default:
			continue
		}
		switch {
		case value.Passthrough || !isEmpty(value.Target):
		case value.Tag.Get("empty") == "unset":
			value.Target.SetZero()
		case !value.Tag.Has("empty"):
			return fault.Hint(usageError(t, parsed.Selected(), fmt.Errorf("%s: the value is empty", name)), "check for an unset shell variable")
		}
	}
	if c.Root, err = absoluteRoot(g.Root); err != nil {
		return err
	}
	if !isDaemon(parser.Model.Node) && !isDaemon(parsed.Selected()) { // SIGHUP reloads a daemon
		signals.catchHangup()
	}
	if c.verb = parsed.Selected(); isRecorded(parsed) {
		c.record = &journalRecord{sites: map[string]bool{}}
		c.Context = context.WithValue(c.Context, journalKey{}, c.record)
	}
	defer c.Clean()
	return parsed.Run(c)
}

// parseLong is parser.Parse, which takes quadratic time for the words after "--": over a minute for 40,000. So it only
// gets the first of them, and the rest are appended to the list that those have gone into.
func parseLong(parser *kong.Kong, args []string) (*kong.Context, error) {
	const first = 1000
	separator := slices.Index(args, "--")
	if separator < 0 || len(args) <= separator+first {
		return parser.Parse(args)
	}
	parsed, err := parser.Parse(args[:separator+first])
	if err != nil {
		return nil, err
	}
	positional := cmp.Or(parsed.Selected(), parser.Model.Node).Positional
	list, rest := positional[len(positional)-1].Target, reflect.ValueOf(args[separator+first:])
	list.Set(reflect.AppendSlice(list, rest))
	return parsed, nil
}

// ignoreOtherVerbs returns a kong option that hides all verbs except the one that args[0] names; --version
// needs none. It saves time: a parser with all verbs takes a fifth of the start of a tool. The result is nil
// if the parser needs the whole grammar.
func (t Tool) ignoreOtherVerbs(args []string) []kong.Option {
	if len(args) == 0 {
		return nil
	}
	grammar := reflect.TypeOf(t.Grammar()).Elem()
	var others []string
	needsAll := len(args) > 1 || args[0] != "--version"
	for _, field := range reflect.VisibleFields(grammar) {
		_, isVerb := field.Tag.Lookup("cmd")
		switch {
		case field.Anonymous: // its fields follow
		case !isVerb:
			return nil
		case cmp.Or(field.Tag.Get("name"), strings.ToLower(field.Name)) == args[0]:
			needsAll = false
		default:
			others = append(others, field.Name)
		}
	}
	if needsAll || others == nil {
		return nil
	}
	return []kong.Option{kong.IgnoreFields("^" + grammar.Name() + `\.(` + strings.Join(others, "|") + ")$")}
}

// Parser returns the parser of the whole tool, against which tests check the manual.
func (t Tool) Parser() (*kong.Kong, error) { return t.parser(&globals{}) }

// parser builds the kong parser of the tool.
func (t Tool) parser(g *globals, more ...kong.Option) (*kong.Kong, error) {
	options := []kong.Option{
		kong.Name(t.Name),
		kong.Description(t.Summary),
		kong.NoDefaultHelp(),
		kong.Embed(g),
		kong.PostBuild(addUniformFlags),

		// Durations have days too, as in iwx.toml.
		kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
			var text string
			if err := ctx.Scan.PopValueInto("duration", &text); err != nil {
				return err
			}
			d, err := input.Duration(text)
			target.SetInt(int64(d))
			return err
		})),

		// Strings keep their bytes. The mapper of kong passes them through JSON, which replaces what is
		// not UTF-8; file names and arguments may be that. (A list flag is still split by runes: give it
		// sep:"none" where bytes matter.) The tag bare:"VALUE" is for a flag that may be the last word,
		// or come before another flag: it means VALUE then.
		kong.KindMapper(reflect.String, kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error {
			if bare := ctx.Value.Tag.Get("bare"); bare != "" && !ctx.Scan.Peek().IsValue() {
				target.SetString(bare)
				return nil
			}
			token, err := ctx.Scan.PopValue("string")
			if err == nil {
				target.SetString(token.String())
			}
			return err
		})),
	}
	for _, kind := range []reflect.Kind{reflect.Int, reflect.Uint16, reflect.Uint32} {
		options = append(options, kong.KindMapper(kind, kong.MapperFunc(decodeNumber)))
	}
	return kong.New(t.Grammar(), append(options, more...)...)
}

// absoluteRoot returns root as an absolute path, which stays valid after a change of directory. ""
// stays "".
func absoluteRoot(root string) (string, error) {
	if root == "" {
		return "", nil
	}
	return filepath.Abs(root)
}

// parseFailed handles an error of the parser. --help and --version stop the parser with an error too; it
// then prints the help or the version. It returns any other error as a usage error with a hint.
func (t Tool) parseFailed(c *Context, err error) error {
	node := (*kong.Node)(nil)
	if parse, ok := errors.AsType[*kong.ParseError](err); ok && parse.Context != nil {
		node = cmp.Or(parse.Context.Selected(), parse.Context.Model.Node)
	}
	switch {
	case errors.Is(err, errHelp) && node != nil:
		_, err := io.WriteString(c.Stdout, helpText(node, t))
		return err
	case errors.Is(err, errVersion):
		return c.Printf("%s %s\n", t.Name, suite.Version)
	}
	err = usageError(t, node, err)
	// A flag copied from a web page may begin with a typographic dash.
	for _, arg := range c.Args {
		if dash := input.LeadingDash(arg); dash != 0 {
			err := fault.New(fault.Usage, "%s starts with %#U instead of a hyphen; was it copied from a web page?", arg, dash)
			return fault.Hint(err, "retype it with - or --")
		}
	}

	// If a flag before the verb is wrong, the parser has not reached the verb.
	verb := node
	if node != nil {
		isVerb := func(arg string) bool { return verbNamed(node, arg) != nil }
		if i := slices.IndexFunc(c.Args, isVerb); i >= 0 {
			verb = verbNamed(node, c.Args[i])
		}
	}
	if verb != node && strings.HasPrefix(err.Error(), "unknown flag") {
		err = fault.Hint(err, "put flags after the verb: %s", usageLine(verb))
	}
	if isDaemon(node) || isDaemon(verb) {
		err = fault.WithCode(err, fault.Config)
	}
	return err
}

// Daemon is a verb that systemd runs, or the grammar of a tool that is one. Wrong usage
// of it has the exit code fault.Config: systemd must not repeat a wrong command line.
type Daemon interface{ Daemon() }

func isDaemon(n *kong.Node) bool {
	if n == nil || !n.Target.IsValid() || !n.Target.CanAddr() {
		return false
	}
	_, is := n.Target.Addr().Interface().(Daemon)
	return is
}
