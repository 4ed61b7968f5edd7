package dns

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// Source is a zone file to read, RFC 1035 §5.
type Source struct {
	Name string // of the file, for errors
	Text []byte
	Zone string // the zone's name; "" for that of the SOA record
	// Include reads a file that $INCLUDE names; nil refuses it.
	Include func(name string) ([]byte, error)
}

// File has the records of a zone file.
type File struct {
	Zone    string // its name
	Sets    []Set
	LeftOut []LeftOut // records that are not in Sets, by reason
	Signed  bool      // the zone was signed
	Serial  uint32    // of its SOA record; 0 without one
	Notes   []string  // what was not read to the letter

	Places map[Key]string // where the records of a name and type begin: "example.zone:12"
}

// LeftOut lists records that are left out for one reason.
type LeftOut struct {
	Why     string
	Records []string // "www.example.org A"
}

// errEmpty is the error for a file without records.
var errEmpty = errors.New("it contains no records")

// outside is the reason for records of other zones.
const outside = "not in the zone"

// Read parses a zone file, and groups its records into sets. Records that the cluster does not serve, such
// as the SOA, signatures, and those of other zones, are listed in File.LeftOut. The error joins all errors
// of syntax, each with file and line.
func Read(src Source) (*File, error) {
	r := &zoneReader{include: src.Include, origin: src.Zone, hasOrigin: src.Zone != "", cloudflare: isCloudflareExport(src.Text)}
	r.readFile(src.Name, src.Text)
	f := &File{Zone: src.Zone, Notes: r.notes, Places: map[Key]string{}}
	if len(r.faults) > 0 {
		return nil, errors.Join(r.faults...)
	}
	if !slices.ContainsFunc(r.records, func(rec resource) bool { return rec.kind != "SOA" }) && len(r.unread) == 0 {
		return nil, fault.Hint(fault.New(fault.Usage, "%s: %w", src.Name, errEmpty), "check whether the command or export that created it failed")
	}
	if r.automatic > 0 {
		f.Notes = append(f.Notes, fmt.Sprintf("a TTL of 1 means automatic at Cloudflare: %s %d seconds", human.Count(r.automatic, "record has", "records have"), *r.automaticTTL()))
	}
	if n := bytes.Count(src.Text, []byte("cf-proxied:true")); n > 0 {
		f.Notes = append(f.Notes, human.Count(n, "record was behind Cloudflare's proxy and now points directly to its server", "records were behind Cloudflare's proxy and now point directly to their servers"))
	}
	soa := slices.IndexFunc(r.records, func(rec resource) bool { return rec.kind == "SOA" })
	if f.Zone == "" {
		if soa < 0 {
			return nil, fault.Hint(fault.New(fault.Usage, "%s: no SOA record to take the zone name from", src.Name), "%s", hintZone(src.Name))
		}
		f.Zone = r.records[soa].name
	}
	if f.Zone == "" {
		return nil, fault.Hint(fault.New(fault.Usage, "%s: the SOA record is for the root zone", r.records[soa].place), "%s", hintZone(src.Name))
	}
	if _, err := ParseZone(f.Zone); err != nil {
		return nil, fault.Errorf("%s: %w", src.Name, err)
	}
	if soa >= 0 {
		var server, mailbox string
		_, _ = fmt.Sscan(r.records[soa].data, &server, &mailbox, &f.Serial) // The reader has checked the record.
	}
	f.Signed = slices.ContainsFunc(r.records, func(rec resource) bool { return rec.kind == "RRSIG" })

	// Sort the records into sets, each once, and into those that are left out.
	index, seen := map[Key]int{}, map[string]bool{} // indexes in f.Sets, and the records that are there
	leaveOut := func(rec resource, why string) {
		i := slices.IndexFunc(f.LeftOut, func(l LeftOut) bool { return l.Why == why })
		if i < 0 {
			i = len(f.LeftOut)
			f.LeftOut = append(f.LeftOut, LeftOut{Why: why})
		}
		if text := cmp.Or(rec.name, ".") + " " + rec.kind; !seen[text] {
			seen[text] = true
			f.LeftOut[i].Records = append(f.LeftOut[i].Records, text)
		}
	}
	for _, rec := range slices.Concat(r.records, r.unread) {
		name, inZone := relativeName(rec.name, f.Zone)
		if inZone && rec.kind == "SOA" && name != Apex && name != f.Zone { // name == f.Zone: a final dot is missing
			return nil, fault.New(fault.Usage, "%s: %s has its own SOA record and is a separate zone", rec.place, rec.name)
		}
		switch {
		case !inZone:
			leaveOut(rec, outside)
		case rec.kind == "SOA", rec.kind == "NS" && name == Apex:
			leaveOut(rec, "the cluster provides its own")
		case bySigner(rec.kind), name == Apex && (rec.kind == "CDS" || rec.kind == "CDNSKEY" || rec.kind == "DNSKEY" && f.Signed):
			leaveOut(rec, "DNSSEC data of the former signer")
		case rec.data == "":
			leaveOut(rec, "iwx only reads this type in RFC 3597 format: "+onlyBIND()[rec.kind]+` \# SIZE DIGITS`)
		default:
			key, text := Key{name, rec.kind}, name+" "+rec.kind+" "+rec.data
			i, found := index[key]
			if !found {
				i = len(f.Sets)
				index[key], f.Places[key] = i, rec.place
				f.Sets = append(f.Sets, Set{Name: name, Type: rec.kind})
			}
			f.Sets[i].TTL = rec.ttl // of the last record, as in BIND
			if !seen[text] {
				f.Sets[i].Data = append(f.Sets[i].Data, rec.data)
			}
			seen[text] = true
		}
	}
	if soa >= 0 && len(f.Sets) == 0 && r.records[soa].name != f.Zone {
		return nil, fault.New(fault.Usage, "%s: the file is for zone %s and has no records in zone %s", r.records[soa].place, cmp.Or(r.records[soa].name, "."), f.Zone)
	}
	return f, nil
}

// isCloudflareExport reports whether a text has what only the exports of Cloudflare have.
func isCloudflareExport(text []byte) bool {
	return slices.ContainsFunc([]string{".ns.cloudflare.com", "; cf_tags=", ";; Domain: "}, func(mark string) bool { return bytes.Contains(text, []byte(mark)) })
}

// hintZone returns the hint "--zone NAME" for a zone file whose zone is unknown. It guesses NAME from the
// name of the file, such as db.example.org, and else uses example.org.
func hintZone(file string) string {
	name := file[strings.LastIndexByte(file, '/')+1:]
	for _, suffix := range []string{".zone", ".db", ".txt", ".hosts"} {
		name = strings.TrimSuffix(name, suffix)
	}
	for _, prefix := range []string{"db.", "pri.", "zone."} {
		name = strings.TrimPrefix(name, prefix)
	}
	if whole, err := wholeName(name, ""); err != nil || !strings.Contains(whole, ".") {
		name = "example.org"
	}
	return "--zone " + name
}
