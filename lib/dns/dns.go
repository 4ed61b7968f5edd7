// Package dns makes the cluster's zones: it decides which zones there are, composes their records from
// the cluster's and the administrator's, checks them, and reads and writes zone files (RFC 1035 §5).
// Package bind serves the zones, and keeps their serials.
//
// A zone is a pure function, Zone.Compose, of the sites and mail domains in it, the cluster's Defaults, and the
// administrator's RRsets (RFC 2181 §5). Only the last are stored: no generated record is ever copied into them.
package dns

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// DefaultTTL is the TTL of records without one, in seconds. It is short, since addresses follow the
// cluster.
const DefaultTTL = 300

// Apex is the name of a zone's own records, as in zone files.
const Apex = "@"

// Set is an RRset: the records of one name and one type, which have one TTL.
type Set struct {
	Name   string   `json:"name"` // relative to the zone, lower case, A-labels; "@", "www", "*.dev"
	Type   string   `json:"type"` // "A", "MX"
	TTL    uint32   `json:"ttl"`  // seconds
	Data   []string `json:"data"` // as in zone files, names with a final dot: "10 mail.example.org."
	Custom bool     `json:"-"`    // it is the administrator's

	// The administrator's set replaces the generated one, unless it Follows the cluster: then it adds its Data, and sets
	// the TTL. A generated SPF record also stays beside other texts. Except has the generated records that were deleted.
	Follows bool     `json:"follows,omitempty"`
	Except  []string `json:"except,omitempty"`
}

// replaces reports whether the administrator's set has records that take the place of the generated ones.
func (s Set) replaces() bool { return !s.Follows && len(s.Data) > 0 }

// isRemoval reports whether the administrator has a set that only hides the generated one.
func isRemoval(s *Set) bool { return s != nil && !s.Follows && len(s.Data) == 0 }

// Key identifies a Set in a zone.
type Key struct{ Name, Type string }

// Key returns the set's name and type.
func (s Set) Key() Key { return Key{s.Name, s.Type} }

// Zone is a zone, as the state has it.
type Zone struct {
	Name     string `json:"name"`            // A-labels, lower case, no final dot
	Imported bool   `json:"alone,omitempty"` // its only defaults are SOA and NS records
	Kept     bool   `json:"kept,omitempty"`  // it has outlived its site, and is Imported only while no site has its name
	Sets     []Set  `json:"sets,omitempty"`  // the administrator's; one without Data is a removal, unless it Follows
	Shift    uint32 `json:"shift,omitempty"` // how far its serial is ahead of the time, see FollowSerial

	IsSite bool        `json:"-"` // it is Imported, and a site has its name
	Key    *SigningKey `json:"-"` // nil unless it is signed
	Week   int64       `json:"-"` // the SigningWeek, if it is signed

	Hosts []string     `json:"-"` // names of sites in the zone, relative to it
	Cuts  []string     `json:"-"` // our zones beneath it, relative to it
	Mail  []MailDomain `json:"-"` // those that lie in the zone
	Texts []Set        `json:"-"` // TXT records with which certificate authorities check names, added by AddTexts for a while
}

// FollowSerial makes sure that the zone's serials come after one that it had elsewhere, so that existing secondaries
// transfer it (RFC 1982). Serials are the time plus Shift, so they also keep growing when another server takes over.
func (z *Zone) FollowSerial(serial uint32, now time.Time) {
	if ahead := int32(serial - uint32(now.Unix()) - z.Shift); ahead > 0 && serial != 0 {
		z.Shift += uint32(ahead) + 1
	}
}

// SiteNames returns the names of sites in the zone, relative to it. The apex comes first.
func (z *Zone) SiteNames() []string {
	if z.Imported && !z.IsSite {
		return z.Hosts
	}
	return append([]string{Apex}, z.Hosts...)
}

// Host is a name server of the cluster.
type Host struct {
	Name  string // in the cluster: "web1"
	Addrs []netip.Addr
}

// Defaults has what zones get from the cluster.
type Defaults struct {
	Servers     []Host       // the manager first; each has a name in each zone, with glue
	Nameservers []string     // names that zones give as their name servers instead
	Hostmaster  string       // mail address; "" is hostmaster in each zone
	Web         []netip.Addr // that serve sites
	Mail        []netip.Addr // that accept mail
	Template    string       // of a site's zone, see Fields; "" is the built-in one
	Managers    Managers

	Backups []Host   // that accept mail while the manager is down
	Senders []string // SPF mechanisms for the addresses from which mail leaves
	Relay   []string // those of the smart host

	// Only a Resolver uses these.
	VIPs    []netip.Addr // all virtual IPs, whatever they serve
	GivenUp []netip.Addr // addresses that the cluster once had

	Authority Authority
}

