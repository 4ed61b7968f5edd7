package queue

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Command is the part of an entry that nodes run. Every value in it is resolved on
// the manager; a replay makes no choices. Arguments and environment are bytes,
// held in Go strings that need not be UTF-8.
type Command struct {
	Argv      []string      // Argv[0] is looked up in the node's PATH
	Env       []string      // additions, "KEY=VALUE"
	Dir       string        // absolute; "" is "/"
	User      string        // a name or a number on the node; "" is the daemon's own
	Umask     uint32        // 0 to 0777
	Stdin     []byte        // nil: end of file at once
	Timeout   time.Duration // 0: none; whole milliseconds
	Rerun     bool          // may be run again when the outcome is unknown
	Sensitive bool          // shown nowhere, and erased once every node has it
	QueuedAt  time.Time     // on the manager's clock
	QueuedBy  string        // the operator
}

// Stub returns the remains of a command whose text is erased: who queued it and
// when. It is encoded as a command that is marked as a stub, and is never run or
// shipped.
func (c *Command) Stub() ([]byte, error) {
	stub := Command{Argv: []string{"(erased)"}, Sensitive: c.Sensitive, QueuedAt: c.QueuedAt, QueuedBy: c.QueuedBy}
	return stub.Encode()
}

// maxTimeout is a year. A longer timeout is a mistake.
const maxTimeout = 365 * 24 * time.Hour

// Linux's limits for a program, execve(2): one argument or environment addition
// (MAX_ARG_STRLEN); all of them, with a pointer each (a quarter of the 8 MiB
// stack), minus what a node adds to the environment; and a path (PATH_MAX).
const (
	maxArg  = 128<<10 - 1
	maxArgs = 2<<20 - 16<<10
	maxPath = 4095
)

// Check returns a usage error if no node could run the command: no program, a NUL byte, more bytes than
// execve(2) takes, a relative directory, a umask or timeout out of range, or an environment addition that
// is not KEY=VALUE or that iwx sets itself.
func (c *Command) Check() error {
	if len(c.Argv) == 0 {
		return fault.Hint(fault.New(fault.Usage, "no command given"), "iwx-queue add -- COMMAND [ARG...]")
	}
	if c.Argv[0] == "" {
		return fault.Hint(fault.New(fault.Usage, "the program name is empty"), "check for an empty variable: iwx-queue add -- COMMAND [ARG...]")
	}
	if slices.ContainsFunc(c.Argv, hasNUL) {
		return fault.New(fault.Usage, "an argument of %q contains a NUL byte", c.Argv[0])
	}

	// Beyond these sizes execve(2) fails with E2BIG or ENAMETOOLONG.
	const tooLongHint = "put the data in a file (iwx-queue push), or pass it on standard input (--stdin FILE)"
	total := 0
	for i, arg := range c.Argv {
		if len(arg) > maxArg {
			return fault.Hint(fault.New(fault.Usage, "argument %d is %d bytes long; Linux allows %d", i, len(arg), maxArg), tooLongHint)
		}
		total += len(arg) + 9 // with its NUL byte and its pointer
	}
	for _, kv := range c.Env {
		if key, _, _ := strings.Cut(kv, "="); len(kv) > maxArg {
			return fault.Hint(fault.New(fault.Usage, "environment variable %.60q is %d bytes long; Linux allows %d", key, len(kv), maxArg), tooLongHint)
		}
		total += len(kv) + 9
	}
	switch {
	case total > maxArgs:
		return fault.Hint(fault.New(fault.Usage, "arguments and environment total %d bytes; Linux allows %d", total, maxArgs), tooLongHint)
	case len(c.Argv[0]) > maxPath || len(c.Dir) > maxPath:
		return fault.New(fault.Usage, "the program path or working directory is longer than %d bytes", maxPath)
	case c.Dir != "" && !strings.HasPrefix(c.Dir, "/"):
		return fault.Hint(fault.New(fault.Usage, "working directory %q is not absolute", c.Dir), "use a path that starts with /")
	case hasNUL(c.Dir) || hasNUL(c.User):
		return fault.New(fault.Usage, "working directory %q or user %q contains a NUL byte", c.Dir, c.User)
	case c.Umask > 0o777:
		return fault.New(fault.Usage, "umask %#o is out of range 0..0777", c.Umask)
	case c.Timeout < 0 || c.Timeout > maxTimeout:
		return fault.New(fault.Usage, "timeout %s is out of range 0..%s", c.Timeout, maxTimeout)
	}

	for _, kv := range c.Env {
		key, _, found := strings.Cut(kv, "=")
		switch {
		case !found || key == "":
			return fault.New(fault.Usage, "environment variable %q is not KEY=VALUE", kv)
		case hasNUL(kv):
			return fault.New(fault.Usage, "environment variable %q contains a NUL byte", key)
		case strings.HasPrefix(key, "IWX_"):
			return fault.New(fault.Usage, "environment variable %q: names that start with IWX_ are reserved", key)
		}
	}
	return nil
}

func hasNUL(s string) bool { return strings.IndexByte(s, 0) >= 0 }

// String returns the command as a shell would read it back, on one line, with
// bytes that do not print escaped. A sensitive command shows only its program,
// and a push appears as it was typed.
func (c *Command) String() string {
	if revision := c.RevisionSummary(); revision != nil {
		return revision.Line
	}
	push := c.Push()
	switch {
	case c.Sensitive && push != nil:
		return "iwx-queue push (sensitive)"
	case c.Sensitive:
		return Quote(c.Argv[0]) + " (sensitive)"
	case push != nil:
		return push.String()
	}
	return Join(c.Argv)
}

// Join returns the arguments as a shell would read them back.
func Join(argv []string) string {
	return lists.Join(argv, " ", Quote)
}

// safe are the bytes beside letters and digits that need no quoting in a POSIX
// shell, wherever in a word they stand.
const safe = "%+,-./:=@_"

// Quote returns s as one shell word. Control characters and bytes that are not
// UTF-8 come out in the $'…' form of ksh, bash and zsh.
func Quote(s string) string {
	special := func(r rune) bool { return !isAlnum(r) && !strings.ContainsRune(safe, r) }
	unprintable := func(r rune) bool { return r < ' ' || r == 0x7f || r == utf8.RuneError }
	switch {
	case s == "":
		return "''"
	case !strings.ContainsFunc(s, special):
		return s
	case !strings.ContainsFunc(s, unprintable):
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	var b strings.Builder
	b.WriteString("$'")
	for _, c := range []byte(s) {
		switch {
		case c == '\n':
			b.WriteString(`\n`)
		case c == '\t':
			b.WriteString(`\t`)
		case c == '\'' || c == '\\':
			b.Write([]byte{'\\', c})
		case c < ' ' || c >= 0x7f:
			fmt.Fprintf(&b, `\x%02x`, c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String() + "'"
}

func isAlnum(r rune) bool {
	return r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z'
}
