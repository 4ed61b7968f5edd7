package mailserver

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/converge"
	"iwx/lib/mail"
	"iwx/lib/mail/mailitem"
	"iwx/lib/sys/command"
	"iwx/lib/sys/testenv"
)

func directory() *mail.Directory {
	const hash = "{SHA512-CRYPT}$6$saltsalt$hash"
	return &mail.Directory{
		Revision: "r1", Domains: []string{"example.org"},
		Addresses: []mail.Address{
			{Name: "ann@example.org", Hash: hash, Quota: 5 << 30},
			{Name: "bob@example.org", Hash: hash, Suspended: true},
			{Name: "info@example.org", To: []string{"ann@example.org", "bob@elsewhere.example"}},
			{Name: "out@example.org", To: []string{"/tmp/file@elsewhere.example", "bob@elsewhere.example", "|reboot&@elsewhere.example"}},
		},
		Senders: map[string][]string{"shop": {"example.org", "www.example.org"}, "many": {"many.example", "*.many.example"}},
	}
}

func manager() *Spec {
	return &Spec{
		Manager: netip.MustParseAddr("192.0.2.1"), HasMailboxes: true, Revision: "r1",
		Nodes: []netip.Prefix{netip.MustParsePrefix("192.0.2.11/32")}, Local: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")},
	}
}

func node() *Spec {
	return &Spec{Manager: netip.MustParseAddr("192.0.2.1"), Local: manager().Local, Listen: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, Revision: "r1", Alerts: []string{"root", "ann@example.org", "ops@elsewhere.example"}}
}

// checkFilterGrace checks that a server that was just promoted defers mail while rspamd is down, but only for a while.
func checkFilterGrace(t *testing.T, a *Applier, item converge.Item) {
	t.Helper()
	testenv.Need(t, "rspamd")
	p := PlacesAt(a.Root)
	if is, err := p.postconf(t.Context(), "-h", "smtpd_milters"); is != strictMilter {
		t.Errorf("just promoted: %q, %v", is, err)
	}
	if err := os.Chtimes(p.promoted(), time.Time{}, time.Now().Add(-filterGrace)); err != nil {
		t.Fatal(err)
	}
	if change, err := a.Check(t.Context(), item); change == "" || err != nil {
		t.Errorf("later, nothing to change: %v", err)
	}
	if err := a.Apply(t.Context(), item); err != nil {
		t.Fatal(err)
	}
	if is, err := p.postconf(t.Context(), "-h", "smtpd_milters"); is != milter {
		t.Errorf("later: %q, %v", is, err)
	}
}

// TestMainCFIsBackdated: Postfix's programs wait for a main.cf that is less than two seconds old.
func TestMainCFIsBackdated(t *testing.T) {
	testenv.Need(t, "postconf")
	p := Places{Postfix: t.TempDir()}
	file := filepath.Join(p.Postfix, "main.cf")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := p.postconf(t.Context(), "-e", "relayhost = smart.example"); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(file); err != nil || time.Since(info.ModTime()) < 2*time.Second {
		t.Errorf("main.cf: %v, %v", info, err)
	}
}

