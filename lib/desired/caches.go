package desired

import "iwx/lib/converge"

// KindCache has a node forward a port on its loopback to a cache on the manager's. The item's name is an entry of
// database.localhost_caches, and it has no spec.
const KindCache = "cache"

// addCaches has a node forward the manager's caches. With --root, all servers have the same loopback.
func (c *Cluster) addCaches(profile *items) {
	if c.Sandboxed {
		return
	}
	for _, name := range c.Config.Database.LocalhostCaches {
		profile.add(converge.Item{Kind: KindCache, Name: name}, nil)
	}
}
