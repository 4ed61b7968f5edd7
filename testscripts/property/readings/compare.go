package readings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Await repeats each recorded command until it says the same as before, since health checks and reports take a moment
// to follow a change. After limit, it returns an error with the differences that remain.
func Await(run Runner, recorded []Reading, limit time.Duration) error {
	deadline := time.Now().Add(limit)
	for round := 1; ; round++ {
		var differing []Reading
		var lines []string
		for _, before := range recorded {
			output, exit := run(before.Command)
			found := differences(before, Reading{Exit: exit, Output: decode(output)})
			if found != nil {
				differing = append(differing, before)
				lines = append(lines, before.Command+"\n\t"+strings.Join(found, "\n\t"))
			}
		}
		if differing == nil {
			return nil
		}
		if round > 1 && time.Now().After(deadline) {
			return fmt.Errorf("%d commands say something else than before:\n%s", len(differing), strings.Join(lines, "\n"))
		}
		recorded = differing
		time.Sleep(500 * time.Millisecond)
	}
}

// differences describes how two results of a command differ, apart from what is permitted.
func differences(before, now Reading) []string {
	found := allowanceFor(before.Command).compare("", before.Output, now.Output)
	if before.Exit != now.Exit {
		found = append(found, fmt.Sprintf("exit code %d became %d", before.Exit, now.Exit))
	}
	return found
}

// compare describes how two JSON values at a path differ.
func (a allowance) compare(path string, before, now any) []string {
	switch before := before.(type) {
	case map[string]any:
		if now, ok := now.(map[string]any); ok {
			return a.compareObjects(path, before, now)
		}
	case []any:
		if now, ok := now.([]any); ok {
			return a.compareLists(path, before, now)
		}
	case string:
		if now, ok := now.(string); ok && a.mask(before) == a.mask(now) {
			return nil
		}
	default:
		if before == now {
			return nil
		}
	}
	return []string{fmt.Sprintf("%s: %s became %s", path, show(before), show(now))}
}

func (a allowance) compareObjects(path string, before, now map[string]any) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(now))
	slices.Sort(keys)
	var found []string
	for _, key := range slices.Compact(keys) {
		if !slices.Contains(a.fields, key) {
			found = append(found, a.compare(path+"."+key, before[key], now[key])...)
		}
	}
	return found
}

// compareLists compares lists of the same length item by item. Otherwise it names the items that were lost or added.
func (a allowance) compareLists(path string, before, now []any) []string {
	var found []string
	if len(before) == len(now) {
		for i := range before {
			found = append(found, a.compare(fmt.Sprintf("%s[%d]", path, i), before[i], now[i])...)
		}
		return found
	}

	added := slices.Clone(now)
	for _, item := range before {
		i := slices.IndexFunc(added, func(other any) bool { return a.compare(path, item, other) == nil })
		if i < 0 {
			found = append(found, fmt.Sprintf("%s: lost %s", path, show(item)))
			continue
		}
		added = slices.Delete(added, i, i+1)
	}
	key := path[strings.LastIndex(path, ".")+1:]
	if slices.Contains(a.growing, cmp.Or(key, textLines)) {
		return found
	}
	for _, item := range added {
		found = append(found, fmt.Sprintf("%s: gained %s", path, show(item)))
	}
	return found
}

func show(value any) string {
	text, _ := json.Marshal(value) // It was decoded from JSON.
	return fmt.Sprintf("%.400s", text)
}
