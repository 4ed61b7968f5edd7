package mail

import (
	"strings"

	"golang.org/x/net/idna"

	"iwx/lib/site"
	"iwx/lib/sys/fault"
)

// Lengths in an address: RFC 5321 §4.5.3.1.
const (
	maxLocal   = 64
	maxAddress = 254
)

// Parse reads an address as people write it, and returns it in the form that the cluster stores:
// " <Ann@Bücher.Example>" is "ann@xn--bcher-kva.example". Capitals before the @ do not count here, as
// nearly everywhere (RFC 5321 §2.4 leaves that to the domain), nor do quotes that nothing needs (§4.1.2).
func Parse(text string) (string, error) {
	bad := func(format string, args ...any) (string, error) {
		return "", fault.Hint(fault.New(fault.Usage, "%.300q is not a mail address: "+format, append([]any{text}, args...)...), "use the form ann@example.org")
	}
	plain := strings.TrimSpace(text)
	if _, within, found := strings.Cut(plain, "<"); found && strings.HasSuffix(within, ">") { // Ann <ann@example.org>
		plain = strings.TrimSuffix(within, ">")
	}
	plain = strings.TrimPrefix(plain, "mailto:")
	at := strings.LastIndexByte(plain, '@')
	if at < 0 {
		return bad("it has no @")
	}
	local := strings.ToLower(plain[:at])
	if quoted := strings.TrimSuffix(strings.TrimPrefix(local, `"`), `"`); len(quoted) == len(local)-2 {
		local = quoted
	}
	if local == "" {
		return bad("the name before the @ is missing")
	}
	if i := strings.IndexFunc(local, func(r rune) bool { return !isAtom(r) && r != '.' }); i >= 0 {
		return bad("%q is not allowed before the @", []rune(local[i:])[0])
	}
	if strings.HasPrefix(local, ".") || strings.HasSuffix(local, ".") || strings.Contains(local, "..") {
		return bad("the name begins or ends with a dot, or contains consecutive dots")
	}
	if plain[at+1:] == "" {
		return bad("the domain after the @ is missing")
	}
	domain, err := site.ParseDomain(plain[at+1:])
	if err != nil {
		return "", err
	}
	if len(local) > maxLocal || len(local)+1+len(domain) > maxAddress {
		return bad("it is longer than %d characters before the @, or %d in total", maxLocal, maxAddress)
	}
	return local + "@" + domain, nil
}

// Unicode returns a stored address with its domain as people type it: "ann@bücher.example".
func Unicode(address string) string {
	domain := Domain(address)
	if !strings.Contains(domain, "xn--") {
		return address
	}
	readable, err := idna.Lookup.ToUnicode(domain)
	if err != nil {
		return address
	}
	return strings.TrimSuffix(address, domain) + readable
}

// isAtom reports whether a character may be in an address without quotes: RFC 5322 §3.2.3.
func isAtom(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || strings.ContainsRune("!#$%&'*+-/=?^_`{|}~", r)
}

// IsPlain reports whether local(8) sends mail for an alias to this address, and neither runs it as a command nor
// writes to a file of that name: aliases(5).
func IsPlain(address string) bool { return !strings.ContainsAny(address[:1], "|/~:") }

// Separator begins what senders may add to the name of an address: mail to ann+lists@example.org goes
// to ann@example.org.
const Separator = "+"

// Base returns the address that gets the mail of a recipient: "ann@example.org" for "Ann+lists@example.org".
func Base(recipient string) string {
	domain := Domain(recipient)
	name, _, _ := strings.Cut(strings.TrimSuffix(recipient, "@"+domain), Separator)
	return strings.ToLower(name + "@" + domain)
}

// ParseAlias is ParseOwn for an alias. It can be "@example.org", for all addresses of the domain that do not exist.
func ParseAlias(text string) (string, error) {
	domain, found := strings.CutPrefix(strings.TrimSpace(text), "@")
	if !found {
		return ParseOwn(text)
	}
	domain, err := site.ParseDomain(domain)
	return "@" + domain, err
}

// ParseOwn is Parse for an address that the cluster shall have. Its name becomes a directory and a login,
// so it has only letters, digits and . _ - ' &
func ParseOwn(text string) (string, error) {
	address, err := Parse(text)
	if err != nil {
		return "", err
	}
	local := address[:strings.LastIndexByte(address, '@')]
	if name, _, found := strings.Cut(local, Separator); found && name != "" {
		return "", fault.Hint(fault.New(fault.Usage, "%s is a subaddress: its mail goes to %s@%s", address, name, Domain(address)),
			"omit the %s and everything after it", Separator)
	}
	if odd := strings.Trim(local, "abcdefghijklmnopqrstuvwxyz0123456789._-'&"); odd != "" {
		return "", fault.Hint(fault.New(fault.Usage, "%s: %q is not allowed in this cluster's addresses", address, odd[:1]),
			"use letters, digits and . _ - ' &")
	}
	return address, nil
}

// ParseAny is Parse for an argument that may also stand for a whole domain: "@example.org".
func ParseAny(text string) (string, error) {
	if strings.HasPrefix(strings.TrimSpace(text), "@") {
		return ParseAlias(text)
	}
	return Parse(text)
}
