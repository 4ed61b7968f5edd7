package dns

import (
	"bytes"
	"fmt"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// field is a kind of field in the data of a record.
type field int

const (
	plain   field = iota // a number, an address, an algorithm, base64 or hexadecimal digits
	name                 // of a host or zone
	gateway              // a name or an address
	text                 // a string of any bytes, RFC 1035 §3.3
	octets               // any bytes, without a limit of its own
	param                // KEY or KEY=VALUE, RFC 9460 §2.1
)

// fieldsOf returns the kinds of the fields in the data of a record type, in their order in zone files. The
// last field may be repeated, as far as the type allows. It derives them from the structs of miekg/dns.
func fieldsOf(kind string) (list []field) {
	create := dns.TypeToRR[dns.StringToType[kind]]
	switch {
	case kind == "CAA":
		return []field{plain, plain, octets} // the tag has no quotes
	case kind == "X25", kind == "GPOS", create == nil: // numbers, or an unknown type
		return []field{plain}
	}
	// The library's structs have the fields in this order, and tags for the kinds of strings.
	rr := reflect.TypeOf(create()).Elem()
	if rr.NumField() == 1 { // of the same form as another: CDS, HTTPS
		rr = rr.Field(0).Type
	}
	for i := 1; i < rr.NumField(); i++ { // 0 is the header
		f := rr.Field(i)
		tag, _, _ := strings.Cut(f.Tag.Get("dns"), ":")
		switch {
		case tag == "-", tag == "" && strings.HasSuffix(f.Name, "Length"): // not in zone files
		case strings.HasSuffix(tag, "domain-name"):
			list = append(list, name)
		case tag == "ipsechost", tag == "amtrelayhost":
			list = append(list, gateway)
		case tag == "octet":
			list = append(list, octets)
		case tag == "txt", tag == "" && f.Type.Kind() == reflect.String:
			list = append(list, text)
		case tag == "pairs":
			list = append(list, param)
		default:
			list = append(list, plain)
		}
	}
	return list
}

// isGeneric reports whether words are data of any type as RFC 3597 §5 writes it: a size,
// and hexadecimal digits.
func isGeneric(words []word) bool { return len(words) > 0 && words[0].text == `\#` && !words[0].quoted }

// ParseData reads the data of a record, a field in each word, and returns it as in zone files. A name with
// a dot in it is a whole name, and others are in the zone. A text needs no quotes. A single word may have
// all fields, as in zone files, quotes and parentheses included. The words of a TXT record are one text, which
// is split if it is longer than a string in DNS. ParseData refuses data that the record would change.
func ParseData(zone, kind string, words []string) (string, error) {
	data, err := parseArguments(zone, kind, words)
	if err == nil {
		return data, nil
	}
	err = fault.New(fault.Usage, "%.300q is not valid for record type %s: %w", strings.Join(words, " "), kind, err)
	if fault.HintOf(err) != "" {
		return "", err
	}
	example, found := map[string]string{
		"A": "192.0.2.10", "AAAA": "2001:db8::10", "CAA": `0 issue "ca.example"`, "MX": "10 mail.example.org",
		"TXT": "v=spf1 mx -all", "SRV": "0 5 5060 sip.example.org",
	}[kind]
	if !found {
		example = "www.example.org, or as written in a zone file"
	}
	return "", fault.Hint(err, "for example: %s", example)
}

// parseArguments converts the data of a record as a user gave it on the command line to the form of zone files.
// It does the work of ParseData; its errors only say what is wrong, without the data and an example.
func parseArguments(zone, kind string, words []string) (string, error) {
	joined := strings.Join(words, " ")
	values := pastedFields(kind, joined)
	switch {
	case values == nil && strings.ContainsFunc(joined, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return "", fault.Errorf("it contains a control character")
	case strings.TrimSpace(joined) == "":
		return "", fault.Errorf("it is empty")
	case strings.HasPrefix(joined, `\# `) && !strings.ContainsAny(joined, `;()"`):
		generic := lists.Map(strings.Fields(joined), func(w string) word { return word{text: w} })
		return parseData(kind, generic, zone)
	}

	// Get the value of each field. For pasted data, values has the strings of a TXT record already, or
	// for other types one text with all fields, which has yet to be split.
	var err error
	if kind != "TXT" && values != nil {
		words, values = values, nil
	}
	if values == nil {
		values, err = valuesOf(kind, fieldsOf(kind), words)
	} else {
		values = splitLong(values)
	}
	if err == nil {
		err = checkForm(kind, strings.Join(values, " "))
	}
	if err != nil {
		return "", err
	}
	return dataOf(zone, kind, values)
}

// dataOf returns the data of a record in the form of zone files, given the unescaped value of each field. It
// parses its result again, and fails if a text in it would differ from the given one.
func dataOf(zone, kind string, values []string) (string, error) {
	// Quote and escape the values, so that no character in one can end its field.
	fields := fieldsOf(kind)
	var line []word
	for i, value := range values {
		written, err := fields[min(i, len(fields)-1)].write(value)
		if err != nil {
			return "", err
		}
		line = append(line, written...)
	}
	data, err := parseData(kind, line, zone)
	if err != nil {
		return "", err
	}

	// Parse the result, and compare its texts with the given ones.
	l := lexer{text: []byte(data)}
	stored, err := l.next()
	if err != nil {
		return "", err
	}
	var storedValues []string
	for _, w := range stored.words {
		value, _ := unescaped(w.text)
		storedValues = append(storedValues, value)
	}
	if !slices.Equal(textValues(fields, storedValues), textValues(fields, values)) {
		return "", fault.Errorf("it would be changed to %s", data)
	}
	return data, nil
}

// parseData parses and checks the data of one record of a zone file, whose names may be relative to origin.
// kind is its type, such as MX. It returns the data in canonical form, with absolute names. It refuses some
// data that miekg/dns accepts and BIND does not.
func parseData(kind string, words []word, origin string) (string, error) {
	if isGeneric(words) && len(words) == 1 {
		return "", fault.Errorf("the size is missing")
	}
	if !isGeneric(words) {
		if err := checkForm(kind, rawText(words)); err != nil {
			return "", err
		}
		var err error
		if words, err = normalizeWords(kind, words); err != nil {
			return "", err
		}
	}
	p := dns.NewZoneParser(strings.NewReader("@ 0 IN "+kind+" "+rawText(words)+"\n"), dns.Fqdn(origin), "")
	rr, _ := p.Next()
	if err := p.Err(); err != nil {
		text, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "dns: "), " at line: ")
		return "", fault.Errorf("%s", text)
	}
	if another, _ := p.Next(); rr == nil || dns.Type(rr.Header().Rrtype).String() != kind || another != nil || p.Err() != nil {
		return "", fault.Errorf("it is not a single record")
	}
	data := strings.TrimPrefix(rr.String(), rr.Header().String())
	switch rr := rr.(type) {
	case *dns.RFC3597:
		data = strings.TrimSpace(fmt.Sprintf(`\# %d %s`, len(rr.Rdata)/2, rr.Rdata))
	case *dns.NULL: // the library writes it as a comment
		data = strings.TrimSpace(fmt.Sprintf(`\# %d %x`, len(rr.Data), rr.Data))
	}
	if strings.TrimSpace(data) == "" { // the library accepts that, for updates
		return "", fault.Errorf("it is empty")
	}
	if _, err := dns.PackRR(rr, make([]byte, min(dns.Len(rr)+100, dns.MaxMsgSize)), 0, nil, false); err != nil {
		return "", fault.Errorf("it is too long")
	}
	if size := int(rr.Header().Rdlength); isGeneric(words) && strconv.Itoa(size) != words[1].text {
		return "", fault.Errorf("a record of this type must be %d bytes long", size)
	}

	// The library accepts fields that contradict each other, or have characters that they cannot have:
	// RFC 8659 §4.1, RFC 9460 §7.1.1 and §8.
	var params []dns.SVCBKeyValue
	switch rr := rr.(type) {
	case *dns.CAA:
		if !regexp.MustCompile(`^[a-zA-Z0-9]+$`).MatchString(rr.Tag) {
			return "", fault.Errorf("a tag may only contain letters and digits")
		}
	case *dns.SVCB:
		params = rr.Value
	case *dns.HTTPS:
		params = rr.Value
	}
	has := func(key dns.SVCBKey) bool {
		return slices.ContainsFunc(params, func(p dns.SVCBKeyValue) bool { return p.Key() == key })
	}
	for _, p := range params {
		if mandatory, is := p.(*dns.SVCBMandatory); is {
			for _, key := range mandatory.Code {
				if !has(key) {
					return "", fault.Errorf("%s is mandatory but missing", key)
				}
			}
		}
	}
	if has(dns.SVCB_NO_DEFAULT_ALPN) && !has(dns.SVCB_ALPN) {
		return "", fault.Errorf("no-default-alpn requires alpn")
	}
	return data, checkSizes(kind, data)
}

