package dns

import (
	"slices"

	"iwx/lib/sys/lists"
)

// Replace makes the zone serve the records of a zone file in place of the administrator's. A record that equals a
// generated one counts as generated, and keeps following the cluster. A site's zone stays one if the file has one of its
// generated addresses, as its export does; with any other file it becomes an imported zone, without the template.
//
// A file cannot remove the names of sites or the records of mail domains by leaving them out, since it may be older than
// they are. What the administrator has removed stays so, unless the file has it.
func (z *Zone) Replace(cluster *Defaults, records []Set) error {
	z.Texts = nil
	generated, err := z.recognizable(cluster)
	if err != nil {
		return err
	}
	file := z.withoutTakeovers(cluster, records)
	if !z.usesTemplate() || !slices.ContainsFunc(file.list, func(set Set) bool { return isAddress(set.Type) && overlaps(set, generated) }) {
		z.IsSite = z.IsSite || !z.Imported
		z.Imported, z.Kept = true, false
		if generated, err = z.recognizable(cluster); err != nil {
			return err
		}
	}

	former, own := setsOf(z.Sets), &sets{}
	for _, set := range z.Sets {
		isRemoved := isRemoval(&set) || len(set.Data) == 0 && len(set.Except) > 0
		if set.Key() == (Key{Apex, "NS"}) || isRemoved && !file.has(set.Key()) { // Zone files do not set the name servers.
			own.add(set)
		}
	}
	for _, set := range file.list {
		own.add(difference(set, generated.get(set.Key()), former.get(set.Key())))
	}
	if err := z.removeMissing(cluster, own, file); err != nil {
		return err
	}
	z.Sets = lists.Filter(own.list, func(set Set) bool {
		isGivenAway := own.get(otherFamily(set.Key())).replaces() || len(own.get(Key{set.Name, "CNAME"}).Data) > 0
		return !isIdle(set, own, generated) && !(isAddress(set.Type) && isRemoval(&set) && isGivenAway)
	})
	return z.completeFrom(cluster, file)
}

// recognizable returns the records that count as generated in a zone file: those that the zone generates now, and those
// that it would without any of the administrator's.
func (z *Zone) recognizable(cluster *Defaults) (*sets, error) {
	plain := *z
	plain.Sets = nil
	pure, err := plain.Compose(cluster)
	if err != nil {
		return nil, err
	}
	present, err := z.defaults(cluster)
	return setsOf(slices.Concat(pure, present)), err
}

// withoutTakeovers returns the sets of a zone file, but without the adjustments to takeovers that an export has.
func (z *Zone) withoutTakeovers(cluster *Defaults, records []Set) *sets {
	file := setsOf(records)
	listed, err := z.Compose(cluster)
	if err != nil {
		return file
	}
	exported := slices.Clone(listed)
	cluster.Managers.follow(z.Name, exported)
	for i, set := range listed {
		inFile := file.find(set.Key())
		if inFile == nil || len(set.Data) != len(exported[i].Data) || slices.Equal(set.Data, exported[i].Data) {
			continue
		}
		inFile.Data = slices.Clone(inFile.Data)
		for j, data := range inFile.Data {
			if at := slices.Index(exported[i].Data, data); at >= 0 {
				inFile.Data[j] = set.Data[at]
			}
		}
	}
	return file
}

// overlaps reports whether a set has one of the generated records.
func overlaps(set Set, generated *sets) bool {
	data := generated.get(set.Key()).Data
	return slices.ContainsFunc(set.Data, func(record string) bool { return slices.Contains(data, record) })
}

// difference returns what the administrator's set has to say, so that a set of a zone file is served. former is the
// one that it replaces.
func difference(inFile, generated, former Set) Set {
	isGenerated := lists.Set(generated.Data)
	added := lists.Filter(inFile.Data, func(data string) bool { return !isGenerated[data] })
	if len(added) == len(inFile.Data) {
		inFile.Except = lists.Filter(former.Except, IsSPF)
		inFile.Follows = former.Follows && len(former.Data) > 0 && len(generated.Data) == 0
		return inFile
	}
	except := lists.Map(without(generated.Data, inFile.Data...), identity)
	return Set{Name: inFile.Name, Type: inFile.Type, TTL: inFile.TTL, Data: added, Follows: true, Except: except}
}

// removeMissing adds a removal to own for each generated set that a zone file has left out on purpose: one that only the
// template generates, or the other family of an address that the file has.
func (z *Zone) removeMissing(cluster *Defaults, own, file *sets) error {
	all, err := z.baseDefaults(cluster)
	if err != nil {
		return err
	}
	imported := *z
	imported.IsSite = slices.Contains(z.SiteNames(), Apex)
	imported.Imported, imported.Kept = true, false
	list, err := imported.baseDefaults(cluster)
	if err != nil {
		return err
	}
	needed := setsOf(list)
	for _, set := range all {
		key := set.Key()
		hasOtherFamily := isAddress(key.Type) && file.has(otherFamily(key))
		if file.has(key) || len(set.Data) == 0 || needed.has(key) && !hasOtherFamily {
			continue
		}
		own.add(Set{Name: key.Name, Type: key.Type, TTL: set.TTL})
		if other := otherFamily(key); isAddress(key.Type) && !hasOtherFamily && !needed.has(other) {
			own.add(Set{Name: other.Name, Type: other.Type, TTL: set.TTL})
		}
	}
	return nil
}

// completeFrom stores those sets of a zone file as they are that the zone does not serve yet. What is generated depends
// on the administrator's records, so a record may have counted as generated that no longer is.
func (z *Zone) completeFrom(cluster *Defaults, file *sets) error {
	for {
		slices.SortFunc(z.Sets, compareSets)
		list, err := z.Compose(cluster)
		if err != nil {
			return err
		}
		served, own, isComplete := setsOf(list), setsOf(z.Sets), true
		for _, set := range file.list {
			has, stored := served.get(set.Key()), own.get(set.Key())
			isServed := lists.Set(has.Data)
			lacksRecord := slices.ContainsFunc(set.Data, func(data string) bool { return !isServed[data] })
			if (lacksRecord || has.TTL != set.TTL) && !(stored.replaces() && len(stored.Data) == len(set.Data)) {
				own.add(set)
				isComplete = false
			}
		}
		if isComplete {
			return nil
		}
		z.Sets = own.list
	}
}
