package shareduser

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"iwx/lib/sys/input"
)

// The account files hold bytes, and old servers have names in Latin-1. JSON and SQLite only keep UTF-8, so everything in
// this package is escaped: a byte that is not part of a character is written as \xe9.

// Escape returns text as valid UTF-8. Unescape reverses it.
func Escape(text string) string {
	text = strings.ReplaceAll(text, `\x`, `\x5cx`)
	if utf8.ValidString(text) {
		return text
	}
	var escaped strings.Builder
	for text != "" {
		character, size := utf8.DecodeRuneInString(text)
		if character == utf8.RuneError && size == 1 {
			fmt.Fprintf(&escaped, `\x%02x`, text[0])
		} else {
			escaped.WriteString(text[:size])
		}
		text = text[size:]
	}
	return escaped.String()
}

var escapedByte = input.Pattern(`\\x[0-9a-f]{2}`)

// Unescape returns the bytes that a result of Escape stands for.
func Unescape(text string) string {
	return escapedByte().ReplaceAllStringFunc(text, func(escape string) string {
		value, _ := strconv.ParseUint(escape[2:], 16, 8) // The pattern has checked it.
		return string([]byte{byte(value)})
	})
}
