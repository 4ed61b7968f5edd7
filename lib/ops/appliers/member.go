package appliers

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/sys/lists"
)

// copyLimit allows a backup of a gigabyte over 1 Mbit/s; the manager cuts off a
// transfer without progress long before.
const copyLimit = 2 * time.Hour

// memberAppliers returns the appliers of what only nodes do: follow the manager's address, watch their own sockets,
// report a silent manager, and copy its backups.
func memberAppliers(s *local.Server, now func() time.Time) []desired.Applier {
	if s.IsManager() {
		return nil
	}
	fetchBackup := func(ctx context.Context, name string, w io.Writer) error {
		client, err := s.ManagerClient(ctx, nil, now)
		if err != nil {
			return err
		}
		defer client.Close()
		return client.Backup(ctx, name, w)
	}
	copier := statebackup.Copier{Shelf: s.Shelf(), Now: now, Fetch: fetchBackup}
	return []desired.Applier{
		{Kind: cluster.KindManager, Applier: &managerApplier{server: s, now: now}},
		desired.WatchApplier(),
		{Kind: alert.Kind, Applier: desired.Passive[alert.Spec]{}},
		{Kind: statebackup.CopyKind, Applier: copier, Limit: copyLimit},
	}
}

// managerApplier is the applier of cluster.KindManager.
type managerApplier struct {
	server *local.Server
	now    func() time.Time
}

// spec returns the addresses in an item.
func (a *managerApplier) spec(item converge.Item) (list []netip.AddrPort, err error) {
	var spec cluster.ManagerSpec
	if err := json.Unmarshal(item.Spec, &spec); err != nil {
		return nil, err
	}
	if len(spec.Addresses) == 0 {
		return nil, fmt.Errorf("%s contains no address", item)
	}
	return spec.Addresses, nil
}

// Check implements converge.Applier.
func (a *managerApplier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	list, err := a.spec(item)
	if err != nil {
		return "", err
	}
	identity, err := a.server.Store.Identity(ctx)
	if err != nil || slices.Equal(identity.ManagerAddresses(), list) {
		return "", err
	}
	return "look for the manager at " + lists.Join(list, ", then at ", netip.AddrPort.String), nil
}

// Apply implements converge.Applier. It saves a new address only if the manager answers there: with
// a wrong one, the node would not receive a correction.
func (a *managerApplier) Apply(ctx context.Context, item converge.Item) error {
	list, err := a.spec(item)
	if err != nil {
		return err
	}
	identity, err := a.server.Store.Identity(ctx)
	if err != nil {
		return err
	}
	if list[0] != identity.Manager {
		if err := CheckManager(ctx, a.server, list[0], a.now); err != nil {
			return err
		}
	}
	if err := a.server.Store.SetManager(ctx, list[0], list[1:]...); err != nil {
		return err
	}
	a.server.Poke()
	return nil
}

// Remove implements converge.Applier. It keeps the addresses: a node that leaves has to notify the
// manager.
func (a *managerApplier) Remove(context.Context, converge.Item) error { return nil }

// CheckManager connects to the manager at one address, and fails unless that accepts this node.
func CheckManager(ctx context.Context, s *local.Server, addr netip.AddrPort, now func() time.Time) error {
	client, err := s.ManagerClient(ctx, nil, now)
	if err != nil {
		return err
	}
	defer client.Close()
	client.SetManagers([]netip.AddrPort{addr})
	_, err = client.Hello(ctx)
	return err
}