// Needed returns the zones to serve, sorted by name, with their Hosts and Cuts. siteNames are the domains
// and aliases of all sites. A stored zone is needed if it is imported or named like a site. A name of a site
// that lies in no zone gets a new one. Zones that the administrator keeps in BIND by hand are left out.
func Needed(siteNames []string, stored []Zone, byHand []string) []Zone {
	zones, isName := make(Index, len(siteNames)), lists.Set(siteNames)
	for i := range stored {
		if z := stored[i]; z.Imported || isName[z.Name] {
			if z.Kept && isName[z.Name] {
				z.Imported, z.Kept = false, false
			}
			z.Hosts, z.Cuts, z.Mail, z.Texts = nil, nil, nil, nil
			z.IsSite = z.Imported && isName[z.Name]
			zones[z.Name] = &z
		}
	}
	sorted := slices.Clone(siteNames) // shortest first, so that a domain comes before its subdomains
	slices.SortFunc(sorted, func(a, b string) int { return cmp.Compare(len(a), len(b)) })
	for _, name := range sorted {
		if parent := zones.Of(name); parent == nil {
			zones[name] = &Zone{Name: name}
		} else if parent.Name != name {
			parent.Hosts = append(parent.Hosts, parent.Relative(name))
		}
	}

	// A zone delegates those beneath it.
	for name := range zones {
		if parent := zones.Of(parentName(name)); parent != nil {
			parent.Cuts = append(parent.Cuts, parent.Relative(name))
		}
	}
	list := slices.Grow([]Zone(nil), len(zones))
	for _, name := range slices.Sorted(maps.Keys(zones)) {
		z := zones[name]
		slices.Sort(z.Hosts)
		slices.Sort(z.Cuts)
		if !slices.Contains(byHand, name) {
			list = append(list, *z)
		}
	}
	return list
}

// Purpose returns why the zone is needed without a site of its name, or "" if it is not. leaving has the names that
// sites are giving up, and servers the mail and name servers of other zones.
func (z *Zone) Purpose(cluster *Defaults, leaving map[string]bool, servers []string) string {
	others := slices.Concat(lists.Filter(z.Hosts, func(host string) bool { return !leaving[fullName(host, z.Name)] }), z.Cuts)
	switch {
	case slices.ContainsFunc(cluster.Nameservers, func(name string) bool { return Within(name, z.Name) }):
		return "the cluster's name servers"
	case slices.ContainsFunc(servers, func(name string) bool { return Within(name, z.Name) }):
		return "a mail or name server of another zone"
	case len(others) > 0:
		return "records of " + fullName(others[0], z.Name)
	case len(z.Mail) > 0:
		return "the mail records of " + z.Mail[0].Name
	case slices.ContainsFunc(z.Sets, func(s Set) bool { return len(s.Data) > 0 }):
		return "records that iwx did not generate"
	}
	return ""
}

// Within reports whether a name is a domain or lies below it.
func Within(name, domain string) bool { return strings.HasSuffix("."+name, "."+domain) }

// Relative returns a full name that lies in the zone as its records have it.
func (z *Zone) Relative(name string) string {
	name, _ = relativeName(name, z.Name)
	return name
}

// Absolute undoes Relative.
func (z *Zone) Absolute(name string) string { return fullName(name, z.Name) }

// Lines returns a line such as "www.example.org A 192.0.2.1" for each record in some sets of the zone.
func (z *Zone) Lines(sets []Set) (lines []string) {
	for _, set := range sets {
		for _, data := range set.Data {
			lines = append(lines, fullName(set.Name, z.Name)+" "+set.Type+" "+data)
		}
	}
	return lines
}

// Index has zones by name.
type Index map[string]*Zone

// IndexOf returns an index that points into the list.
func IndexOf(zones []Zone) Index {
	index := make(Index, len(zones))
	for i := range zones {
		index[zones[i].Name] = &zones[i]
	}
	return index
}

// Of returns the zone in which a name lies, or nil.
func (x Index) Of(name string) *Zone {
	return x[host.Closest(name, func(zone string) bool { return x[zone] != nil })]
}

// parentName returns a name without its first label.
func parentName(name string) string {
	_, rest, _ := strings.Cut(name, ".")
	return rest
}

// AddTexts adds temporary TXT records, the challenges of a certificate authority, to the zones that their
// names lie in. texts has them by name, without a final dot. Names outside of all zones are ignored.
func AddTexts(zones []Zone, texts map[string][]string) {
	if len(texts) == 0 {
		return
	}
	index := IndexOf(zones)
	for name, list := range texts {
		zone := index.Of(name)
		if zone == nil {
			continue
		}
		set := Set{Name: zone.Relative(name), Type: "TXT", TTL: textTTL, Data: lists.Map(list, strconv.Quote)}
		zone.Texts = append(zone.Texts, set)
	}
}

// textTTL is short: the next check has another text.
const textTTL = 10
