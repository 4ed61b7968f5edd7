package pushhistory

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// This file adds changes of role to a history, and commands that leave a token in a file on each server that runs them.
// The rules are:
//
//   - each server runs each command that is meant for it once, and no other;
//   - a change of role does not touch the old manager's files;
//   - all servers end with the same pushed files, except for edits that a manager has never pushed.

// keys is a file in the baseline that commands edit in place, as they would edit authorized_keys.
const keys = "/etc/keys"

// A server is what the history knows about a manager or node.
type server struct {
	root       string
	wasManager bool
	failedOver int               // the step of the last failover before it joined, or 0
	meant      []string          // the tokens of the commands for it
	unpushed   map[string]string // how its files differed from the oldest node's whenever it stopped being the manager
}

func (s *server) String() string { return filepath.Base(s.root) }

// RunWithRoles is like Run, but the cluster also has the node at $W2, and every fourth step changes a server's role or
// replaces a node.
func RunWithRoles(ts *testscript.TestScript, seed uint64, steps int, cluster Cluster) {
	h := newHistory(ts, seed, cluster)
	h.addServer(ts.Getenv("W2"))
	h.must("push", "--baseline", "--wait", h.write(keys, "first"))

	changes := []func(){h.switchOver, h.failOver, h.replaceNode}
	for h.step = range steps {
		h.next()
		h.queueCommand()
		h.mayJoin(steps)
		if h.step%4 != 3 {
			continue
		}
		turn := h.step / 4 % len(changes)
		if turn == 0 {
			h.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
		}
		changes[turn]()
	}

	// The last manager only runs what it has missed once it is a node again.
	h.must("wait")
	h.switchOver()
	h.mayJoin(1)
	h.checkSeen()
	for _, s := range h.servers {
		h.checkCommands(s)
		h.checkFiles(s)
	}
}

func (h *history) addServer(root string) {
	h.servers = append(h.servers, &server{root: root, failedOver: h.failedOver, meant: slices.Clone(h.baseline)})
}

// queueCommand queues a command of a random kind, and notes the servers that it is meant for.
func (h *history) queueCommand() {
	verb := []string{"add", "run"}[h.IntN(2)]
	inBaseline := h.IntN(2) == 0
	token := fmt.Sprintf("%s-%d", verb, h.step)
	args := []string{verb}
	if inBaseline {
		token += "-baseline"
		args = append(args, "--baseline")
		h.baseline = append(h.baseline, token)
	}
	script := "echo " + token + " >>$IWX_ROOT/ran"
	if verb == "run" && !inBaseline {
		script += "; echo " + token + " >>$IWX_ROOT" + keys
	}
	h.must(append(args, "--", script)...)

	for _, s := range h.servers {
		if s != h.manager || verb == "run" || inBaseline {
			s.meant = append(s.meant, token)
		}
	}
}

// updateKeys pushes the file that commands have edited, but only if the status asks for that. A new server must get the
// edits either way.
func (h *history) updateKeys() {
	if _, err := os.Stat(h.here(keys)); err != nil {
		return // This history has no such file.
	}
	_ = h.Exec("iwx-cluster-setup", "--root", h.manager.root, "status") // Its exit code is 3 while a node is halted.
	if !strings.Contains(h.ReadFile("stdout")+h.ReadFile("stderr"), keys) || h.queue("push", "--baseline", keys) == nil {
		return
	}
	// A new manager asks before it pushes a file that a halted node has in an earlier state.
	if !strings.Contains(h.ReadFile("stderr"), "may be out of date") {
		h.Fatalf("seed %d: the push has failed", h.seed)
	}
	h.must("push", "--baseline", "--force", keys)
}

// pickNode returns any node but the oldest.
func (h *history) pickNode() *server {
	nodes := slices.DeleteFunc(slices.Clone(h.servers[1:]), func(s *server) bool { return s == h.manager })
	return nodes[h.IntN(len(nodes))]
}

// pickSuccessor usually returns the standby. Otherwise it gives up the standby, so that a third server gets the role.
func (h *history) pickSuccessor() *server {
	successor := h.standby
	if successor == nil || h.IntN(3) == 0 {
		successor = h.pickNode()
	}
	if h.standby != nil && h.standby != successor {
		h.cluster.DropStandby(h.standby.root)
	}
	return successor
}

