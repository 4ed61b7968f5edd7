package pushhistory

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/queue"
)

// This file has a history in which the manager is often not the best source: pushes overlap, the standby is halted or
// stopped when it takes over, and the manager is restored from an old backup or rolled back to a disk snapshot. A cron job
// pushes all files after each of those. Every edit gives a file a higher version, whether it is pushed or made by a command
// on all servers, and nothing is undone. The rules are:
//
//   - no node ever gets a lower version of a file than it has had;
//   - each entry that a surviving node has acknowledged stays in the manager's log.

// versioned are the files of the history. The first one is in the baseline.
var versioned = []string{dir + "/base/a", dir + "/loose/b", dir + "/loose/c"}

// directories are those of the files. A push of both at once would put all files into the baseline.
var directories = []string{dir + "/base", dir + "/loose"}

// noteVersions is the reload of each push. It appends the server's files to a log, and runs a script that the manager
// may have for that moment.
const noteVersions = `cd $IWX_ROOT && grep -r . ./etc/app >>had; test ! -e meanwhile || sh meanwhile`

// pushOf returns the arguments that push a path. Only the first file and its directory are tracked.
func pushOf(name string, flags ...string) []string {
	if !strings.HasPrefix(name, directories[0]) {
		flags = append(flags, "--no-baseline")
	}
	return slices.Concat([]string{"push", "--reload", noteVersions}, flags, []string{name})
}

// orderHistory is a history of versioned files.
type orderHistory struct {
	*history
	version      int
	acknowledged []string // the entries that the oldest node has run
}

// RunWithStaleManagers runs such a history on the cluster of the manager at $M and the nodes at $W1 and $W2.
func RunWithStaleManagers(ts *testscript.TestScript, seed uint64, cluster Cluster) {
	h := &orderHistory{history: newHistory(ts, seed, cluster)}
	h.addServer(ts.Getenv("W2"))
	h.must("push", "--baseline", "--wait", "--reload", noteVersions, h.edit(versioned[0]))
	for _, name := range versioned[1:] {
		h.pushNewVersion(name)
	}

	events := []func(){h.overlap, h.overlap, h.promoteHalted, h.promoteStopped, h.restore, h.rollBack}
	h.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	for _, event := range events {
		event()
		h.pushFromCron()
		h.catchUp()
		h.pushFromCron()
		h.checkVersions()
		h.checkAcknowledged()
		h.repairManager()
		h.pushSomething()
	}
	h.must("wait")
	h.checkVersions()
	for _, s := range h.servers {
		h.Check(h.Exec("diff", "-r", h.here(dir), s.root+dir))
	}
}

// edit writes the next version of a file on the manager.
func (h *orderHistory) edit(name string) string {
	h.version++
	h.writeVersion(name, h.version)
	return name
}

func (h *orderHistory) writeVersion(name string, version int) {
	h.Check(os.MkdirAll(h.here(path.Dir(name)), 0o755))
	h.Check(os.WriteFile(h.here(name), fmt.Appendln(nil, version), 0o644))
}

// pushNewVersion edits and pushes a file, and waits for the oldest node. Other nodes may be halted or stopped.
func (h *orderHistory) pushNewVersion(name string) {
	h.must(pushOf(h.edit(name))...)
	h.await(strings.TrimSpace(h.ReadFile("stdout")))
}

// runEdit is like pushNewVersion, but a command edits the file on each server.
func (h *orderHistory) runEdit(name string) {
	h.version++
	h.must("run", "--", fmt.Sprintf("echo %d >$IWX_ROOT%s; %s", h.version, name, noteVersions))
	h.await(queuedAs.FindStringSubmatch(h.ReadFile("stderr"))[1])
}

// queuedAs finds the number of a new entry.
var queuedAs = regexp.MustCompile(`queued as (\d+)`)

// await waits until the oldest node has run an entry.
func (h *orderHistory) await(entry string) {
	h.cluster.AwaitEntry(h.oldest(), entry)
	h.acknowledged = append(h.acknowledged, entry)
}

func (h *orderHistory) anyFile() string { return versioned[h.IntN(len(versioned))] }

func (h *orderHistory) pushSomething() {
	for range 1 + h.IntN(3) {
		h.pushNewVersion(h.anyFile())
	}
	h.runEdit(h.anyFile())
}

// overlap edits and pushes a file while an earlier push of it, or of its directory, is in its reload on the manager.
func (h *orderHistory) overlap() {
	name := h.edit(h.anyFile())
	h.version++
	script := fmt.Sprintf("rm meanwhile; echo %d >.%s; iwx-queue %s\n", h.version, name, queue.Join(pushOf(name, "--wait")))
	h.Check(os.WriteFile(h.here("/meanwhile"), []byte(script), 0o644))
	h.must(pushOf([]string{name, path.Dir(name)}[h.IntN(2)])...)
	h.must("wait")
}

