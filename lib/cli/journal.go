package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unsafe"

	"github.com/alecthomas/kong"

	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// longestRecorded limits the command in a journal record, in bytes.
const longestRecorded = 4096

// journalRecord collects what the journal gets when a verb has ended.
type journalRecord struct {
	mu    sync.Mutex
	sites map[string]bool
}

type journalKey struct{}

// Concerns adds a site to the journal record of the running verb, if it has one. A search for the domain then also finds
// commands that have named the site by an alias, by its user or in a file.
func Concerns(ctx context.Context, domain string) {
	if r, ok := ctx.Value(journalKey{}).(*journalRecord); ok {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.sites[domain] = true
	}
}

// isRecorded reports whether a command gets a journal record. All do, so that none is forgotten, except for daemons, dry
// runs, and the verbs and flags with the tag journal:"no". On an argument, journal:"if-set" is for a verb that only
// reads without it.
func isRecorded(parsed *kong.Context) bool {
	verb := parsed.Selected()
	if verb == nil || isDaemon(verb) || onlyReads(verb) {
		return false
	}
	return !slices.ContainsFunc(valuesOf(verb), func(v *kong.Value) bool {
		if v.Target.IsZero() {
			return v.Tag.Get("journal") == "if-set"
		}
		return v.Tag.Get("journal") == "no" || v.Name == "dry-run"
	})
}

// onlyReads reports whether a verb has the tag journal:"no", which says that it changes nothing for an administrator.
func onlyReads(verb *kong.Node) bool { return verb.Tag.Get("journal") == "no" }

// writeRecord tells the journal who has run the verb, and how it has ended. It leaves out the error message, which may
// quote a secret.
func (c *Context) writeRecord(code int) {
	if c.record == nil || !daemon.HasJournal(c.Root) {
		return
	}
	public := c.PublicCommand()
	command := fault.Shorten(lists.Join(public, " ", func(word string) string {
		if quoted := strconv.Quote(word); word == "" || strings.ContainsAny(quoted, ` \'`) {
			return quoted
		}
		return word
	}), longestRecorded)
	user, result := c.Operator(), "ok"
	if code != 0 {
		result = fmt.Sprint("exit status ", code)
	}
	c.record.mu.Lock()
	defer c.record.mu.Unlock()
	for word := range strings.FieldsSeq(command) {
		delete(c.record.sites, word)
	}
	if len(c.record.sites) > 0 {
		result += "; sites: " + strings.Join(slices.Sorted(maps.Keys(c.record.sites)), " ")
	}
	message := fmt.Sprintf("%s: %s (%s)", printable(user), command, result)
	var err error
	if !slices.Equal(public[1:], c.Args) {
		err = eraseArguments(c.Args)
	}
	if err == nil {
		err = daemon.Record(message, map[string]string{
			"SYSLOG_IDENTIFIER": "iwx", "IWX_USER": user, "IWX_VERB": c.verb.FullPath(), "IWX_EXIT": strconv.Itoa(code),
		})
	}
	if err != nil {
		c.Warnf("this command is not recorded in the journal: %v", err)
	}
}

// eraseArguments removes args from the command line of this process, because journald adds that to each record as
// _CMDLINE. The strings in args are unusable afterwards.
func eraseArguments(args []string) error {
	text := strings.Join(args, "\x00") + "\x00"
	if line, err := os.ReadFile("/proc/self/cmdline"); !strings.HasSuffix(string(line), text) {
		return err
	}
	for _, arg := range args { // They are the process's own, so they point into the memory that /proc shows.
		clear(unsafe.Slice(unsafe.StringData(arg), len(arg)))
	}
	if line, _ := os.ReadFile("/proc/self/cmdline"); strings.HasSuffix(string(line), text) {
		return errors.New("its secrets cannot be hidden")
	}
	return nil
}

// Operator names the user who runs the tool: "alice", or with sudo(8) "alice as root".
func (c *Context) Operator() string {
	name := fmt.Sprint(os.Getuid())
	if u, err := host.LookupUser(c, name); err == nil {
		name = u.Name
	}
	if by := c.Getenv("SUDO_USER"); by != "" && by != name {
		return by + " as " + name
	}
	return name
}
