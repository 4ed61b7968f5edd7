// Package accountlist reads the lists of mail accounts that other servers, control panels and spreadsheets export:
// Dovecot's passwd-file, shadow(5), "address|hash" lines, and CSV with or without a header.
//
// It does not guess. A value that can be read in two ways is an error, and no error quotes a password.
package accountlist

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"iwx/lib/mail"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Options supply what a list does not say itself.
type Options struct {
	Domain string // for names without one
	Plain  bool   // the passwords are plain text, not hashes
}

// Entry is one line of a list. It has an error, a Hash or a Password.
type Entry struct {
	mail.Address
	Password string // in plain text
	HasQuota bool   // the line sets Quota, perhaps to none
	Line     int    // from 1
	Err      error
}

// Parse reads a list, which input.Text has converted. It also returns the names of the columns and fields whose
// values it has ignored, sorted.
func Parse(text string, o Options) (list []Entry, ignored []string) {
	p := &parser{Options: o, ignored: map[string]bool{}}
	if t := findTable(text); t != nil {
		p.readTable(t)
	} else {
		p.readLines(text)
	}
	return p.list, slices.Sorted(maps.Keys(p.ignored))
}

type parser struct {
	Options
	list    []Entry
	ignored map[string]bool
}

// isBlank reports whether a line is a comment or empty, as are the rows of separators that spreadsheets write.
func isBlank(line string) bool {
	line = strings.Trim(line, " \t\n\u00a0,;\"")
	return line == "" || line[0] == '#'
}

// readLines reads the formats without quoting, whose fields are separated by colons or bars.
func (p *parser) readLines(text string) {
	number := 0
	for line := range strings.Lines(text) {
		if number++; !isBlank(line) {
			e := Entry{Line: number}
			e.Err = p.readLine(&e, strings.TrimSpace(line))
			p.list = append(p.list, e)
		}
	}
}

// passwdFields matches what follows the name in a passwd file: password, UID, GID, comment and home.
var passwdFields = input.Pattern(`^:[^:]*:\d*:\d*:[^:]*:`)

func (p *parser) readLine(e *Entry, line string) error {
	at := strings.IndexAny(line, ":|")
	if at < 0 {
		return fault.Hint(fault.New(fault.Usage, "expected an address and a password hash"), "use ADDRESS:HASH, or CSV with the columns address and password")
	}
	if err := p.setName(e, line[:at], ""); err != nil {
		return err
	}
	separator, rest := line[at:at+1], line[at+1:]
	fields := strings.Split(rest, separator)
	first, _ := unlock(fields[0])
	if _, err := mail.ParseHash(first); err != nil && p.Plain && !passwdFields().MatchString(line[at:]) {
		return p.setPassword(e, rest) // The password may contain the separator.
	}
	const shadowFields, extraField = 8, 6 // after the name
	isShadow := separator == ":" && len(fields) == shadowFields && strings.Trim(strings.Join(fields[1:], ""), "0123456789-") == ""
	if isShadow && !p.Plain && !strings.ContainsAny(fields[0], "${") { // DES, which has no prefix
		hash, locked := unlock(fields[0])
		fields[0], e.Suspended = "{CRYPT}"+hash, locked
	}
	if err := p.setPassword(e, fields[0]); err != nil {
		return err
	}
	switch {
	case separator == "|":
		return p.setExtras(e, strings.Join(fields[1:], " "))
	case !isShadow && len(fields) > extraField:
		return p.setExtras(e, strings.Join(fields[extraField:], ":"))
	}
	return nil
}

// setName sets the address from a name, and the domain that its row names, if any.
func (p *parser) setName(e *Entry, name, domain string) (err error) {
	name = strings.ReplaceAll(strings.TrimSpace(name), "’", "'") // spreadsheets correct o'brien
	switch domain = cmp.Or(strings.TrimSpace(domain), p.Domain); {
	case name == "":
		return fault.New(fault.Usage, "the address is missing")
	case strings.Contains(name, "@"):
	case domain == "":
		return fault.Hint(fault.New(fault.Usage, "the name has no domain"), "add --domain example.org")
	default:
		name += "@" + strings.TrimPrefix(domain, "@")
	}
	e.Name, err = mail.ParseOwn(name)
	return err
}

