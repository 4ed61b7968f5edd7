package queue

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// Push is the entry that releases up to 0.2.3587 queue for a push or an undo, with all files and their contents. Such
// entries still replay, and a Revision adopts them.
type Push struct {
	Items     []Item // a directory comes before what it contains
	Check     string // shell command; if it fails, the old files are restored
	Reload    string // shell command
	IfChanged bool   // reload only after a change
	Exact     bool   // a symbolic link on a node is replaced, not followed; always set if the push deletes

	// Undoes is the push whose changes each node reverts, or zero. Items then has the earlier versions of its files from
	// the baseline, for the nodes that joined too late to get those.
	Undoes OpID
	// Corrects has the numbers of the failed pushes that this one replaces, in order. An undo reverts those too.
	Corrects []uint64

	// Flags has the words of those flags of iwx-queue push that the fields above do not show, such as --mode. The
	// entries of the first releases have none.
	Flags []string

	// Unchanged is true if the nodes already have these files from earlier pushes, so a node that lacks it lacks nothing.
	Unchanged bool
}

// Deletes reports whether the push removes files.
func (p *Push) Deletes() bool {
	return slices.ContainsFunc(p.Items, func(it Item) bool { return it.Kind == ItemTree || it.Kind == ItemGone })
}

// IsUndo reports whether the push reverts another one.
func (p *Push) IsUndo() bool { return p.Undoes != OpID{} }

// correctsPrefix begins the environment variable that holds Push.Corrects, which earlier versions ignore.
const correctsPrefix = "iwx_corrects="

// flagPrefix begins the environment variables that hold Push.Flags, one word each. Earlier versions ignore them too.
const flagPrefix = "iwx_flag="

// unchangedVariable is in the environment of a push that has Push.Unchanged set.
const unchangedVariable = "iwx_unchanged=true"

// secretKind stands in the arguments for an ItemFile that is a secret, and has only its digest as the content.
const secretKind = "secret"

// pushMarker is $0 of the shell script that releases up to 0.2.3387 queued for a push. It passes its arguments to
// iwx-queue unpack.
const pushMarker = "iwx-push-1"

// Numbers of arguments of iwx-queue unpack.
const (
	pushArgs = 3 // come first
	itemArgs = 8 // follow for each item
)

// Args returns the arguments and the standard input of iwx-queue unpack.
func (p *Push) Args() (args []string, stdin []byte) {
	args, stdin = []string{p.Check, p.Reload, strconv.FormatBool(p.IfChanged)}, []byte{}
	for _, it := range p.Items {
		kind, last := string(it.Kind), string(it.Content)
		if it.Secret {
			kind, last = secretKind, hex.EncodeToString(it.Content)
		} else if it.Kind == ItemFile {
			last, stdin = strconv.Itoa(len(it.Content)), append(stdin, it.Content...)
		}
		args = append(args, kind, it.Path, fmt.Sprintf("%04o", it.Mode), it.Owner, fmt.Sprint(it.UID), it.Group, fmt.Sprint(it.GID), last)
	}
	return args, stdin
}

// ParsePush reads what Push.Args returned. The contents of the files are parts of stdin.
func ParsePush(args []string, stdin []byte) (*Push, error) {
	if len(args) < pushArgs || (len(args)-pushArgs)%itemArgs != 0 {
		return nil, fault.New(fault.Usage, "the list of pushed files is %w", errMalformed)
	}
	p := &Push{Check: args[0], Reload: args[1], IfChanged: args[2] == "true"}
	for a := range slices.Chunk(args[pushArgs:], itemArgs) {
		valid := true
		number := func(text string, base int) uint32 {
			n, err := strconv.ParseUint(text, base, 32)
			valid = valid && err == nil
			return uint32(n)
		}
		it := Item{Kind: ItemKind(a[0]), Path: a[1], Mode: number(a[2], 8), Owner: a[3], UID: number(a[4], 10), Group: a[5], GID: number(a[6], 10)}
		switch it.Kind {
		case ItemFile:
			size := int(number(a[7], 10))
			if valid = valid && size <= len(stdin); valid {
				it.Content, stdin = stdin[:size], stdin[size:]
			}
		case secretKind:
			digest, err := hex.DecodeString(a[7])
			it.Kind, it.Secret, it.Content = ItemFile, true, digest
			valid = valid && err == nil
		case ItemLink:
			it.Content = []byte(a[7])
		case ItemParent, ItemDir, ItemTree, ItemGone:
		default:
			valid = false
		}
		if !valid {
			return nil, fault.New(fault.Usage, "the description of the pushed file %q is %w", it.Path, errMalformed)
		}
		p.Items = append(p.Items, it)
	}
	return p, nil
}