func (h *history) switchOver() { h.changeManager("switchover", h.cluster.SwitchOver) }

func (h *history) failOver() {
	h.failedOver = h.step
	h.changeManager("failover", h.cluster.FailOver)
}

func (h *history) changeManager(kind string, promote func(root string)) {
	former, successor := h.manager, h.pickSuccessor()
	h.Logf("> %s from %s to %s", kind, former, successor)
	h.must("wait")
	h.noteUnpushed(former)
	before := h.files(former.root, describeWithTime)

	promote(successor.root)
	h.manager, h.standby = successor, former
	successor.wasManager = true
	h.must("wait")

	after := h.files(former.root, describeWithTime)
	for _, path := range differingPaths(before, after) {
		h.Fatalf("seed %d: the %s has changed %s on %s from %q to %q", h.seed, kind, path, former, before[path], after[path])
	}
	h.checkCommands(former)
}

func (h *history) replaceNode() {
	lost := h.pickNode()
	h.Logf("> %s is replaced", lost)
	h.must("wait")
	h.checkCommands(lost)
	h.updateKeys()
	h.servers = slices.DeleteFunc(h.servers, func(s *server) bool { return s == lost })
	h.addServer(h.cluster.Replace(lost.root))
	if lost == h.standby {
		h.standby = h.servers[len(h.servers)-1]
	}
}

// noteUnpushed remembers the edits on the manager that the nodes have not got.
func (h *history) noteUnpushed(manager *server) {
	if manager.unpushed == nil {
		manager.unpushed = map[string]string{}
	}
	own := h.files(manager.root, describe)
	for _, path := range differingPaths(own, h.files(h.oldest(), describe)) {
		if path != keys { // Only commands edit that, on all servers.
			manager.unpushed[path] = own[path]
		}
	}
}

func (h *history) checkCommands(s *server) {
	text, err := os.ReadFile(s.root + "/ran")
	if !os.IsNotExist(err) {
		h.Check(err)
	}
	ran := slices.Sorted(strings.FieldsSeq(string(text)))
	meant := slices.Sorted(slices.Values(s.meant))
	if !slices.Equal(ran, meant) {
		h.Fatalf("seed %d: %s has run\n\t%s\ninstead of\n\t%s", h.seed, s, ran, meant)
	}
}

func (h *history) checkFiles(s *server) {
	got, want := h.files(s.root, describe), h.files(h.oldest(), describe)
	for _, path := range differingPaths(got, want) {
		edit, wasEdited := s.unpushed[path]
		if !wasEdited || edit != got[path] {
			h.Fatalf("seed %d: %s on %s is %q, but %q on the oldest node", h.seed, path, s, got[path], want[path])
		}
	}
}

// files describes the files and links of a server that the history pushes, by path.
func (h *history) files(root string, describe func(path string, info fs.FileInfo) (string, error)) map[string]string {
	found := map[string]string{}
	h.Check(filepath.Walk(root+"/etc", func(path string, info fs.FileInfo, err error) error {
		name := strings.TrimPrefix(path, root)
		if name != keys && !strings.HasPrefix(name, dir) {
			return nil
		}
		if err != nil || info.IsDir() {
			return err
		}
		found[name], err = describe(path, info)
		return err
	}))
	return found
}

// describe returns the mode and content of a file, or the target of a link.
func describe(path string, info fs.FileInfo) (string, error) {
	if info.Mode()&fs.ModeSymlink != 0 {
		target, err := os.Readlink(path)
		return "link to " + target, err
	}
	text, err := os.ReadFile(path)
	return fmt.Sprintf("%v %s", info.Mode(), text), err
}

// describeWithTime also tells a file that was left alone from one that went through older versions and came back.
func describeWithTime(path string, info fs.FileInfo) (string, error) {
	text, err := describe(path, info)
	return fmt.Sprintf("%s, written at %v", text, info.ModTime()), err
}

func differingPaths(a, b map[string]string) []string {
	paths := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(paths)
	return slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return a[path] == b[path] })
}
