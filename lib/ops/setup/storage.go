package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/converge/storage"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/panics"
)

// testStorage tests the external storage in here.Config, first from the manager alone and then with every node.
// inUse allows the mount points to hold the storage that it is going to replace.
func (here *Host) testStorage(inUse bool) error {
	if err := here.ReadFacts(netip.Addr{}, netip.Addr{}); err != nil {
		return err
	}
	h := here.PreflightHost(preflight.Manager)
	h.MountPointsInUse = inUse
	probes := lists.Filter(h.Probes(), func(p preflight.Probe) bool { return p.Name == prereq.NameStorage })
	ended := here.AnnounceIfSlow("test the new storage")
	checks := preflight.Run(here.Ctx, probes, limitFor(h))
	ended()
	for _, c := range checks {
		if c.Status == prereq.Fail {
			return fault.Hint(fault.New(fault.Failed, "%s; nothing was changed", c.Detail), "%s", c.Remedy)
		}
	}
	here.PrintWarnings(checks)
	return here.testStorageWithNodes()
}

// errUnreachable marks a node that has not taken part in the test. It may be down, or run an older version.
var errUnreachable = errors.New("cannot ask it")

// testStorageWithNodes has each node write to the share with the homes while the manager watches.
func (here *Host) testStorageWithNodes() error {
	nodes, err := here.Store.Statuses(here.Ctx)
	own, ownErr := storage.Mounts(here.Config.Storage, true)
	theirs, theirErr := storage.Mounts(here.Config.Storage, false)
	share := slices.IndexFunc(own, func(m storage.Mount) bool { return host.Within(here.Config.Homes(), m.Path) })
	if err = cmp.Or(err, ownErr, theirErr); err != nil || share < 0 || !here.Config.Storage.Enabled {
		return err
	}
	ended := here.AnnounceIfSlow("test the new storage with the nodes")
	sharing := storage.Sharing{Command: command.Run, Dir: here.Run}
	results := panics.Each(len(nodes), 8, func(i int) error {
		return sharing.FromManager(here.Ctx, own[share], theirs[share], here.writerOn(&nodes[i]))
	})
	ended()
	var failures []string
	for i, err := range results {
		if errors.Is(err, errUnreachable) || errors.Is(err, storage.ErrGrace) {
			here.Warnf("the storage was not tested with %s: %v", nodes[i].Name, err)
		} else if err != nil {
			failures = append(failures, fmt.Sprintf("%s cannot use %s: %v", nodes[i].Name, own[share].Source, err))
		}
	}
	if failures == nil {
		return here.Ctx.Err()
	}
	return fault.Hint(fault.New(fault.Failed, "%s; nothing was changed", strings.Join(failures, "\n")),
		"prepare the storage for every server; see iwx-storage(7)")
}

// writerOn returns the writer that a node's daemon offers.
func (here *Host) writerOn(node *cluster.Node) storage.Writer {
	return func(ctx context.Context, r storage.WriteRequest) error {
		var failure string
		if err := channel.Ask(ctx, here.Run, node, storage.WriteService, r, &failure); err != nil {
			return fmt.Errorf("%w: %w", errUnreachable, err)
		} else if failure != "" {
			return errors.New(failure)
		}
		return nil
	}
}