// normalizeWords rewrites the data of a record so that miekg/dns reads it as BIND does, which accepts more
// forms. It converts names to A-labels, adds or removes quotes, splits long TXT strings, and pads the
// numbers of NID and L64. It fails for quotes and lengths that BIND refuses.
func normalizeWords(kind string, words []word) (list []word, err error) {
	fields := fieldsOf(kind)
	fieldIndex := 0
	for _, w := range words {
		f := fields[min(fieldIndex, len(fields)-1)]
		if (f == name || f == gateway) && !w.quoted {
			if w.text, err = asciiName(w.text); err != nil {
				return nil, err
			}
		}
		switch {
		case kind == "URI" && f == octets && !w.quoted:
			return nil, fault.Errorf("%q must be quoted", w.text)
		case f == text || f == octets:
			value, valid := unescaped(w.text)
			if !valid {
				return nil, fault.Errorf(`\ must be followed by a character, or by three digits up to 255`)
			}
			if kind == "TXT" && len(value) > longest { // some providers export it so
				for _, part := range chunks(value) {
					list = append(list, word{text: escape(part), quoted: true})
				}
				continue
			}
			if f == text && len(value) > longest {
				return nil, fault.Errorf("a string is %d bytes long; the limit is %d", len(value), longest)
			}
			w.quoted, w.glued = true, false
		case f == param && w.quoted && w.glued: // key="value"
			list = append(list, w)
			continue
		case f == param:
			key, _, _ := strings.Cut(w.text, "=")
			if code, err := strconv.ParseUint(strings.TrimPrefix(key, "key"), 10, 16); err == nil && key[0] == 'k' { // of a name that BIND does not know
				w.text = strings.Replace(w.text, key, dns.SVCBKey(code).String(), 1)
			}
			w.glued = false
		case kind == "X25", kind == "GPOS", f == name && (kind == "HTTPS" || kind == "SVCB"):
			w.quoted, w.glued = false, false
		case w.quoted:
			return nil, fault.Errorf("%q must not be quoted", w.text)
		case kind == "NID", kind == "L64":
			if groups := strings.Split(w.text, ":"); len(groups) == 4 {
				for i := range groups {
					groups[i] = strings.Repeat("0", max(0, 4-len(groups[i]))) + groups[i]
				}
				w.text = strings.Join(groups, ":")
			}
		}
		list = append(list, w)
		fieldIndex++
	}
	if kind == "HINFO" && fieldIndex != 2 {
		return nil, fault.Errorf("it must have two strings")
	}
	return list, nil
}