// Push returns the change that the command makes, or nil if it is not such an entry.
func (c *Command) Push() *Push {
	var args []string
	switch {
	case len(c.Argv) < 4:
		return nil
	case c.Argv[3] == pushMarker, c.Argv[0] == "iwx-queue" && c.Argv[1] == "unpack":
		args = c.Argv[4:]
	case slices.Equal(c.Argv[:3], []string{"iwx-queue", "install", "--path"}): // Earlier versions queue this for each file.
		f := map[string]string{}
		for i := 3; i < len(c.Argv); i += 2 {
			f[strings.TrimPrefix(c.Argv[i-1], "--")] = c.Argv[i]
		}
		args = []string{
			f["check"], f["reload"], "false",
			string(ItemFile), f["path"], f["mode"], f["owner"], f["uid"], f["group"], f["gid"], strconv.Itoa(len(c.Stdin)),
		}
	}
	p, err := ParsePush(args, c.Stdin)
	if err != nil {
		return nil // What cannot be read is an ordinary command.
	}
	if op, isUndo := strings.CutPrefix(c.Argv[2], "--undo="); isUndo {
		p.Undoes, _ = ParseOpID(op)
	}
	p.Exact, p.Corrects = c.Argv[2] == "--exact", Corrected(c.Env)
	p.Flags = lists.CutPrefix(c.Env, flagPrefix)
	p.Unchanged = slices.Contains(c.Env, unchangedVariable)
	return p
}

// Environment returns the command's environment variables, without those that only describe a push.
func (c *Command) Environment() []string {
	if c.Push() == nil {
		return c.Env
	}
	return lists.Filter(c.Env, func(variable string) bool {
		return !strings.HasPrefix(variable, flagPrefix) && variable != unchangedVariable
	})
}

// Push returns the push or the undo in a record, or nil if it has another command or is erased.
func (r *Record) Push() *Push {
	command, err := DecodeCommand(r.Body)
	if err != nil {
		return nil
	}
	return command.Push()
}

// Corrected returns Push.Corrects from the environment of a push.
func Corrected(env []string) (entries []uint64) {
	for _, list := range lists.CutPrefix(env, correctsPrefix) {
		_ = json.Unmarshal([]byte(list), &entries) // Only iwx has written it.
	}
	return entries
}

// Named returns the items that the operator has named, without their parents and what they contain.
func (p *Push) Named() (named []Item) {
	pushed := map[string]bool{}
	for _, it := range p.Items {
		if it.Kind == ItemParent {
			continue
		}
		if pushed[it.Path] = true; !pushed[path.Dir(it.Path)] {
			named = append(named, it)
		}
	}
	return named
}

// NamedPaths returns the paths that the operator has named.
func (p *Push) NamedPaths() []string {
	var paths []string
	for _, item := range p.Named() {
		paths = append(paths, item.Path)
	}
	return paths
}

// Flag returns the value of one of the Flags, such as --mode, or "" if it was not given.
func (p *Push) Flag(name string) string {
	at := slices.Index(p.Flags, name)
	if at < 0 || at+1 == len(p.Flags) {
		return ""
	}
	return p.Flags[at+1]
}

// String returns the command that has queued the push, with absolute paths.
func (p *Push) String() string {
	if p.IsUndo() {
		return Join(slices.Concat([]string{"iwx-queue", "undo"}, p.Rule().CommandFlags(), []string{fmt.Sprint(p.Undoes.Seq)}))
	}
	argv := append([]string{"iwx-queue", "push"}, p.Flags...)
	if p.FollowsLinks() && !slices.Contains(argv, "--follow-links") {
		argv = append(argv, "--follow-links")
	}
	if p.Deletes() {
		argv = append(argv, "--delete")
	}
	return Join(slices.Concat(argv, p.Rule().CommandFlags(), p.NamedPaths()))
}

// FollowsLinks reports whether the push had --follow-links. For an entry without Flags, that follows from Exact, unless
// the push deletes.
func (p *Push) FollowsLinks() bool {
	return slices.Contains(p.Flags, "--follow-links") || p.Exact && !p.Deletes()
}

// Rule returns the options of the push as those of a rule without a path.
func (p *Push) Rule() Rule {
	return Rule{
		Mode: p.Flag("--mode"), Owner: p.Flag("--owner"), Delete: p.Deletes(), Follow: p.FollowsLinks(),
		Check: p.Check, Reload: p.Reload, IfChanged: p.IfChanged, NodesOnly: slices.Contains(p.Flags, "--nodes-only"),
		Rolling: p.Flag("--rolling"), Timeout: p.Flag("--timeout"),
	}
}
