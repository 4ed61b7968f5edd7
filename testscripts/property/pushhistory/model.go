package pushhistory

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

// This file has a history with edits on both sides, commands that edit files, exceptions, new nodes, takeovers and a
// manager's disk that goes back in time. A model predicts every file of every server, and whether each push is refused.

// modelled are the files of the history. They are in one mirrored directory, beside one that never changes.
var modelled = []string{dir + "/a", dir + "/b", dir + "/c", dir + "/d"}

// disk has the contents of the files by path. A missing file has none.
type disk map[string]string

// model is what the cluster should be.
type model struct {
	*history
	pushed   disk
	disks    map[*server]disk
	excepted map[*server]map[string]bool

	afterRun disk // the versions that a command has given all servers since their last push
	thisRun  disk // those of them since the last takeover or rollback
	held     disk // the manager's versions that already differed when it took over
}

// RunWithModel runs such a history on the cluster of the manager at $M and the nodes at $W1 and $W2.
func RunWithModel(ts *testscript.TestScript, seed uint64, steps int, cluster Cluster) {
	m := &model{
		history: newHistory(ts, seed, cluster), pushed: disk{}, afterRun: disk{}, thisRun: disk{}, held: disk{},
		disks: map[*server]disk{}, excepted: map[*server]map[string]bool{},
	}
	m.addServer(ts.Getenv("W2"))
	for _, s := range m.servers {
		m.disks[s], m.excepted[s] = disk{}, map[string]bool{}
	}
	m.write(dir+"/anchor", "")
	m.must("push", "--wait", "--delete", dir)

	events := []func(){m.join, m.takeOver(cluster.SwitchOver), m.rollBack, m.takeOver(cluster.FailOver), m.join}
	m.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	period := steps / len(events)
	for m.step = range steps {
		m.next()
		if m.step%period == period/2 {
			events[m.step/period]()
		}
		m.must("wait")
		m.compare()
	}
}

func (m *model) next() {
	switch path := modelled[m.IntN(len(modelled))]; m.IntN(10) {
	case 0, 1, 2:
		m.edit(m.manager, path)
		m.pushAll()
	case 3:
		m.edit(m.manager, path)
	case 4, 5:
		m.edit(m.anyNode(), path)
	case 6:
		m.runEdit(path)
	case 7:
		m.overwrite(path)
	default:
		m.pushAll()
	}
}

func (m *model) nodes() []*server {
	return slices.DeleteFunc(slices.Clone(m.servers), func(s *server) bool { return s == m.manager })
}

func (m *model) anyNode() *server { return m.nodes()[m.IntN(len(m.nodes()))] }

// edit writes a version of a file that no server has had, or deletes the file.
func (m *model) edit(s *server, path string) {
	text := fmt.Sprintf("%s-%d", s, m.Uint32())
	if m.IntN(5) == 0 {
		text = ""
		m.Check(os.RemoveAll(s.root + path))
	} else {
		m.Check(os.WriteFile(s.root+path, []byte(text), 0o644))
	}
	m.Logf("> %s has %q in %s", s, text, path)
	m.disks[s][path] = text
}

// runEdit has a command write a file on all servers.
func (m *model) runEdit(path string) {
	text := fmt.Sprint("run-", m.Uint32())
	m.must("run", "--", fmt.Sprintf("printf %s >$IWX_ROOT%s", text, path))
	if m.isHeld(path) {
		m.held[path] = text
	} else {
		delete(m.held, path)
		m.afterRun[path], m.thisRun[path] = text, text
	}
	for _, s := range m.servers {
		m.disks[s][path] = text
	}
}

func (m *model) isHeld(path string) bool {
	version, isNoted := m.held[path]
	own := m.disks[m.manager][path]
	return isNoted && version == own && own != m.pushed[path]
}

// edits returns the paths that a push of all files sends.
func (m *model) edits() (paths []string) {
	for _, path := range modelled {
		own := m.disks[m.manager][path]
		isUnanimous := !slices.ContainsFunc(m.nodes(), func(s *server) bool { return m.disks[s][path] != own })
		if own != m.pushed[path] && !m.excepted[m.manager][path] && (!m.isHeld(path) || isUnanimous) {
			paths = append(paths, path)
		}
	}
	return paths
}

