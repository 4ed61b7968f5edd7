package dns

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"iwx/lib/sys/fault"
)

// Limits of what a zone file can make of a few bytes.
const (
	maxRecords  = 100_000 // a $GENERATE can make many
	maxIncludes = 100     // a file can include itself
	maxErrors   = 20
)

// resource is a record of a zone file.
type resource struct {
	place string // "example.zone:12"
	name  string // whole, in lower case, without the final dot
	kind  string
	ttl   uint32
	data  string
}

// zoneReader reads zone files as BIND does (lib/dns/master.c), so that they have the same records.
type zoneReader struct {
	include func(name string) ([]byte, error) // nil if $INCLUDE is not allowed
	records []resource
	unread  []resource // without data: of types that only BIND knows
	faults  []error
	notes   []string // what was not read to the letter

	cloudflare bool // a TTL of 1 is automatic
	automatic  int  // records with such a TTL

	hasOrigin  bool   // origin is known
	reported   bool   // it was reported that it is not
	origin     string // whole
	owner      string // of the last record
	hasOwner   bool   // owner is known
	includes   int
	defaultTTL *uint32           // of $TTL, or the SOA record's minimum
	lastTTL    *uint32           // of the last record that has one, RFC 1035 §5.1
	group      map[string]uint32 // TTLs by type of the records of owner in a row
}

// readFile reads the records of a zone file into r. name is that of the file, for messages. It collects
// errors in r.faults, and stops after maxErrors.
func (r *zoneReader) readFile(name string, text []byte) {
	text = bytes.ReplaceAll(text, []byte("\ufeff"), nil) // Joined files have byte order marks in the middle.

	// Refuse a file that is too long before its records are read, which takes much longer.
	l := lexer{text: text, line: 1}
	for n := 0; ; n++ {
		e, _ := l.next()
		if e == nil {
			break
		}
		if n > maxRecords {
			r.faults = append(r.faults, fault.New(fault.Usage, "%s:%d: more than %d records", name, e.line, maxRecords))
			return
		}
	}

	l = lexer{text: text, line: 1}
	for len(r.faults) < maxErrors {
		e, err := l.next()
		if e == nil {
			return
		}
		place := name + ":" + strconv.Itoa(e.line)
		if err == nil {
			err = e.checkEncoding()
		}
		if err == nil {
			err = r.readLine(e, place)
		}
		if errors.Is(err, errNoOrigin) { // it may be wrong with every line, and is reported once
			if r.reported {
				continue
			}
			r.reported, err = true, fault.Hint(err, "%s", hintZone(name))
		}
		if err != nil {
			r.faults = append(r.faults, fault.New(fault.Usage, "%s: %w", place, err))
		}
		if r.full() {
			r.faults = append(r.faults, fault.New(fault.Usage, "%s: more than %d records", place, maxRecords))
			return
		}
	}
}

// full reports whether there are too many records.
func (r *zoneReader) full() bool { return len(r.records)+len(r.unread) > maxRecords }

// readLine reads one line of a zone file: a directive or a record. An indented record has the name of the
// previous one. If no origin is known, the name of a SOA record becomes the origin. place is the file and
// line, for messages.
func (r *zoneReader) readLine(e *zoneLine, place string) error {
	words := e.words
	if !e.indented {
		if strings.HasPrefix(words[0].text, "$") {
			return r.directive(words, place)
		}
		name := words[0].text
		if !r.hasOrigin && len(words) > 1 && isSOA(words[1:]) && strings.Contains(name, ".") && !strings.HasSuffix(name, ".") {
			name += "." // Cloudflare's export lacks it
		}
		owner, err := r.nameOf(name)
		if err != nil {
			return err
		}
		if !r.hasOwner || owner != r.owner { // the records of a name begin
			r.owner, r.hasOwner, r.group = owner, true, map[string]uint32{}
		}
		words = words[1:]
	} else if !r.hasOwner {
		return fault.Errorf("the line starts with whitespace, but there is no previous record to take the name from")
	}
	ttl, words, err := r.readTTLAndClass(words)
	if err != nil {
		return err
	}
	if !r.hasOrigin && isSOA(words) { // BIND has the zone's name from its configuration
		r.origin, r.hasOrigin = r.owner, true
	}
	return r.readRecord(r.owner, ttl, words, place)
}

