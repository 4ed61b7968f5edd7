package dns

import (
	"strings"

	"iwx/lib/sys/fault"
)

// Record is a record to add.
type Record struct {
	Key
	TTL  *uint32 // nil if it was not given
	Data string
}

// ParseRecords parses records as programs and providers print them: lines of a zone file, except that a name
// with a dot in the data is absolute even without a final dot. An indented line has the name of the previous
// one.
func ParseRecords(zone, text string) (list []Record, err error) {
	l := lexer{text: []byte(strings.TrimSpace(text)), line: 1}
	name := ""
	for {
		e, err := l.next()
		if e == nil {
			return list, nil
		}
		bad := func(err error) ([]Record, error) {
			return nil, fault.New(fault.Usage, "line %d is not of the form NAME TYPE DATA: %w", e.line, err)
		}
		if err != nil {
			return bad(err)
		}
		words := e.words
		if !e.indented {
			if name, err = ParseName(zone, words[0].text); err != nil {
				return bad(err)
			}
			words = words[1:]
		} else if name == "" {
			return bad(fault.Errorf("it is indented, but there is no previous record to take the name from"))
		}
		ttl, words, err := (&zoneReader{}).readTTLAndClass(words)
		if err != nil {
			return bad(err)
		}
		kind, err := ParseType(words[0].text)
		if err != nil {
			return bad(err)
		}
		data, err := ParseData(zone, kind, []string{rawText(words[1:])})
		if err != nil {
			return bad(err)
		}
		list = append(list, Record{Key{name, kind}, ttl, data})
	}
}

// pastedFields handles data that was copied from a zone file: in parentheses, or for TXT in quotes or
// several lines, perhaps with a comment. For TXT it returns the unescaped strings, and for other types all
// fields as one text. It returns nil if the data is not of that form.
func pastedFields(kind, given string) (list []string) {
	if !strings.HasPrefix(strings.TrimSpace(given), "(") && (kind != "TXT" || !strings.ContainsAny(given, "\n\"“”„‟″«»")) {
		return nil
	}
	// After the word TXT, the lexer joins unquoted tags into one string. Prevent that if there are quotes.
	firstWord := kind
	if strings.Contains(given, `"`) {
		firstWord = "-"
	}
	l := lexer{text: []byte(firstWord + " (" + given + "\n)")}
	e, err := l.next()
	if err != nil || len(l.text) > 0 {
		return nil
	}
	if kind != "TXT" {
		return []string{rawText(e.words[1:])}
	}
	for _, w := range e.words[1:] {
		value, valid := unescaped(w.text)
		if !w.quoted || !valid {
			return nil
		}
		list = append(list, value)
	}
	return list
}
