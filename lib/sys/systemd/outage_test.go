package systemd

import (
	"strings"
	"testing"
	"time"
)

// TestOutage feeds in a state every ten seconds, a letter each: (r)uns, runs after a (c)rash, (s)topped, (f)ailed,
// (w)aits for its restart after another one, (a)ctivating, and stopped while the server is (b)usy. X marks a failure.
func TestOutage(t *testing.T) {
	repeat := strings.Repeat
	for name, tt := range map[string]struct{ states, want string }{
		"a restart":                    {"rssarr", "......"},
		"many restarts by hand":        {"rsrsrsrsrsrsr", "............."},
		"stopped, and started again":   {"rssssssarr", ".....XXX.."},
		"a crash that recovers":        {"rwrrrrrr", "........"},
		"iwx restarts it once":         {"rfffarrrrr", ".........."},
		"iwx keeps trying":             {"rfffffafffafr", ".....XXXXXXX."},
		"it never comes up":            {"rwwwwwwwrrrrr", ".....XXXXXX.."},
		"a loop that always looks up":  {"rcccccccrrrrr", ".....XXXXXX.."},
		"a slow loop is one failure":   {"r" + repeat("crrrrr", 5), repeat(".", 13) + repeat("X", 18)},
		"rare crashes":                 {"r" + repeat("c"+repeat("r", 30), 4), repeat(".", 125)},
		"a slow start":                 {repeat("a", 62) + "r", repeat(".", 60) + "XX."},
		"an upgrade keeps it stopped":  {"r" + repeat("b", 30) + "r", repeat(".", 32)},
		"an upgrade leaves it stopped": {"r" + repeat("b", 30) + "s", repeat(".", 31) + "X"},
	} {
		var outage Outage
		var restarts uint32
		got, now := "", time.Date(2027, 1, 4, 0, 0, 0, 0, time.UTC)
		for _, letter := range tt.states {
			unit := Unit{Name: "a.service", Active: "active"}
			switch letter {
			case 'c':
				restarts++
			case 'w':
				restarts++
				unit.Active, unit.Sub = "activating", "auto-restart"
			case 's', 'b':
				unit.Active = "inactive"
			case 'f':
				unit.Active = "failed"
			case 'a':
				unit.Active, unit.Queued = "activating", true
			}
			unit.Restarts = restarts
			now = now.Add(10 * time.Second)
			outage.Observe(unit, now, 40*time.Second, letter == 'b')
			if outage.Failed {
				got += "X"
			} else {
				got += "."
			}
		}
		if got != tt.want {
			t.Errorf("%s:\n     %s\ngot  %s\nwant %s", name, tt.states, got, tt.want)
		}
	}
}

func TestLastError(t *testing.T) {
	line := func(pid, priority, message string) string {
		return `{"_PID":"` + pid + `","PRIORITY":"` + priority + `","MESSAGE":"` + message + `"}` + "\n"
	}
	starting, exited := line("1", "6", "Starting a"), line("1", "5", "exited")+line("1", "3", "Failed to start a")
	for journal, want := range map[string]string{
		"":                "",
		"not JSON\n":      "",
		starting + exited: "exited",
		line("7", "3", "old") + starting + line("8", "6", "port  taken") + exited:          "port taken; exited",
		starting + line("8", "2", "fatal") + line("8", "6", "bye") + exited + starting:     "fatal",
		starting + line("8", "6", "text") + `{"_PID":"8","MESSAGE":[255]}` + "\n" + exited: "text; exited",
	} {
		if got := lastError(journal); got != want {
			t.Errorf("%q, want %q, for:\n%s", got, want, journal)
		}
	}
}