// TestPasswordFile: a suspended account has no password that anybody knows, an alias no line, and on a node
// each account leads to the manager.
func TestPasswordFile(t *testing.T) {
	for name, tt := range map[string]struct {
		spec *Spec
		v24  bool
		want string
	}{
		"2.3":  {manager(), false, "::::::userdb_quota_rule=*:bytes=5368709120\n"},
		"2.4":  {manager(), true, "::::::userdb_quota_storage_size=5368709120B\n"},
		"node": {node(), true, "::::::proxy=y host=192.0.2.1 starttls=any-cert proxy_no_multiplex=y\n"},
	} {
		text := PasswordFile(directory(), tt.spec, tt.v24)
		lines := strings.SplitAfter(text, "\n")
		if len(lines) != 4 || lines[0] != "# r1\n" || lines[1] != "ann@example.org:{SHA512-CRYPT}$6$saltsalt$hash"+tt.want || !strings.HasPrefix(lines[2], "bob@example.org:"+noPassword+"::") {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

// TestTables: an alias may be used as a sender by the accounts behind it. Mail for the server's own users
// is not mixed with that for a domain of the same name. No target is a command or a file.
func TestTables(t *testing.T) {
	tables := Places{}.Tables(directory(), manager(), []string{"example.org"}, false)
	for name, want := range map[string]string{
		"domains":   "example.org OK\n",
		"addresses": "ann@example.org ann@example.org\nbob@example.org bob@example.org\ninfo@example.org info@example.org\nout@example.org out@example.org\npostmaster@example.org postmaster@example.org\nabuse@example.org abuse@example.org\nroot@example.org root@example.org\n",
		"owners":    "abuse@example.org abuse@example.org\nann@example.org ann@example.org\nbob@example.org bob@example.org\ninfo@example.org ann@example.org\nout@example.org out@example.org\npostmaster@example.org postmaster@example.org\nroot@example.org root@example.org\n",
		"aliases":   "info@example.org ann@example.org,info=example.org@forward.iwx.invalid\nout@example.org out=example.org@forward.iwx.invalid\npostmaster@example.org root@localhost\nabuse@example.org root@localhost\nroot@example.org root@localhost\n",
		"forwards":  "info=example.org bob@elsewhere.example\nowner-info=example.org postmaster@example.org\nout=example.org bob@elsewhere.example\nowner-out=example.org postmaster@example.org\n",
		"transport": "forward.iwx.invalid iwx-second:[127.0.0.1]:11325\nexample.org :\nann@example.org :\nbob@example.org :\ninfo@example.org :\nout@example.org :\n",
		"here":      "localhost OK\n",
		"senders":   "many@many.example postmaster@many.example\nshop postmaster@example.org\nshop@example.org postmaster@example.org\n",
		"logins":    "many *\nshop shop @example.org @www.example.org\n",
	} {
		if tables[name] != want {
			t.Errorf("%s:\n%s", name, tables[name])
		}
	}
	const alertRoutes = "ann@example.org relay:[192.0.2.1]:25,[192.0.2.1]:2485\nops@elsewhere.example iwx-direct:\n"
	if direct := (Places{}).Tables(directory(), node(), nil, false)["transport"]; direct != alertRoutes {
		t.Errorf("past the manager:\n%s", direct)
	}
	if here := (Places{}).Tables(directory(), node(), []string{"web1.example", "localhost"}, false)["here"]; here != "localhost OK\nweb1.example OK\n" {
		t.Errorf("here:\n%s", here)
	}
}

// TestApply: the installed Dovecot and Postfix accept the configuration. A second run finds nothing to do,
// and Remove restores the files.
func TestApply(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.Need(t, "dovecot", "postfix", "postmap", "openssl")
	routes := map[string]string{ // a smart host stays, but not on a node
		"manager": "smtp relay encrypt yes hash:ROOT/etc/postfix/iwx/transport inline:{{example.org=error}}",
		"node":    "relay relay encrypt no hash:ROOT/etc/postfix/iwx/transport",
	}
	for name, spec := range map[string]*Spec{"manager": manager(), "node": node()} {
		a := &Applier{Root: t.TempDir(), Directory: func(ctx context.Context) (*mail.Directory, error) { return directory(), nil }}
		before := map[string]string{
			"etc/dovecot/dovecot.conf": testenv.DovecotConfig("protocols = imap\n"),
			"etc/postfix/main.cf": "compatibility_level = 3.6\nlocal_login_sender_maps = inline:{{shop=*}}, static:*\nmyhostname = host.example\nqueue_directory = " + a.Root + "/spool\ndata_directory = " + a.Root + "/data\nrelayhost = smart.example\nmydestination = $myhostname, old.example, hash:/etc/none\n" +
				"default_transport = error\nrelay_transport = error\nsmtp_tls_wrappermode = yes\nsmtp_tls_security_level = encrypt\n" +
				"transport_maps = inline:{{example.org=error}}\nvirtual_alias_domains = example.org\nvirtual_alias_maps = inline:{{example.org=x}}\n",
			"etc/postfix/master.cf": "smtp inet n - n - - smtpd\nsmtps inet n - n - - smtpd\n    -o smtpd_tls_wrappermode=yes\n127.0.0.1:587 inet n - n - - smtpd\n",
		}
		for file, text := range before {
			path := filepath.Join(a.Root, file)
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		killed := PlacesAt(a.Root).Table("__db.domains.new.db") // of a postmap that was killed
		if err := errors.Join(os.MkdirAll(filepath.Dir(killed), 0o755), os.WriteFile(killed, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{"spool", "data"} {
			if err := os.Mkdir(filepath.Join(a.Root, dir), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		item, err := converge.Make(mailitem.Kind, "cluster", spec)
		if err != nil {
			t.Fatal(err)
		}
		if change, err := a.Check(t.Context(), item); change == "" || err != nil {
			t.Errorf("%s, before: %q, %v", name, change, err)
		}
		limited, cancel := context.WithTimeout(t.Context(), testenv.Wait())
		defer cancel()
		superseded, nextChange := context.WithCancel(limited)
		defer nextChange()
		a.Directory = func(context.Context) (*mail.Directory, error) {
			nextChange()
			return directory(), nil
		}
		if err := a.Apply(superseded, item); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if change, err := a.Check(t.Context(), item); change != "" || err != nil {
			t.Errorf("%s, left to do: %q, %v", name, change, err)
		}
		if out, err := command.Output(t.Context(), "postfix", "-c", PlacesAt(a.Root).Postfix, "check"); err != nil {
			t.Errorf("%s: %s %v", name, out, err)
		}
		if out, err := PlacesAt(a.Root).postconf(t.Context(), "-M"); err != nil || strings.Count(out, "submission") != 4 || strings.Contains("\n"+out, "\nsmtps ") || strings.Contains(out, "127.0.0.1:587 ") {
			t.Errorf("%s: two entries for a port: %v\n%s", name, err, out)
		}
		if here, err := os.ReadFile(PlacesAt(a.Root).Table("here")); string(here) != "host.example OK\nlocalhost OK\nold.example OK\n" {
			t.Errorf("%s: here: %v\n%s", name, err, here)
		}
		out, err := PlacesAt(a.Root).postconf(t.Context(), "-h", "default_transport", "relay_transport", "smtp_tls_security_level", "smtp_tls_wrappermode", "transport_maps", "virtual_alias_domains")
		if is := strings.Join(strings.Fields(out), " "); err != nil || strings.ReplaceAll(is, a.Root, "ROOT") != routes[name] {
			t.Errorf("%s: routes %q, %v", name, is, err)
		}
		if is, err := PlacesAt(a.Root).postconf(t.Context(), "-h", "local_login_sender_maps"); err != nil || strings.ReplaceAll(is, a.Root, "ROOT") != "hash:ROOT/etc/postfix/iwx/logins inline:{{shop=*}}, static:*" {
			t.Errorf("%s: senders of users: %q, %v", name, is, err)
		}
		for key, want := range map[string]string{"ann@example.org": "ann@example.org", "ann@elsewhere.example": ""} {
			if is, _ := command.Output(t.Context(), "postmap", "-q", key, "hash:"+PlacesAt(a.Root).Table("addresses")); is != want {
				t.Errorf("%s: %s is %q", name, key, is)
			}
		}
		if !spec.HasMailboxes { // the node replaces the manager: it sends mail as that did, and not to itself
			if _, err := PlacesAt(a.Root).postconf(t.Context(), "-e", "local_login_sender_maps = inline:{{shop=shop @company.example}}, static:*"); err != nil {
				t.Fatal(err)
			}
			before["etc/postfix/main.cf"] = strings.Replace(before["etc/postfix/main.cf"], "shop=*", "shop=shop @company.example", 1) // It outlasts iwx.
			if item, err = converge.Make(mailitem.Kind, "cluster", manager()); err != nil {
				t.Fatal(err)
			}
			queue(t, a.Root, "deferred/4/4B1F2A3C")
			if err := a.Apply(limited, item); err != nil {
				t.Fatalf("promoted: %v", err)
			}
			if _, err := os.Stat(filepath.Join(a.Root, "spool/maildrop/4B1F2A3C")); err != nil {
				t.Errorf("promoted: a message waits for the former manager: %v", err)
			}
			if change, err := a.Check(t.Context(), item); change != "" || err != nil {
				t.Errorf("promoted, left to do: %q, %v", change, err)
			}
			out, err := PlacesAt(a.Root).postconf(t.Context(), "-x", "-h", "default_transport", "relay_transport", "smtp_tls_security_level", "smtp_tls_wrappermode", "transport_maps", "virtual_alias_domains", "relayhost", "relay_domains", "relay_recipient_maps")
			if is := strings.ReplaceAll(strings.Join(strings.Fields(out), " "), a.Root, "ROOT"); err != nil || is != routes["manager"]+" smart.example" {
				t.Errorf("promoted: routes %q, %v", is, err)
			}
			if is, err := PlacesAt(a.Root).postconf(t.Context(), "-h", "local_login_sender_maps"); err != nil || !strings.HasSuffix(is, "/logins inline:{{shop=shop @company.example}}, static:*") {
				t.Errorf("promoted: senders of users: %q, %v", is, err)
			}
			checkFilterGrace(t, a, item)
		}
		queue(t, a.Root, "deferred/5/5B1F2A3C")
		if count, err := Hold(t.Context(), a.Root); count != 1 || err != nil {
			t.Errorf("%s: %d on hold, %v", name, count, err)
		}
		if err := a.Remove(t.Context(), item); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(a.Root, "spool/hold/5B1F2A3C")); err != nil {
			t.Errorf("%s: a message is delivered by other settings: %v", name, err)
		}
		for file, text := range before {
			if is, err := os.ReadFile(filepath.Join(a.Root, file)); err != nil || string(is) != text {
				t.Errorf("%s, %s after Remove: %v\n%s", name, file, err, is)
			}
		}
	}
}

// queue puts a file in the place of a message that Postfix is to deliver. postsuper(1) does not read it.
func queue(t *testing.T, root, name string) {
	t.Helper()
	spool := filepath.Join(root, "spool")
	for _, dir := range []string{"incoming", "active", "hold", "maildrop", filepath.Dir(name)} {
		if err := os.MkdirAll(filepath.Join(spool, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(spool, name), nil, 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("chown", "-R", "postfix", spool).CombinedOutput(); err != nil { // as whom it runs
		t.Fatalf("%v: %s", err, out)
	}
}

// TestLogLanguage: the journal has months in the language of the administrator, unless told otherwise.
func TestLogLanguage(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"postconf": "",
		"journalctl": `[ "$LC_ALL" = C ] && month=Dec || month=Dez
echo "$month 21 14:00:00 mail postfix/smtp[7]: 4B1: to=<ann@example.org>, relay=x, status=sent (250 OK)"`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("LC_ALL", "de_DE.UTF-8")
	now := time.Date(2026, 12, 21, 15, 0, 0, 0, time.UTC)
	list, err := Log(t.Context(), "", Query{Search: &Search{}, Since: now.AddDate(0, 0, -7), Now: now})
	if err != nil || len(list) != 1 || list[0].To != "ann@example.org" {
		t.Errorf("%+v, %v", list, err)
	}
}
