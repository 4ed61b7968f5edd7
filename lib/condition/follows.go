package condition

import (
	"slices"
	"strings"
)

// This file says which conditions follow from which, so that an alert can name the cause first.

// The items of a self-test whose failure can have a cause that is a condition itself.
const (
	PartWeb      = "web server"
	PartShare    = "share"
	PartDatabase = "database"
)

// Pattern describes conditions. An empty list of states or items matches all.
type Pattern struct {
	Kind   string
	States []string
	Items  []string // An item may be followed by " on " and an address, as that of a pool is.
}

// Matches reports whether the pattern describes c.
func (p Pattern) Matches(c Condition) bool {
	item, _, _ := strings.Cut(c.Item, " on ")
	return c.Kind == p.Kind &&
		(p.States == nil || slices.Contains(p.States, c.State)) &&
		(p.Items == nil || slices.Contains(p.Items, item))
}

// The conditions that take part in the ordinary incidents.
var (
	FailedManager   = Pattern{Kind: KindManager, States: []string{"does not answer", "broken"}}
	UnreachableNode = Pattern{Kind: KindQueue, States: []string{"unreachable"}}
	FullDisk        = Pattern{Kind: KindDisk, States: []string{"full"}}
	BrokenMount     = Pattern{Kind: KindStorage, States: []string{"hung", "missing"}}
	StoppedNFS      = Pattern{Kind: KindStorage, States: []string{"not served"}}
	SilentWebServer = Pattern{Kind: KindWebServer}
	FailedSelfTest  = Pattern{Kind: KindSelfTest, States: []string{"failed"}}
	FailedSelfTests = Pattern{Kind: KindSelfTest, States: []string{"failed on all servers"}}
	WebPool         = Pattern{Kind: KindPool, Items: []string{"http", "https"}}
	EmptyWebPool    = Pattern{Kind: KindPool, States: []string{"failed"}, Items: WebPool.Items}

	// The item of an external database server is its name. The manager's MariaDB has none.
	UnwritableDatabase = Pattern{Kind: KindDatabases, States: []string{"not writable"}}
	UnwritableMariaDB  = Pattern{Kind: KindDatabases, States: UnwritableDatabase.States, Items: []string{""}}
)

// causes lists what each cause leads to, on its own server and on any server. It must have no cycle.
var causes = []struct {
	cause          Pattern
	here, anywhere []Pattern
}{
	{cause: FailedManager, anywhere: []Pattern{{Kind: KindFailover}, selfTest(PartShare, PartDatabase)}},
	{cause: FullDisk, here: []Pattern{UnwritableMariaDB, {Kind: KindDiskUsage}}},
	{cause: UnwritableMariaDB, anywhere: []Pattern{{Kind: KindFailover}, {Kind: KindReplica}}},
	{cause: UnwritableDatabase, anywhere: []Pattern{selfTest(PartDatabase)}},
	{cause: StoppedNFS, anywhere: []Pattern{BrokenMount, selfTest(PartShare)}},
	{
		cause:    BrokenMount,
		here:     []Pattern{selfTest(PartShare), {Kind: KindPool}, {Kind: KindSites}, {Kind: KindProfile}},
		anywhere: []Pattern{{Kind: KindSelfTest, States: FailedSelfTests.States, Items: []string{PartShare}}, EmptyWebPool},
	},
	{cause: SilentWebServer, here: []Pattern{selfTest(PartWeb), WebPool}, anywhere: []Pattern{EmptyWebPool}},
	{cause: FailedSelfTest, here: []Pattern{WebPool}},
	{cause: UnreachableNode, anywhere: []Pattern{{Kind: KindPool, States: EmptyWebPool.States}}},
}

func selfTest(parts ...string) Pattern { return Pattern{Kind: KindSelfTest, Items: parts} }

// FollowsFrom reports whether c is to be expected while cause lasts. sameServer says whether one server has both.
func (c Condition) FollowsFrom(cause Condition, sameServer bool) bool {
	if c.Kind == KindProfile && !strings.HasPrefix(c.Item, "mount ") {
		return false // The other items of a profile have causes of their own.
	}
	matches := func(p Pattern) bool { return p.Matches(c) }
	for _, rule := range causes {
		if !rule.cause.Matches(cause) {
			continue
		}
		if slices.ContainsFunc(rule.anywhere, matches) || sameServer && slices.ContainsFunc(rule.here, matches) {
			return true
		}
	}
	return false
}