// conflicts reports whether a node has changed a file that the manager has changed too.
func (m *model) conflicts(s *server, path string) bool {
	has := m.disks[s][path]
	afterRun, hasRun := m.thisRun[path]
	return !m.excepted[s][path] && has != m.pushed[path] && has != m.disks[m.manager][path] && !(hasRun && has == afterRun)
}

// pushAll pushes all files. If that has to be refused, it decides each conflict for one side, and pushes again.
func (m *model) pushAll() {
	for _, path := range m.edits() {
		for _, s := range m.nodes() {
			if !m.conflicts(s, path) {
				continue
			}
			if m.queue("push", "--all") == nil || !strings.Contains(m.ReadFile("stderr"), "has also changed on") {
				m.Fatalf("seed %d: the push was not refused for %s on %s", m.seed, path, s)
			}
			m.compare()
			if m.IntN(2) == 0 {
				m.overwrite(path)
			} else {
				m.must("untrack", "--node", m.cluster.Name(s.root), path)
				m.must("wait")
				m.excepted[s][path] = true
			}
			m.pushAll()
			return
		}
	}
	m.must("push", "--all", "--wait")
	for _, path := range m.edits() {
		m.deliver(path)
	}
}

// overwrite decides for the manager's version of a file, which ends its exceptions.
func (m *model) overwrite(path string) {
	m.must("push", "--yes", "--wait", "--overwrite", path)
	for _, s := range m.servers {
		delete(m.excepted[s], path)
	}
	m.deliver(path)
}

func (m *model) deliver(path string) {
	if m.pushed[path] != m.disks[m.manager][path] {
		delete(m.afterRun, path)
		delete(m.thisRun, path)
		delete(m.held, path)
	}
	m.pushed[path] = m.disks[m.manager][path]
	for _, s := range m.nodes() {
		if !m.excepted[s][path] {
			m.disks[s][path] = m.pushed[path]
		}
	}
}

func (m *model) join() {
	m.Logf("> a node joins")
	m.addServer(m.cluster.Join(fmt.Sprint("web", len(m.servers))))
	joined := m.servers[len(m.servers)-1]
	m.disks[joined], m.excepted[joined] = maps.Clone(m.pushed), map[string]bool{}
}

// takeOver returns the event in which a node replaces the manager.
func (m *model) takeOver(promote func(root string)) func() {
	return func() {
		successor := m.pickSuccessor()
		m.Logf("> %s takes over", successor)
		m.must("wait")
		promote(successor.root)
		m.manager, m.standby = successor, m.manager
		m.holdDifferences()
	}
}

// rollBack takes the manager's disk back to before a command and some pushes, with which it then catches up.
func (m *model) rollBack() {
	m.Logf("> %s is rolled back", m.manager)
	if m.standby != nil {
		m.cluster.DropStandby(m.standby.root)
		m.standby = nil
	}
	files := maps.Clone(m.disks[m.manager])
	m.cluster.RollBack(func() {
		m.runEdit(modelled[2])
		m.must("wait")
		files[modelled[2]] = m.disks[m.manager][modelled[2]]
		before := maps.Clone(m.pushed)
		for _, path := range modelled[:2] {
			m.edit(m.manager, path)
			m.pushAll()
		}
		m.must("add", "--", "true")
		for _, path := range modelled {
			if m.pushed[path] != before[path] && !m.excepted[m.manager][path] {
				files[path] = m.pushed[path]
			}
		}
	})
	m.must("catch-up")
	m.disks[m.manager] = files
	m.holdDifferences()
}

func (m *model) holdDifferences() {
	m.held, m.thisRun = disk{}, disk{}
	for _, path := range modelled {
		own := m.disks[m.manager][path]
		if afterRun, hasRun := m.afterRun[path]; own != m.pushed[path] && !(hasRun && own == afterRun) {
			m.held[path] = own
		}
	}
}

// compare fails unless every server has the files of the model.
func (m *model) compare() {
	for _, s := range m.servers {
		for _, path := range modelled {
			text, err := os.ReadFile(s.root + path)
			if !os.IsNotExist(err) {
				m.Check(err)
			}
			if want := m.disks[s][path]; string(text) != want {
				m.Fatalf("seed %d, step %d: %s has %q in %s instead of %q", m.seed, m.step, s, text, path, want)
			}
		}
	}
}
