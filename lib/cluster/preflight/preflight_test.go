package preflight

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"iwx/lib/cluster/prereq"
	"iwx/lib/sys/fault"
)

func TestRunKeepsOrderAndGoesOnAfterFailure(t *testing.T) {
	probes := []Probe{
		{"a", func(context.Context) Result { return Fail("fix a", "a is broken") }},
		{"b", func(context.Context) Result { return OK("b is fine") }},
		{"c", func(context.Context) Result { return Warn("look at c", "c is odd") }},
	}
	got := Run(t.Context(), probes, time.Minute)
	want := []prereq.Check{
		{Name: "a", Status: prereq.Fail, Detail: "a is broken", Remedy: "fix a"}, {Name: "b", Status: prereq.OK, Detail: "b is fine"}, {Name: "c", Status: prereq.Warn, Detail: "c is odd", Remedy: "look at c"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("checks %v, want %v", got, want)
	}
}

func TestHungProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		release := make(chan struct{})
		probes := []Probe{
			{"hung", func(context.Context) Result { <-release; return OK("") }},
			{"quick", func(context.Context) Result { return OK("") }},
			{"patient", func(ctx context.Context) Result { <-ctx.Done(); return Fail("", "cut off") }},
		}
		got := Run(t.Context(), probes, 3*time.Second)
		if waited := time.Since(began); waited != 3*time.Second {
			t.Errorf("waited %s, want the limit of 3s", waited)
		}
		if got[0].Status != prereq.Warn || got[0].Detail != "timed out waiting for a response" || got[1].Status != prereq.OK {
			t.Errorf("checks %v", got)
		}
		close(release)
	})
}

func TestVerdict(t *testing.T) {
	tests := []struct {
		statuses []prereq.Status
		want     prereq.Status
	}{
		{nil, prereq.Skip},
		{[]prereq.Status{prereq.Skip, prereq.OK}, prereq.OK},
		{[]prereq.Status{prereq.Warn, prereq.OK, prereq.Skip}, prereq.Warn},
		{[]prereq.Status{prereq.OK, prereq.Fail, prereq.Warn}, prereq.Fail},
	}
	for _, tt := range tests {
		var checks []prereq.Check
		for _, s := range tt.statuses {
			checks = append(checks, prereq.Check{Status: s})
		}
		if got := prereq.Verdict(checks); got != tt.want {
			t.Errorf("%v: verdict %s, want %s", tt.statuses, got, tt.want)
		}
	}
}

func TestIgnore(t *testing.T) {
	checks := []prereq.Check{{Name: "disk", Status: prereq.Fail, Detail: "full", Remedy: "df"}, {Name: "os", Status: prereq.OK, Detail: "debian"}, {Name: "clock", Status: prereq.Fail, Detail: "off", Remedy: "set it"}}
	got := prereq.Ignore(checks, []string{"disk", "os"})
	if got[0].Status != prereq.Warn || got[0].Detail != "full (ignored)" || got[1] != checks[1] || got[2] != checks[2] {
		t.Errorf("ignored: %v", got)
	}
	if checks[0].Status != prereq.Fail {
		t.Error("the checks given were changed")
	}
	err := prereq.Err(got)
	if err == nil || err.Error() != "clock: off; set it" || fault.CodeOf(err) != fault.Failed {
		t.Errorf("Err = %v", err)
	}
	if hint := fault.HintOf(err); !strings.Contains(hint, "--ignore clock") || strings.Contains(hint, "disk") {
		t.Errorf("hint %q", hint)
	}
	if err := prereq.Err(prereq.Ignore(checks, []string{"disk", "clock"})); err != nil {
		t.Errorf("with all failures ignored: %v", err)
	}
}

func TestCheckNames(t *testing.T) {
	if err := prereq.CheckNames(prereq.Names()); err != nil {
		t.Error(err)
	}
	err := prereq.CheckNames([]string{"disk", "dsik"})
	if fault.CodeOf(err) != fault.Usage || !strings.Contains(err.Error(), `"dsik"`) {
		t.Errorf("%v", err)
	}
	if hint := fault.HintOf(err); !strings.Contains(hint, "disk, ") || !strings.Contains(hint, "uids") {
		t.Errorf("hint %q", hint)
	}
	sorted := slices.Sorted(slices.Values(prereq.Names()))
	if len(slices.Compact(sorted)) != len(prereq.Names()) {
		t.Error("a name is there twice")
	}
}

func TestCheckJSON(t *testing.T) {
	data, err := json.Marshal([]prereq.Check{{Name: "disk", Status: prereq.Fail, Detail: "full", Remedy: "df"}, {Name: "os", Status: prereq.OK, Detail: "debian"}})
	if err != nil {
		t.Fatal(err)
	}
	want := `[{"name":"disk","status":"fail","detail":"full","remedy":"df"},{"name":"os","status":"ok","detail":"debian"}]`
	if string(data) != want {
		t.Errorf("%s, want %s", data, want)
	}
}
