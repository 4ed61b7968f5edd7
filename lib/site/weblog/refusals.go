package weblog

import (
	"context"
	"path/filepath"

	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// refusal matches Apache's message that a site has used up its share of the threads. It has no text from a visitor.
var refusal = input.Pattern(`^\[[^]]*\] \[proxy:error\] \[pid [^]]*\] [^[]*AH00941: .*, server: ([a-z0-9.-]+)$`)

// Refusals follows the shared Apache's error log, for the requests that never reach a site.
type Refusals struct {
	Root string
	next cursor
}

// Read returns the number of requests that Apache has refused since the previous call, by domain.
func (r *Refusals) Read(ctx context.Context) map[string]int {
	counts := map[string]int{}
	l := log{path: filepath.Join("/", r.Root, host.FamilyOf(r.Root).Web[0].ErrorLog), parse: func(text, _ string) (Line, bool) {
		if found := refusal().FindStringSubmatch(text); found != nil {
			counts[found[1]]++
		}
		return Line{}, false
	}}
	r.next = l.follow(ctx, r.next, "AH00941")
	return counts
}
