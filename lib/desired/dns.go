package desired

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"net/netip"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/dns/dnsitem"
	"iwx/lib/local"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// DNS has the configuration of the cluster's name servers, and what its zones are made from beside
// the cluster itself. If it is nil, iwx does not change BIND.
type DNS struct {
	Revision uint64 // of the zones in the state
	Template string // of a site's zone; "" is the built-in one
	Fault    string // why the template cannot be read; the item's applier reports it

	Keys map[string]string // state.TransferKeys

	Outside      []dnsitem.Peer // dns.secondaries
	OutsideFault string         // why their key cannot be used; the item's applier reports it
}

// loadDNS reads what the zones are made from, and creates missing keys for zone transfers. It returns nil if
// iwx does not manage BIND: dns.provider is "none", or it is unset and BIND is missing or there is no zone.
func loadDNS(ctx context.Context, s *local.Server, members []cluster.Registration) (*DNS, error) {
	provider := s.Config.DNS.Provider
	if provider == "none" || provider == "" && !host.HasBIND(s.Root) {
		return nil, nil
	}
	revision, some, err := s.Store.ZonesRevision(ctx)
	if err != nil || provider == "" && !some {
		return nil, err
	}
	d := &DNS{Revision: revision}
	if d.Template, err = ZoneTemplate(s); err != nil {
		d.Fault = err.Error()
	}
	if d.Outside, err = outsideServers(ctx, s); err != nil {
		d.OutsideFault = fault.Message(err)
	}
	nodes := lists.Map(members, func(n cluster.Registration) string { return n.ID })
	d.Keys, err = s.Store.TransferKeys(ctx, nodes, func() string {
		key := make([]byte, sha256.Size) // the size of the hash, RFC 2104 §3
		_, _ = rand.Read(key)            // it never fails
		return base64.StdEncoding.EncodeToString(key)
	})
	return d, err
}

// outsideServers returns the secondary name servers outside the cluster.
func outsideServers(ctx context.Context, s *local.Server) (list []dnsitem.Peer, err error) {
	settings := &s.Config.DNS
	if len(settings.Secondaries) == 0 {
		return nil, nil
	}
	if settings.UnsignedTransfers {
		list = lists.Map(settings.Secondaries, func(addr string) dnsitem.Peer { return dnsitem.Peer{Addr: netip.MustParseAddr(addr)} })
	}
	if settings.TransferKey == "" {
		return list, settings.CheckTransfers()
	}
	var key dnsitem.Key
	text, err := input.ReadFile(ctx, filepath.Join("/", s.Root, settings.TransferKey), 64<<10)
	if err == nil {
		key, err = dnsitem.ParseKey(input.Text(text))
	}
	if err != nil {
		return nil, fault.Errorf("cannot send zones to dns.secondaries: dns.transfer_key: %w", err)
	}
	for _, addr := range settings.Secondaries {
		list = append(list, dnsitem.Peer{Addr: netip.MustParseAddr(addr), Key: key})
	}
	return list, nil
}

// Secondaries returns the servers that transfer the zones: those outside the cluster, and then the nodes.
func (c *Cluster) Secondaries() []dnsitem.Peer {
	list := slices.Clone(c.DNS.Outside)
	for i := range c.Members {
		if n := &c.Members[i]; n.Address.IsValid() {
			list = append(list, dnsitem.Peer{Addr: n.Address, Key: c.TransferKey(n)})
		}
	}
	return list
}

// TransferKey returns the key for zone transfers of a node, or of the manager for nil.
func (c *Cluster) TransferKey(n *cluster.Registration) dnsitem.Key {
	if n == nil {
		return dnsitem.Key{Name: dnsitem.KeyName, Secret: c.DNS.Keys[""]}
	}
	return dnsitem.Key{Name: n.Name + "." + dnsitem.KeyName, Secret: c.DNS.Keys[n.ID]}
}
