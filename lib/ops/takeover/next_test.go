package takeover

import (
	"strings"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/failover"
	"iwx/lib/cluster/standby"
)

// healthy returns the facts of a standby whose mirror is current.
func healthy() Facts {
	now := time.Unix(1e9, 0)
	return Facts{
		Phase: Standby, Name: "web1", Now: now, Seen: now.Add(-time.Hour),
		Spec:   standby.Spec{Directory: "/srv/iwx-mirror", Interval: time.Minute, Shares: []string{"/srv/iwx"}},
		Mirror: standby.State{LastFullCopy: now.Add(-time.Hour - time.Minute)},
	}
}

// play runs Next as Promote does, with actions that all succeed, and returns them. answers has the manager's reaction
// to each request: y or n. The run is killed after the action killAfter; play returns the phase that is then stored.
func play(t *testing.T, f Facts, answers string, killAfter Action) (actions string, stored Phase) {
	t.Helper()
	var list []string
	for len(list) < 30 {
		step := Next(f)
		if step.Reason == "" {
			t.Errorf("%s has no reason", step.Action)
		}
		if step.Action == Stop {
			break
		}
		list = append(list, string(step.Action))
		switch f.Last = step.Action; f.Last {
		case Probe, LockMirror:
			f.Answers, answers = answers[0] == 'y', answers[1:]
			f.Missed = f.Missed || f.Last == LockMirror && !f.Answers
		case CopyMost:
			f.Phase = Standby // a run of the mirror clears Released
		case Release:
			f.Phase = Released
		case Install:
			f.Phase = Installed
		case Merge:
			f.Phase = Merged
		case Finish:
			f.Phase = Done
		}
		if f.Last == Refuse || f.Last == killAfter {
			break
		}
	}
	return strings.Join(list, ", "), f.Phase
}

const (
	completion = "mount, promote replica, serve, take inventory, await nodes, merge, finish"
	withFence  = "probe, open backup, check host, fence, check quorum, stop daemon, update mail, prepare, install, " + completion
	unfenced   = "probe, open backup, check host, stop daemon, prepare, install, " + completion
	switchover = "probe, check host, lock mirror, copy most, rehearse, check replica, stop daemon, stop manager, copy rest, prepare, release, install, " + completion
)

func TestNext(t *testing.T) {
	fenced, dryRun := PromoteOptions{Fenced: true}, PromoteOptions{DryRun: true}
	inTime, late := PromoteOptions{Until: healthy().Now.Add(time.Minute)}, PromoteOptions{Until: healthy().Now.Add(-time.Second)}
	for _, tt := range []struct {
		phase   Phase
		options PromoteOptions
		answers string
		want    string
	}{
		{phase: Standby, answers: "n", want: withFence},
		{phase: Standby, answers: "yy", want: switchover},
		{phase: Standby, answers: "ynn", want: "probe, check host, lock mirror, " + withFence},
		{phase: Standby, answers: "yny", want: "probe, check host, lock mirror, probe, refuse"},
		{Standby, fenced, "n", strings.Replace(withFence, "fence, ", "", 1)},
		{Standby, fenced, "y", "probe, refuse"},
		{Standby, PromoteOptions{Automatic: true}, "y", "probe, refuse"},
		{Standby, PromoteOptions{Automatic: true}, "n", withFence},
		{Standby, PromoteOptions{Force: true}, "n", withFence},
		{Standby, dryRun, "n", "probe, open backup, check host, describe"},
		{Standby, dryRun, "yy", "probe, check host, lock mirror, rehearse, check replica, describe"},
		{Standby, dryRun, "ynn", "probe, check host, lock mirror, probe, open backup, check host, describe"},
		{Standby, PromoteOptions{DryRun: true, Fenced: true}, "n", "probe, open backup, check host, check quorum, describe"},
		{Standby, inTime, "yy", switchover},
		{Standby, inTime, "n", "probe, refuse"}, // A manager that has shut down is not fenced.
		{Standby, inTime, "ynn", "probe, check host, lock mirror, probe, refuse"},
		{Standby, late, "", "refuse"},
		{Released, late, "n", unfenced},
		{Installed, late, "", completion},
		{phase: Released, answers: "n", want: unfenced},
		{phase: Released, answers: "ynn", want: "probe, check host, lock mirror, " + unfenced},
		{phase: Released, answers: "yy", want: switchover}, // the manager was restored
		{Released, fenced, "y", "probe, refuse"},
		{Released, dryRun, "n", "probe, open backup, check host, describe"},
		{phase: Installed, want: completion},
		{Installed, fenced, "", completion},
		{Installed, dryRun, "", "describe"},
		{phase: Merged, want: "finish"},
		{Merged, dryRun, "", "describe"},
		{phase: Done, want: "recheck"},
		{Done, dryRun, "", "recheck"},
	} {
		f := healthy()
		f.Phase, f.PromoteOptions = tt.phase, tt.options
		if got, _ := play(t, f, tt.answers, ""); got != tt.want {
			t.Errorf("%s, %+v, answers %q:\ngot  %s\nwant %s", tt.phase, tt.options, tt.answers, got, tt.want)
		}
	}
}

