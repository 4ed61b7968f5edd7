package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
)

// The values of a column, besides strings, numbers, bools, lists of strings,
// nil, human.Text, human.Mark, and:
//
//   - time.Time: its age ("3m", "in 3m" when it is to come); exact, RFC 3339
//   - time.Duration: "3m12s"; exact, seconds
//
// nil, "" and the zero time are shown as "-".
type (
	// ID is a number that identifies: never shortened, a string in JSON, where
	// numbers above 2^53 get lost.
	ID uint64
	// Bytes is a size: "1.5K"; exact, the number.
	Bytes int64
	// Date is a time that people see as a date on their own clock, not as an
	// age; otherwise as time.Time.
	Date time.Time
	// Block is Text for people and with -H; in JSON it is Value, whatever that
	// is.
	Block struct {
		Text  human.Text
		Value any
	}
	// Fraction is a progress: "3/12"; in JSON an object with the numbers done
	// and total.
	Fraction struct {
		Done  uint64 `json:"done"`
		Total uint64 `json:"total"`
	}
)

// humanText formats a column value for people and for -H: times as ages, durations and sizes rounded with
// their units. It formats all other types as exactText does.
func humanText(v any, now time.Time) string {
	switch v := v.(type) {
	case time.Time:
		switch d := now.Sub(v); {
		case v.IsZero():
			return ""
		case d < 0:
			return "in " + human.Age(-d)
		default:
			return human.Age(d)
		}
	case Date:
		if time.Time(v).IsZero() {
			return ""
		}
		return time.Time(v).Local().Format(time.DateTime)
	case time.Duration:
		return human.Duration(v)
	case Bytes:
		return human.Size(int64(v))
	}
	return exactText(v)
}

// exactText formats a column value without rounding, for -p: times in RFC 3339, durations in seconds. It
// returns "" for nil and for the zero time.
func exactText(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case time.Time:
		return human.Timestamp(v)
	case Date:
		return exactText(time.Time(v))
	case time.Duration:
		return strconv.FormatFloat(v.Seconds(), 'f', -1, 64)
	case bool:
		if v {
			return "yes"
		}
		return "no"
	case []string:
		return strings.Join(v, ",")
	case human.Mark:
		return v.Text
	case Fraction:
		return fmt.Sprintf("%d/%d", v.Done, v.Total)
	case Block:
		return string(v.Text)
	}
	return fmt.Sprint(v)
}

// blockOf returns the text of a value that is text of several lines.
func blockOf(v any) (text human.Text, isBlock bool) {
	switch v := v.(type) {
	case human.Text:
		return v, true
	case Block:
		return v.Text, true
	}
	return "", false
}

// emptyText matches an empty text in a JSON object. Within a string each quote
// follows a backslash, so that nothing else matches.
var emptyText = input.Pattern(`":""([,}])`)

// encodeJSON returns a column value in JSON: times in RFC 3339, durations in seconds, IDs as strings.
// Empty strings and zero times become null, and empty lists []. The result is safe to print on a terminal.
func encodeJSON(v any) ([]byte, error) {
	kind := reflect.ValueOf(v).Kind()
	if kind == reflect.Slice && reflect.ValueOf(v).Len() == 0 {
		return []byte("[]"), nil // never null
	}
	switch w := v.(type) {
	case time.Duration:
		v = w.Seconds()
	case time.Time, Date, ID, human.Mark:
		v = exactText(w)
	case Block:
		v = w.Value
	case fmt.Stringer:
		if _, marshals := v.(json.Marshaler); !marshals && kind != reflect.String && kind != reflect.Slice {
			v = w.String()
		}
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // commands are full of > and &
	err := e.Encode(v)
	text := bytes.TrimRight(b.Bytes(), "\n")
	if string(text) == `""` {
		text = []byte("null")
	}
	// Missing values are null, whatever their type.
	if bytes.Contains(text, []byte(`":""`)) {
		text = emptyText().ReplaceAll(text, []byte(`":null$1`))
	}
	if isPlainLine(text) {
		return text, err
	}

	// Escape the non-printing characters that encoding/json passes: a terminal may act on them.
	var safe bytes.Buffer
	for _, r := range string(text) {
		switch {
		case unicode.IsGraphic(r):
			safe.WriteRune(r)
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			fmt.Fprintf(&safe, `\u%04x\u%04x`, high, low)
		default:
			fmt.Fprintf(&safe, `\u%04x`, r)
		}
	}
	return safe.Bytes(), err
}

// ellipsize shortens text to width columns, the last being an ellipsis.
func ellipsize(text string, width int) string {
	if utf8.RuneCountInString(text) <= width {
		return text
	}
	runes := []rune(text)
	return string(runes[:max(width-1, 0)]) + "…"
}
