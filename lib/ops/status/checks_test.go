package status

import (
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/alert"
	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/condition/board"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/panics"
)

// TestEveryCheckMayFail breaks each check in turn. It has to become a condition, and must not hide those of the others.
func TestEveryCheckMayFail(t *testing.T) {
	failures := map[string]func() error{
		"error": func() error { return errors.New("on purpose") },
		"panic": func() error { panic("on purpose") },
	}
	for _, role := range []cluster.Role{cluster.RoleManager, cluster.RoleNode} {
		server := alertingServer(t)
		server.Identity.Role = role
		server.Board = board.New(filepath.Join(t.TempDir(), "board"), time.Now, slog.New(slog.DiscardHandler))
		for i, broken := range (&inspection{Host: setup.Wrap(t.Context(), server)}).checks() {
			for how, fail := range failures {
				r := &inspection{Host: setup.Wrap(t.Context(), server)}
				checks := r.checks()
				checks[i].run = fail
				last := check{"last", infallible(func() { r.Own = append(r.Own, readOnly) })}
				r.run(append(checks, last))

				isReported := func(c condition.Condition) bool {
					return c.Kind == condition.KindCheck && c.Item == broken.name && strings.Contains(c.Detail, "on purpose") && c.Hint != ""
				}
				problems := condition.NeedingAttention(r.All())
				if !slices.ContainsFunc(problems, isReported) || !slices.Contains(problems, readOnly) {
					t.Errorf("%s, after the %s of the check %q: %+v", role, how, broken.name, problems)
				}
				if slices.ContainsFunc(problems, func(c condition.Condition) bool { return strings.Contains(c.Detail, "runtime error") }) {
					t.Errorf("%s: a later check relies on %q: %+v", role, broken.name, problems)
				}
			}
		}
	}
}

// TestAlertWithoutAState: a manager that cannot read its state at all still says so, and reports what its board has.
func TestAlertWithoutAState(t *testing.T) {
	server := alertingServer(t)
	server.Identity.Role = cluster.RoleManager
	log := slog.New(slog.DiscardHandler)
	server.Board = board.New(filepath.Join(t.TempDir(), "board"), time.Now, log)
	server.Board.Set("services", []condition.Condition{{Kind: condition.KindService, Item: "named", State: "down", Severity: condition.Failed}})
	server.Store.Close()

	sent := filepath.Join(t.TempDir(), "sent")
	alerter := ManagerAlerter(server, log, func() []cluster.Registration { return nil }, nil)
	if err := alerter.sendDue(t.Context(), &alert.Spec{Command: "cat >" + sent}); err == nil {
		t.Error("it claims to have saved what it has sent")
	}
	text, _ := atomicfile.ReadText(sent)
	if !strings.Contains(text, "web1: named down") || !strings.Contains(text, "web1: check unknown") {
		t.Errorf("the alert is:\n%s", text)
	}
}

// TestSeveralErrorsOnOneLine: the errors of two damaged files are joined by a semicolon, not by an escaped newline.
func TestSeveralErrorsOnOneLine(t *testing.T) {
	server := alertingServer(t)
	for _, name := range []string{"a.json", "b.json"} {
		if err := atomicfile.WriteWithDir(filepath.Join(server.Panics, name), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	list, err := PanicWatcher{Server: server, Own: panics.NewCounter(server.Panics, "iwx-queued", time.Now)}.Find(t.Context(), nil)
	if want := "JSON input; " + filepath.Join(server.Panics, "b.json"); err != nil || len(list) != 1 || !strings.Contains(list[0].Detail, want) {
		t.Errorf("%q is not in %+v, %v", want, list, err)
	}
}
