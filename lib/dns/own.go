package dns

// This file keeps the administrator's sets of a zone, and stores nothing that makes no difference.

import (
	"slices"

	"iwx/lib/sys/lists"
)

// findSet returns the set of a key, without Data if there is none.
func findSet(list []Set, key Key) Set {
	if set := lookupSet(list, key); set != nil {
		return *set
	}
	return Set{Name: key.Name, Type: key.Type, TTL: DefaultTTL}
}

func lookupSet(list []Set, key Key) *Set {
	return lists.Find(list, func(s Set) bool { return s.Key() == key })
}

// Owns reports whether a record is there by the administrator's choice.
func (z *Zone) Owns(served Set, data string) bool {
	if served.Custom && len(served.Data) == 1 {
		return true
	}
	if !served.Custom && !isAddress(served.Type) {
		return false
	}
	own := findSet(z.Sets, served.Key())
	isKept := isAddress(own.Type) && own.Follows && findSet(z.Sets, otherFamily(own.Key())).replaces()
	return isKept || slices.Contains(own.Data, data)
}

// Removals returns the generated records that the administrator has deleted. A set without Data stands for all records
// of its name and type.
func (z *Zone) Removals() (removed []Set) {
	for _, set := range z.Sets {
		except := without(set.Except, set.Data...)
		if isRemoval(&set) || len(except) > 0 {
			removed = append(removed, Set{Name: set.Name, Type: set.Type, Data: except})
		}
	}
	return removed
}

// Stored returns the zone's own set with a key, or nil if it has none.
func (z *Zone) Stored(key Key) *Set { return lookupSet(z.Sets, key) }

// store puts a set among the administrator's, in place of the one with its key, unless it makes no difference to the
// generated set.
func (z *Zone) store(set, generated Set) {
	z.Reset(set.Name, set.Type)
	generated.Name, generated.Type = set.Name, set.Type
	hidesNothing := isRemoval(&set) && len(set.Except)+len(generated.Data) == 0
	if !hidesNothing && !isIdle(set, setsOf(z.Sets), setsOf([]Set{generated})) {
		z.insert(set)
	}
}

// insert puts a set among the administrator's, in place of the one with its key.
func (z *Zone) insert(set Set) {
	z.Reset(set.Name, set.Type)
	z.Sets = append(z.Sets, set)
	slices.SortFunc(z.Sets, compareSets)
}

// isIdle reports whether one of the administrator's sets follows the cluster, and says nothing else.
func isIdle(set Set, own, generated *sets) bool {
	if !set.Follows || len(set.Data)+len(set.Except) > 0 || set.TTL != generated.get(set.Key()).TTL {
		return false
	}
	return !isAddress(set.Type) || !own.get(otherFamily(set.Key())).replaces()
}

// keepGenerated keeps the generated addresses of one family, although the other family has the administrator's.
func (z *Zone) keepGenerated(generated Set) {
	z.insert(Set{Name: generated.Name, Type: generated.Type, TTL: generated.TTL, Follows: true})
}

// dropOtherFamily ends the generated addresses of the other family, for a key whose addresses are being replaced.
func (z *Zone) dropOtherFamily(key Key) {
	other := findSet(z.Sets, otherFamily(key))
	switch {
	case !isAddress(key.Type) || !other.Follows:
	case len(other.Data) == 0:
		z.Reset(other.Name, other.Type)
	default:
		other.Follows, other.Except = false, nil
		z.insert(other)
	}
}

// removeAddresses removes both address families of a name, so that it also stays away when the cluster gains one.
func (z *Zone) removeAddresses(name string) {
	for _, kind := range []string{"A", "AAAA"} {
		z.insert(Set{Name: name, Type: kind, TTL: findSet(z.Sets, Key{name, kind}).TTL})
	}
}

// tidyAddresses drops the address sets of a name that no longer say anything. That includes removals once the name has
// been given an address or a CNAME, so that deleting those later leads back to the cluster.
func (z *Zone) tidyAddresses(name string, generated *sets) {
	own := setsOf(z.Sets)
	hasCNAME := len(own.get(Key{name, "CNAME"}).Data) > 0
	for _, kind := range []string{"A", "AAAA"} {
		set := own.find(Key{name, kind})
		if set == nil {
			continue
		}
		isGivenAway := hasCNAME || own.get(otherFamily(set.Key())).replaces()
		if isRemoval(set) && isGivenAway || isIdle(*set, own, generated) {
			z.Reset(name, kind)
		}
	}
}
