package setuptool

import (
	"testing"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster/standby"
)

// TestCheckMirror: a standby that lacks files, or may lack them, takes over only if it is told to.
func TestCheckMirror(t *testing.T) {
	now := time.Now()
	h := &thisServer{ctx: &cli.Context{Context: t.Context(), Now: func() time.Time { return now }, Stderr: t.Output()}}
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
			seen: now.Add(-test.seen), mirror: standby.State{Whole: now.Add(-test.whole)},
		}
		if err := (&promoteVerb{}).checkMirror(h, s); test.want != "" {
			wantError(t, err, test.want, "iwx-cluster-setup promote --force")
		} else if err != nil {
			t.Error(err)
		}
		if err := (&promoteVerb{Force: true}).checkMirror(h, s); err != nil {
			t.Error(err)
		}
	}
}
