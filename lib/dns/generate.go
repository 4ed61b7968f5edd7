package dns

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// A range of $GENERATE, and a modifier in what it makes: BIND 9 reference manual.
var (
	generateRange = input.Pattern(`^([0-9]{1,9})-([0-9]{1,9})(?:/([0-9]{1,9}))?$`)
	modifier      = input.Pattern(`^\{(-?[0-9]{1,9})(?:,([0-9]{1,3})(?:,([doxXnN]))?)?\}`)
)

// generate adds the records of BIND's directive $GENERATE, one for each number of a range. args are RANGE
// NAME [TTL] [CLASS] TYPE DATA, with the data in one word. place is the file and line, for messages.
func (r *zoneReader) generate(args []word, place string) error {
	bounds := generateRange().FindStringSubmatch(args[0].text)
	if bounds == nil || len(args) < 4 {
		return fault.Errorf("$GENERATE requires a range such as 1-254, a name, a type and a single word of data")
	}
	start, _ := strconv.Atoi(bounds[1])
	stop, _ := strconv.Atoi(bounds[2])
	step, _ := strconv.Atoi(cmp.Or(bounds[3], "1"))
	if step == 0 || start > stop {
		return fault.Errorf("$GENERATE: the range %s is empty", args[0].text)
	}
	if (stop-start)/step >= maxRecords-len(r.records)-len(r.unread) {
		return fault.Errorf("more than %d records", maxRecords)
	}
	ttl, rest, err := r.readTTLAndClass(args[2:])
	if err != nil {
		return err
	}
	if len(rest) != 2 {
		return fault.Hint(fault.Errorf("$GENERATE: the data must be a single word"), `quote it: "10 mail-$"`)
	}
	ttl = cmp.Or(ttl, r.defaultTTL)

	text := rest[1].text
	if rest[1].quoted {
		text = strings.ReplaceAll(text, `\"`, `"`)
	}

	// The current name and its TTLs stay: a following line without a name does not get a generated one.
	group := r.group
	defer func() { r.group = group }()
	for i := start; i <= stop; i += step {
		nameText, err := substitute(args[1].text, i)
		if err != nil {
			return err
		}
		name, err := r.nameOf(nameText)
		if err != nil {
			return err
		}
		dataText, err := substitute(text, i)
		if err != nil {
			return err
		}
		l := lexer{text: []byte(dataText)}
		data, err := l.next()
		if err != nil || data == nil {
			return fault.Errorf("$GENERATE: %q is not valid record data", dataText)
		}
		r.group = map[string]uint32{}
		if err := r.readRecord(name, ttl, append([]word{rest[0]}, data.words...), place); err != nil {
			return err
		}
	}
	return nil
}

// substitute expands a name or the data of $GENERATE for one number. It replaces $ with the number, $$ with
// a dollar sign, and ${OFFSET,WIDTH,BASE} with the number in that form.
func substitute(text string, number int) (string, error) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		rest := text[i+1:]
		switch {
		case text[i] == '\\' && rest != "":
			b.WriteString(text[i : i+2])
			i++
		case text[i] != '$':
			b.WriteByte(text[i])
		case strings.HasPrefix(rest, "$"):
			b.WriteString(`\$`)
			i++
		case strings.HasPrefix(rest, "{"):
			m := modifier().FindStringSubmatch(rest)
			if m == nil {
				return "", fault.Errorf("$GENERATE: %q contains a ${ that does not match ${OFFSET,WIDTH,BASE}", text)
			}
			offset, _ := strconv.Atoi(m[1])
			width, _ := strconv.Atoi(m[2])
			b.WriteString(formatNumber(number+offset, width, m[3]))
			i += len(m[0])
		default:
			b.WriteString(strconv.Itoa(number))
		}
	}
	return b.String(), nil
}

// formatNumber formats a number for $GENERATE, with leading zeros up to width. base is o, x, X, n or N, and
// else decimal. With n and N, each hexadecimal digit is a label, the last digit first, as in ip6.arpa; the
// dots count for the width too.
func formatNumber(n, width int, base string) string {
	switch base {
	case "o", "x", "X":
		return fmt.Sprintf("%0*"+base, width, uint32(n))
	case "n", "N":
		var b strings.Builder
		for rest := uint32(n); ; {
			digit := strconv.FormatUint(uint64(rest%16), 16)
			if base == "N" {
				digit = strings.ToUpper(digit)
			}
			b.WriteString(digit)
			rest /= 16
			if width--; width > 0 || rest > 0 {
				b.WriteByte('.')
				width--
			}
			if width <= 0 && rest == 0 {
				return b.String()
			}
		}
	}
	return fmt.Sprintf("%0*d", width, n)
}
