package firewall

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/sys/command"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Kind is the kind of the item that closes a server's internal ports, and of BansItem.
const Kind = "firewall"

// NFS is the port of the NFS server.
const NFS = 2049

// Spec is the content of the item.
type Spec struct {
	Ports []uint16       `json:"ports"` // TCP ports to close besides those of NFS and rpcbind
	Allow []netip.Prefix `json:"allow"` // who may still connect
}

// Applier is the converge.Applier of Kind.
type Applier struct{}

// helperPort matches the lines of rpcinfo(8) for statd, mountd, rquotad and lockd: the transport, and the two bytes of
// the port, which these programs choose at random at every start.
var helperPort = input.Pattern(`(?m)^\s*1000(?:24|05|11|21)\s+\d+\s+(tcp|udp)(6?)\s+\S*\.(\d+)\.(\d+)\s`)

func tableOf(item converge.Item) Table {
	if item.Name == BansItem {
		return Banned
	}
	return Internal
}

func chains(ctx context.Context, item converge.Item) (string, error) {
	if item.Name == BansItem {
		var bans Bans
		err := item.Decode(&bans)
		return bans.chains(), err
	}
	var spec Spec
	err := item.Decode(&spec)
	rules := "iif lo accept\ntcp flags & (syn | ack) != syn accept\n"
	for _, from := range spec.Allow {
		rules += From(from) + " accept\n"
	}
	drops := []string{fmt.Sprintf("meta l4proto { tcp, udp } th dport { 111, %d } drop\n", NFS)}
	for _, port := range spec.Ports {
		drops = append(drops, fmt.Sprintf("tcp dport %d drop\n", port))
	}
	out, _ := command.Run(ctx, "rpcinfo") // without rpcbind, there are no helpers
	for _, found := range helperPort().FindAllStringSubmatch(string(out), -1) {
		high, _ := strconv.Atoi(found[3])
		low, _ := strconv.Atoi(found[4])
		drops = append(drops, fmt.Sprintf("meta nfproto ipv%s %s dport %d drop\n", cmp.Or(found[2], "4"), found[1], high<<8|low))
	}
	return Chain("filter", "input", -10, "tcp dport 22 accept\n"+rules+strings.Join(lists.Unique(drops), "")), err
}

// Check implements converge.Applier.
func (Applier) Check(ctx context.Context, item converge.Item) (string, error) {
	if text, err := chains(ctx, item); err != nil || tableOf(item).Has(text) {
		return "", err
	}
	if item.Name == BansItem {
		return "block the banned addresses", nil
	}
	return "close the internal ports to hosts outside the cluster", nil
}

// Apply implements converge.Applier.
func (Applier) Apply(ctx context.Context, item converge.Item) error {
	text, err := chains(ctx, item)
	if err != nil {
		return err
	}
	return tableOf(item).Put(ctx, text)
}

// Remove implements converge.Applier.
func (Applier) Remove(ctx context.Context, item converge.Item) error {
	return tableOf(item).Put(ctx, "")
}