// unescaped resolves the escapes in a text of a zone file; false if one is not valid.
func unescaped(text string) (value string, valid bool) {
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c == '\\' {
			n, size := unescape(text[i+1:])
			if size == 0 {
				return "", false
			}
			c = n
			i += size
		}
		b.WriteByte(c)
	}
	return b.String(), true
}

// checkSizes fails if the digest of a DS, SSHFP, TLSA or similar record is missing, or has the wrong size
// for its type: RFC 4034 §5.1.3, RFC 4509, RFC 6605, RFC 4255 §3.1.2. miekg/dns accepts both.
func checkSizes(kind, data string) error {
	// sizes has the bytes of a digest by its type. The switch skips the fields before that type.
	sizes := map[string]int{"1": 20, "2": 32, "4": 48}
	fields := strings.Fields(data)
	switch kind {
	case "SSHFP":
		sizes = map[string]int{"1": 20, "2": 32}
		fields = fields[1:]
	case "DS", "DLV", "TA", "CDS":
		fields = fields[2:]
	case "TLSA", "SMIMEA":
		sizes = nil
		fields = fields[2:]
	default:
		return nil
	}
	if len(fields) < 2 {
		return fault.Errorf("the digest is missing")
	}
	if size := sizes[fields[0]]; size > 0 && len(strings.Join(fields[1:], "")) != 2*size {
		return fault.Errorf("a digest of type %s must be %d bytes long", fields[0], size)
	}
	return nil
}

// valuesOf returns the value of each field, without the quotes and escapes of zone files. words
// are the arguments of the command line: one for each field, or a single one with all fields as
// in a zone file. The words of a TXT record are one text, cut into strings of at most longest bytes.
func valuesOf(kind string, fields []field, words []string) ([]string, error) {
	switch {
	case kind == "TXT":
		return chunks(strings.Join(words, " ")), nil
	case len(words) == 1 && (len(fields) > 1 || fields[0] != name):
		return split(fields, words[0])
	}
	list := slices.Clone(words)
	for i, word := range words {
		f := fields[min(i, len(fields)-1)]
		if (f == text || f == octets) && quoted(word) || f == param && strings.HasSuffix(word, `"`) { // as a zone file has it
			if inner, err := split([]field{f}, word); err == nil && len(inner) == 1 {
				list[i] = inner[0]
			}
		}
	}
	return list, nil
}

