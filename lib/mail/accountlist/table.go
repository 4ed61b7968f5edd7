package accountlist

import (
	"cmp"
	"encoding/csv"
	"errors"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
)

// A role is what a column holds.
type role int

const (
	other role = iota
	address
	login // the address, unless another column has that
	domain
	hash
	password // the hash, unless another column has that
	quota
	active
	suspended
)

// roleOf returns the role of a column by its heading, and for a quota its unit.
func roleOf(heading string) (_ role, unit string) {
	letters := strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
	switch letters {
	case "address", "email", "emailaddress", "mail", "mailaddress", "emailaccount", "adresse", "emailadresse":
		return address, ""
	case "account", "mailbox", "user", "username", "login", "localpart":
		return login, ""
	case "domain", "domainname":
		return domain, ""
	case "hash", "passwordhash", "hashedpassword", "encryptedpassword", "crypt":
		return hash, ""
	case "password", "passwd", "pass", "passwort":
		return password, ""
	case "active", "enabled", "status", "state":
		return active, ""
	case "suspended", "disabled", "locked", "nologin":
		return suspended, ""
	}
	if before, unit, found := strings.Cut(letters, "quota"); found && slices.Contains([]string{"", "disk", "mailbox"}, before) {
		if unit = strings.ToUpper(strings.TrimPrefix(unit, "in")); quotaPattern().MatchString("1" + unit) {
			return quota, unit
		}
	}
	return other, ""
}

// table is a list in CSV.
type table struct {
	text      string // after the header
	offset    int    // lines before text
	separator rune
	header    []string     // nil if there is none
	columns   map[role]int // indexes
	unit      string       // of the quota column
	err       error        // in the header
}

func newReader(text string, separator rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.Comment, r.FieldsPerRecord, r.TrimLeadingSpace = separator, '#', -1, separator != '\t'
	return r
}

// findTable returns the list as a table, or nil if it is not CSV. Titles may precede a header. Without a header,
// the columns are address, password and quota.
func findTable(text string) *table {
	const mostTitles = 20 // lines
	number, end, seen := 0, 0, 0
	var bare *table
	for line := range strings.Lines(text) {
		if number, end = number+1, end+len(line); isBlank(line) {
			continue
		}
		for _, separator := range ",;\t|" {
			cells, _ := newReader(line, separator).Read()
			if t := (&table{text: text[end:], offset: number, separator: separator, header: cells}); t.readHeader() {
				return t
			}
		}
		at := strings.IndexAny(line, ",;\t:|")
		isHint := strings.HasPrefix(strings.ToLower(line), "sep=") // for Excel
		if seen++; at >= 0 && strings.IndexByte(":|", line[at]) < 0 && (seen == 1 || isHint) {
			bare = &table{text: text, separator: rune(line[at]), columns: map[role]int{address: 0, password: 1, quota: 2}}
			if isHint {
				bare.text, bare.offset = text[end:], number
			}
		}
		// An account ends the search: a header below it must not turn it into a title.
		if seen > mostTitles || strings.Contains(line, "@") && strings.ContainsAny(line, "${") {
			break
		}
	}
	return bare
}

// readHeader finds the columns, and reports whether the header names an address and a password.
func (t *table) readHeader() bool {
	t.columns = map[role]int{}
	for i, heading := range t.header {
		r, unit := roleOf(heading)
		if first, taken := t.columns[r]; taken && r != other && r != login {
			t.err = fault.Hint(fault.New(fault.Usage, "the columns %.30q and %.30q have the same meaning", t.header[first], heading), "delete or rename one of them")
		} else if !taken && r != other {
			t.columns[r], t.unit = i, cmp.Or(unit, t.unit)
		}
	}
	for better, fallback := range map[role]role{address: login, hash: password} {
		if _, found := t.columns[better]; found {
			delete(t.columns, fallback)
		}
	}
	has := func(r role) bool { _, found := t.columns[r]; return found }
	return (has(address) || has(login)) && (has(hash) || has(password))
}

func (p *parser) readTable(t *table) {
	if t.err != nil {
		p.list = append(p.list, Entry{Line: t.offset, Err: t.err})
		return
	}
	used := lists.Set(slices.Collect(maps.Values(t.columns)))
	r := newReader(t.text, t.separator)
	for {
		cells, err := r.Read()
		if errors.Is(err, io.EOF) {
			return
		}
		if bad, is := errors.AsType[*csv.ParseError](err); is {
			p.list = append(p.list, Entry{Line: t.offset + bad.StartLine, Err: fault.New(fault.Usage, "invalid CSV: %v", bad.Err)})
			continue
		}
		if isBlank(strings.Join(cells, "")) || slices.Equal(cells, t.header) { // two exports in one file
			continue
		}
		line, _ := r.FieldPos(0)
		e := Entry{Line: t.offset + line}
		e.Err = p.readRow(&e, t, cells)
		p.list = append(p.list, e)
		for i, cell := range cells {
			if used[i] || strings.TrimSpace(cell) == "" {
				continue
			}
			name := "column " + strconv.Itoa(i+1)
			if i < len(t.header) {
				name = cmp.Or(fault.Shorten(strings.TrimSpace(t.header[i]), 40), name)
			}
			p.ignored[name] = true
		}
	}
}

func (p *parser) readRow(e *Entry, t *table, cells []string) error {
	cell := func(roles ...role) string {
		for _, r := range roles {
			if i, found := t.columns[r]; found && i < len(cells) {
				return cells[i]
			}
		}
		return ""
	}
	if err := p.setName(e, cell(address, login), cell(domain)); err != nil {
		if t.header == nil {
			err = fault.Hint(err, "%s\nwithout a header line, the columns must be address, password and quota", fault.HintOf(err))
		}
		return err
	}
	if t.header != nil && len(cells) > len(t.header) && !isBlank(strings.Join(cells[len(t.header):], "")) {
		return fault.Hint(fault.New(fault.Usage, "the row has more cells than the header"), "put cells that contain %q in double quotes", t.separator)
	}
	isActive, err := parseState(cell(active), true)
	if err != nil {
		return err
	}
	if e.Suspended, err = parseState(cell(suspended), false); err != nil {
		return err
	}
	e.Suspended = e.Suspended || !isActive
	if err := p.setPassword(e, cell(hash, password)); err != nil {
		return err
	}
	return setQuota(e, cell(quota), t.unit)
}

// parseState reads a cell of the column active, or of the column suspended. An empty one means an active account.
func parseState(text string, inActive bool) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "1", "y", "yes", "t", "true", "on":
		return true, nil
	case "0", "n", "no", "f", "false", "off":
		return false, nil
	case "", "active", "enabled":
		return inActive, nil
	case "inactive", "disabled", "suspended", "locked":
		return !inActive, nil
	}
	return false, fault.Hint(fault.New(fault.Usage, "cannot tell from %.30q whether the account is active", text), "write yes or no")
}
