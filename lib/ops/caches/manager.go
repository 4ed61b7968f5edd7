package caches

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/cluster/channel"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/sys/host"
)

// Manager is the part of the manager's daemon that serves the caches to the nodes, and watches them.
type Manager struct {
	Server    *local.Server
	Members   func() []cluster.Registration
	Switching func() bool
}

func (m Manager) forwarded() []Cache {
	return Parse(m.Server.LatestConfig().Database.LocalhostCaches...)
}

// Connect implements channel.Connect. A node can reach only the ports in the manager's own settings.
func (m Manager) Connect(ctx context.Context, target string) (channel.Target, error) {
	if m.Switching() {
		return nil, channel.ErrTryAgain
	}
	named := Parse(target)
	if len(named) == 0 || !slices.Contains(m.forwarded(), named[0]) {
		return nil, errors.New("it is not in database.localhost_caches")
	}
	var dialer net.Dialer
	var failures error
	for _, address := range named[0].addresses() {
		conn, err := dialer.DialContext(ctx, "tcp", address.String())
		if err == nil {
			return conn.(*net.TCPConn), nil
		}
		failures = errors.Join(failures, err)
	}
	return nil, failures
}

// Find implements board.Find. It reports the caches that the nodes do not forward, and forwarded ones that are down.
func (m Manager) Find(_ context.Context, last []condition.Condition) (list []condition.Condition, err error) {
	if m.Switching() {
		return last, nil
	}
	if m.Server.Sandboxed() || host.FamilyOf(m.Server.Root).RPM {
		return nil, nil
	}
	forwarded := m.forwarded()
	for _, cache := range forwarded {
		if len(listeners(cache.Port)) > 0 {
			continue
		}
		list = append(list, condition.Condition{
			Kind: condition.KindCaches, Item: cache.String(), State: "down", Severity: condition.Failed,
			Detail: fmt.Sprintf("the nodes forward port %d to the manager's %s, which is not listening", cache.Port, cache.Title),
			Hint: "on {node}: systemctl enable --now " + cache.Package + "\n" +
				"if nothing needs it any more, remove it from database.localhost_caches",
		})
	}
	if len(m.Members()) == 0 {
		return list, nil
	}
	for _, cache := range Find() {
		if !slices.Contains(forwarded, cache) {
			list = append(list, m.notForwarded(cache))
		}
	}
	return list, nil
}

// notForwarded is only a note unless the administrator has said that applications use localhost. The cache may serve
// nothing but a program on the manager.
func (m Manager) notForwarded(cache Cache) condition.Condition {
	c := condition.Condition{
		Kind: condition.KindCaches, Item: cache.String(), State: "not forwarded", Severity: condition.Warning,
		Detail: fmt.Sprintf("applications on the nodes cannot reach the manager's %s at localhost:%d", cache.Title, cache.Port),
		Hint:   "on {node}: iwx-cluster-setup enable localhost",
	}
	if !m.Server.LatestConfig().Database.Localhost {
		c.Severity, c.Advice = condition.OK, true
		c.Detail += "; if they need it: iwx-cluster-setup enable localhost" // A note is shown without its hint.
	}
	return c
}
