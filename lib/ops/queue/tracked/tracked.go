// Package tracked compares a server's files with those that every server should have. The manager's differences are
// edits, which a push sends, and a node's are drift. The package changes no tracked file.
package tracked

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/queue"
	"iwx/lib/queue/baseline"
	"iwx/lib/queue/install"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Set is the tracked files as one server knows them.
type Set struct {
	*baseline.State // at the end of the history
	History         *baseline.History
	Head            queue.Position // of the log, before the history was read
	Notes           *Notes

	server *local.Server
}

// Load reads the tracked files from this server's log.
func Load(ctx context.Context, server *local.Server) (*Set, error) {
	head, err := server.Store.Head(ctx)
	if err != nil {
		return nil, err
	}
	history, err := server.Store.Revisions(ctx)
	if err != nil {
		return nil, err
	}
	notes, err := readNotes(server)
	if err != nil {
		return nil, err
	}
	return &Set{State: history.State(baseline.End, nil), History: history, Head: head, Notes: notes, server: server}, nil
}

// Propose changes the set as if a revision for this server were the last entry, and returns that entry.
func (s *Set) Propose(revision *queue.Revision) *baseline.Entry {
	entry := &baseline.Entry{OpID: queue.OpID{Epoch: baseline.End, Seq: baseline.End}, Revision: revision, Targets: queue.Members()}
	s.History.Add(entry)
	s.History.MarkUndone()
	if revision.Kind == queue.RevisionUndo {
		s.State = s.History.State(baseline.End, nil)
	} else if !revision.IsOneOff {
		s.Apply(entry)
	}
	return entry
}

// Open is Load for a manager that is about to queue a revision. It fails while a member is too old for that, and adopts the
// pushes of earlier releases first.
func Open(ctx context.Context, server *local.Server) (*Set, error) {
	older, err := olderNodes(ctx, server)
	if err != nil {
		return nil, err
	}
	if older != nil {
		err := fault.New(fault.Failed, "nothing can be pushed until iwx is upgraded on %s", human.JoinAtMost(older, maxNamed))
		return nil, fault.Hint(err, upgradeHint)
	}
	set, err := Load(ctx, server)
	if err != nil || !set.History.NeedsAdoption {
		return set, err
	}
	if err := set.adopt(ctx); err != nil {
		return nil, fault.Errorf("cannot adopt the earlier pushes: %w", err)
	}
	return Load(ctx, server)
}

const upgradeHint = "upgrade iwx on every node, and start iwx-queued there; see iwx-upgrade(7)\n" +
	"remove a node that is gone for good: iwx-node delete --force NAME"

// olderNodes returns the names of the members that cannot run a revision.
func olderNodes(ctx context.Context, server *local.Server) ([]string, error) {
	members, err := server.Store.Statuses(ctx)
	var names []string
	for _, member := range members {
		if member.Protocol < cluster.ProtocolRevisions {
			names = append(names, member.Name)
		}
	}
	return names, err
}

// ManagerKey returns the manager's key for digests.
func ManagerKey(server *local.Server) (queue.DigestKey, error) {
	logKey, err := pki.Store{Dir: server.PKI}.LogKey()
	if err != nil {
		return nil, err
	}
	return queue.NewDigestKey(logKey.Seed()), nil
}

// savedKey is a node's copy of the key, which is kept apart from the log.
type savedKey struct {
	Cluster string
	Key     queue.DigestKey
}

// Key returns the key for digests on any server. A node fetches it once.
func Key(ctx context.Context, server *local.Server) (queue.DigestKey, error) {
	if server.IsManager() {
		return ManagerKey(server)
	}
	file, saved := filepath.Join(server.Replaced, "key"), savedKey{}
	if install.ReadGob(file, &saved) == nil && saved.Cluster == server.Identity.ClusterID {
		return saved.Key, nil
	}
	var secrets local.Secrets
	if err := secrets.FetchContents(ctx, server, nil); err != nil {
		return nil, err
	}
	return secrets.Key, install.WriteGob(file, savedKey{server.Identity.ClusterID, secrets.Key})
}

// NewScanner returns a scanner of this server's files.
func NewScanner(ctx context.Context, server *local.Server) (*install.Scanner, error) {
	key, err := Key(ctx, server)
	return install.NewScanner(server.Root, key), err
}

// WithCache calls use with a scanner that knows what the earlier ones of the manager's tools have read.
func WithCache(ctx context.Context, server *local.Server, use func(*install.Scanner) error) error {
	scanner, err := NewScanner(ctx, server)
	if err != nil {
		return err
	}
	cache := filepath.Join(server.Replaced, "digests")
	scanner.Load(cache)
	err = use(scanner)
	_ = scanner.Save(cache) // Without it, the next scan only takes longer.
	return err
}

// IsScratchFile reports whether a path has the name of a swap file or a backup of vim, nano or Emacs, of the lock that
// certbot holds while its hooks run, or of the directory that a new file system has.
func IsScratchFile(name string) bool {
	return slices.ContainsFunc([]string{".*.sw[a-p]", "*~", ".#*", "#*#", ".certbot.lock", "lost+found"}, func(pattern string) bool {
		matches, _ := path.Match(pattern, path.Base(name)) // The patterns are valid.
		return matches
	})
}

// IsTemporary reports whether a path is in a directory that the system empties by itself.
func IsTemporary(name string) bool {
	return host.NewPathSet([]string{"/tmp", "/var/tmp", "/run", "/dev/shm"}).Covers(name)
}

// maxNamed limits the files that a message names.
const maxNamed = 10

// QuoteAll returns some paths for a message, and leaves some out if there are many.
func QuoteAll(paths []string) string {
	return human.JoinAtMost(lists.Map(paths, queue.Quote), maxNamed)
}

// Arguments returns the first of some paths for the command in a hint: as many as fit into a few lines. No directory
// stands in for them, since such a command would overwrite more than the message has named.
func Arguments(paths []string) string {
	const longest = 160
	count := 1
	for count < len(paths) && len(queue.Join(paths[:count+1])) <= longest {
		count++
	}
	return queue.Join(paths[:min(count, len(paths))])
}

// OverwriteCommand returns the command that decides for the manager's version of some paths.
func OverwriteCommand(rules queue.Rules, isOnManager func(string) bool, paths []string) string {
	flags := "--overwrite "
	if slices.ContainsFunc(paths, func(path string) bool { return !isOnManager(path) && !rules.Mirrors(path) }) {
		flags += "--delete "
	}
	return "iwx-queue push " + flags + Arguments(Outermost(paths))
}

// Outermost returns the paths without those that are below another one, in order.
func Outermost(paths []string) []string {
	all := host.NewPathSet(paths)
	return lists.Filter(lists.Unique(paths), func(name string) bool { return !all.Covers(queue.Parent(name)) })
}

// UntrackedPaths returns the paths that all present nodes have got from a push, but that new nodes will not get.
func (s *Set) UntrackedPaths() []string {
	var paths []string
	for _, entry := range s.History.Entries {
		if !entry.IsOneOff || entry.Kind != queue.RevisionPush || entry.Targets.Scope != queue.ScopeMembers || entry.IsWithdrawn(baseline.End) {
			continue
		}
		for _, rule := range entry.Rules {
			_, err := os.Lstat(filepath.Join(s.server.Root, rule.Path))
			if err == nil && !s.Rules.Tracks(rule.Path) && !IsTemporary(rule.Path) {
				paths = append(paths, rule.Path)
			}
		}
	}
	return Outermost(paths)
}
