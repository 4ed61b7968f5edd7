package weblog

import (
	"fmt"
	"testing"
	"time"
)

func TestComparisonsDoNotCount(t *testing.T) {
	now := time.Date(2026, 12, 21, 12, 0, 0, 0, time.Local)
	for client, counts := range map[string]bool{ComparisonClient: false, "192.0.2.7": true} {
		request := fmt.Sprintf(`%s - - [21/Dec/2026:12:00:00 +0000] "GET / HTTP/1.1" 500 7 "-" "%s"`, client, ComparisonAgent)
		line := fmt.Sprintf("a.example %d %s 3 -\n", now.UnixMilli(), request)

		traffic := &Counts{Days: map[string]map[string]*tally{}, now: now}
		traffic.add([]byte(line))
		if (len(traffic.Days) > 0) != counts {
			t.Errorf("%s: the traffic is %v", client, traffic.Days)
		}
		failures := &Errors{sites: map[string]*outcomes{}}
		failures.count(line, now)
		if (len(failures.sites) > 0) != counts {
			t.Errorf("%s: the failures are %v", client, failures.sites)
		}
		for _, text := range []string{
			request,
			"[Mon Dec 21 12:00:00.000000 2026] [authz_core:error] [client " + client + ":4711] AH01630: client denied",
			"2026/12/21 12:00:00 [error] 7#7: *1 access forbidden by rule, client: " + client + ", server: a.example",
		} {
			if errorsOnly := (Request{Errors: true}); errorsOnly.Selects(Line{Text: text}) != counts {
				t.Errorf("selecting %s: want %v", text, counts)
			}
		}
	}
}
