package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/testenv"
)

const oneMount = "91 90 0:41 / /srv/iwx rw - nfs4 192.0.2.10:/srv/iwx rw\n"

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestHealth(t *testing.T) {
	mount := Mount{Path: "/srv/iwx", Source: "192.0.2.10:/srv/iwx"}
	tests := []struct {
		name, info string
		probe      func(context.Context, string) error
		word, text string
	}{
		{"answers", oneMount, func(context.Context, string) error { return nil }, converge.MountOK, ""},
		{"does not answer", oneMount, func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }, converge.MountHung, ""},
		{"stale", oneMount, func(context.Context, string) error { return errors.New("Stale file handle") }, converge.MountMissing, "Stale file handle"},
		{"a stale view", oneMount + "92 1 0:42 / /run/view rw - autofs systemd-1 rw\n93 92 0:41 /home /run/view rw - nfs4 192.0.2.10:/srv/iwx/home rw\n",
			func(_ context.Context, path string) error {
				return map[string]error{"/run/view": errors.New("Stale file handle")}[path]
			}, converge.MountMissing, "Stale file handle"},
		{"not mounted", "", nil, converge.MountMissing, "it is not mounted"},
		{"automount alone", "90 1 0:40 / /srv/iwx rw - autofs systemd-1 rw\n", nil, converge.MountMissing, "it is not mounted"},
		{"another", "91 1 0:41 / /srv/iwx rw - nfs4 other:/a rw\n", nil, converge.MountMissing, "other:/a is mounted instead"},
	}
	for _, tt := range tests {
		limit := testenv.Wait()
		if tt.word == converge.MountHung {
			limit = 20 * time.Millisecond
		}
		p := &Prober{Mountinfo: write(t, "mountinfo", tt.info), Probe: tt.probe, Limit: limit, Now: func() time.Time { return time.UnixMilli(7) }}
		got := p.Check(t.Context(), []Mount{mount})
		if len(got) != 1 || got[0] != (converge.MountHealth{Path: "/srv/iwx", State: tt.word, Error: tt.text, Since: 7}) {
			t.Errorf("%s: %+v", tt.name, got)
		}
	}
}

// TestUnkillable: while a probe cannot be killed, no second one of the same mount starts; when it
// has ended, the mount is ok.
func TestUnkillable(t *testing.T) {
	release := make(chan struct{})
	var started atomic.Int32
	now := time.UnixMilli(1)
	p := &Prober{
		Mountinfo: write(t, "mountinfo", oneMount), Limit: 10 * time.Millisecond, Now: func() time.Time { return now },
		Probe: func(context.Context, string) error { started.Add(1); <-release; return nil },
	}
	mounts := []Mount{{Path: "/srv/iwx", Source: "192.0.2.10:/srv/iwx"}}
	for i := range 3 {
		now = time.UnixMilli(int64(10 + i))
		if got := p.Check(t.Context(), mounts); got[0].State != converge.MountHung || got[0].Since != 10 {
			t.Errorf("got %+v", got)
		}
	}
	if started.Load() != 1 {
		t.Errorf("%d probes", started.Load())
	}
	close(release)
	testenv.Until(t, "healthy again", func() bool { return p.Check(t.Context(), mounts)[0].State == converge.MountOK })
}

func TestStatfs(t *testing.T) {
	if err := Statfs(t.Context(), t.TempDir()); err != nil {
		t.Error(err)
	}
	if err := Statfs(t.Context(), filepath.Join(t.TempDir(), "none")); err == nil || errors.As(err, new(*os.PathError)) {
		t.Errorf("a path that is not there: %v", err)
	}
}

// The child of this stat keeps its output open, which has the same effect as a server too busy to read it in time.
func TestStatfsGoesByTheExitCode(t *testing.T) {
	program := write(t, "stat", "#!/bin/sh\nsleep 3 &\n[ \"$4\" = /srv/iwx ]\n")
	if err := os.Chmod(program, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(program))
	if err := Statfs(t.Context(), "/srv/iwx"); err != nil {
		t.Errorf("a mount that answers: %v", err)
	}
	if err := Statfs(t.Context(), "/srv/stale"); err == nil {
		t.Error("a mount that fails has no error")
	}
}

func TestNearlyFull(t *testing.T) {
	program := write(t, "stat", "#!/bin/sh\necho $4\n")
	if err := os.Chmod(program, 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(program))
	// Ceph reports no size while its manager daemon is down.
	for blocks, want := range map[string]bool{
		"4096 1000 49 0 0": true, "4096 1000 50 100 5": false, "4096 1000 50 100 4": true, "4194304 0 0 900 -1": false, "": false,
	} {
		if got := NearlyFull(t.Context(), blocks); got != want {
			t.Errorf("%q: got %t", blocks, got)
		}
	}
}
