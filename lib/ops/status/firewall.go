package status

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/lb"
	"iwx/lib/lb/relay/relayhost"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
)

// FirewallWatcher finds what the firewalls of a server do to the cluster's visitors.
type FirewallWatcher struct {
	Server  *local.Server
	Profile func() []converge.Item
}

// Find implements board.Find.
func (w FirewallWatcher) Find(context.Context, []condition.Condition) ([]condition.Condition, error) {
	list := relayhost.UFWConditions(w.Profile())
	harm, err := w.harmOfReload()
	return slices.Concat(list, harm, w.connectionTable()), err
}

// harmOfReload returns a warning if a reload of nftables.service would not leave iwx's tables as they are.
func (w FirewallWatcher) harmOfReload() ([]condition.Condition, error) {
	config := firewall.Config{Root: w.Server.Root}
	reload, err := config.Reload()
	if err != nil {
		return nil, err
	}
	c := condition.Condition{
		Kind: condition.KindNFTables, Severity: condition.Warning,
		Hint: "on {nodes}, or on the manager if you push that file: echo '" + firewall.IncludeLine + "' >>" + config.File(),
	}
	switch {
	case reload.Drops:
		c.State = "drops iwx's rules"
		c.Detail = "a reload of " + config.File() + " would cut connections, and lift bans for a moment"
	case reload.Revives:
		c.State = "has a copy of iwx's rules"
		c.Detail = "a reload of " + config.File() + " would bring back former bans and diversions for a moment"
	default:
		return nil, nil
	}
	return []condition.Condition{c}, nil
}

// connectionTable returns a warning if the kernel is about to drop connections that it cannot track.
func (w FirewallWatcher) connectionTable() []condition.Condition {
	read := func(name string) int { // Without connection tracking, the files are missing.
		text, _ := atomicfile.ReadText(w.Server.Root + "/proc/sys/net/netfilter/nf_conntrack_" + name)
		number, _ := strconv.Atoi(strings.TrimSpace(text))
		return number
	}
	const nearlyFull = 0.8
	count, limit := read("count"), read("max")
	if limit == 0 || float64(count) < nearlyFull*float64(limit) {
		return nil
	}
	return []condition.Condition{{
		Kind: condition.KindConnections, State: "nearly full", Severity: condition.Warning,
		Detail: fmt.Sprintf("the kernel drops new connections once it tracks %d", limit),
		Hint:   fmt.Sprintf("on {nodes}, and in /etc/sysctl.d to keep it: sysctl net.netfilter.nf_conntrack_max=%d", 4*limit),
	}}
}

// compareAllowLists adds the servers whose ufw shuts out visitors that others admit.
func (r *inspection) compareAllowLists(setup *lb.Setup) {
	own, _ := r.Conditions() // Another check reports the error.
	servers := []relayhost.Reporter{{ID: lb.ManagerID, Conditions: own}}
	for _, row := range r.Nodes {
		servers = append(servers, relayhost.Reporter{ID: row.ID, Name: row.Name, Conditions: row.Status.Conditions})
	}
	r.Own = append(r.Own, relayhost.CompareAllowLists(setup.Policies, servers)...)
}
