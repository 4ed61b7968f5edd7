package bind

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/dns/dnsitem"
)

// Our files are included exactly once, wherever the include lines are and however they are written.
func TestIncludedOnce(t *testing.T) {
	if !alone(t) {
		return
	}
	b := newNamed(t, 1, "")
	c := &cluster{manager: b, primary: Primary{Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}}}
	replace := func(old, with string) {
		for path, text := range b.texts() {
			if strings.Contains(path, "/named.conf") {
				writeFile(t, path, strings.ReplaceAll(text, old, with))
			}
		}
	}
	for name, edit := range map[string]func(){
		// iwx also puts the line there if it runs while BIND is being installed, before named.conf.local exists.
		"moved": func() {
			replace(includeLine(b.ours()), "")
			replace("controls {", includeLine(b.ours())+"controls {")
		},
		"no-comment":    func() { replace(" // iwx(7)", "") },
		"crlf":          func() { replace("\n", "\r\n") },
		"commented-out": func() { replace(includeLine(b.ours()), "# "+includeLine(b.ours())) },
	} {
		t.Log(name)
		c.serve(t)
		edit()
		c.serve(t, zoneOf(name+".example", "192.0.2.7"))
		b.comes("www."+name+".example", "192.0.2.7", time.Minute)
		if err := b.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		mustRun(t, "named-checkconf", b.config)
		replace("# "+includeLine(b.ours()), "")
	}
}
