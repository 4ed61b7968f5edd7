// Package pushhistory runs a seeded history of baseline pushes, renames, deletions, failed checks, skips and undos on a
// real cluster, with nodes that join at random times. Every node must end up with the files of the oldest one, and the
// commands in between must have seen the same files on all.
//
// A history may also have switchovers, failovers and replaced nodes; see roles.go. order.go has one with managers whose
// files are out of date, and model.go one with edits on both sides.
package pushhistory

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

const (
	dir   = "/etc/app"
	check = "! grep -rs BROKEN $IWX_ROOT" + dir
	// look appends the names and contents of the files to a log on the node.
	look = `cd $IWX_ROOT && find etc/app* ! -type d -printf '%p %y %m %l ' -exec head -n 1 {} ';' -printf '\n' 2>/dev/null | sort >>seen`
)

// Cluster changes the servers of a running cluster. It knows each server by its root directory.
type Cluster interface {
	Join(name string) (root string)       // adds and starts a node
	Replace(root string) (newRoot string) // kills a node, and rejoins an empty server under its name
	SwitchOver(root string)               // promotes a node, and rejoins the old manager
	FailOver(root string)                 // does the same after killing the manager
	DropStandby(root string)              // makes the standby an ordinary node

	SwitchOverToHalted(root string, halt func()) // calls halt once the node is the standby

	// These call meanwhile while the standby's daemon is stopped, and between the backup and the loss of the manager.
	FailOverToStopped(root string, meanwhile func())
	Restore(meanwhile func())  // the new manager has the same root directory, and has recovered the nodes' records
	RollBack(meanwhile func()) // likewise, but its whole disk is as it was before meanwhile

	Name(root string) string
	AwaitEntry(root, entry string) // waits until a node has run it
}

type history struct {
	*testscript.TestScript
	*rand.Rand
	cluster Cluster
	seed    uint64
	manager *server
	standby *server   // nil until the first change of role
	servers []*server // the oldest node first, which never changes its role
	pushes  []string  // their numbers
	step    int

	failedOver int // the step of the last failover, or 0

	baseline []string // the tokens of the commands that a new node runs
}

func newHistory(ts *testscript.TestScript, seed uint64, cluster Cluster) *history {
	h := &history{TestScript: ts, Rand: rand.New(rand.NewPCG(seed, 0)), cluster: cluster, seed: seed}
	h.manager = &server{root: ts.Getenv("M"), wasManager: true}
	h.servers = []*server{{root: ts.Getenv("W1")}, h.manager}
	return h
}

// Run runs the steps on the cluster of the manager at $M and the node at $W1.
func Run(ts *testscript.TestScript, seed uint64, steps int, cluster Cluster) {
	h := newHistory(ts, seed, cluster)
	for h.step = range steps {
		h.next()
		h.mayJoin(steps / 3)
	}
	h.mayJoin(1)
	h.checkSeen()
}

// checkSeen fails unless the commands have seen the same files on all nodes. A former manager does not count, because it
// runs the commands that it has missed with the files that it has by then.
func (h *history) checkSeen() {
	h.must("add", "--wait", "--", look)
	for _, s := range h.servers[1:] {
		switch {
		case s.wasManager:
		case s.failedOver > 0:
			h.checkSeenSince(s)
		case h.Exec("diff", "-u", h.oldest()+"/seen", s.root+"/seen") != nil:
			h.Fatalf("seed %d: %s differs from the oldest node", h.seed, s)
		}
	}
}

// checkSeenSince is checkSeen for a node that has joined after a failover. Older contents may have been lost with the
// manager, and the newest then stand in for them.
func (h *history) checkSeenSince(s *server) {
	seen := strings.Split(h.ReadFile(s.root+"/seen"), "\n")
	for line := range strings.SplitSeq(h.ReadFile(h.oldest()+"/seen"), "\n") {
		_, number, _ := strings.CutLast(line, "good")
		if step, err := strconv.Atoi(strings.TrimSpace(number)); err != nil || step <= s.failedOver {
			continue
		}
		at := slices.Index(seen, line)
		if at < 0 {
			h.Fatalf("seed %d: unlike the oldest node, %s has not seen %s", h.seed, s, line)
		}
		seen = seen[at+1:]
	}
}

func (h *history) oldest() string { return h.servers[0].root }