// chunks cuts a text into strings that DNS allows.
func chunks(text string) (list []string) {
	for part := range slices.Chunk([]byte(text), longest) {
		list = append(list, string(part))
	}
	return list
}

// splitLong cuts those strings of a TXT record that are longer than DNS allows, as providers show DKIM keys.
func splitLong(texts []string) (list []string) {
	for _, text := range texts {
		if len(text) <= longest { // It may be empty.
			list = append(list, text)
			continue
		}
		list = append(list, chunks(text)...)
	}
	return list
}

// textValues returns the values of the fields that may have any bytes.
func textValues(fields []field, values []string) (list []string) {
	for i, value := range values {
		if f := fields[min(i, len(fields)-1)]; f == text || f == octets {
			list = append(list, value)
		}
	}
	return list
}

// quotedStrings is a list of strings in quotes, RFC 1035 §5.1.
var quotedStrings = input.Pattern(`^"([^"\\]|\\.)*"( +"([^"\\]|\\.)*")*$`)

func quoted(s string) bool { return quotedStrings().MatchString(s) }

// split splits the data of a record, written as in a zone file, into the values of its fields. It removes
// quotes, and resolves the escapes within them. Escapes in names stay. Outside of quotes, it refuses other
// characters that have a meaning in zone files.
func split(fields []field, data string) (list []string, err error) {
	var b bytes.Buffer
	inField, inQuotes := false, false
	for i := 0; i < len(data); i++ {
		c := data[i]
		switch {
		case c == '"' && inQuotes && i+1 < len(data) && data[i+1] != ' ':
			return nil, fault.Errorf("a closing quote is in the middle of a word")
		case c == '"':
			inField, inQuotes = true, !inQuotes
		case c == '\\' && inQuotes:
			n, size := unescape(data[i+1:])
			if size == 0 {
				return nil, fault.Errorf(`\ must be followed by a character, or by three digits up to 255`)
			}
			b.WriteByte(n)
			i += size
		case c == '\\' && i+1 < len(data) && fields[min(len(list), len(fields)-1)] == name:
			inField = true
			b.WriteString(data[i : i+2])
			i++
		case inQuotes, !strings.ContainsRune(` ;()\`, rune(c)):
			inField = true
			b.WriteByte(c)
		case c != ' ':
			return nil, fault.Errorf("%c is not quoted; in the shell, pass each field as a separate argument", c)
		case inField:
			list, inField = append(list, b.String()), false
			b.Reset()
		}
	}
	if inQuotes {
		return nil, fault.Errorf("unclosed quote")
	}
	if inField {
		list = append(list, b.String())
	}
	return list, nil
}

// unescape decodes the escape of a zone file at the start of s, which follows the backslash: one character,
// or three decimal digits. It returns the byte and the length of the escape in s, 0 if it is invalid.
func unescape(s string) (c byte, size int) {
	switch {
	case s == "":
		return 0, 0
	case s[0] < '0' || s[0] > '9':
		return s[0], 1
	case len(s) < 3:
		return 0, 0
	}
	n, err := strconv.ParseUint(s[:3], 10, 8)
	if err != nil {
		return 0, 0
	}
	return byte(n), 3
}

// The characters of fields that are not texts.
var (
	plainValue = input.Pattern(`^[A-Za-z0-9.:+/=_!*-]+$`)
	nameValue  = input.Pattern(`^([^\x00-\x20\x7f;()"\\]|\\.)+$`)
	paramValue = input.Pattern(`^[a-z0-9-]+(=[ !#-\[\]-~]*)?$`)
)

// write returns a value of this kind of field as words of a zone file: a text is quoted and escaped, and a
// name with a dot is made absolute. It fails if the value has characters that the field cannot have.
func (f field) write(value string) ([]word, error) {
	valid := plainValue
	if _, err := netip.ParseAddr(value); f == gateway && err != nil {
		f = name
	}
	switch f {
	case text, octets:
		return []word{{text: escape(value), quoted: true}}, nil
	case name:
		valid = nameValue
		ascii, err := asciiName(value)
		if err != nil {
			return nil, err
		}
		// A \ at the end would escape the dot.
		if value = ascii; valid().MatchString(value) && strings.Contains(value, ".") && !strings.HasSuffix(value, ".") {
			value += "."
		}
		if _, err := wholeName(value, ""); err != nil {
			return nil, fault.Errorf("%q is not a valid name: %w", value, err)
		}
	case param:
		valid = paramValue
	}
	if !valid().MatchString(value) {
		return nil, fault.Errorf("it must not contain %q", value)
	}
	if key, inner, found := strings.Cut(value, "="); f == param && found {
		return []word{{text: key + "="}, {escape(inner), true, true}}, nil
	}
	return []word{{text: value}}, nil
}
