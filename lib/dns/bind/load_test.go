package bind

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
)

// TestNewZoneIsCheckedOnce: for a new zone, only named reads the statements of all zones. A configuration that it refuses
// is restored, and named-checkconf says why.
func TestNewZoneIsCheckedOnce(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	a, b := zoneOf("a.example", "192.0.2.80"), zoneOf("b.example", "192.0.2.80")
	c.serve(t, a)
	readers := 0
	c.manager.Command = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if slices.Contains(args, "reconfig") || slices.Contains(args, c.manager.config) {
			readers++
		}
		return Command(ctx, name, args...)
	}
	c.serve(t, a, b)
	if got := c.manager.lookup("www.b.example"); got != "192.0.2.80" || readers != 1 {
		t.Errorf("%q; the configuration was read %d times", got, readers)
	}

	// The administrator has a second statement of a zone that stays, in a file that iwx does not find.
	text, err := atomicfile.ReadText(c.manager.config)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, c.manager.dir+"/own.d/a.conf", `zone "a.example" { type primary; file "a"; };`)
	writeFile(t, c.manager.config, text+`include "`+c.manager.dir+`/own.d/*.conf";`+"\n")
	good := c.manager.texts()
	good[c.manager.pendingFile()] = "" // the file of the new zone stays
	c.primary.Zones = []Zone{a, b, zoneOf("c.example", "192.0.2.80")}
	_, err = c.manager.Serve(t.Context(), &c.primary)
	if err == nil || !strings.Contains(err.Error(), "was left unchanged: named-checkconf: ") || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("a zone twice: %v", err)
	}
	if now := c.manager.texts(); !maps.Equal(now, good) {
		t.Errorf("the configuration has changed: %v", now)
	}
	if got := c.manager.lookup("www.a.example"); got != "192.0.2.80" {
		t.Errorf("named answers %q", got)
	}
}

// TestInterruptedReconfig: named has dropped a zone, and the files are restored. The next call has it serve the zone
// again. Nothing is left to do only if named has refused the configuration.
func TestInterruptedReconfig(t *testing.T) {
	if !alone(t) {
		return
	}
	c := newCluster(t)
	a, b := zoneOf("a.example", "192.0.2.80"), zoneOf("b.example", "192.0.2.80")
	c.serve(t, a, b)
	for _, how := range []string{"cancelled", "killed", "invalid"} {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.manager.Command = func(ctx context.Context, name string, args ...string) ([]byte, error) {
			reconfig := slices.Contains(args, "reconfig")
			switch {
			case !reconfig && !slices.Contains(args, c.manager.config):
				return Command(ctx, name, args...)
			case how == "invalid":
				return Command(ctx, "false")
			case reconfig:
				if _, err := Command(ctx, name, args...); err != nil {
					t.Error(err)
				}
			}
			if how == "cancelled" {
				cancel()
			}
			return Command(ctx, "sh", "-c", "kill -KILL $$")
		}
		c.primary.Zones = []Zone{a}
		if _, err := c.manager.Serve(ctx, &c.primary); err == nil || strings.Contains(err.Error(), "is not valid") != (how == "invalid") {
			t.Errorf("%s: %v", how, err)
		}
		if pending := atomicfile.Exists(c.manager.pendingFile()); pending == (how == "invalid") {
			t.Fatalf("%s: pending is %t", how, pending)
		}
		c.manager.Command = Command
		c.serve(t, a, b)
		c.manager.comes("www.b.example", "192.0.2.80", atOnce())
	}
}

// TestLostFile checks that a zone whose file was deleted is reloaded with a later serial, even if the clock stands still.
func TestLostFile(t *testing.T) {
	if !alone(t) {
		return
	}
	c := &cluster{manager: newNamed(t, 1, ""), primary: Primary{Key: dnsitem.Key{Name: dnsitem.KeyName, Secret: newKey()}}}
	now := time.Now()
	c.manager.Now = func() time.Time { return now }
	for i, address := range []string{"192.0.2.80", "192.0.2.81", "192.0.2.82"} {
		c.serve(t, zoneOf("a.example", address))
		if got := c.manager.lookup("www.a.example"); got != address {
			t.Errorf("named answers %q instead of %s", got, address)
		}
		file := c.manager.zoneFile("a.example")
		text, err := atomicfile.ReadText(file)
		if got, want := serialOf("a.example", text), uint32(now.Unix())+uint32(i); got != want {
			t.Fatalf("the serial is %d instead of %d: %v", got, want, err)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
}