func (h *history) next() {
	switch name := h.name(); h.IntN(12) {
	case 0, 1, 2:
		h.push(h.write(name, "good"))
	case 3:
		h.write(name, "good")
		h.push(dir)
	case 4:
		_ = os.Rename(h.here(name), h.here(h.name())) // It may not exist.
		h.mirror()
	case 5:
		h.Check(os.RemoveAll(h.here(name)))
		h.push("--delete", name)
	case 6:
		h.changeType()
	case 7:
		h.must("add", "--baseline", "--", look)
	case 8, 9:
		h.fail(name)
	default:
		if n := len(h.pushes); n > 0 && h.queue("undo", "-y", "--wait", h.pushes[max(0, n-1-h.IntN(5)/2)]) != nil {
			if text := h.ReadFile("stderr"); !strings.Contains(text, "already undone") && !strings.Contains(text, "of its files since") {
				h.Fatalf("undo has failed")
			}
		}
	}
}

// changeType turns a path into a file, a directory or a link. It has a tree of its own, which is always mirrored.
func (h *history) changeType() {
	const tree = dir + "-types"
	h.Check(os.RemoveAll(h.here(tree)))
	h.write(tree+"/other", "good")
	if kind := h.IntN(3); kind == 2 {
		h.Check(os.Symlink("other", h.here(tree+"/x")))
	} else {
		h.write(tree+[]string{"/x", "/x/y"}[kind], "good")
	}
	h.push("--delete", tree)
}

// fail pushes a broken file, and deals with the halt in one of the ways that an administrator has.
func (h *history) fail(name string) {
	h.must("wait")
	if h.queue("push", "--baseline", "--nodes-only", "--output", "--check", check, h.write(name, "BROKEN")) == nil {
		h.Fatalf("a broken push has succeeded")
	}
	h.must("list", "--failed", "-H", "-o", "entry")
	entry := strings.TrimSpace(h.ReadFile("stdout"))
	h.write(name, "good")
	h.mayJoin(6)
	if h.IntN(2) == 0 {
		h.must("add", "--baseline", "--", look)
	}
	switch h.IntN(5) {
	case 0:
		h.must("skip", "-y", "*", entry)
		h.must("cancel", "-y", entry) // New nodes would still get it.
	case 1:
		h.must("cancel", "-y", entry)
	case 2:
		h.must("undo", "-y", entry)
	default:
		h.push(name)
	}
}

func (h *history) mayJoin(oneIn int) {
	if h.IntN(oneIn) == 0 {
		h.Logf("> a node joins")
		h.updateKeys()
		h.addServer(h.cluster.Join(fmt.Sprint("web", len(h.servers))))
	}
}

// mirror pushes the directory with --delete, after which the nodes must have exactly the manager's files.
func (h *history) mirror() {
	h.Check(os.MkdirAll(h.here(dir), 0o755))
	h.push("--delete", dir)
	h.Check(h.Exec("diff", "-r", h.here(dir), h.oldest()+dir))
}

func (h *history) push(args ...string) {
	hooks := [][]string{nil, {"--check", check}, {"--reload", "true"}}[h.IntN(3)]
	args = slices.Concat([]string{"push", "-y", "--wait"}, hooks, args)
	for h.queue(args...) != nil {
		flag := h.flagFor(h.ReadFile("stderr"))
		if flag == "" || slices.Contains(args, flag) {
			h.Fatalf("seed %d: the push has failed", h.seed)
		}
		args = append(args, flag)
	}
	h.pushes = append(h.pushes, strings.TrimSpace(h.ReadFile("stdout")))
}

// flagFor returns the flag that gets a push past a refusal which the history has provoked, or "".
func (h *history) flagFor(refusal string) string {
	if strings.Contains(refusal, "which was undone") { // The manager keeps those versions.
		return "--force"
	}
	// A former manager keeps them too, and the edits that it has not pushed.
	for _, s := range h.servers {
		switch {
		case s.unpushed == nil:
		case s == h.manager && strings.Contains(refusal, "may be out of date"):
			return "--force"
		case regexp.MustCompile(`has also changed on .*\b` + h.cluster.Name(s.root) + `\b`).MatchString(refusal):
			return "--overwrite"
		}
	}
	return ""
}

func (h *history) name() string { return dir + []string{"/a", "/b", "/sub/c", "/sub/d"}[h.IntN(4)] }

func (h *history) here(name string) string { return h.manager.root + name }

func (h *history) write(name, text string) string {
	h.Check(os.MkdirAll(filepath.Dir(h.here(name)), 0o755))
	h.Check(os.WriteFile(h.here(name), fmt.Append(nil, text, h.step), 0o600))
	h.Check(os.Chmod(h.here(name), []fs.FileMode{0o600, 0o644}[h.IntN(2)]))
	return name
}

func (h *history) queue(args ...string) error {
	h.Logf("> iwx-queue %.150s", strings.Join(args, " "))
	return h.Exec("iwx-queue", append([]string{"--root", h.manager.root}, args...)...)
}

func (h *history) must(args ...string) { h.Check(h.queue(args...)) }
