package input

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// dashes are what web pages and word processors put in place of a hyphen.
const dashes = "‐‑‒–—―−"

// misread matches, in one of its groups, a character that a shell would not take for what it looks like: a dash at the
// start of a word, a curly quote with its partner, a special space, or an invisible character. The alternatives before
// the groups skip quoted text, escaped characters and comments.
var misread = Pattern(`'[^']*'|"(?:\\.|[^"\\])*"|\\.|(?:^|\s)#.*` +
	`|(?:^|\s)([` + dashes + `])|([“”„‟″])[^“”„‟″"]*[“”„‟″"]|([‘‚‛])[^‘’‚‛']*[‘’‚‛']` +
	`|([^\P{Z} ]|[\x{ad}\x{200b}\x{200e}\x{200f}\x{2060}\x{feff}])`)

// CheckTyped fails if a command line has such a character.
func CheckTyped(line string) error {
	if utf8.RuneCountInString(line) == len(line) { // Nearly all lines are ASCII, and the pattern is slow.
		return nil
	}
	for _, groups := range misread().FindAllStringSubmatch(line, -1) {
		character, size := utf8.DecodeRuneInString(strings.Join(groups[1:], ""))
		if size > 0 {
			return fmt.Errorf("it contains %#U, probably pasted from a web page or document: retype it, or quote it", character)
		}
	}
	return nil
}

// LeadingDash returns the typographic dash with which a word starts, or 0.
func LeadingDash(word string) rune {
	first, _ := utf8.DecodeRuneInString(word)
	if !strings.ContainsRune(dashes, first) {
		return 0
	}
	return first
}
