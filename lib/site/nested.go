package site

import (
	"regexp"
	"strings"
)

// nestedMark is an empty group that marks the patterns of NestedPatterns. It matches in Go, Apache and nginx alike.
const nestedMark = "(?P<nested>)"

// IsNestedPattern reports whether iwx has added a closed pattern on behalf of another site.
func IsNestedPattern(pattern string) bool { return strings.Contains(pattern, nestedMark) }

// NestedPatterns returns the patterns that keep an outer site of the same user from serving what this site withholds. It
// returns nil unless this site's document root is below that of outer.
func (s *Site) NestedPatterns(outer *Site) []string {
	isSuspended := s.OwnSettings().Suspended && !s.SuspendedForSplit
	isPrivate := isSuspended || s.WebApplication() != nil
	if !isPrivate && len(s.Closed) == 0 || !outer.ServesFiles() {
		return nil
	}
	below, isBelow := strings.CutPrefix(s.RelativeRoot(), outer.RelativeRoot()+"/")
	if !isBelow {
		return nil
	}
	dir := "^" + nestedMark + "/" + regexp.QuoteMeta(below)
	whole := []string{dir + "(/|$)"}
	if isPrivate {
		return whole
	}
	var patterns []string
	for _, pattern := range s.Closed {
		if IsNestedPattern(pattern) { // The site that it stands for is below outer too.
			continue
		}
		moved, ok := patternBelow(dir, pattern)
		if !ok {
			return whole
		}
		patterns = append(patterns, moved)
	}
	return patterns
}

// patternBelow returns a pattern that matches the same paths below dir, which is a pattern itself. It fails if the
// pattern has an anchor other than at its start, or grows too long.
func patternBelow(dir, pattern string) (moved string, ok bool) {
	rest, ignoresCase := strings.CutPrefix(pattern, "(?i)")
	group := "(?:"
	if ignoresCase {
		group = "(?i:"
	}
	rest = strings.ReplaceAll(rest, "(^|/)", "/") // Every path begins with a slash.
	rest, isAnchored := strings.CutPrefix(rest, "^")
	if strings.Count(rest, "^") > strings.Count(rest, "[^") || strings.Contains(rest, `\A`) {
		return "", false
	}
	moved = dir + "(?:/.*)?" + group + rest + ")"
	if isAnchored && !hasAlternatives(rest) {
		moved = dir + group + rest + ")"
	}
	return moved, CheckClosed(moved) == nil
}

// hasAlternatives reports whether a pattern has a | outside of all parentheses, so that an anchor only applies to a part.
func hasAlternatives(pattern string) bool {
	depth := 0
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '\\':
			i++
		case '(':
			depth++
		case ')':
			depth--
		case '|':
			if depth <= 0 {
				return true
			}
		}
	}
	return false
}
