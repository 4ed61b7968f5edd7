package site

import (
	"cmp"
	"encoding/json"
	"path"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

var (
	templateName = input.Pattern(`^[a-z0-9][a-z0-9_-]{0,62}$`) // also the name of a file
	pairDigest   = input.Pattern(`^[0-9a-f]{32}$`)
)

// CheckTemplate fails if a template cannot have the name.
func CheckTemplate(name string) error {
	if !templateName().MatchString(name) {
		return fault.Hint(fault.New(fault.Usage, "template %.100q: names may only contain lower-case letters, digits, - and _", name), "iwx-site template list")
	}
	return nil
}

// CheckShell fails if shell is not the absolute path of a program.
func CheckShell(shell string) error {
	if !cleanPath(shell) {
		return fault.New(fault.Usage, "shell %.100q is not an absolute path to a program", shell)
	}
	return nil
}

// cleanPath reports whether a path is absolute, in its shortest form, and without characters that
// end a line or a field of passwd(5).
func cleanPath(p string) bool {
	return path.IsAbs(p) && path.Clean(p) == p && !strings.ContainsAny(p, ":\n\x00")
}

// Check returns an error for the first invalid value of a site. It is used for sites from other servers as
// well as for those that somebody types.
func (s *Site) Check() error {
	bad := func(what string, value any) error {
		return fault.New(fault.Usage, "site %.300q: invalid %s %.300q", s.Domain, what, value)
	}
	for i, name := range s.Names() {
		domain, isWildcard := strings.CutPrefix(name, Wildcard)
		if parsed, err := ParseDomain(domain); err != nil || parsed != domain || isWildcard && i == 0 {
			return bad("name", name)
		}
		if isWildcard && !slices.Contains(s.Names(), domain) {
			return fault.Hint(fault.New(fault.Usage, "site %s: %s requires %s, which is not one of the site's names", s.Domain, name, domain), "add it too: --alias %s", domain)
		}
	}
	if err := cmp.Or(CheckUser(s.User), CheckTemplate(s.Template), CheckShell(s.Shell), s.checkApplication()); err != nil {
		return fault.Errorf("site %s: %w", s.Domain, err)
	}
	switch {
	case s.UID < host.FirstUID || s.UID > host.LastUID:
		return fault.New(fault.Usage, "site %s: id %d is out of range %d..%d", s.Domain, s.UID, host.FirstUID, host.LastUID)
	case !cleanPath(s.Dir) || s.Dir == "/":
		return bad("directory", s.Dir)
	case s.Home != s.Dir && (!cleanPath(s.Home) || !strings.HasPrefix(s.Home, s.Dir+"/")):
		return bad("home", s.Home)
	case !cleanPath(s.Root) || !strings.HasPrefix(s.Root, s.Dir+"/"):
		return bad("document root", s.Root)
	case s.Certificate != "" && !pairDigest().MatchString(s.Certificate):
		return bad("certificate", s.Certificate)
	case s.Challenges != "" && !cleanPath(s.Challenges):
		return bad("challenge directory", s.Challenges)
	case s.Htaccess != "" && s.Htaccess != FullHtaccess && s.Htaccess != OwnHtaccess:
		return bad("htaccess", s.Htaccess)
	case s.OldHome != "" && !IsOldHome(s.OldHome, s.User):
		return bad("old home", s.OldHome)
	}
	err := cmp.Or(s.CheckPrograms(), s.checkKind(), s.checkCache(), s.checkDatabases())
	if s.PHP != "" {
		err = cmp.Or(err, CheckPHP(s.PHP))
	}
	for _, setting := range s.PHPSettings {
		err = cmp.Or(err, checkPHPSetting(setting))
	}
	if s.Password != "" {
		err = cmp.Or(err, CheckPassword(s.Password))
	}
	for _, key := range s.Keys {
		parsed, wrong := ParseKey(key)
		if wrong == nil && parsed.Line != key {
			wrong = bad("key", key)
		}
		err = cmp.Or(err, wrong)
	}
	if err == nil && len(s.Keys) > MaxKeys {
		err = fault.New(fault.Usage, "too many SSH keys: %d; the limit is %d", len(s.Keys), MaxKeys)
	}
	return fault.Wrap(err, "site %s", s.Domain)
}

// DecodeOrder reads and checks an order in JSON. It ignores unknown fields, which a newer manager
// may send.
func DecodeOrder(data []byte) (*Order, error) {
	o := &Order{}
	if err := json.Unmarshal(data, o); err != nil {
		return nil, fault.New(fault.Usage, "cannot parse the site change: %w", err)
	}
	if o.WebServer != "" && !slices.Contains(host.WebServers(), o.WebServer) {
		return nil, fault.New(fault.Usage, "web server %.100q is not one of %s", o.WebServer, strings.Join(host.WebServers(), ", "))
	}
	domains, users, ids := map[string]bool{}, map[string]uint32{}, map[uint32]string{}
	for i := range o.Specs {
		s := &o.Specs[i]
		if err := s.Check(); err != nil {
			return nil, err
		}
		if domains[s.Domain] || cmp.Or(users[s.User], s.UID) != s.UID || cmp.Or(ids[s.UID], s.User) != s.User {
			return nil, fault.New(fault.Usage, "site %s: its domain, user %s or id %d appears twice in the order", s.Domain, s.User, s.UID)
		}
		domains[s.Domain], users[s.User], ids[s.UID] = true, s.UID, s.User
	}
	return o, nil
}

// CheckClosed checks a regular expression of paths that nobody can request. It is part of the web server's
// configuration.
func CheckClosed(pattern string) error {
	const most = 500
	if _, err := regexp.Compile(pattern); err != nil || pattern == "" || len(pattern) > most || strings.ContainsAny(pattern, "\"\x00\r\n") || strings.Contains(pattern, `\\`) || strings.Contains(pattern, "${") || strings.HasSuffix(pattern, `\`) {
		return fault.Hint(fault.New(fault.Usage, "%.50q is not a valid regular expression, or contains quotes", pattern), `for example, for all paths that end in .bak: '\.bak$'`)
	}
	return nil
}
