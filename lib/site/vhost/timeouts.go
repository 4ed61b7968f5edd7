package vhost

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"iwx/lib/sys/input"
)

// answerTimeout matches the settings of Apache and nginx that limit the wait for an application's answer, in lower case.
var answerTimeout = input.Pattern(`(?:^\s*(?:proxy|fcgidio|cgidscript)?timeout\s+|\s(?:socket-)?timeout=|_read_timeout\s+)"?(\d+)(ms|[mhd])?`)

// longestWait returns the longest time for which a virtual host of the server waits for an answer, but at least quietLimit.
// It reads the whole configuration, since templates and the administrator's own virtual hosts have timeouts too.
func (s *Server) longestWait() time.Duration {
	files, _ := filepath.Glob(s.File("*")) // The pattern is valid.
	existing, err := s.Existing()
	if err == nil { // Otherwise the server's own test reports it.
		files = append(files, existing.Files()...)
	}
	longest := quietLimit
	for _, file := range files {
		text, _ := os.ReadFile(file) // Its site may have been deleted meanwhile.
		longest = max(longest, longestTimeout(string(text)))
	}
	return longest
}

// longestTimeout returns the longest answerTimeout in the text of a configuration file, up to transferLimit.
func longestTimeout(text string) (longest time.Duration) {
	units := map[string]time.Duration{"ms": time.Millisecond, "": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}
	for line := range strings.Lines(strings.ToLower(text)) {
		line, _, _ = strings.Cut(line, "#")
		if !strings.Contains(line, "timeout") { // The pattern alone would take seconds for thousands of sites.
			continue
		}
		for _, found := range answerTimeout().FindAllStringSubmatch(line, -1) {
			number, _ := strconv.ParseFloat(found[1], 64) // It has only digits.
			timeout := min(number*float64(units[found[2]]), float64(transferLimit))
			longest = max(longest, time.Duration(timeout))
		}
	}
	return longest
}