// unlock removes the marks with which passwd(1) and cPanel lock a password.
func unlock(text string) (hash string, locked bool) {
	hash = strings.TrimPrefix(strings.TrimLeft(text, "!"), "*LOCKED*")
	return hash, hash != text
}

func (p *parser) setPassword(e *Entry, text string) (err error) {
	hash, locked := unlock(strings.TrimSpace(text))
	password, plain := mail.Plaintext(text)
	switch {
	case strings.TrimSpace(text) == "", plain && password == "":
		return fault.New(fault.Usage, "%s has no password", e.Name)
	case plain:
		e.Password = password
		return nil
	}
	e.Hash, err = mail.ParseHash(hash)
	switch {
	case err == nil:
		e.Suspended = e.Suspended || locked
	case p.Plain:
		e.Password, err = text, nil
	case !strings.HasPrefix(hash, "$") && !strings.HasPrefix(hash, "{"):
		err = fault.Hint(err, "if the list contains plain-text passwords, add --plain\nif it contains bare digests, prefix them with their scheme, such as {PLAIN-MD5}")
	}
	return err
}

// setExtras reads the extra fields of Dovecot's passwd-file, "nologin userdb_quota_rule=*:storage=1G".
func (p *parser) setExtras(e *Entry, text string) error {
	for field := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(field, "=")
		var err error
		switch key := strings.TrimPrefix(name, "userdb_"); {
		case key == "nologin":
			e.Suspended = e.Suspended || value != "no" && value != "n"
		case key == "quota_storage_size":
			err = setQuota(e, value, "B")
		case key == "quota_rule" && strings.HasPrefix(value, "*:"):
			for limit := range strings.SplitSeq(value[2:], ":") {
				kind, size, _ := strings.Cut(limit, "=")
				if unit := map[string]string{"bytes": "B", "storage": "K"}[kind]; unit != "" {
					err = cmp.Or(err, setQuota(e, size, unit))
				} else {
					p.ignored[name+" "+kind] = true
				}
			}
		default:
			p.ignored[fault.Shorten(name, 40)] = true
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// quotaPattern matches a size in upper case: its whole part, its fraction, and its unit.
var quotaPattern = input.Pattern(`^(\d{1,16})(?:[.,](\d{1,2}))?[\s\x{a0}]*(B|BYTES|[KMGT]|[KMGT]I?B)?$`)

// setQuota reads a size such as "1.5 GB". unit is that of a bare number; "" if the list does not say.
func setQuota(e *Entry, text, unit string) error {
	text = strings.TrimSpace(text)
	if e.HasQuota = text != ""; slices.Contains([]string{"", "0", "-", "-1", "none", "unlimited", "∞"}, strings.ToLower(text)) {
		return nil
	}
	parts := quotaPattern().FindStringSubmatch(strings.ToUpper(text))
	if parts == nil {
		return fault.Hint(fault.New(fault.Usage, "quota %.30q is not a valid size", text), "write it as 500M or 1.5 GB, without thousands separators")
	}
	hundredths, err := input.Number(parts[1]+(parts[2] + "00")[:2], 0, 1<<62)
	if err != nil || hundredths == 0 {
		return err
	}
	if unit = cmp.Or(parts[3], unit); unit == "" {
		return fault.Hint(fault.New(fault.Usage, "quota %s has no unit", text), `name the column "quota MB" or "quota bytes"`)
	}
	const most = 1 << 56 // hundredths of a byte
	shift := 10 * strings.IndexByte("BKMGT", unit[0])
	if hundredths > most>>shift {
		return fault.New(fault.Usage, "quota %s is too large", text)
	}
	e.Quota = hundredths << shift / 100
	return nil
}