// promoteHalted switches over to a standby that has halted before some pushes.
func (h *orderHistory) promoteHalted() {
	successor := h.pickSuccessor()
	h.Logf("> %s halts and takes over", successor)
	repaired := fmt.Sprint("/repaired", h.version)
	h.cluster.SwitchOverToHalted(successor.root, func() {
		err := h.queue("add", "--wait", "--node", h.cluster.Name(successor.root), "--", "test -e $IWX_ROOT"+repaired)
		if err == nil {
			h.Fatalf("%s has not halted", successor)
		}
		h.pushSomething()
	})
	h.manager, h.standby = successor, h.manager
	h.Check(os.WriteFile(h.here(repaired), nil, 0o644))
}

// promoteStopped fails over to a standby whose daemon was stopped during some pushes.
func (h *orderHistory) promoteStopped() {
	successor := h.pickSuccessor()
	h.Logf("> %s stops and takes over", successor)
	h.cluster.FailOverToStopped(successor.root, h.pushSomething)
	h.manager, h.standby = successor, h.manager
}

// restore replaces the manager with a new server, from a backup that lacks some pushes. That server has stock files.
func (h *orderHistory) restore() {
	h.Logf("> %s is restored", h.manager)
	h.dropStandby()
	h.cluster.Restore(h.pushSomething)
	for _, name := range versioned {
		h.writeVersion(name, 0)
	}
}

// rollBack takes the manager's disk back to a snapshot that lacks some pushes and commands.
func (h *orderHistory) rollBack() {
	h.Logf("> %s is rolled back", h.manager)
	h.dropStandby()
	h.cluster.RollBack(h.pushSomething)
}

func (h *orderHistory) dropStandby() {
	if h.standby != nil {
		h.cluster.DropStandby(h.standby.root)
		h.standby = nil
	}
}

// pushFromCron pushes each directory and each file, as they are.
func (h *orderHistory) pushFromCron() {
	for _, name := range slices.Concat(directories, versioned) {
		h.mayRefuse("may be out of date|has also changed on", pushOf(name, "-q", "--if-changed")...)
	}
	h.mayRefuse("may be out of date|has also changed on", "push", "-q", "--all")
	h.must("wait")
}

// mayRefuse runs a command of iwx-queue that must either succeed or fail for a reason that matches.
func (h *orderHistory) mayRefuse(reason string, args ...string) {
	err := h.queue(args...)
	if err != nil && !regexp.MustCompile(reason).MatchString(h.ReadFile("stderr")) {
		h.Fatalf("seed %d: %v", h.seed, err)
	}
}

// catchUp ends the manager's backlog, and skips about half of its entries.
func (h *orderHistory) catchUp() {
	h.must("catch-up", "--dry-run")
	args := []string{"catch-up"}
	for line := range strings.Lines(h.ReadFile("stdout")) {
		var entry int
		_, err := fmt.Sscanf(line, "would run %d:", &entry)
		if err == nil && h.IntN(2) == 0 {
			args = append(args, "--skip", strconv.Itoa(entry))
		}
	}
	// A push has to be skipped if the backup lacks its content, and a command has since changed the file on every node.
	for h.queue(args...) != nil {
		lost := regexp.MustCompile(`entry (\d+) failed .* no server has the pushed version`).FindStringSubmatch(h.ReadFile("stderr"))
		if lost == nil {
			h.Fatalf("seed %d: the catch-up has failed", h.seed)
		}
		args = []string{"catch-up", "--skip", lost[1]}
	}
}

// repairManager copies the files from the oldest node, after which the manager must be able to push them again.
func (h *orderHistory) repairManager() {
	h.Check(h.Exec("cp", "-rT", h.oldest()+dir, h.here(dir)))
	for _, name := range directories {
		h.must(pushOf(name, "--wait")...)
	}
	h.Check(os.Remove(h.here("/had"))) // Only the versions that a server gets as a node count.
}

// checkVersions fails if a node's log has a file in a lower version than before.
func (h *orderHistory) checkVersions() {
	for _, s := range h.servers {
		text, err := os.ReadFile(s.root + "/had")
		if s == h.manager || os.IsNotExist(err) {
			continue
		}
		h.Check(err)
		highest := map[string]int{}
		for line := range strings.FieldsSeq(string(text)) {
			name, number, _ := strings.Cut(line, ":")
			version, err := strconv.Atoi(number)
			h.Check(err)
			if version < highest[name] {
				h.Fatalf("seed %d: %s has got version %d of %s after version %d", h.seed, s, version, name, highest[name])
			}
			highest[name] = version
		}
	}
}

func (h *orderHistory) checkAcknowledged() {
	h.must("list", "-H", "-o", "entry")
	listed := strings.Fields(h.ReadFile("stdout"))
	for _, entry := range h.acknowledged {
		if !slices.Contains(listed, entry) {
			h.Fatalf("seed %d: the manager %s lacks entry %s, which the oldest node has run", h.seed, h.manager, entry)
		}
	}
}
