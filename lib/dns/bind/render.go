package bind

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/lists"
)

// heading begins each file that is made here.
const heading = "// Made by iwx, and again with each change: see iwx(7).\n"

// primaryConf begins the manager's configuration, with the keys of the servers that get zones.
const primaryConf = heading + `{{range .Keys -}}
key "{{.Name}}" {
	algorithm hmac-sha256;
	secret "{{.Secret}}";
};
{{end -}}
acl "{{.Nodes}}" { {{- range .Keys}} key "{{.Name}}";{{end}}{{range .Secondaries}}{{if not .Key.Name}} {{.Addr}};{{end}}{{end}} };
primaries "{{.Nodes}}" { {{- range .Secondaries}} {{.Addr}}{{with .Key.Name}} key "{{.}}"{{end}};{{end}} };
`

// primaryConf renders the manager's configuration. It notifies nodes of changes at once (notify-delay is 5
// seconds by default). The zones are not in the template, which is slow for thousands.
func (s *Server) primaryConf(p *Primary) string {
	var b strings.Builder
	b.WriteString(render(primaryConf, map[string]any{"Keys": p.keys(), "Nodes": NodesName, "Secondaries": p.Secondaries}))
	b.Grow((len(p.Zones) + 1) * (256 + len(s.zones)))
	zone := func(name, clients string) {
		for _, part := range []string{`zone "`, name, `" {
	type primary;
	file "`, s.zoneFile(name), `";
	allow-query { `, clients, `; };
	allow-transfer { "` + NodesName + `"; };
	notify explicit;
	also-notify { "` + NodesName + `"; };
	notify-delay 0;
};
`} {
			b.WriteString(part)
		}
	}
	zone(Catalog, fmt.Sprintf("localhost; %q", NodesName)) // it lists everybody's domains
	for _, z := range p.Zones {
		zone(z.Name, "any")
	}
	return b.String()
}

// keys returns the keys that zones are given to: the manager's own first, then the nodes'. Nodes of an
// earlier version have the manager's.
func (p *Primary) keys() []dnsitem.Key {
	list := []dnsitem.Key{p.Key}
	for _, n := range p.Secondaries {
		if n.Key.Name != "" && !slices.ContainsFunc(list, func(k dnsitem.Key) bool { return k.Name == n.Key.Name }) {
			list = append(list, n.Key)
		}
	}
	return list
}

// secondaryConf is a node's configuration. By default, a secondary may wait for minutes before it asks
// again: a node that was off would not know of new zones.
const secondaryConf = heading + `key "{{.Name}}" {
	algorithm hmac-sha256;
	secret "{{.Secret}}";
};
zone "{{.Catalog}}" {
	type secondary;
	file "{{.Copies}}/{{.Catalog}}.zone";
	primaries { {{- range .Primaries}} {{.}} key "{{$.Name}}";{{end}} };
	allow-query { localhost; key "{{.Name}}"; };
	allow-transfer { none; };
	notify no;
	min-refresh-time 10;
	min-retry-time 5;
};
`

// emptyLists defines the lists called NodesName on a server that is not the primary, where the administrator's own zones
// may still name them.
const emptyLists = `acl "` + NodesName + `" { none; };
primaries "` + NodesName + `" { };
`

// secondaryCatalog has a node's named follow the catalog. BIND 9.16 does not know default-primaries, the
// other name of default-masters.
const secondaryCatalog = `catalog-zones {
	zone "{{.Catalog}}" default-masters { {{- range .Primaries}} {{.}} key "{{$.Name}}";{{end}} } zone-directory "{{.Copies}}" min-update-interval 0;
};
`

func (s *Server) renderSecondary(text string, f *dnsitem.Secondary) string {
	return render(text, struct {
		*dnsitem.Secondary
		Catalog, Copies string
	}{f, Catalog, s.copies})
}

// render fills in a template of this package.
func render(text string, data any) string {
	var b strings.Builder
	if err := template.Must(template.New("named.conf").Option("missingkey=error").Parse(text)).Execute(&b, data); err != nil {
		panic(err) // the template is wrong
	}
	return b.String()
}

// notSetAlready returns those of the statements whose options the administrator has not set.
func (o options) notSetAlready(statements ...string) (text string) {
	for _, st := range statements {
		if word, _, _ := strings.Cut(st, " "); !o.names[word] {
			text += st + "\n"
		}
	}
	return text
}

// catalog returns the catalog zone, which lists the zones that the nodes serve. It has version 1, since BIND
// 9.16 does not read version 2 (RFC 9432 §4). It expires after 60 days: for that long, nodes serve their
// zones without the manager. Its allow-query record, an extension of BIND, lets everybody query the listed
// zones, whatever the options of a node say.
func (p *Primary) catalog() Zone {
	const refresh, retry, expire = 60, 10, 60 * 24 * 3600 // seconds, RFC 1035 §3.3.13
	members := append(lists.Map(p.Zones, func(z Zone) string { return z.Name }), p.Others...)
	members = lists.Unique(members)
	records := make([]byte, 0, 80*len(members))
	for _, name := range members {
		// If this label changed, the nodes would drop the zone and fetch it again, RFC 9432 §5.6.
		label := sha1.Sum([]byte(name))
		records = append(hex.AppendEncode(records, label[:]), ".zones PTR "+name+".\n"...)
	}
	return Zone{Name: Catalog, Text: func(serial uint32) string {
		return fmt.Sprintf("$TTL 0\n@ SOA invalid. invalid. %d %d %d %d 0\n@ NS invalid.\nversion TXT \"1\"\nallow-query APL 1:0.0.0.0/0 2:0::/0\n", serial, refresh, retry, expire) + string(records)
	}}
}

// nextText returns the zone file to serve, given the old one. If only the serial would differ, that is old.
// Otherwise the new text has no signatures yet. Its serial is the current time plus the zone's shift, or the old serial
// plus one if that is not later (RFC 1982).
func (z Zone) nextText(old string, now time.Time) string {
	footer := ""
	if z.Shift != 0 {
		footer = fmt.Sprintf("; the serial is %d ahead of the time\n", z.Shift)
	}
	if z.Signer != nil {
		footer += fmt.Sprintf("@\t3600\tIN\tDNSKEY\t%s ; week %d\n", z.Signer.DNSKEY, z.Signer.Week)
	}
	serial := serialOf(z.Name, old)
	if unsigned, _, signed := strings.Cut(old, "\n"+signedMark); signed && z.Text(serial)+footer == unsigned+"\n" || old != "" && z.Signer == nil && z.Text(serial)+footer == old {
		return old
	}
	nextSerial := uint32(now.Unix()) + z.Shift
	if old != "" && !serialBefore(serial, nextSerial) {
		nextSerial = serial + 1
	}
	return z.Text(nextSerial) + footer
}

// serialOf returns the serial of a zone's text; 0 without one.
func serialOf(zone, text string) uint32 {
	parser := dns.NewZoneParser(strings.NewReader(text), dns.Fqdn(zone), "")
	for rr, ok := parser.Next(); ok; rr, ok = parser.Next() {
		if soa, is := rr.(*dns.SOA); is {
			return soa.Serial
		}
	}
	return 0
}
