package realip

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"iwx/lib/site/siteitem"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

// TestDovecotUpgrade: the files for another version of Dovecot, which make its configuration invalid,
// are replaced by those for the installed one.
func TestDovecotUpgrade(t *testing.T) {
	testenv.Need(t, "dovecot", "doveconf")
	a := &Applier{Root: t.TempDir(), Pending: filepath.Join(t.TempDir(), "clients"), Lock: func(context.Context) (func(), error) {
		return func() {}, nil
	}}
	config := filepath.Join(a.Root, "etc/dovecot/dovecot.conf")
	if err := os.MkdirAll(filepath.Join(filepath.Dir(config), "conf.d"), 0o755); err != nil {
		t.Fatal(err)
	}
	text := testenv.DovecotConfig(fmt.Sprintf("base_dir = %s\nprotocols = imap pop3\nssl = no\nhaproxy_trusted_networks = 192.0.2.1\n!include_try conf.d/*.conf\n", a.Root))
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}

	spec := siteitem.ClientAddress{Balancers: []netip.Prefix{netip.MustParsePrefix("192.0.2.2/32")}}
	services := []string{"imap", "pop3"}
	apply := func(service string) error {
		t.Helper()
		spec.Listen = testenv.FreePort(t, "127.0.0.1")
		item, err := siteitem.ClientAddressItem(service, spec)
		if err != nil {
			t.Fatal(err)
		}
		if err := a.Apply(t.Context(), item); err != nil {
			return err
		}
		if change, err := a.Check(t.Context(), item); change != "" || err != nil {
			t.Errorf("%s: left to do: %q, %v", service, change, err)
		}
		return nil
	}
	for _, service := range services {
		if err := apply(service); err != nil {
			t.Fatal(err)
		}
	}
	other := strings.NewReplacer(" $SET:", " $", "listen =", "address =", " $", " $SET:", "address =", "listen =")
	for _, service := range services {
		file := dovecot{a.Root, service}.file()
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, []byte(other.Replace(string(text))), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := apply("imap"); err == nil {
		t.Error("the configuration is valid with a file for another version")
	}
	for _, service := range services[1:] {
		if err := apply(service); err != nil {
			t.Error(err)
		}
	}
	if err := apply("imap"); err != nil {
		t.Error(err)
	}
	networks, err := command.Output(t.Context(), "doveconf", "-c", config, "haproxy_trusted_networks")
	if err != nil || !strings.Contains(networks, "192.0.2.1 192.0.2.2 192.0.2.2") {
		t.Errorf("%s, %v", networks, err)
	}
}

// TestReloadMissing: without mail servers, there is nothing to reload.
func TestReloadMissing(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if err := ReloadDovecot(t.Context(), t.TempDir()); err != nil {
		t.Error(err)
	}
}