// TestInterruptions kills a promotion after each of its actions, and checks the stored phase and the next run.
func TestInterruptions(t *testing.T) {
	type interruption struct {
		after   []Action
		stored  Phase
		answers string // in the next run
		want    string
	}
	late := []interruption{
		{[]Action{Install, Mount, PromoteReplica, Serve, TakeInventory, AwaitNodes}, Installed, "", completion},
		{[]Action{Merge}, Merged, "", "finish"},
		{[]Action{Finish}, Done, "", "recheck"},
	}
	early := []Action{Probe, OpenBackup, CheckHost, Fence, CheckQuorum, StopDaemon, UpdateMail, Prepare}
	unreleased := []Action{Probe, CheckHost, LockMirror, CopyMost, Rehearse, CheckReplica, StopDaemon, StopManager, CopyRest, Prepare}
	for answers, tests := range map[string][]interruption{
		"n":  {{early, Standby, "n", withFence}, {early, Standby, "yy", switchover}},
		"yy": {{unreleased, Standby, "yy", switchover}, {unreleased, Standby, "n", withFence}, {[]Action{Release}, Released, "n", unfenced}},
	} {
		covered := map[string]bool{}
		for _, tt := range append(tests, late...) {
			for _, action := range tt.after {
				covered[string(action)] = true
				f := healthy()
				_, f.Phase = play(t, f, answers, action)
				if got, end := play(t, f, tt.answers, ""); f.Phase != tt.stored || got != tt.want || end != Done {
					t.Errorf("answers %q, killed after %s: phase %s, want %s; then:\ngot  %s\nwant %s", answers, action, f.Phase, tt.stored, got, tt.want)
				}
			}
		}
		whole, _ := play(t, healthy(), answers, "")
		for action := range strings.SplitSeq(whole, ", ") {
			if !covered[action] {
				t.Errorf("answers %q: no test interrupts after %s", answers, action)
			}
		}
	}
}

// TestJudgeMirror: a standby that lacks files, or may lack them, takes over only with Force.
func TestJudgeMirror(t *testing.T) {
	for _, tt := range []struct {
		seen, whole time.Duration // before now
		want        string
	}{
		{seen: time.Hour, whole: time.Hour + time.Minute},
		{seen: time.Hour, whole: 2 * time.Hour, want: "1h before the manager last answered"},
		{seen: -80 * 24 * time.Hour, whole: time.Hour, want: "the manager last responded to this server an unknown time ago"}, // the clock was ahead
		{seen: time.Hour, whole: -80 * 24 * time.Hour, want: "by a clock that was ahead"},
		{seen: 26 * time.Hour, whole: 26 * time.Hour, want: "the manager last responded to this server 26h ago"},
	} {
		f := healthy()
		f.Last, f.Seen, f.Mirror.LastFullCopy = OpenBackup, f.Now.Add(-tt.seen), f.Now.Add(-tt.whole)
		step := Next(f)
		if refused := step.Action == Refuse; refused != (tt.want != "") || !strings.Contains(step.Reason, tt.want) || refused && !strings.Contains(step.Hint, "promote --force") {
			t.Errorf("%+v: %+v", tt, step)
		}
		if f.Force = true; Next(f).Action != CheckHost {
			t.Errorf("%+v, with Force: %+v", tt, Next(f))
		}
	}
}

// TestIncompleteMirror: neither kind of promotion starts before the first full copy, unless it is forced.
func TestIncompleteMirror(t *testing.T) {
	for _, f := range []Facts{{Last: Probe, Answers: true}, {Last: OpenBackup}} {
		f.Phase = Standby
		if step := Next(f); step.Action != CheckHost {
			t.Errorf("external storage: %+v", step)
		}
		if f.Spec = healthy().Spec; Next(f).Action != Refuse {
			t.Errorf("%+v", Next(f))
		}
		if f.Force = true; Next(f).Action != CheckHost || (Next(f).Warning == "") != f.Answers {
			t.Errorf("with Force: %+v", Next(f))
		}
	}
}

