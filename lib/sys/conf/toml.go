package conf

import (
	"errors"
	"fmt"
	"strings"

	"github.com/BurntSushi/toml"
)

// The time and memory that the decoder needs grow with the square of a key's depth, and with the length of a table's
// name for each key in it. Both limits are far above what any file of iwx needs.
const (
	maxDepth     = 32   // dotted parts, arrays and inline tables around a value
	maxKeyLength = 1024 // bytes of a key, with the names of the tables around it
)

// ParseTOML parses any TOML text. Its error names the line.
func ParseTOML(data []byte) (map[string]any, error) {
	tree, _, wrong := decodeTOML(string(data))
	if wrong != nil {
		return nil, fmt.Errorf("line %d: %s", wrong.Line, wrong.What)
	}
	return tree, nil
}

// decodeTOML returns the values in a text, and their keys in order. It is the only caller of the decoder, so that the
// limits apply to every text.
func decodeTOML(text string) (map[string]any, []toml.Key, *Problem) {
	if wrong := checkNesting(text); wrong != nil {
		return nil, nil, wrong
	}
	var tree any // The library would copy everything into a map.
	meta, err := toml.Decode(text, &tree)
	if err == nil {
		return tree.(map[string]any), meta.Keys(), nil
	}
	p := &Problem{What: err.Error()}
	if parse, is := errors.AsType[toml.ParseError](err); is {
		p.Line, p.What = parse.Position.Line, parse.Message
		if parse.Message == "" { // errors that carry an explanation leave it empty
			_, p.What, _ = strings.Cut(parse.Error(), ": ")
		}
		p.What = strings.TrimSuffix(strings.TrimPrefix(p.What, "Key "), ".")
	}
	return nil, nil, p
}

// A level is a place in the tree of a TOML text.
type level struct {
	depth     int
	keyLength int
	inKey     bool // the text there is a key or a table's header, not a value
}

// checkNesting returns a problem if a text exceeds maxDepth or maxKeyLength. It leaves all other errors to the decoder.
func checkNesting(text string) *Problem {
	table := level{inKey: true} // where a line begins
	var open []level            // where an element begins, for each open array and inline table
	here := table
	for at := 0; at < len(text); {
		size := tokenSize(text[at:])
		switch text[at] {
		case ' ', '\t', '\r', '#':
		case '\n':
			if len(open) == 0 {
				here = table
			}
		case '.', '=':
			if here.inKey {
				here.depth++
				here.inKey = text[at] == '.'
			}
		case '[', '{':
			if here.inKey && len(open) == 0 { // A header begins.
				here = level{depth: 1, inKey: true}
				break
			}
			here.depth++
			here.inKey = text[at] == '{'
			open = append(open, here)
		case ',':
			if len(open) > 0 {
				here = open[len(open)-1]
			}
		case ']', '}':
			if len(open) > 0 {
				open = open[:len(open)-1]
				here.inKey = false
			} else if here.inKey { // A header ends.
				table = here
			}
		default:
			if here.inKey {
				here.keyLength += size
			}
		}
		if what := here.excess(); what != "" {
			return &Problem{Line: 1 + strings.Count(text[:at], "\n"), What: what}
		}
		at += size
	}
	return nil
}

// excess says which limit a level exceeds, or returns "".
func (l level) excess() string {
	switch {
	case l.depth > maxDepth:
		return fmt.Sprintf("keys, tables and arrays are nested more than %d levels deep", maxDepth)
	case l.keyLength > maxKeyLength:
		return fmt.Sprintf("a key is longer than %d bytes, including the names of its tables", maxKeyLength)
	}
	return ""
}

// tokenSize returns the size of the comment or string that a text begins with, and otherwise 1.
func tokenSize(text string) int {
	switch text[0] {
	case '#':
		comment, _, _ := strings.Cut(text, "\n")
		return len(comment)
	case '"', '\'':
		return stringSize(text)
	}
	return 1
}

// stringSize returns the size of the string that a text begins with, including its quotes.
func stringSize(text string) int {
	quote, delimiter := text[0], text[:1]
	multiline := len(text) >= 3 && text[1] == quote && text[2] == quote
	if multiline {
		delimiter = text[:3]
	}
	for at := len(delimiter); at < len(text); at++ {
		if text[at] == '\\' && quote == '"' {
			at++
			continue
		}
		if text[at] != quote || !strings.HasPrefix(text[at:], delimiter) {
			continue
		}
		end := at + len(delimiter)
		for multiline && end < len(text) && text[end] == quote { // Its content may end with quotes.
			end++
		}
		return end
	}
	return len(text)
}
