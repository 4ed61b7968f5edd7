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

// ParseRecords reads records as programs and providers print them: lines of a zone file, in which a name with a
// dot is a whole one.
func ParseRecords(zone, text string) (list []Record, err error) {
	l := lexer{text: []byte(strings.TrimSpace(text)), line: 1}
	name := ""
	for {
		e, err := l.next()
		if e == nil {
			return list, nil
		}
		bad := func(err error) ([]Record, error) {
			return nil, fault.New(fault.Usage, "line %d is not a record NAME TYPE DATA: %w", e.line, err)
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

// pastedFields returns the fields of data that were copied from a zone file or a program, in parentheses or, for a
// TXT record, in quotes, perhaps in several lines and with a comment; nil for other data. The strings of a TXT
// record stay as they are.
func pastedFields(kind, given string) (list []string) {
	if !strings.HasPrefix(strings.TrimSpace(given), "(") && (kind != "TXT" || !strings.ContainsAny(given, "\n\"“”„‟″«»")) {
		return nil
	}
	before := kind // has text without quotes be one string
	if strings.Contains(given, `"`) {
		before = "-"
	}
	l := lexer{text: []byte(before + " (" + given + "\n)")}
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
