package dns

import (
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A change has what Add, Edit and Delete need to know about a zone as it was before.
type change struct {
	*Zone
	cluster   *Defaults
	base      *sets // generated, without the copies of wildcards
	generated *sets
	active    *sets // the generated sets that nothing displaces
	before    []Set // all that are served
}

func (z *Zone) beginChange(cluster *Defaults) (*change, error) {
	base, err := z.baseDefaults(cluster)
	if err != nil {
		return nil, err
	}
	generated := withCopies(base, z.namesBelowWildcards(cluster, base))
	return &change{z, cluster, setsOf(base), setsOf(generated), z.active(generated), z.compose(cluster, generated)}, nil
}

// Add adds a record with data to the set of key, whose generated records still follow the cluster. An SPF, DKIM or DMARC
// record replaces the one of its kind, and an address replaces those that the name has from a wildcard. ttl applies to
// the whole set; nil keeps it. changed is false if the record is there already. Add fails if the zone would become
// invalid, or if a delegation would take a site's name from the cluster.
func (z *Zone) Add(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	c, err := z.beginChange(cluster)
	if err != nil {
		return false, err
	}
	own := c.own(key)
	namesHost := slices.Contains([]string{"CNAME", "DNAME", "MX", "NS", "PTR", "SRV"}, key.Type)
	same := func(d string) bool { return d == data || namesHost && strings.EqualFold(d, data) }
	has := slices.ContainsFunc(append(z.inherited(own, c.active), own.Data...), same)
	others := lists.Filter(own.Data, func(d string) bool { return d == data || identity(d) != identity(data) })
	if has && len(others) == len(own.Data) && (ttl == nil || *ttl == own.TTL) {
		return false, nil
	}
	if len(own.Data) == 0 && !own.Follows && slices.ContainsFunc(c.generated.get(key).Data, IsSPF) {
		own.Except = []string{spf} // It was deleted with the whole set.
	}
	if IsSPF(data) { // The removal of the generated one ends here, so that deleting this one brings it back.
		own.Except = without(own.Except, data)
	}
	isFirstAddress := isAddress(key.Type) && !has && !c.base.hasAddress(key.Name) && !setsOf(z.Sets).hasAddress(key.Name)
	own.Data = others
	if !has {
		own.Data = append(own.Data, data)
	}
	other := otherFamily(key)
	switch {
	case isFirstAddress: // It stands alone, as it would if the name had no other records.
		own.Follows, own.Except = false, nil
		z.dropOtherFamily(key)
	case isAddress(key.Type) && own.replaces() && c.active.has(other) && z.Stored(other) == nil:
		z.keepGenerated(c.active.get(other)) // The cluster's addresses for a name stay when one is added.
	}
	if err := c.put(own, ttl); err != nil {
		return false, err
	}
	if key.Type == "NS" || key.Type == "DNAME" {
		return true, c.checkSitesStay()
	}
	return true, nil
}

// checkSitesStay fails if a name of a site has led to the cluster before the change, and no longer does.
func (c *change) checkSitesStay() error {
	after, err := c.Compose(c.cluster)
	if err != nil {
		return err
	}
	former, present := contentsOf(c.Name, c.before), contentsOf(c.Name, after)
	for _, name := range c.SiteNames() {
		addresses := lists.Filter(former.addresses(name), c.cluster.isWeb)
		if len(addresses) == 0 || slices.ContainsFunc(present.addresses(name), c.cluster.isWeb) {
			continue
		}
		err := fault.New(fault.Usage, "after adding this record, %s belongs to a site, but no longer points to the cluster's %s",
			c.Absolute(name), strings.Join(addresses, " "))
		return fault.Hint(err, "to point the name elsewhere, first run: iwx-dns delete %s %s", c.Name, quoteName(name))
	}
	return nil
}

// Edit replaces the records of the set of key with a single record of data. An address replaces the generated ones of
// both families, and an SPF record leaves other texts alone. A CNAME and the addresses of a name replace each other. If
// data is "", Edit changes only the TTL. A ttl of nil keeps the TTL. changed is false if the set is like that already.
func (z *Zone) Edit(cluster *Defaults, key Key, data string, ttl *uint32) (changed bool, err error) {
	c, err := z.beginChange(cluster)
	if err != nil {
		return false, err
	}
	if replaced := c.alternativesTo(key); data != "" && len(replaced) > 0 {
		return true, c.changeType(replaced, Set{Name: key.Name, Type: key.Type, Data: []string{data}}, ttl)
	}
	own, served := c.own(key), findSet(c.before, key)
	keepsOtherFamily := isAddress(key.Type) && len(own.Data) > 0 && c.servesGenerated(otherFamily(key))
	switch {
	case len(served.Data) == 0:
		return false, z.missing(key)
	case key.Type == "TXT" && IsSPF(data):
		return z.Add(cluster, key, data, ttl)
	case data != "" && (!slices.Equal(served.Data, []string{data}) || keepsOtherFamily):
		own.Except = lists.Filter(lists.Map(without(slices.Concat(served.Data, own.Except), data), identity), IsSPF)
		own.Data, own.Follows = []string{data}, false
		if !c.equalsGenerated(own) {
			z.dropOtherFamily(key)
		}
	case ttl == nil || *ttl == served.TTL:
		return false, nil
	case len(own.Data) == 0:
		own.Follows = true
	}
	return true, c.put(own, ttl)
}

// alternativesTo returns the served addresses of a name if key is for a CNAME, and its CNAME if key is for an address.
func (c *change) alternativesTo(key Key) (list []Set) {
	for _, set := range c.before {
		isAlternative := key.Type == "CNAME" && isAddress(set.Type) || isAddress(key.Type) && set.Type == "CNAME"
		if set.Name == key.Name && isAlternative {
			list = append(list, set)
		}
	}
	return list
}

// changeType stores set in place of the sets replaced, which have other types. It takes their TTL if ttl is nil.
func (c *change) changeType(replaced []Set, set Set, ttl *uint32) error {
	set.TTL = replaced[0].TTL
	c.Reset(set.Name, "A", "AAAA", "CNAME")
	return c.put(set, ttl)
}

// SetTTL gives all records of a name a TTL, or all in the zone if name is "". It returns how many records have changed.
func (z *Zone) SetTTL(cluster *Defaults, name string, ttl uint32) (changed int, err error) {
	permanent := *z
	permanent.Texts = nil
	c, err := permanent.beginChange(cluster)
	if err != nil {
		return 0, err
	}
	own, found := setsOf(z.Sets), false
	for _, served := range c.before {
		if name != "" && served.Name != name {
			continue
		}
		found = true
		if served.TTL == ttl {
			continue
		}
		changed += len(served.Data)
		set := own.get(served.Key())
		set.TTL = ttl
		set.Follows = set.Follows || len(set.Data) == 0
		own.add(set)
	}
	if !found {
		return 0, z.missing(Key{Name: name})
	}
	z.Sets = lists.Filter(own.list, func(set Set) bool { return !isIdle(set, own, c.generated) })
	slices.SortFunc(z.Sets, compareSets)
	return changed, nil
}

// Delete deletes the record of key that has data. If data is "", it deletes the whole set, and if key.Type
// is "" too, all sets of the name. It returns the number of deleted records, and fails if there are none.
// A name that the administrator has pointed elsewhere returns to the cluster when its last address or its CNAME goes.
func (z *Zone) Delete(cluster *Defaults, key Key, data string) (n int, err error) {
	c, err := z.beginChange(cluster)
	if err != nil {
		return 0, err
	}
	wasElsewhere := c.isElsewhere(Key{key.Name, "A"}) || c.isElsewhere(Key{key.Name, "AAAA"})
	addressesGone, addressesLeft := 0, 0
	for _, set := range c.before {
		if set.Name != key.Name {
			continue
		}
		gone := 0
		if key.Type == "" || set.Type == key.Type {
			gone = c.deleteFrom(set, data)
		}
		n += gone
		if isAddress(set.Type) {
			addressesGone += gone
			addressesLeft += len(set.Data) - gone
		}
	}
	if n == 0 {
		return 0, z.missing(key)
	}
	switch {
	case addressesGone == 0 || addressesLeft > 0:
	case wasElsewhere:
		z.Reset(key.Name, "A", "AAAA")
	case c.generated.hasAddress(key.Name):
		z.removeAddresses(key.Name)
	}
	z.tidyAddresses(key.Name, c.generated)
	return n, z.Check(cluster, c.before)
}

// deleteFrom deletes the record with data from a set that is served, or all if data is "". It returns their number.
func (c *change) deleteFrom(served Set, data string) int {
	matches := func(d string) bool { // Case matters only in quoted text.
		return data == "" || d == data || !strings.Contains(d, `"`) && strings.EqualFold(d, data)
	}
	key := served.Key()
	own := c.own(key)
	inherited := c.inherited(own, c.active)
	deleted := lists.Filter(slices.Concat(inherited, own.Data), matches)
	if len(deleted) == 0 {
		return 0
	}
	own.Data = lists.Filter(own.Data, func(d string) bool { return !matches(d) })
	own.Except = slices.Concat(own.Except, lists.Map(lists.Filter(inherited, matches), identity))
	onlyAPolicy := len(inherited) == 0 && identity(data) != data
	switch {
	case len(own.Data) > 0:
		if key.Type != "TXT" && len(inherited) > 0 && len(without(inherited, own.Except...)) == 0 {
			own.Follows, own.Except = false, nil // The cluster has no part in this set any more.
			c.dropOtherFamily(key)
		}
	case len(deleted) < len(served.Data), onlyAPolicy: // The generated records stay, or a generated policy takes over.
		own.Follows = true
	case leadsSomewhere(key.Type) && c.isElsewhere(key):
		c.Reset(key.Name, key.Type)
		return len(deleted)
	default:
		own.Follows, own.Except = false, nil
	}
	c.store(own, c.generated.get(key))
	return len(deleted)
}

// isElsewhere reports whether the administrator has replaced the generated records of a key with different ones.
func (c *change) isElsewhere(key Key) bool {
	own, generated := findSet(c.Sets, key), c.generated.get(key).Data
	return own.replaces() && len(without(own.Data, generated...)) == len(own.Data)
}

// servesGenerated reports whether a generated record of a key was served before the change.
func (c *change) servesGenerated(key Key) bool {
	return len(c.inherited(c.own(key), c.active)) > 0
}

// equalsGenerated reports whether a set has exactly the addresses that the cluster generates for its name.
func (c *change) equalsGenerated(set Set) bool {
	return isAddress(set.Type) && set.replaces() && slices.Equal(set.Data, c.generated.get(set.Key()).Data)
}

func (z *Zone) missing(key Key) error {
	return fault.Hint(fault.New(fault.Failed, "%s has no such record: %s", fullName(key.Name, z.Name), strings.TrimSpace(key.Name+" "+key.Type)), "iwx-dns list %s", z.Name)
}

// own returns the administrator's set of a key, or else one that would change nothing.
func (c *change) own(key Key) Set {
	if set := c.Stored(key); set != nil {
		return *set
	}
	follows := c.active.has(key)
	if other := otherFamily(key); isAddress(key.Type) && c.active.has(other) {
		stored := c.Stored(other)
		follows = follows || stored == nil || stored.Follows
	}
	return Set{Name: key.Name, Type: key.Type, TTL: c.generated.get(key).TTL, Follows: follows}
}

// put stores set in place of the records with its name and type, and checks the zone. A ttl of nil keeps that of the set.
func (c *change) put(set Set, ttl *uint32) error {
	if c.delegates(set.Name) && set.Type != "NS" && set.Type != "DS" {
		return fault.New(fault.Usage, "%s belongs to another zone below %s", fullName(set.Name, c.Name), c.Name)
	}
	if ttl != nil {
		set.TTL = *ttl
	}
	if c.equalsGenerated(set) {
		set.Data, set.Follows = nil, true
	}
	c.store(set, c.generated.get(set.Key()))
	c.tidyAddresses(set.Name, c.generated)
	return c.Check(c.cluster, c.before)
}

// Check fails if a change has made records that resolvers cannot use, or if BIND would not load the zone.
// before has the zone's sets before the change.
func (z *Zone) Check(cluster *Defaults, before []Set) error {
	after, err := z.Compose(cluster)
	if err != nil {
		return err
	}
	if err := errorOf(newProblems(z.Name, before, after), Useless); err != nil {
		return err
	}
	_, err = Render(z, cluster)
	return err
}

// Warnings returns warnings about a valid change: records that resolvers cannot use, or that are mostly a
// mistake. before has the zone's sets before the change.
func (z *Zone) Warnings(cluster *Defaults, before []Set) ([]string, error) {
	after, err := z.Compose(cluster)
	if err != nil {
		return nil, err
	}
	return lists.Map(newProblems(z.Name, before, after), func(p Problem) string { return p.Err.Error() }), nil
}

// newProblems returns the problems that a change has made.
func newProblems(zone string, before, after []Set) []Problem {
	known := lists.Set(lists.Map(Problems(zone, before), func(p Problem) string { return p.Err.Error() }))
	return slices.DeleteFunc(Problems(zone, after), func(p Problem) bool { return known[p.Err.Error()] })
}
