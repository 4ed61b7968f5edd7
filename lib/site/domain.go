package site

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/idna"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// ParseDomain reads a domain in any script, and returns it in A-labels, lower case, without a
// final dot: "bücher.example" becomes "xn--bcher-kva.example". It fails with fault.Usage.
//
// Like browsers, it maps characters to lower case and NFC (UTS #46). It checks the lengths of
// RFC 1035 §2.3.4, that there are only letters, digits and hyphens (RFC 1123 §2.1), and the rules
// for each script (RFC 5892, 5893).
func ParseDomain(text string) (string, error) {
	bad := func(why string) error {
		hint := "expected a domain such as example.org, without http:// or a path"
		if strings.ContainsAny(strings.TrimSpace(text), ",; ") {
			hint = "specify each domain separately, and repeat --alias for each alias"
		}
		return fault.Hint(fault.New(fault.Usage, "%.300q is not a domain: %s", text, why), "%s", hint)
	}
	name := strings.TrimSuffix(strings.TrimSpace(text), ".")
	if _, err := netip.ParseAddr(name); err == nil {
		return "", bad("it is an IP address")
	}
	rules := idna.New(idna.MapForLookup(), idna.BidiRule(), idna.ValidateLabels(true), idna.CheckHyphens(true), idna.CheckJoiners(true),
		idna.StrictDomainName(true), idna.VerifyDNSLength(true), idna.Transitional(false))
	ascii, err := rules.ToASCII(name)
	if again, failed := rules.ToASCII(ascii); failed != nil || again != ascii {
		err = errors.Join(err, failed, errors.New("unstable")) // it is not UTF-8, say
	}
	switch {
	case name == "":
		return "", bad("it is empty")
	case err != nil:
		return "", bad(why(name))
	case !strings.Contains(ascii, "."):
		return "", bad("it has only one label")
	}
	if mark, found := typographicMark(rules, name); found {
		return "", bad(fmt.Sprintf("it contains %#U, probably pasted from a web page or document", mark))
	}
	if last := ascii[strings.LastIndexByte(ascii, '.')+1:]; strings.Trim(last, "0123456789") == "" {
		return "", bad("its last label is a number") // RFC 3696 §2: it could be taken for an address
	}
	return ascii, nil
}

// typographicMark returns a curly quote or a dash in a valid name. UTS #46 allows these, but no registry does (RFC 5892).
// A name in A-labels passes, so a stored one can still be named.
func typographicMark(rules *idna.Profile, name string) (mark rune, found bool) {
	if isASCII(name) {
		return 0, false
	}
	mapped, _ := rules.ToUnicode(name) // The caller has checked the name.
	for _, r := range mapped {
		if r != '-' && unicode.In(r, unicode.Quotation_Mark, unicode.Dash) {
			return r, true
		}
	}
	return 0, false
}

// why explains in plain words why package idna refuses a name. The errors of idna only name code points.
func why(name string) string {
	for label := range strings.SplitSeq(name, ".") {
		switch {
		case label == "":
			return "a label is empty"
		case len(label) > 63 && isASCII(label):
			return "a label is longer than 63 characters"
		case strings.Trim(label, "-") != label:
			return "a label begins or ends with a hyphen"
		}
	}
	if i := strings.IndexFunc(name, func(r rune) bool {
		return r < 0x80 && !unicode.IsLetter(r) && !unicode.IsDigit(r) && r != '-' && r != '.'
	}); i >= 0 {
		return fmt.Sprintf("it must not contain %q", name[i])
	}
	if len(name) > 253 && isASCII(name) {
		return "it is longer than 253 characters"
	}
	return "it is not a valid internationalised name"
}

func isASCII(s string) bool { return !strings.ContainsFunc(s, func(r rune) bool { return r >= 0x80 }) }

// Wildcard begins an alias that stands for all names below another name of the site:
// "*.example.org".
const Wildcard = "*."

// ParseAliases reads further names of a site, which may be wildcards. It returns them sorted, each
// once, without the domain itself.
func ParseAliases(domain string, texts []string) ([]string, error) {
	var list []string
	for _, text := range texts {
		above, wild := strings.CutPrefix(strings.TrimSpace(text), Wildcard)
		name, err := ParseDomain(above)
		if err != nil {
			return nil, err
		}
		if wild {
			name = Wildcard + name
		}
		if name != domain {
			list = append(list, name)
		}
	}
	return lists.Unique(list), nil
}

// Covers reports whether alias is a wildcard that matches name.
func Covers(alias, name string) bool {
	return strings.HasPrefix(alias, Wildcard) && strings.HasSuffix(name, alias[1:])
}

// Covering returns the closest wildcard that matches name and for which has returns true, or "". As in web
// servers, *.example.org matches at any depth: also a.b.example.org.
func Covering(name string, has func(name string) bool) string {
	_, parent, _ := strings.Cut(strings.TrimPrefix(name, Wildcard), ".")
	if above := host.Closest(parent, func(domain string) bool { return has(Wildcard + domain) }); above != "" {
		return Wildcard + above
	}
	return ""
}

// CertificateNames returns the names that a certificate for all of the names needs. Authorities refuse
// those for which a wildcard stands already.
func CertificateNames(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, above, _ := strings.Cut(name, ".")
		return !strings.HasPrefix(name, Wildcard) && slices.Contains(names, Wildcard+above)
	})
}