func TestNextRestore(t *testing.T) {
	manager := &cluster.Identity{Role: cluster.RoleManager, ClusterID: "a"}
	force, forceYes := RestoreOptions{Force: true}, RestoreOptions{Force: true, Yes: true}
	for what, tt := range map[string]struct {
		here    *cluster.Identity
		phase   Phase
		options RestoreOptions
		want    string
	}{
		"a new server, or killed before install": {want: "check host, install, finish"},
		"killed after install":                   {here: manager, phase: Installed, want: "check host, finish"},
		"done":                                   {here: manager, phase: Done, want: "check host, recheck"},
		"a dry run":                              {options: RestoreOptions{DryRun: true}, want: "check host, describe"},
		"the manager":                            {here: manager, want: "refuse"},
		"the manager, forced":                    {manager, "", force, "check host, confirm, install, finish"},
		"done, and forced again":                 {manager, Done, forceYes, "check host, install, finish"},
		"a node":                                 {&cluster.Identity{Role: cluster.RoleNode, ClusterID: "a"}, "", forceYes, "refuse"},
		"another cluster":                        {&cluster.Identity{Role: cluster.RoleManager, ClusterID: "b"}, "", forceYes, "refuse"},
	} {
		f := restoreFacts{RestoreOptions: tt.options, Phase: tt.phase, Here: tt.here, Was: manager}
		var list []string
		for step := nextRestore(f); step.Action != Stop && f.Last != Refuse && len(list) < 10; step = nextRestore(f) {
			f.Last, list = step.Action, append(list, string(step.Action))
		}
		if got := strings.Join(list, ", "); got != tt.want {
			t.Errorf("%s: %s, want %s", what, got, tt.want)
		}
	}
}

func TestNextWithBrokenManager(t *testing.T) {
	dead, readOnly := failover.Health{Fault: "dead"}, failover.Health{Fault: "read-only", ReadOnly: true}
	beforeFence := func(actions string) string { return strings.Replace(withFence, "fence", actions+", fence", 1) }
	for _, tt := range []struct {
		health  failover.Health
		options PromoteOptions
		want    string
	}{
		{dead, PromoteOptions{}, switchover},
		{dead, PromoteOptions{Automatic: true}, beforeFence("await seal, compare")},
		{readOnly, PromoteOptions{Automatic: true}, beforeFence("await seal, compare")},
		{readOnly, PromoteOptions{}, beforeFence("compare")},
		{readOnly, PromoteOptions{Force: true}, beforeFence("compare")},
		{readOnly, PromoteOptions{DryRun: true}, "probe, open backup, check host, compare, describe"},
		{readOnly, PromoteOptions{Fenced: true}, "probe, refuse"},
	} {
		f := healthy()
		f.Health, f.PromoteOptions = tt.health, tt.options
		if got, _ := play(t, f, "yy", ""); got != tt.want {
			t.Errorf("%s, %+v: %s", tt.health.Fault, tt.options, got)
		}
	}
}

// TestNextWithHungManager checks that overdue test writes lead to the fence, even if the manager reports no fault.
func TestNextWithHungManager(t *testing.T) {
	f := healthy()
	f.Automatic, f.Unwritten = true, true
	want := strings.Replace(withFence, "fence", "await seal, compare, fence", 1)
	if got, _ := play(t, f, "yy", ""); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestMirrorAfterReboot checks how old a mirror may be while it waits for the scan that follows a reboot of the manager.
func TestMirrorAfterReboot(t *testing.T) {
	for name, tt := range map[string]struct {
		position  standby.Position
		age       time.Duration
		automatic bool
		want      Action
	}{
		"changes were missed":    {standby.Position{Cursor: "a", Gap: true}, 6 * time.Minute, true, Refuse},
		"only just":              {standby.Position{Cursor: "a", Gap: true}, 50 * time.Second, true, CheckHost},
		"an administrator":       {standby.Position{Cursor: "a", Gap: true}, 6 * time.Minute, false, CheckHost},
		"a routine scan":         {standby.Position{Cursor: "a"}, 6 * time.Minute, true, CheckHost},
		"a mirror of scans only": {standby.Position{Gap: true}, 6 * time.Minute, true, CheckHost},
	} {
		f := healthy()
		f.Automatic, f.Spec.Interval = tt.automatic, 5*time.Minute
		f.Mirror.Current, f.Mirror.Shares = f.Seen.Add(-tt.age), map[string]standby.Position{"/srv/iwx": tt.position}
		if got := judgeMirror(f); got.Action != tt.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
