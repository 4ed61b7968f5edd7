package dnstool

import (
	"context"
	"slices"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// recordFlags are the common arguments of add and edit.
type recordFlags struct {
	TTL  string `name:"ttl" placeholder:"TIME" help:"How long resolvers may cache the records of this name and type, in seconds or as 1h or 7d."`
	Zone string `arg:"" complete:"zone" help:"Zone name."`
}

// parseRecord parses the arguments NAME TYPE DATA... of a record in a zone. If words is empty, the record
// has no data.
func parseRecord(zone, name, kind string, words []string) (r dns.Record, err error) {
	if r.Name, err = dns.ParseName(zone, name); err != nil {
		return r, err
	}
	if r.Type, err = dns.ParseType(kind); err != nil || len(words) == 0 {
		return r, err
	}
	// The data may be the whole record, as a program printed it.
	if text := strings.Join(words, " "); strings.ContainsAny(text, "\n\"“") {
		if list, err := dns.ParseRecords(zone, text); err == nil && len(list) == 1 && list[0].Type == r.Type {
			if list[0].Name != r.Name {
				return r, fault.New(fault.Usage, "the record is for %s, not %s", list[0].Name, r.Name)
			}
			return list[0], nil
		}
	}
	r.Data, err = dns.ParseData(zone, r.Type, words)
	return r, err
}

// phrase returns "www.example.org A 192.0.2.10".
func phrase(r dns.Record, zone *dns.Zone) string {
	return strings.TrimSpace(zone.Absolute(r.Name) + " " + r.Type + " " + r.Data)
}

type addVerb struct {
	recordFlags
	Name string   `arg:"" complete:"record" help:"Record name, relative to the zone; @ is the zone itself."`
	Type string   `arg:"" optional:"" complete:"record-type" help:"Record type, such as A, AAAA, CNAME, MX, TXT, SRV or CAA. If omitted, NAME must be a complete record, or - to read records from standard input."`
	Data []string `arg:"" empty:"" optional:"" help:"Record data. A name that contains a dot is fully qualified."`
}

// maxPasted limits records on standard input, in bytes.
const maxPasted = 1 << 20

// Run adds the record NAME TYPE DATA. Without TYPE, it adds the records in NAME, which is then a pasted text
// in the form of a zone file, or - for standard input.
func (v *addVerb) Run(c *cli.Context, server *local.Server) error {
	if v.Type != "" && len(v.Data) == 0 {
		return fault.Hint(fault.New(fault.Usage, "missing arguments: DATA ..."), "iwx-dns add --help")
	}
	text := v.Name
	if v.Type == "" && text == "-" {
		read, _, err := c.ReadInput(text, maxPasted)
		if err != nil {
			return err
		}
		text = string(read)
	}
	return v.change(c, server, "added", func(zone string) ([]dns.Record, error) {
		if v.Type != "" {
			r, err := parseRecord(zone, v.Name, v.Type, v.Data)
			return []dns.Record{r}, err
		}
		list, err := dns.ParseRecords(zone, text)
		if err == nil && len(list) == 0 {
			err = fault.New(fault.Usage, "the input contains no records")
		}
		return list, fault.Hint(err, "iwx-dns add %s NAME TYPE DATA", zone)
	}, (*dns.Zone).Add)
}

type editVerb struct {
	recordFlags
	Name string   `arg:"" optional:"" complete:"record" help:"Record name, relative to the zone; @ is the zone itself. Omit it to change the TTL of the whole zone."`
	Type string   `arg:"" optional:"" complete:"record-type" help:"Record type, such as A, AAAA, CNAME, MX, TXT, SRV or CAA. Omit it to change the TTL of all types."`
	Data []string `arg:"" empty:"" optional:"" help:"New record data, replacing all records of this name and type. Omit it to change only the TTL."`
}

// Run replaces the records of a name and type by one record, or changes their TTL.
func (v *editVerb) Run(c *cli.Context) error {
	if len(v.Data) == 0 && v.TTL == "" {
		return fault.Hint(fault.New(fault.Usage, "nothing to change: specify new record data or --ttl"), "iwx-dns edit --help")
	}
	server, err := open(c)
	if err != nil {
		return err
	}
	if v.Type == "" {
		return v.setTTL(c, server)
	}
	return v.change(c, server, "changed", func(zone string) ([]dns.Record, error) {
		r, err := parseRecord(zone, v.Name, v.Type, v.Data)
		return []dns.Record{r}, err
	}, (*dns.Zone).Edit)
}

// setTTL changes the TTL of all records of a name, or of the whole zone.
func (v *editVerb) setTTL(c *cli.Context, server *local.Server) error {
	ttl, err := dns.ParseTTL(v.TTL)
	if err != nil {
		return err
	}
	z, zone, err := dnsops.Lock(c, server, v.Zone)
	if err != nil {
		return err
	}
	name, what := "", "zone "+zone.Name
	if v.Name != "" {
		if name, err = dns.ParseName(zone.Name, v.Name); err != nil {
			return err
		}
		what = zone.Absolute(name)
	}
	changed, err := zone.SetTTL(z.Defaults, name, ttl)
	if err != nil {
		return err
	}
	if changed == 0 {
		c.Notef("all records of %s already have a TTL of %d; nothing changed", what, ttl)
		return nil
	}
	if err := dnsops.Save(c, z, zone, nil); err != nil {
		return err
	}
	c.Notef("changed the TTL of %s of %s to %d", human.Count(changed, "record", "records"), what, ttl)
	return nil
}

// change is the common part of add and edit. It gets the records from parse, and calls apply for each, which
// reports whether the zone changed. Then it stores the zone, has it served, and prints each changed record
// after the word done, such as "added".
func (f *recordFlags) change(c *cli.Context, server *local.Server, done string, parse func(zone string) ([]dns.Record, error), apply func(*dns.Zone, *dns.Defaults, dns.Key, string, *uint32) (bool, error)) error {
	z, zone, err := dnsops.Lock(c, server, f.Zone)
	if err != nil {
		return err
	}
	records, err := parse(zone.Name)
	if err != nil {
		return err
	}
	before, err := zone.Compose(z.Defaults)
	if err != nil {
		return err
	}
	var changed []dns.Record
	for _, r := range records {
		if f.TTL != "" {
			ttl, err := dns.ParseTTL(f.TTL)
			if err != nil {
				return err
			}
			r.TTL = &ttl
		}
		differs, err := apply(zone, z.Defaults, r.Key, r.Data, r.TTL)
		if err != nil {
			return err
		}
		if differs && done == "added" {
			if err := z.SettleMX(zone, r); err != nil {
				return err
			}
		}
		if differs {
			changed = append(changed, r)
		} else {
			c.Notef("%s is already up to date; nothing changed", phrase(r, zone))
		}
	}
	if len(changed) == 0 {
		return nil
	}
	watch := z.Watch(c, zone.Name)
	defer watch.Report(c, nil)
	if err := dnsops.Save(c, z, zone, nil); err != nil {
		return err
	}
	for _, r := range changed {
		c.Notef("%s %s", done, phrase(r, zone))
	}
	removed := z.Report(zone, before, lists.Map(changed, func(r dns.Record) string { return phrase(r, zone) })...)
	addedSPF := done == "added" && slices.ContainsFunc(changed, func(r dns.Record) bool { return dns.IsSPF(r.Data) })
	if addedSPF && slices.ContainsFunc(removed, func(line string) bool { return strings.Contains(line, ` TXT "v=spf1`) }) {
		c.Warnf("a name can have only one SPF record, so this one replaces the previous one")
	}
	return warnOfMistakes(c, z, zone, before)
}

type deleteVerb struct {
	cli.Yes
	Zone string   `arg:"" complete:"zone" help:"Zone name."`
	Name string   `arg:"" optional:"" complete:"record" help:"Record name, relative to the zone; @ is the zone itself."`
	Type string   `arg:"" optional:"" complete:"record-type" help:"Delete only records of this type."`
	Data []string `arg:"" empty:"" optional:"" help:"Delete only the record with this data."`
}

// Run deletes records; or without a name, an imported zone or the changes of a site's zone.
func (v *deleteVerb) Run(c *cli.Context, server *local.Server) error {
	z, zone, err := dnsops.Lock(c, server, v.Zone)
	if err != nil {
		return err
	}

	// Without a name, delete an imported zone, or the changes of a site's zone.
	if v.Name == "" {
		what, done := "all changes to zone "+zone.Name, "reverted"
		if zone.Imported {
			what, done = "zone "+zone.Name, "deleted"
		} else if len(zone.Sets) == 0 {
			c.Notef("zone %s has no changes to revert; it is deleted with its site", zone.Name)
			return nil
		}
		if zone.Imported && !zone.IsSite {
			if err := dnsops.CheckDeletable(c, server, zone.Name); err != nil {
				return err
			}
		}
		if err := c.Confirm(v.Yes.Yes, "delete %s?", what); err != nil {
			return err
		}
		if z, err = dnsops.Read(c, server); err != nil { // Commit renders those that the list lacks
			return err
		}
		watch := z.Watch(c, zone.Name)
		defer watch.Report(c, nil)
		if err := dnsops.Commit(c, z, zone.Name, nil, func(ctx context.Context) error { return z.Store.DeleteZone(ctx, zone.Name) }); err != nil {
			return err
		}
		c.Notef("%s %s", done, what)
		if lines := zone.Lines(zone.Sets); lines != nil {
			c.Notef("removed %s", human.JoinAtMost(lines, 20))
		}
		return nil
	}
	var r dns.Record
	if v.Type == "" {
		r.Name, err = dns.ParseName(zone.Name, v.Name)
	} else {
		r, err = parseRecord(zone.Name, v.Name, v.Type, v.Data)
	}
	if err != nil {
		return err
	}
	before, err := zone.Compose(z.Defaults)
	if err != nil {
		return err
	}
	// With the former text, Save allows deleting from a zone that BIND refuses already.
	former, _ := dns.Render(zone, z.Defaults)
	n, err := zone.Delete(z.Defaults, r.Key, r.Data)
	if err != nil {
		return err
	}
	watch := z.Watch(c, zone.Name)
	defer watch.Report(c, nil)
	if err := dnsops.Save(c, z, zone, former); err != nil {
		return err
	}
	c.Notef("deleted %s of %s", human.Count(n, "record", "records"), phrase(r, zone))
	z.Report(zone, before, phrase(r, zone))
	isAddress := func(s dns.Set) bool { return s.Name == r.Name && (s.Type == "A" || s.Type == "AAAA") && !s.Custom }
	after, _ := zone.Compose(z.Defaults) // The zone has been rendered.
	hasReturned := slices.ContainsFunc(after, isAddress) && !slices.ContainsFunc(before, isAddress)
	if hasReturned && slices.Contains(zone.SiteNames(), r.Name) {
		c.Notef("%s belongs to a site, so it now points to the cluster", zone.Absolute(r.Name))
	}
	return warnOfMistakes(c, z, zone, before)
}

// warnOfMistakes warns of records that are valid, but probably a mistake. before has the zone's sets before
// the change, so that only new mistakes are reported.
func warnOfMistakes(c *cli.Context, z *dnsops.Zones, zone *dns.Zone, before []dns.Set) error {
	warnings, err := zone.Warnings(z.Defaults, before)
	z.WarnAll(warnings)
	if len(warnings) > 0 {
		c.Notef("hint: iwx-dns list %s", zone.Name)
	}
	return err
}
