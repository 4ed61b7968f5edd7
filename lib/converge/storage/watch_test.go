package storage

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/converge"
	"iwx/lib/sys/wait"
)

func TestWatcher(t *testing.T) {
	mounted := true
	doc := converge.Document{Items: []converge.Item{
		item(t, "192.0.2.10", "/srv/iwx"), {Kind: KindMount, Name: "/bad", Spec: []byte(`{"new":1}`)}, {Kind: "other", Name: "/x"},
	}}
	p := &Prober{Mountinfo: write(t, "mountinfo", oneMount), Now: func() time.Time { return time.UnixMilli(5) },
		Probe: func(context.Context, string) error {
			if !mounted {
				return errors.New("Stale file handle")
			}
			return nil
		}}
	w := NewWatcher(p, func(context.Context) ([]Mount, error) { return MountsOf(doc), nil }, slog.New(slog.DiscardHandler))
	stale := 0
	w.OnStale = func() { stale++ }
	look := func(every time.Duration, word string, changed bool) {
		t.Helper()
		if got := w.Once(t.Context()); got < every*4/5 || got > every*6/5 || every == checkEvery && word == converge.MountOK && got != every {
			t.Errorf("again after %s", got)
		}
		if got := w.Health(); len(got) != 1 || got[0].State != word {
			t.Errorf("got %v", got)
		}
		if got := len(w.Changed()) == 1; got != changed {
			t.Errorf("changed: %v", got)
		} else if got {
			<-w.Changed()
		}
	}
	look(checkEvery, converge.MountOK, true)
	look(checkEvery, converge.MountOK, false)
	mounted = false
	look(2*time.Second, converge.MountMissing, true)
	look(4*time.Second, converge.MountMissing, false)
	look(8*time.Second, converge.MountMissing, false)
	look(checkEvery, converge.MountMissing, false)
	look(checkEvery, converge.MountMissing, false)
	mounted = true
	look(checkEvery, converge.MountOK, true)
	mounted = false
	look(2*time.Second, converge.MountMissing, true)
	if stale != 2 {
		t.Errorf("%d times stale, want 2", stale)
	}
}

// TestEpoch: a new epoch starts a check at once, and one that was already running does not count for it.
func TestEpoch(t *testing.T) {
	info := write(t, "mountinfo", oneMount)
	synctest.Test(t, func(t *testing.T) {
		answer := make(chan error)
		prober := &Prober{Mountinfo: info, Now: time.Now, Probe: func(context.Context, string) error { return <-answer }}
		w := NewWatcher(prober, func(context.Context) ([]Mount, error) {
			return []Mount{{Path: "/srv/iwx", Source: "192.0.2.10:/srv/iwx"}}, nil
		}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go w.Run(ctx)
		synctest.Wait()
		w.SetEpoch(2)
		began := time.Now()
		for _, want := range []uint64{0, 2} {
			answer <- nil
			synctest.Wait()
			if health, epoch := w.Checked(); converge.WorstMount(health) != nil || epoch != want || time.Since(began) > 0 {
				t.Errorf("after %s: %v in epoch %d, want %d", time.Since(began), health, epoch, want)
			}
		}
	})
}

// TestSlowProbe: a busy server's mount is healthy, and a dead one's is hung.
func TestSlowProbe(t *testing.T) {
	info := write(t, "mountinfo", oneMount)
	synctest.Test(t, func(t *testing.T) {
		for takes, want := range map[time.Duration]string{10 * time.Second: converge.MountOK, time.Hour: converge.MountHung} {
			prober := &Prober{Mountinfo: info, Now: time.Now, Probe: func(ctx context.Context, _ string) error { return wait.Sleep(ctx, takes) }}
			w := NewWatcher(prober, func(context.Context) ([]Mount, error) {
				return []Mount{{Path: "/srv/iwx", Source: "192.0.2.10:/srv/iwx"}}, nil
			}, slog.New(slog.DiscardHandler))
			if w.Once(t.Context()); w.Health()[0].State != want {
				t.Errorf("after a probe of %s: %v", takes, w.Health())
			}
		}
	})
}

func TestWorst(t *testing.T) {
	h := func(words ...string) (list []converge.MountHealth) {
		for _, word := range words {
			list = append(list, converge.MountHealth{State: word})
		}
		return list
	}
	tests := []struct {
		list []converge.MountHealth
		want string
	}{{nil, ""}, {h(converge.MountOK), ""}, {h(converge.MountOK, converge.MountMissing, converge.MountHung), converge.MountHung}, {h(converge.MountMissing, converge.MountOK), converge.MountMissing}}
	for _, tt := range tests {
		got := ""
		if worst := converge.WorstMount(tt.list); worst != nil {
			got = worst.State
		}
		if got != tt.want {
			t.Errorf("%v: %q", tt.list, got)
		}
	}
}
