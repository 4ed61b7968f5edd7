package dns

import (
	"fmt"
	"strings"

	"golang.org/x/net/idna"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// ParseName parses the name of a record, and returns it relative to the zone: "www", or "@" for the zone
// itself. text may be relative or end with the zone. Its labels may be in any script, or have the escapes of
// zone files: DNS allows every byte in them (RFC 2181 §11).
func ParseName(zone, text string) (string, error) {
	bad := func(why string) error {
		return fault.Hint(fault.New(fault.Usage, "%.300q is not a valid name in zone %s: %s", text, zone, why), "use @ for the zone itself, and www for www.%s", zone)
	}
	ascii, err := asciiName(text)
	if err != nil {
		return "", bad(err.Error())
	}
	// Try it as an absolute name first, so that www.example.org needs no final dot.
	if whole, err := wholeName(ascii, ""); err == nil && ascii != Apex {
		if name, in := relativeName(whole, zone); in {
			return name, nil
		}
	}
	whole, err := wholeName(ascii, zone)
	if err != nil {
		return "", bad(err.Error())
	}
	name, in := relativeName(whole, zone)
	if !in {
		return "", bad("it is outside the zone")
	}
	return name, nil
}

// zoneName matches names of zones that can stand in BIND's configuration, and in the name of a file.
var zoneName = input.Pattern(`^[a-z0-9_/-]+(\.[a-z0-9_/-]+)*$`)

// ParseZone reads the name of a zone in any script, and returns it in A-labels and lower
// case, without a final dot. It may not be the name of a host: 0/25.2.0.192.in-addr.arpa.
func ParseZone(text string) (string, error) {
	name, err := asciiName(text)
	if err == nil && text != Apex {
		name, err = wholeName(name, "")
	}
	if err != nil || !zoneName().MatchString(name) {
		return "", fault.Hint(fault.New(fault.Usage, "%.300q is not a valid zone name", text), "expected a name such as example.org")
	}
	return name, nil
}

// wholeName reads a name of a zone file (RFC 1035 §5.1), and returns it in lower case, without the final dot:
// "" is the root. A name without a final dot gets the origin at its end. Characters other than letters,
// digits, hyphens and the like are escaped as \DDD, so that a dot always separates labels.
func wholeName(text, origin string) (string, error) {
	switch text {
	case "":
		return "", fault.Errorf("it is empty")
	case Apex:
		return origin, nil
	case ".":
		return "", nil
	}
	var b strings.Builder
	labelLength, absolute := 0, false
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == '.' {
			if labelLength == 0 {
				return "", fault.Errorf("it has an empty label")
			}
			if absolute = i == len(text)-1; !absolute {
				b.WriteByte('.')
				labelLength = 0
			}
			continue
		}
		if c == '\\' {
			n := 0
			if c, n = unescape(text[i+1:]); n == 0 {
				return "", fault.Errorf(`\ must be followed by a character, or by three digits up to 255`)
			}
			i += n
		}
		if labelLength++; labelLength > 63 {
			return "", fault.Errorf("a label is too long")
		}
		switch {
		case c >= 'A' && c <= 'Z':
			b.WriteByte(c + 'a' - 'A')
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9', strings.IndexByte("-_*/+=:", c) >= 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, `\%03d`, c)
		}
	}
	if !absolute && origin != "" {
		b.WriteString("." + origin)
	}
	name := b.String()
	if len(name)-3*strings.Count(name, `\`)+2 > 255 { // on the wire, RFC 1035 §3.1
		return "", fault.Errorf("it is too long")
	}
	return name, nil
}

// relativeName returns a whole name relative to the zone; false if it lies outside.
func relativeName(name, zone string) (string, bool) {
	if name == zone {
		return Apex, true
	}
	return strings.CutSuffix(name, "."+zone)
}

// asciiName returns a name with A-labels in place of the labels of other scripts. Only the instance of a
// service, "Büro._ipp._tcp", stays as it is, RFC 6763 §4.1.1.
func asciiName(name string) (string, error) {
	labels := strings.Split(name, ".")
	for i, l := range labels {
		service := i+1 < len(labels) && strings.HasPrefix(labels[i+1], "_")
		if !service && strings.ContainsFunc(l, func(r rune) bool { return r >= 0x80 }) {
			ascii, err := idna.Lookup.ToASCII(l)
			if err != nil {
				return "", fault.Errorf("%q is not a valid internationalised name", l)
			}
			labels[i] = ascii
		}
	}
	return strings.Join(labels, "."), nil
}