// isSOA reports whether the words after a name are of a SOA record.
func isSOA(words []word) bool {
	_, rest, err := (&zoneReader{}).readTTLAndClass(words)
	return err == nil && strings.EqualFold(rest[0].text, "SOA")
}

// errNoOrigin is the error for a relative name in a file that does not say what it is
// relative to.
var errNoOrigin = errors.New("relative name, but no $ORIGIN or SOA record defines the zone")

// readTTLAndClass reads the optional TTL and class at the start of words, in either order. ttl is nil if
// there is none. rest begins with the type, and is never empty. In an export of Cloudflare, a TTL of 1 means
// automatic, and is replaced.
func (r *zoneReader) readTTLAndClass(words []word) (ttl *uint32, rest []word, err error) {
	hasClass := false
	for len(words) > 0 && !words[0].quoted {
		text := words[0].text
		if n, is := zoneTTL(text); is && ttl == nil {
			if ttl = &n; r.cloudflare && n == 1 {
				r.automatic++
				ttl = r.automaticTTL()
			}
		} else if code, is := classOf(text); is && !hasClass {
			if hasClass = true; code != dns.ClassINET {
				return nil, nil, fault.Errorf("class %s is not IN", text)
			}
		} else {
			break
		}
		words = words[1:]
	}
	if len(words) == 0 {
		return nil, nil, fault.Errorf("missing record type")
	}
	return ttl, words, nil
}

// automaticTTL returns the TTL of $TTL, or the default.
func (r *zoneReader) automaticTTL() *uint32 {
	return cmp.Or(r.defaultTTL, new(uint32(DefaultTTL)))
}

func classOf(text string) (uint16, bool) {
	text = strings.ToUpper(text)
	if digits, generic := strings.CutPrefix(text, "CLASS"); generic { // RFC 3597 §5
		n, err := strconv.ParseUint(digits, 10, 16)
		return uint16(n), err == nil
	}
	code, is := dns.StringToClass[text]
	return code, is && code != dns.ClassANY && code != dns.ClassNONE
}

// zoneTTL parses a TTL of a zone file: seconds, or parts with the units w, d, h, m and s, such as 1h30m. It
// returns false if text is no TTL. A TTL above the limit of RFC 2181 §8 becomes 0.
func zoneTTL(text string) (uint32, bool) {
	units := map[byte]uint64{'w': 7 * 24 * 3600, 'd': 24 * 3600, 'h': 3600, 'm': 60, 's': 1}
	sum, rest := uint64(0), strings.ToLower(text)
	for rest != "" {
		digits := len(rest) - len(strings.TrimLeft(rest, "0123456789"))
		n, err := strconv.ParseUint(rest[:digits], 10, 32)
		if err != nil {
			return 0, false
		}
		unit := uint64(1)
		if digits < len(rest) {
			if unit = units[rest[digits]]; unit == 0 {
				return 0, false
			}
			digits++
		} else if digits < len(text) {
			return 0, false // "1h30"
		}
		sum, rest = sum+n*unit, rest[digits:]
	}
	if text == "" || sum > math.MaxUint32 {
		return 0, false
	}
	if sum > math.MaxInt32 {
		sum = 0
	}
	return uint32(sum), true
}

