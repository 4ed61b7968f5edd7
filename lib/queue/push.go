package queue

import (
	"bytes"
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

// Push is a change of files that a node makes completely or not at all.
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

	// Flags has the words of those flags of iwx-queue push that the fields above do not show, such as --mode. They are
	// for display and for push --all, and entries from earlier versions have none.
	Flags []string

	// Unchanged is true if the nodes already have these files from earlier pushes, so a node that lacks it lacks nothing.
	Unchanged bool
}

// ItemKind is the type of an Item.
type ItemKind string

// The kinds of item.
const (
	ItemParent ItemKind = "parent" // a directory above what was pushed: created if it is missing, never changed
	ItemDir    ItemKind = "dir"
	ItemFile   ItemKind = "file"
	ItemLink   ItemKind = "link"
	ItemTree   ItemKind = "tree" // a directory below which everything that is not pushed is deleted
	ItemGone   ItemKind = "gone" // a path that is deleted, with its contents
)

// IsDir reports whether an item of this kind is a directory.
func (k ItemKind) IsDir() bool { return k == ItemParent || k == ItemDir || k == ItemTree }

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

// secretKind stands in the arguments for ItemFile with Item.Secret. Versions that cannot fetch secrets reject it.
const secretKind = "secret"

// Item is a file, a directory or a symbolic link of a Push.
type Item struct {
	Kind         ItemKind
	Path         string // absolute
	Mode         uint32 // as for chmod(2)
	Owner, Group string // names, or numbers if they have none
	UID, GID     uint32 // for nodes that do not know the names
	Content      []byte // of a file; the target of a link

	// Secret marks a file that is never shown. In an entry, its Content is only a keyed digest; see DigestKey.
	Secret bool
}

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

// Command returns the command line, the environment and the standard input of the entry for the push.
func (p *Push) Command() (argv, env []string, stdin []byte) {
	argv = []string{"iwx-queue", "unpack", "--exact=false", "--"} // Push expects four words before the arguments.
	if p.IsUndo() {
		argv = []string{"iwx-queue", "unpack", "--undo=" + p.Undoes.String(), "--"}
	} else if p.Exact {
		argv = []string{"iwx-queue", "unpack", "--exact", "--"}
	}
	if p.Corrects != nil {
		env = []string{correctsPrefix + strings.ReplaceAll(fmt.Sprint(p.Corrects), " ", ",")}
	}
	for _, word := range p.Flags {
		env = append(env, flagPrefix+word)
	}
	if p.Unchanged {
		env = append(env, unchangedVariable)
	}
	args, stdin := p.Args()
	return append(argv, args...), env, stdin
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

// Push returns the change that the command makes, or nil if iwx-queue push or undo did not queue it.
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

// IsUndoable reports whether the record is a push that iwx-queue undo can revert.
func (r *Record) IsUndoable() bool {
	command, err := DecodeCommand(r.Body)
	if err != nil || command.Sensitive {
		return false
	}
	push := command.Push()
	return push != nil && !push.IsUndo() && !push.IsSensitive()
}

// Corrected returns Push.Corrects from the environment of a push.
func Corrected(env []string) (entries []uint64) {
	for _, list := range lists.CutPrefix(env, correctsPrefix) {
		_ = json.Unmarshal([]byte(list), &entries) // Only Push.Command writes it.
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

// HasCommands reports whether the push has a check or a reload.
func (p *Push) HasCommands() bool { return p.Check != "" || p.Reload != "" }

// Flag returns the value of one of the Flags, such as --mode, or "" if it was not given.
func (p *Push) Flag(name string) string {
	at := slices.Index(p.Flags, name)
	if at < 0 || at+1 == len(p.Flags) {
		return ""
	}
	return p.Flags[at+1]
}

// CopiesLike reports whether both pushes treat modes, owners and symbolic links alike.
func (p *Push) CopiesLike(other *Push) bool {
	return p.Flag("--mode") == other.Flag("--mode") && p.Flag("--owner") == other.Flag("--owner") &&
		p.FollowsLinks() == other.FollowsLinks()
}

// Covers returns a function that reports whether the push has a path, or a directory that contains it.
func (p *Push) Covers() func(name string) bool {
	named := lists.Set(lists.Map(p.Named(), func(it Item) string { return it.Path }))
	return func(name string) bool {
		for !named[name] && len(name) > 1 {
			name = path.Dir(name)
		}
		return named[name]
	}
}

// Overlap returns a path that both pushes cover, or "".
func (p *Push) Overlap(other *Push) string {
	inThis, inOther := p.Covers(), other.Covers()
	for _, it := range slices.Concat(p.Named(), other.Named()) {
		if inThis(it.Path) && inOther(it.Path) {
			return it.Path
		}
	}
	return ""
}

// Replaces reports whether the push covers all paths of an earlier one, and deletes if that does.
func (p *Push) Replaces(earlier *Push) bool {
	covers := p.Covers()
	return !p.IsUndo() && !earlier.IsUndo() && (p.Deletes() || !earlier.Deletes()) &&
		!slices.ContainsFunc(earlier.Named(), func(it Item) bool { return !covers(it.Path) })
}

// Drops reports whether an earlier push has a check or a reload where this one has none.
func (p *Push) Drops(earlier *Push) bool {
	return p.Check == "" && earlier.Check != "" || p.Reload == "" && earlier.Reload != ""
}

// Repeats reports whether both pushes have the same files and commands.
func (p *Push) Repeats(other *Push) bool {
	return p.Check == other.Check && p.Reload == other.Reload && p.Undoes == other.Undoes &&
		slices.EqualFunc(p.Items, other.Items, func(a, b Item) bool {
			return a.Kind == b.Kind && a.Path == b.Path && a.Mode == b.Mode && a.UID == b.UID && a.GID == b.GID && bytes.Equal(a.Content, b.Content)
		})
}

// String returns the command that has queued the push, with absolute paths.
func (p *Push) String() string {
	if p.IsUndo() {
		return Join(slices.Concat([]string{"iwx-queue", "undo"}, p.commandFlags(), []string{fmt.Sprint(p.Undoes.Seq)}))
	}
	argv := append([]string{"iwx-queue", "push"}, p.Flags...)
	if p.FollowsLinks() && !slices.Contains(argv, "--follow-links") {
		argv = append(argv, "--follow-links")
	}
	if p.Deletes() {
		argv = append(argv, "--delete")
	}
	return Join(slices.Concat(argv, p.commandFlags(), p.NamedPaths()))
}

// FollowsLinks reports whether the push had --follow-links. For an entry without Flags, that follows from Exact, unless
// the push deletes.
func (p *Push) FollowsLinks() bool {
	return slices.Contains(p.Flags, "--follow-links") || p.Exact && !p.Deletes()
}

// commandFlags returns the flags for the check and the reload.
func (p *Push) commandFlags() (flags []string) {
	if p.Check != "" {
		flags = append(flags, "--check", p.Check)
	}
	if p.Reload != "" {
		flags = append(flags, "--reload", p.Reload)
	}
	if p.IfChanged {
		flags = append(flags, "--if-changed")
	}
	return flags
}
