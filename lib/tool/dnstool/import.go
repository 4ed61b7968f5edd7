package dnstool

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/dns"
	"iwx/lib/dns/lookup"
	"iwx/lib/local"
	dnsops "iwx/lib/ops/dns"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

type importVerb struct {
	cli.Yes
	Zone    string `placeholder:"ZONE" complete:"zone" help:"Zone name (default: taken from the file's SOA record)."`
	Include bool   `help:"Follow $INCLUDE directives to files in or below the zone file's directory."`
	File    string `arg:"" complete:"file" help:"A zone file, or - for standard input."`
}

// Run replaces the records of a zone by those of the file. SOA and name servers stay the
// cluster's.
func (v *importVerb) Run(c *cli.Context, server *local.Server) error {
	file, err := v.read(c)
	if err != nil {
		return err
	}
	z, err := dnsops.LockAll(c, server)
	if err != nil {
		return err
	}
	if err := z.CheckOurs(c, file.Zone); err != nil {
		return err
	}
	zone := z.Find(file.Zone)
	replaces := zone != nil
	var before []dns.Set
	if !replaces {
		if zone, err = z.Planned(c, file.Zone); err != nil {
			return err
		}
	} else if before, err = zone.Compose(z.Defaults); err != nil {
		return err
	}
	if err := zone.Replace(z.Defaults, file.Sets); err != nil {
		return err
	}
	zone.FollowSerial(file.Serial, c.Now())
	after, err := zone.Compose(z.Defaults)
	if err != nil {
		return err
	}

	warnings, err := problems(file, after) // before asking for confirmation
	if err != nil {
		return err
	}
	if replaces {
		kept, added, deleted := dns.Compare(before, after)
		changes := fmt.Sprintf("%d kept, %d added, %d deleted", kept, added, deleted)
		if err := c.Confirm(v.Yes.Yes, "replace the records of zone %s (%s)?", zone.Name, changes); err != nil {
			return err
		}
		if deleted > max(kept, added) {
			c.Warnf("zone %s will lose most of its records: %s", zone.Name, changes)
		}
	}
	watch := z.Watch(c, zone.Name)
	defer watch.Report(c, nil)
	if err := dnsops.Save(c, z, zone, nil); err != nil {
		return err
	}
	noteImported(c, file)
	if replaces {
		noteUnlisted(c, zone, file, before, after)
	}
	if zone.Key == nil {
		warnIfSigned(c, server, file)
	}
	server.WarnAll(warnings)
	return nil
}

// problems checks the records that a zone has after the import of file. Severe problems become the error,
// and the others warnings. Each begins with its line in the file, if it has one.
func problems(file *dns.File, records []dns.Set) (warnings []string, err error) {
	var wrong fault.List
	for _, p := range dns.Problems(file.Zone, records) {
		err := p.Err
		if place := file.Places[p.Key]; place != "" {
			err = fault.New(fault.Usage, "%s: %w", place, p.Err)
			if strings.Contains(fault.HintOf(p.Err), "iwx-dns") { // drop the hint: it is for a zone that exists
				err = fault.New(fault.Usage, "%s: %v", place, p.Err)
			}
		}
		if p.Severity >= dns.Wrong {
			wrong.Add(err)
		} else {
			warnings = append(warnings, strings.TrimSuffix(err.Error()+"; "+fault.HintOf(err), "; "))
		}
	}
	return warnings, wrong.Join()
}

// noteImported prints how many records were imported, and which were left out and why.
func noteImported(c *cli.Context, file *dns.File) {
	records := 0
	for i := range file.Sets {
		records += len(file.Sets[i].Data)
	}
	c.Notef("imported zone %s, %s", file.Zone, human.Count(records, "record", "records"))
	for _, note := range file.Notes {
		c.Notef("%s", note)
	}
	for _, l := range file.LeftOut {
		const most = 20
		list := l.Records
		if n := len(list) - most; n > 0 {
			list = append(list[:most:most], fmt.Sprintf("and %d more", n))
		}
		c.Notef("skipped: %s: %s", strings.Join(list, ", "), l.Why)
	}
}

// noteUnlisted names the generated records that a zone still serves, although the file does not have them.
func noteUnlisted(c *cli.Context, zone *dns.Zone, file *dns.File, before, after []dns.Set) {
	wasServed := lists.Set(lists.Map(before, dns.Set.Key))
	inFile := lists.Set(lists.Map(file.Sets, dns.Set.Key))
	var unlisted []string
	for _, set := range dns.WithoutNameServers(after) {
		if wasServed[set.Key()] && !inFile[set.Key()] {
			unlisted = append(unlisted, zone.Absolute(set.Name)+" "+set.Type)
		}
	}
	if unlisted != nil {
		c.Notef("kept these generated records, which the file does not have: %s", human.JoinAtMost(unlisted, 20))
		c.Hint("to remove one: iwx-dns delete " + zone.Name + " NAME TYPE")
	}
}

// warnIfSigned warns if resolvers may expect signatures for a zone that has none here.
func warnIfSigned(c *cli.Context, server *local.Server, file *dns.File) {
	ctx, cancel := context.WithTimeout(c, 5*time.Second)
	defer cancel()
	if records, _, err := lookup.New(server.Root).DS(ctx, file.Zone); records != nil || err != nil && file.Signed {
		c.Warnf("zone %s was signed but is now served unsigned: validating resolvers will reject it while the parent zone has a DS record for it", file.Zone)
		c.Hint("before its name servers or its parent lead here, run iwx-dns sign " + file.Zone + ", and follow DNSSEC in iwx-dns(8)")
	}
}

// read reads the zone file.
func (v *importVerb) read(c *cli.Context) (*dns.File, error) {
	var src dns.Source
	var err error
	if src.Text, src.Name, err = c.ReadInput(v.File, maxZone); err != nil {
		return nil, err
	}
	if v.Zone != "" {
		if src.Zone, err = dns.ParseZone(v.Zone); err != nil {
			return nil, err
		}
	}
	if v.Include {
		if v.File == "-" {
			return nil, fault.New(fault.Usage, "--include cannot be used with standard input; specify the zone file")
		}
		src.Include = func(name string) ([]byte, error) {
			return input.Wait(c, func() ([]byte, error) { return readIncluded(filepath.Dir(v.File), name) })
		}
	}
	return input.Wait(c, func() (*dns.File, error) { return dns.Read(src) })
}

// readIncluded reads a file that a zone file includes. It has to be in the directory of the zone file or below:
// the author of the zone file may not be allowed to read others.
func readIncluded(dir, name string) ([]byte, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if filepath.IsAbs(name) {
		base, err := filepath.Abs(dir)
		if err != nil {
			return nil, err
		}
		if name, err = filepath.Rel(base, name); err != nil {
			return nil, err
		}
	}
	f, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxZone+1))
	if err == nil && len(text) > maxZone {
		err = fault.New(fault.Usage, "%s: %w: over %d bytes", name, input.ErrTooLong, maxZone)
	}
	return input.Text(text), err
}

// maxZone limits a zone file, in bytes: twice the size of one with as many records as a zone may have.
const maxZone = 16 << 20