// readRecord adds a record with the absolute name owner. words are its type and data, and ttl is nil if it
// has none. Consecutive records of one name and type get the TTL of the first. Types that only BIND can
// parse go to r.unread.
func (r *zoneReader) readRecord(owner string, ttl *uint32, words []word, place string) error {
	kind, inZones := typeOf(words[0].text)
	switch {
	case kind == "ALIAS", kind == "ANAME":
		return fault.Errorf("%s is a provider-specific type that resolves to the addresses of %s: %s", kind, rawText(words[1:]), giveAddresses(rawText(words[1:])))
	case words[0].quoted || !inZones:
		return fault.Errorf("%q is not a record type", words[0].text)
	}
	words, data := words[1:], ""
	if code := onlyBIND()[kind]; code != "" && isGeneric(words) {
		kind = code
	}
	if onlyBIND()[kind] == "" {
		var err error
		if data, err = parseData(kind, words, r.origin); err != nil {
			return fault.Errorf("%.100q is not valid for record type %s: %w", rawText(words), kind, err)
		}
		if !r.hasOrigin { // refuse relative names in the data: with another origin, they change
			if other, err := parseData(kind, words, "other"); err != nil || other != data {
				return errNoOrigin
			}
		}
	}

	// The TTL is the record's own, that of $TTL (RFC 2308 §4), that of the record before, or the minimum of
	// the SOA record, which the following records have too.
	seconds := uint32(DefaultTTL)
	first, found := r.group[kind]
	switch given := cmp.Or(ttl, r.defaultTTL, r.lastTTL); {
	case found:
		seconds = first
	case given != nil:
		seconds = *given
	case kind == "SOA":
		minimum, _ := strconv.ParseUint(data[strings.LastIndexByte(data, ' ')+1:], 10, 31)
		seconds = uint32(minimum)
		r.defaultTTL = &seconds
	}
	r.group[kind], r.lastTTL = seconds, &seconds
	rec := resource{place, owner, kind, seconds, data}
	if data == "" {
		r.unread = append(r.unread, rec)
	} else {
		r.records = append(r.records, rec)
	}
	return nil
}

// directive carries out a line of a zone file that begins with $: $ORIGIN, $TTL, $INCLUDE or $GENERATE. It
// ignores $DATE.
func (r *zoneReader) directive(words []word, place string) error {
	name, args := strings.ToUpper(words[0].text), words[1:]
	maxArgs := map[string]int{"$ORIGIN": 1, "$TTL": 1, "$DATE": 1, "$INCLUDE": 2, "$GENERATE": 6}[name]
	switch {
	case maxArgs == 0:
		return fault.Errorf("%s is not a directive", words[0].text)
	case len(args) == 0:
		return fault.Errorf("%s has no value", name)
	case len(args) > maxArgs:
		return fault.Errorf("%s takes at most %d values", name, maxArgs)
	}
	switch name {
	case "$ORIGIN":
		origin, err := r.nameOf(args[0].text)
		if err != nil {
			return err
		}
		r.origin, r.hasOrigin = origin, true
	case "$TTL":
		ttl, is := zoneTTL(args[0].text)
		if !is {
			return fault.Errorf("$TTL %q is not a valid duration", args[0].text)
		}
		r.defaultTTL, r.lastTTL = &ttl, &ttl
	case "$INCLUDE":
		return r.readInclude(args)
	case "$GENERATE":
		return r.generate(args, place)
	}
	return nil
}

// nameOf parses a name of a zone file, and returns it absolute, in A-labels, without a final dot. A relative
// name gets the current origin; if there is none, the error is errNoOrigin.
func (r *zoneReader) nameOf(text string) (string, error) {
	if !r.hasOrigin && !strings.HasSuffix(text, ".") {
		return "", errNoOrigin
	}
	ascii, err := asciiName(text)
	if err == nil {
		ascii, err = wholeName(ascii, r.origin)
	}
	if err != nil {
		return "", fault.Errorf("%q is not a valid name: %w", text, err)
	}
	return ascii, nil
}

// readInclude reads the file of $INCLUDE FILE [ORIGIN]. Afterwards it restores the origin and the current
// name, but default TTLs that the file has set stay in effect.
func (r *zoneReader) readInclude(args []word) error {
	if r.include == nil {
		return fault.Hint(fault.Errorf("$INCLUDE %s was not read", args[0].text), "use --include; the file must be in or below the zone file's directory")
	}
	if r.includes++; r.includes > maxIncludes {
		return fault.Errorf("more than %d files are included", maxIncludes)
	}
	text, err := r.include(args[0].text)
	if err != nil {
		return fault.Errorf("$INCLUDE %s: %w", args[0].text, err)
	}
	outer := *r
	if len(args) > 1 {
		if r.origin, err = r.nameOf(args[1].text); err != nil {
			return err
		}
		r.hasOrigin = true
	}
	r.readFile(args[0].text, text)
	r.origin, r.hasOrigin, r.owner, r.hasOwner, r.group = outer.origin, outer.hasOrigin, outer.owner, outer.hasOwner, map[string]uint32{}
	return nil
}
