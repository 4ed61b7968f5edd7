package takeover

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/standby"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// TestCheckMirror: a standby that lacks files, or may lack them, takes over only if it is told to.
func TestCheckMirror(t *testing.T) {
	now := time.Now()
	h := &server{setup.Wrap(&cli.Context{Context: t.Context(), Now: func() time.Time { return now }, Stderr: t.Output()}, &local.Server{})}
	for _, test := range []struct {
		seen, whole time.Duration // before now
		want        string
	}{
		{seen: time.Hour, whole: time.Hour + time.Minute},
		{seen: time.Hour, whole: 2 * time.Hour, want: "1h before the manager last answered"},
		{seen: -80 * 24 * time.Hour, whole: time.Hour, want: "the manager last answered this server an unknown time ago"}, // the clock was ahead
		{seen: time.Hour, whole: -80 * 24 * time.Hour, want: "by a clock that was ahead"},
		{seen: 26 * time.Hour, whole: 26 * time.Hour, want: "the manager last answered this server 26h ago"},
	} {
		s := &succession{
			spec: &standby.Spec{Directory: "/srv/iwx-mirror", Interval: time.Minute, Shares: []string{"/srv/iwx"}},
			seen: now.Add(-test.seen), mirror: standby.State{LastFullCopy: now.Add(-test.whole)},
		}
		if err := (&PromoteOptions{}).checkMirror(h, s); test.want != "" {
			wantError(t, err, test.want, "iwx-cluster-setup promote --force")
		} else if err != nil {
			t.Error(err)
		}
		if err := (&PromoteOptions{Force: true}).checkMirror(h, s); err != nil {
			t.Error(err)
		}
	}
}

// TestPromoteWarnsOfFirewall: the warning names the ports that this server needs as the manager.
func TestPromoteWarnsOfFirewall(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for name, output := range map[string]string{"firewall-cmd": "running", "mariadb": "3307"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho "+output+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	paths := host.At(dir)
	paths.Root = "" // else the check is skipped
	var stderr strings.Builder
	here := &server{setup.Wrap(&cli.Context{Context: t.Context(), Stderr: &stderr},
		&local.Server{Paths: paths, Identity: &cluster.Identity{Role: cluster.RoleNode, Manager: netip.MustParseAddrPort("127.0.0.1:2481")}})}
	if err := here.checkHost(&succession{mirror: standby.State{Replica: time.Now()}}, conf.Config{}); err != nil {
		t.Error(err)
	}
	for _, want := range []string{"warning: firewall: firewalld is active", " 2049/tcp 2481/tcp 3307/tcp "} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("standard error lacks %q:\n%s", want, &stderr)
		}
	}
}

// wantError fails unless err says all of parts, in its text or its hint.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	text := fmt.Sprintf("%v\n%s", err, fault.HintOf(err))
	for _, part := range parts {
		if err == nil || !strings.Contains(text, part) {
			t.Errorf("error:\n%s\nwant: %s", text, part)
		}
	}
}
