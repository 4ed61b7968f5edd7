package dns

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// typeOf reads a type in either case, by its name or as "TYPE65280" (RFC 3597 §5), and returns its name.
// inZones reports whether zones can have records of the type.
func typeOf(text string) (kind string, inZones bool) {
	kind = strings.ToUpper(text)
	if onlyBIND()[kind] != "" {
		return kind, true
	}
	code := dns.StringToType[kind]
	if digits, generic := strings.CutPrefix(kind, "TYPE"); generic {
		n, _ := strconv.ParseUint(digits, 10, 16)
		code = uint16(n)
		kind = dns.Type(code).String()
	}
	// Types of queries and messages are in no zone, RFC 6895 §3.1.
	return kind, code != dns.TypeNone && code != dns.TypeOPT && (code < 128 || code > 255) && code != dns.TypeReserved &&
		code != dns.TypeMD && code != dns.TypeMF // obsolete, and refused by BIND
}

// onlyBIND returns the generic names of the types whose data only BIND reads, and not iwx.
func onlyBIND() map[string]string {
	return map[string]string{"WKS": "TYPE11", "NSAP": "TYPE22", "A6": "TYPE38", "SINK": "TYPE40", "DOA": "TYPE259", "WALLET": "TYPE262"}
}

// ParseType reads the type of a record to add, in either case.
func ParseType(text string) (string, error) {
	kind, inZones := typeOf(text)
	bad := fault.New(fault.Usage, "%.50q is not a record type that is allowed in a zone", text)
	switch {
	case kind == "SOA":
		return "", fault.New(fault.Usage, "the SOA record is generated automatically")
	case bySigner(kind):
		return "", fault.Hint(bad, "DNSSEC signatures cannot be added manually")
	case !inZones:
		return "", fault.Hint(bad, "use a type such as A, AAAA, CAA, CNAME, HTTPS, MX, NS, SRV or TXT, or a number such as TYPE65280")
	}
	return cmp.Or(onlyBIND()[kind], kind), nil
}

// bySigner reports whether a signer makes the records of a type: RFC 4034, RFC 5155, RFC 8976, and older
// ones.
func bySigner(kind string) bool {
	return slices.Contains([]string{"RRSIG", "NSEC", "NSEC3", "NSEC3PARAM", "ZONEMD", "SIG", "NXT"}, kind)
}

// ParseTTL reads seconds, or a duration as "1h" or "7d".
func ParseTTL(text string) (uint32, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		var d time.Duration
		d, err = input.Duration(text)
		n = int64(d / time.Second)
		if d%time.Second != 0 {
			n = -1
		}
	}
	if err != nil || n < 0 || n > math.MaxInt32 { // RFC 2181 §8
		return 0, fault.Hint(fault.New(fault.Usage, "TTL %.50q is not a duration from 0 to %d seconds", text, math.MaxInt32), "86400, 24h and 1d are equivalent")
	}
	return uint32(n), nil
}

// longest is the length of the longest string in a record, RFC 1035 §3.3.
const longest = 255

// escape writes a string of a record for a zone file, where it stands between quotes.
func escape(text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		switch {
		case c == '"' || c == '\\':
			b.WriteByte('\\')
			b.WriteByte(c)
		case c < ' ' || c > '~':
			fmt.Fprintf(&b, `\%03d`, c)
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}
