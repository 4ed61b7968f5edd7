package baseline

import (
	"maps"
	"slices"

	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// State is what the tracked files should be on every server.
type State struct {
	Rules      queue.Rules
	Exceptions map[string][]string // the IDs of the servers that keep their own version, by path
	Files      map[string]Row      // by path; a path that was deleted stays, so that new nodes delete it too
}

// NewState returns a state in which nothing is tracked.
func NewState() *State {
	return &State{Rules: queue.Rules{}, Exceptions: map[string][]string{}, Files: map[string]Row{}}
}

// State returns the state after entry number until. It includes the files of those one-off pushes for which withOneOff
// is true; that may be nil.
func (h *History) State(until uint64, withOneOff func(*Entry) bool) *State {
	state := NewState()
	largest := 0
	for _, entry := range h.Entries {
		largest = max(largest, len(entry.Files))
	}
	state.Files = make(map[string]Row, largest)
	for _, entry := range h.Entries {
		if entry.Seq > until {
			break
		}
		if !entry.IsWithdrawn(until) && (!entry.IsOneOff || withOneOff != nil && withOneOff(entry)) {
			state.Apply(entry)
		}
	}
	return state
}

// Apply changes the state as an entry does. An undo has no effect of its own: History.State leaves out its push.
func (s *State) Apply(entry *Entry) {
	if entry.Untracked != nil {
		s.forget(host.NewPathSet(entry.Untracked))
	}
	if !entry.IsOneOff && entry.Kind != queue.RevisionUndo {
		for _, rule := range entry.Rules {
			s.Rules[rule.Path] = rule
		}
	}
	for _, exception := range entry.Exceptions {
		s.Exceptions[exception.Path] = exception.Servers
		if exception.Servers == nil {
			delete(s.Exceptions, exception.Path)
		}
	}
	for i := range entry.Files {
		version := &entry.Files[i]
		if version.Kind == queue.ItemParent && s.Has(version.Path) {
			continue
		}
		s.Files[version.Path] = Row{version, entry}
	}
}

func (s *State) forget(paths host.PathSet) {
	maps.DeleteFunc(s.Rules, func(path string, _ queue.Rule) bool { return paths.Covers(path) })
	maps.DeleteFunc(s.Exceptions, func(path string, _ []string) bool { return paths.Covers(path) })
	maps.DeleteFunc(s.Files, func(path string, _ Row) bool { return paths.Covers(path) })
}

// Has reports whether the nodes get a file, a directory or a link at a path.
func (s *State) Has(path string) bool {
	row, found := s.Files[path]
	return found && row.Exists()
}

// Exists reports whether the row is that of a file, a directory or a link that was pushed.
func (r Row) Exists() bool { return r.Kind != queue.ItemGone && r.Kind != queue.ItemParent }

// Version returns the version of a path, which is queue.Gone if it has none.
func (s *State) Version(path string) *queue.Item {
	if row, found := s.Files[path]; found && row.Kind != queue.ItemParent {
		return row.Item
	}
	return new(queue.Gone(path))
}

// Excepts reports whether a server keeps its own version of a path.
func (s *State) Excepts(path, server string) bool {
	if len(s.Exceptions) == 0 {
		return false
	}
	for ; path != ""; path = queue.Parent(path) {
		if slices.Contains(s.Exceptions[path], server) {
			return true
		}
	}
	return false
}

// Spares reports whether a push leaves a path alone on a server: it is excepted there, or it is a deleted directory with
// something in it that is.
func (s *State) Spares(path, server string) bool {
	if s.Excepts(path, server) {
		return true
	}
	if row, found := s.Files[path]; !found || row.Kind != queue.ItemGone {
		return false
	}
	for inner, servers := range s.Exceptions {
		if host.Within(inner, path) && slices.Contains(servers, server) {
			return true
		}
	}
	for inner, rule := range s.Rules {
		if rule.Off && host.Within(inner, path) {
			return true
		}
	}
	return false
}

// Roots returns the paths of the rules that are not off, in order.
func (s *State) Roots() []string {
	var paths []string
	for _, rule := range s.Rules.Sorted() {
		if !rule.Off {
			paths = append(paths, rule.Path)
		}
	}
	return paths
}
