package dns

import (
	"cmp"
	_ "embed"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"text/template"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// builtin is the built-in template of a site's zone. A template is a zone file with Fields for text/template.
// It has neither a SOA record nor NS records at the apex.
//
//go:embed default.zone
var builtin string

// Fields are the fields of a template.
type Fields struct {
	Domain string    // of the zone, without a final dot
	Web    []Address // that serve sites
	Mail   []Address // that accept mail
}

// Address is an address with the type of its record.
type Address struct {
	Type string // A or AAAA
	Addr netip.Addr
}

func addresses(list []netip.Addr) []Address {
	return lists.Map(list, func(addr netip.Addr) Address { return Address{addressType(addr), addr.Unmap()} })
}

func addressType(addr netip.Addr) string {
	if addr.Is4() || addr.Is4In6() {
		return "A"
	}
	return "AAAA"
}

// fromTemplate renders the template of zones for the zone of a site, and returns its records. It fails if
// the template is invalid, or makes records outside of the zone or ones that BIND refuses.
func fromTemplate(zone string, cluster *Defaults) ([]Set, error) {
	bad := func(err error) error { return fault.New(fault.Failed, "zone template: %w", err) }
	t, err := template.New("default.zone").Option("missingkey=error").Parse(cmp.Or(cluster.Template, builtin))
	if err != nil {
		return nil, bad(err)
	}
	var b strings.Builder
	if err := t.Execute(&b, Fields{Domain: zone, Web: addresses(cluster.Web), Mail: addresses(cluster.Mail)}); err != nil {
		return nil, bad(err)
	}
	f, err := Read(Source{Name: "default.zone", Text: []byte(b.String()), Zone: zone})
	if errors.Is(err, errEmpty) {
		return nil, nil
	}
	if err != nil {
		return nil, bad(err)
	}
	if i := slices.IndexFunc(f.LeftOut, func(l LeftOut) bool { return l.Why == outside }); i >= 0 {
		return nil, bad(fault.Errorf("%s: %s", strings.Join(f.LeftOut[i].Records, ", "), outside))
	}
	contents := contentsOf(zone, f.Sets)
	for i := range f.Sets {
		if err := contents.whyRefused(&f.Sets[i]); err != nil {
			return nil, bad(err)
		}
	}
	return f.Sets, nil
}
