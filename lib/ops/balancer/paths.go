package balancer

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"time"

	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/condition"
	"iwx/lib/lb"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/wait"
)

// PathResult says whether visitors get through to a node, or if Node is empty, to a virtual IP.
type PathResult struct {
	lb.Path
	preflight.Result
	Node, Name string

	Absent    bool // nobody took part in the test, or nothing depends on it
	Awaited   bool // the node can take part, but never has
	Passed    bool // the path has worked at some time
	Inherited bool // the path was in use before iwx began to test paths
	Repeated  bool // the previous test had the same result
}

// Check returns the result as iwx-lb preflight shows it.
func (r PathResult) Check() prereq.Check {
	name := preflight.NameNetwork + " " + r.Name
	if r.Node == "" {
		name = "visitors " + r.VIP.String()
	}
	return prereq.Check{Name: name, Status: r.Status, Detail: r.Detail, Remedy: r.Remedy}
}

// WarnOfPaths reports the results that are not ok.
func WarnOfPaths(ui local.UI, results []PathResult) {
	for _, r := range results {
		if r.Status != prereq.OK {
			ui.Warnf("%s: %s; %s", r.Check().Name, r.Detail, r.Remedy)
		}
	}
}

// savedPaths returns the last results, or nil if an earlier version set up this manager and no test has run
// since. The next test replaces a file that cannot be read.
func savedPaths(s *local.Server) (list []PathResult) {
	_ = atomicfile.ReadJSON(s.PathTests, &list)
	return list
}

// ResetPaths makes a new manager test every path before it uses it.
func ResetPaths(s *local.Server) error { return atomicfile.Write(s.PathTests, []byte("[]"), 0o600) }

func findPath(list []PathResult, node string, path lb.Path) PathResult {
	if i := slices.IndexFunc(list, func(r PathResult) bool { return r.Node == node && r.Path == path }); i >= 0 {
		return list[i]
	}
	return PathResult{Awaited: true}
}

// savePaths combines new results with the previous ones. A node's path that has failed stays failed until it passes.
// inUse says that the cluster has been balancing.
func savePaths(s *local.Server, results []PathResult, inUse bool) error {
	before := savedPaths(s)
	after := lists.Map(results, func(r PathResult) PathResult {
		old := findPath(before, r.Node, r.Path)
		if old.Status == prereq.Fail && r.Status == prereq.Warn && r.Node != "" {
			old.Absent = true
			return old
		}
		r.Inherited = old.Inherited || before == nil && inUse
		r.Awaited, r.Passed, r.Repeated = r.Awaited && old.Awaited, old.Passed || r.Passed || r.Node != "" && r.Status == prereq.OK, r.Status == old.Status && (r.Absent == old.Absent || r.Status == prereq.Fail)
		return r
	})
	if slices.Equal(before, after) {
		return nil
	}
	defer daemon.Poke(s.Balance)
	return atomicfile.WriteJSON(s.PathTests, after)
}

const notTested = "its network path has not been tested yet"

// blocked returns lb.Server.Blocked. A node leaves a pool only if its path has worked before. Until then, an
// inherited path is only reported, so that an upgrade changes no pool.
func blocked(results []PathResult, setup *lb.Setup, server *lb.Server, reachable bool) map[lb.Path]lb.Block {
	blocks := map[lb.Path]lb.Block{}
	for _, path := range pathsOf(setup, server) {
		if r := findPath(results, server.ID, path); results == nil || r.Inherited && !r.Passed {
			continue
		} else if r.Status == prereq.Fail {
			blocks[path] = lb.Block{Reason: r.Detail + "; fix: " + r.Remedy, Evict: r.Passed && r.Repeated}
		} else if r.Awaited && reachable {
			blocks[path] = lb.Block{Reason: notTested}
		}
	}
	return blocks
}

// PathConditions returns the paths that have failed or could not be tested. It waits for a second test to confirm a
// result, unless that keeps a new node out of its pools.
func PathConditions(s *local.Server, setup *lb.Setup) (list []condition.Condition) {
	if !testsPaths(s, setup) || !s.Balancer().Runs() {
		return nil
	}
	for _, r := range savedPaths(s) {
		c := condition.Condition{Kind: condition.KindPath, Item: r.VIP.String(), Node: r.Name, State: "unconfirmed", Severity: condition.Warning, Detail: r.Detail, Hint: r.Remedy}
		switch {
		case r.Status == prereq.Fail && (r.Repeated || r.Node != "" && !r.Passed):
			c.State, c.Severity = "blocked", condition.Failed
		case r.Status == prereq.OK || !r.Repeated:
			continue
		case r.Absent, r.Node == "" && !r.Passed: // a silent node has a condition of its own, and a port may be closed only to the nodes
			c.Severity, c.Advice = condition.OK, true
		}
		list = append(list, c)
	}
	return list
}

// Intervals of the daemon's work on the network.
const (
	testEvery  = 30 * time.Second
	testAgain  = 3 * time.Second // while a result is in doubt
	lookEvery  = 10 * time.Second
	settleTime = 250 * time.Millisecond // after a change, which the other servers also have to apply
)

// repeat calls do whenever the setup or the list of servers changes, and after the pause that do returns.
func (b *balancer) repeat(name string, do func(context.Context, *wanted) (time.Duration, error)) daemon.Member {
	changed := wait.NewSignal()
	b.followers = append(b.followers, changed)
	return daemon.Member{Name: name, Run: func(ctx context.Context) error {
		var last *wanted
		var pause time.Duration
		same := func(x, y lb.Server) bool { return x.ID == y.ID && slices.Equal(x.Addrs, y.Addrs) }
		for waited := wait.Stopwatch(); !b.Sandboxed() && wait.Sleep(ctx, settleTime) == nil; {
			w := b.wanted.Load()
			if w.switching {
				continue
			}
			if waited() < pause && reflect.DeepEqual(last.setup, w.setup) && slices.EqualFunc(last.servers, w.servers, same) {
				_, _ = wait.For(ctx, changed, pause-waited())
				continue
			}
			pause = testEvery
			if err := panics.Try(b.log, name, func() (err error) { pause, err = do(ctx, w); return err }); err != nil && ctx.Err() == nil {
				b.log.Error("cannot update the "+name, "error", err)
			}
			last, waited = w, wait.Stopwatch()
		}
		return nil
	}}
}

func (b *balancer) testPaths(ctx context.Context, w *wanted) (time.Duration, error) {
	s := *b.Server
	s.Config = w.config
	awaited := func(s lb.Server) bool {
		return slices.Contains(slices.Collect(maps.Values(s.Blocked)), lb.Block{Reason: notTested})
	}
	results, err := TestPaths(ctx, &s)
	if results != nil && slices.ContainsFunc(savedPaths(&s), func(r PathResult) bool { return !r.Repeated && !r.Absent && r.Status != prereq.OK }) || slices.ContainsFunc(b.wanted.Load().servers, awaited) {
		return testAgain, err
	}
	return testEvery, err
}

// divert sends visitors to HAProxy once that runs. From then on the engine changes the rules, and iwx-queued repairs them.
func (b *balancer) divert(ctx context.Context, w *wanted) (time.Duration, error) {
	if !w.config.LB.SharePorts {
		return lookEvery, nil
	}
	isKnown, err := b.proxy.Divert(ctx)
	if err != nil || !isKnown {
		return lookEvery, err
	}
	return wait.Long, nil
}
