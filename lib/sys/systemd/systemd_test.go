package systemd

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/sys/fault"
)

// fake puts a program in the place of systemctl that notes its arguments, and then runs script with them. It
// returns a function that returns the notes.
func fake(t *testing.T, script string) (calls func() []string) {
	t.Helper()
	dir := t.TempDir()
	notes := filepath.Join(dir, "calls")
	text := "#!/bin/sh\nshift\necho \"$*\" | sed 's/ -- / /; s/ --$//' >>" + notes + "\n" + script + "\n"
	if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() []string {
		b, _ := os.ReadFile(notes)
		return strings.Split(strings.TrimSpace(string(b)), "\n")
	}
}

// answers behaves like systemctl for units by their names.
const answers = `case "$1 $*" in
stop*no-*) echo "Failed to stop: Unit not loaded." >&2; exit 5 ;;
show*UnitFileState*on.service) echo enabled ;;
show*) echo active ;;
st*bad*|enable*bad*) printf 'Created symlink a → b.\nJob for bad.service failed because of it.\nSee more\n' >&2; exit 1 ;;
enable*refused*) echo "Failed to enable unit: Access denied" >&2; exit 1 ;;
esac`

func TestCalls(t *testing.T) {
	enable := func(units ...string) func() error { return func() error { return EnableNow(t.Context(), units...) } }
	disable := func(units ...string) func() error { return func() error { return DisableNow(t.Context(), units...) } }
	for _, tt := range []struct {
		name  string
		do    func() error
		calls string
		want  string // the error
	}{
		{"enable", enable("a.service", "b.service"), "enable --now a.service b.service", ""},
		{"enable fails", enable("bad.service"), "enable --now bad.service", "systemctl enable --now bad.service: Job for bad.service failed because of it."},
		{"enable refused", enable("refused.service"), "enable --now refused.service", "systemctl enable --now refused.service: Failed to enable unit: Access denied"},
		{"enabled already", func() error { return KeepRunning(t.Context(), "on.service") }, "show --value --property=UnitFileState on.service, start on.service", ""},
		{"not enabled yet", func() error { return KeepRunning(t.Context(), "a.service") }, "show --value --property=UnitFileState a.service, enable --now a.service", ""},
		{"disable", disable("a.service", "no-b.service", "c.service"),
			"stop a.service, stop no-b.service, stop c.service, disable a.service c.service", ""},
		{"disable goes on", disable("bad.service", "c.service"), "stop bad.service, stop c.service, disable bad.service c.service",
			"systemctl stop bad.service: Job for bad.service failed because of it."},
		{"disable nothing", disable("no-a.service"), "stop no-a.service", ""},
		{"start later", func() error { return Do(t.Context(), "start --no-block", "a.service") }, "start --no-block a.service", ""},
		{"stop", func() error { return Do(t.Context(), "stop", "a.service", "no-b.service") }, "stop a.service no-b.service", ""},
		{"restart", func() error { return Do(t.Context(), "restart", "a.service") }, "restart a.service", ""},
		{"reload", func() error { return Do(t.Context(), "daemon-reload") }, "daemon-reload", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			calls := fake(t, answers)
			err := tt.do()
			if got := strings.Join(calls(), ", "); got != tt.calls {
				t.Errorf("calls %q, want %q", got, tt.calls)
			}
			if (tt.want == "") != (err == nil) || err != nil && err.Error() != tt.want {
				t.Errorf("%v, want %s", err, tt.want)
			}
			if strings.Contains(tt.want, "Job for") && fault.HintOf(err) != "journalctl -u bad.service" {
				t.Errorf("hint %q", fault.HintOf(err))
			}
		})
	}
}

func TestShow(t *testing.T) {
	fake(t, answers)
	if active, err := IsActive(t.Context(), "a.service"); !active || err != nil {
		t.Errorf("active: %t, %v", active, err)
	}
}

// tool is a context that prints the names of slow steps, like that of a tool.
type tool struct {
	context.Context
	steps []string
}

func (t *tool) AnnounceIfSlow(step string) func() {
	t.steps = append(t.steps, step)
	return func() {}
}

// TestSlow: while systemd does not answer, the call is repeated, and the user is told what it waits for.
func TestSlow(t *testing.T) {
	count := "test $(wc -l <\"$(dirname \"$0\")/calls\") -gt "
	t.Run("it answers in the end", func(t *testing.T) {
		calls := fake(t, count+`8 || { echo "Failed to reload daemon: Message recipient disconnected from message bus without replying" >&2; exit 1; }`)
		synctest.Test(t, func(t *testing.T) {
			began, ctx := time.Now(), &tool{Context: t.Context()}
			if err := Do(ctx, "daemon-reload"); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); len(calls()) != 9 || took < 30*time.Second || took > patience {
				t.Errorf("%d calls in %v", len(calls()), took)
			}
			if !slices.Equal(ctx.steps, []string{"systemctl daemon-reload"}) {
				t.Errorf("steps %q", ctx.steps)
			}
		})
	})
	t.Run("it never answers", func(t *testing.T) {
		fake(t, `echo "Failed to start a.service: Connection timed out" >&2; exit 1`)
		synctest.Test(t, func(t *testing.T) {
			err := Do(t.Context(), "start", "a.service")
			if fault.CodeOf(err) != fault.TimedOut || !strings.Contains(err.Error(), "still working on it") || fault.HintOf(err) != "systemctl status a.service" {
				t.Errorf("%v; hint %q", err, fault.HintOf(err))
			}
		})
	})
}
