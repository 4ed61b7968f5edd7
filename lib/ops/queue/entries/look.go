package entries

import (
	"context"
	"fmt"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/ops/node/adhoc"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Presence is what the nodes of a batch have at a path. Those that are behind or do not answer count for neither.
type Presence struct {
	Lacking []string // the names of the nodes that have nothing there
	Links   int      // the number of nodes that have a symbolic link there
	Others  int      // and of those that have anything else
}

// lookLimit is the time that a node has for a test.
const lookLimit = 5 * time.Second

// The exit codes of lookScript, beside 0 for anything else.
const (
	foundNothing = 10
	foundLink    = 11
)

// lookScript looks at the path in $0.
var lookScript = fmt.Sprintf(`test -e "$IWX_ROOT$0" || exit %d; test ! -L "$IWX_ROOT$0" || exit %d`, foundNothing, foundLink)

// LookAt asks the nodes of the batch what they have at an absolute path, which is below their root directory.
func (b *Batch) LookAt(ctx context.Context, path string) (Presence, error) {
	var found Presence
	answers, err := b.askCurrent(ctx, "sh", "-c", lookScript, path)
	if err != nil {
		return found, err
	}
	for _, answer := range answers {
		switch {
		case answer.Outcome == cluster.OutcomeDone:
			found.Others++
		case answer.Outcome != cluster.OutcomeFailed:
		case answer.Code == foundNothing:
			found.Lacking = append(found.Lacking, answer.Server)
		case answer.Code == foundLink:
			found.Links++
		}
	}
	return found, nil
}

// askCurrent runs a test on the nodes of the batch. It leaves out those that are behind, since an earlier entry may
// still change their answer.
func (b *Batch) askCurrent(ctx context.Context, argv ...string) ([]adhoc.Answer, error) {
	last, err := b.Server.Store.LastEntry(ctx)
	if err != nil {
		return nil, err
	}
	current := lists.Filter(b.Nodes, func(n cluster.Node) bool { return n.Settled(last) })
	if current == nil {
		return nil, nil
	}
	return adhoc.Ask(ctx, b.Server, current, lookLimit, nil, argv...)
}

// lacking returns the names of the current nodes on which test(1) is false for these arguments, or "".
func (b *Batch) lacking(ctx context.Context, arguments ...string) (string, error) {
	answers, err := b.askCurrent(ctx, append([]string{"test"}, arguments...)...)
	if err != nil {
		return "", err
	}
	return deniedBy(answers), nil
}

// deniedBy returns the names of the nodes on which a test was false, or "".
func deniedBy(answers []adhoc.Answer) string {
	var names []string
	for _, answer := range answers {
		if answer.Outcome == cluster.OutcomeFailed && answer.Code == 1 {
			names = append(names, answer.Server)
		}
	}
	return human.JoinAtMost(names, 12)
}
