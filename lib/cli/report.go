package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Exit returns an error that ends the tool with this code and prints nothing:
// for a verb that has said everything already, or passes on the code of a
// command. Exit of 0 is nil.
func Exit(code fault.Code) error {
	if code == fault.OK {
		return nil
	}
	return &fault.Error{Code: code, Err: fault.ErrReported}
}

// finish flushes standard output, prints the error of a verb with its hint, and returns the exit code. A
// failed write to standard output is an error, even if the verb has succeeded.
func (c *Context) finish(err error) int {
	if out, is := c.Stdout.(*escaper); is {
		failed := out.flush()
		cancelled := errors.Is(failed, syscall.EPIPE) && !errors.Is(err, fault.ErrUnfinished) // err is only the consequence
		if failed != nil && (err == nil || errors.Is(err, fault.ErrReported) || cancelled) {
			err = fmt.Errorf("standard output: %w", failed)
		}
	}
	switch stopped := (interrupted{}); {
	case err == nil:
		return int(fault.OK)
	case errors.Is(err, syscall.EPIPE), errors.Is(err, io.ErrClosedPipe):
		// The reader has seen enough, as in `iwx-queue log | head`. This is the
		// code a shell shows for a process that SIGPIPE ended.
		return 128 + int(syscall.SIGPIPE)
	case errors.Is(err, fault.ErrReported):
		return int(fault.CodeOf(err))
	case errors.Is(err, context.Canceled) && errors.As(context.Cause(c), &stopped):
		fmt.Fprintf(c.Stderr, "%s: %v\n", c.Tool, stopped)
		if errors.Is(err, fault.ErrUnfinished) {
			c.Hint("to finish, run this command again")
		}
		return 128 + int(stopped.signal)
	}
	c.PrintError(err)
	return int(fault.CodeOf(err))
}

// PrintError prints an error as a verb's result is printed, for a verb that continues after it. Joined errors each
// get their own hint, but a repeated error or hint is printed only once.
func (c *Context) PrintError(err error) {
	list := slices.CompactFunc(SplitJoined(err), func(a, b error) bool { return a.Error() == b.Error() && hintOf(a) == hintOf(b) })
	for i, one := range list {
		for line := range strings.Lines(strings.TrimRight(fault.Message(one), "\n")) {
			fmt.Fprintf(c.Stderr, "%s: %s\n", c.Tool, printable(strings.TrimRight(line, "\n")))
		}
		hint := hintOf(one)
		if hint != "" && (i+1 == len(list) || hint != hintOf(list[i+1])) {
			c.Hint(hint)
		}
	}
}

// hintOf returns the hint of an error, or "". For common errors about a file that have no hint, it
// suggests an ls command.
func hintOf(err error) string {
	hint, file := fault.HintOf(err), (*fs.PathError)(nil)
	if hint != "" || !errors.As(err, &file) || file.Path == "" {
		return hint
	}
	switch {
	case errors.Is(file, fs.ErrPermission):
		return "run as root, or check the permissions: ls -ld " + filepath.Dir(file.Path) + " " + file.Path
	case errors.Is(file, syscall.EISDIR):
		return "specify a file in that directory: ls " + file.Path
	case errors.Is(file, fs.ErrNotExist), errors.Is(file, syscall.ENOTDIR):
		return "check the path: ls " + filepath.Dir(file.Path)
	}
	return ""
}

// SplitJoined returns the errors that errors.Join has combined in err, at any depth, or else err alone.
func SplitJoined(err error) (list []error) {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return []error{err}
	}
	for _, one := range joined.Unwrap() {
		list = append(list, SplitJoined(one)...)
	}
	return list
}

// usageError rewords an error of the kong parser for users, and adds a hint to --help. node is the verb
// that the parser has reached, or nil. If a verb is missing or unknown, the hint lists the verbs.
func usageError(t Tool, node *kong.Node, err error) error {
	path, verbs := t.Name, []string(nil)
	if node != nil {
		path, verbs = node.FullPath(), lists.Map(visibleVerbs(node), func(v *kong.Node) string { return v.Name })
	}
	hint := path + " --help"

	// Kong's messages about arguments are meant for Go programmers. Reword them for users:
	// "--timeout: expected duration value but got "EOL" (<EOL>)" becomes "--timeout: a value is
	// missing". This compares text, since kong has no types for its errors.
	text := regexp.MustCompile(`^<[^>]+>`).ReplaceAllStringFunc(err.Error(), func(arg string) string { return strings.ToUpper(strings.Trim(arg, "<>")) })
	for _, r := range []struct{ kong, plain string }{
		{`expected \S+ value but got "EOL" \(<EOL>\)`, `missing value`},
		{`expected \S+ value but got "(.*)" \((?:long|short) flag.*\); perhaps try (--[^=]+)=.*`, `missing value before $1; if that is the value, use $2=$1`},
		{`expected \S+ value but got "(.*)" \((?:long|short) flag.*\)`, `missing value before $1`},
		{`expected \S+ value but got ".*" \(.*\)`, `missing value`},
		{`missing value, expecting ".*"`, `missing value`},
		{`bool value must be .* but got (".*")`, `expected no value, true or false, not $1`},
		{`expected "<key>=<value>" but got (".*")`, `expected NAME=VALUE, not $1`},
		{`^([A-Za-z-]+) must be one of (.*?)(?:,"")? but got (".*")`, `$1 $3 is not one of $2`},
		{`invalid map value (".*")`, `$1 is not a whole number`},
		{`^missing flags: `, `missing required flag: `},
		{`^unexpected flag argument (".*")`, `unexpected value $1 for a flag that takes none`},
		{`^unexpected token (\S+).*`, `unexpected argument $1`},
		{`^missing positional arguments (.*)`, `missing arguments: $1`},
	} {
		text = regexp.MustCompile(r.kong).ReplaceAllString(text, r.plain)
	}
	if len(verbs) > 0 && (strings.HasPrefix(text, "unexpected argument") || strings.HasPrefix(text, "expected one of")) {
		hint = "verbs of " + path + ": " + strings.Join(verbs, ", ") + "\n" + hint
	}
	if strings.HasPrefix(text, "expected one of") {
		text = "missing verb" // kong lists them, cut short; the hint has all
	}
	if name, missing := strings.CutPrefix(text, `expected "<`); missing {
		name, _, _ = strings.Cut(name, ">")
		text = "missing argument: " + strings.ToUpper(name)
	}
	if node != nil && verbs == nil && (strings.HasPrefix(text, "unexpected argument") || regexp.MustCompile(`^missing .*: `).MatchString(text)) {
		hint = "usage: " + usageLine(node) + "\n" + hint
	}
	return fault.Hint(fault.New(fault.Usage, "%s", text), "%s", hint)
}
