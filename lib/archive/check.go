package archive

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Limits of a description.
const (
	maxSites     = 2000
	maxNames     = 10_000                       // of all sites; also zones and mail domains
	maxDatabases = site.MaxDatabases + maxSites // each site can have one of its own
	maxRecords   = 200_000
	maxList      = 1000 // of other lists
	maxSkipped   = 100_000
	maxPEM       = 64 << 10
)

var (
	userName     = input.Pattern(`^[a-z0-9][a-z0-9._-]{0,31}$`)
	accountID    = input.Pattern(`^[!-~]{0,200}$`)
	oldHomePath  = input.Pattern(`^((/chroot|/usr)?/home[0-9]{0,3}|/var/www(/vhosts)?)/[a-z0-9][a-z0-9._-]{0,63}$`)
	docrootPath  = input.Pattern(`^(home|public_html|sites)(/[\pL\pN._+@~-]+)*$`)
	indexName    = input.Pattern(`^[\w.+~-]{1,100}$`)
	databaseName = input.Pattern(`^[A-Za-z0-9_-]{1,64}$`)
	nativeHash   = input.Pattern(`^\*[0-9A-F]{40}$`)
	collation    = input.Pattern(`^[a-z0-9_]{0,64}$`)
	printable    = input.Pattern(`^[ -~]{0,200}$`)
)

// IsOldHome reports whether Account.OldHome can be dir. Only those of site.IsOldHome become links.
func IsOldHome(dir string) bool { return oldHomePath().MatchString(dir) }

// IsDocroot reports whether Site.Docroot can be dir.
func IsDocroot(dir string) bool {
	return len(dir) <= 500 && docrootPath().MatchString(dir) && path.Clean(dir) == dir
}

// IsDatabaseName reports whether a database or a database user can have the name.
func IsDatabaseName(name string) bool { return databaseName().MatchString(name) }

// Check validates the description, and rewrites its names, hashes, keys and records in the form that the cluster
// stores. It fails with fault.Usage. Whether a name is reserved or taken is for the cluster to decide. Zones and mail
// domains must be at or below a name of a site, or one of a.OtherDomains or others.
func (a *Account) Check(others ...string) error {
	own := names{}
	user, domains := a.checkUser(), a.checkSites(own)
	if len(a.Sites)+len(others) == 0 {
		domains = errors.New("the account has no site")
	}
	if domains == nil {
		maps.Copy(own, lists.Set(slices.Concat(others, a.OtherDomains)))
		domains = errors.Join(a.checkZones(own), a.checkMail(own))
	}
	return fault.WithCode(errors.Join(user, domains, a.checkDatabases()), fault.Usage)
}

// names is a set of names.
type names map[string]bool

func (n names) add(what, name string) error {
	if n[name] {
		return fmt.Errorf("%s %s is listed twice", what, name)
	}
	n[name] = true
	return nil
}

// covers reports whether domain is one of the names, or below one.
func (n names) covers(domain string) bool {
	return host.Closest(domain, func(name string) bool { return n[name] }) != ""
}

func atMost(what string, n, limit int) error {
	if n > limit {
		return fmt.Errorf("too many %s: %d; the limit is %d", what, n, limit)
	}
	return nil
}

func inRange[N int | int64](what string, n, least, most N) error {
	if n < least || n > most {
		return fmt.Errorf("%s %d is out of range %d..%d", what, n, least, most)
	}
	return nil
}

func (a *Account) checkUser() error {
	switch {
	case a.Version != Version:
		return fmt.Errorf("version is %d; expected %d", a.Version, Version)
	case !userName().MatchString(a.User):
		return fmt.Errorf("invalid user name %.100q", a.User)
	case !accountID().MatchString(a.ID):
		return fmt.Errorf("id must be at most 200 ASCII characters without spaces")
	case a.Dir != "" && (!path.IsAbs(a.Dir) || path.Base(a.Dir) != a.User || !printable().MatchString(a.Dir)):
		return fmt.Errorf("dir %.100q is not an absolute path that ends in the user's name", a.Dir)
	case a.OldHome != "" && !IsOldHome(a.OldHome):
		return fmt.Errorf("old_home %.100q is not a path such as /home/ann or /chroot/home/ann", a.OldHome)
	}
	if err := site.CheckPassword(a.Password); a.Password != "" && err != nil {
		return err
	}
	const huge = 1 << 60
	l := a.Limits
	err := cmp.Or(atMost("SSH keys", len(a.Keys), site.MaxKeys), atMost("skipped items", len(a.Skipped), maxSkipped),
		inRange("quota", a.Quota, 0, huge), inRange("query_timeout", a.QueryTimeout, -1, 86400), inRange("mail_hourly", a.MailHourly, -1, 1e6),
		inRange("memory", l.Memory, -1, huge), inRange("cpu", l.CPU, -1, 1e6), inRange("tasks", l.Tasks, -1, 1e6), inRange("connections", l.Connections, -1, 1e6))
	if err != nil {
		return err
	}
	if a.MailGrants, err = site.ParseMailGrants(a.MailGrants); err != nil {
		return fmt.Errorf("mail_grants: %w", err)
	}
	for i, line := range a.Keys {
		key, err := site.ParseKey(strings.TrimSpace(line))
		if err != nil {
			return fmt.Errorf("keys: %w", err)
		}
		a.Keys[i] = key.Line
	}
	for i, text := range a.Skipped { // they are printed on a terminal
		a.Skipped[i] = strings.Map(func(r rune) rune {
			if !unicode.IsPrint(r) {
				return unicode.ReplacementChar
			}
			return r
		}, fault.Shorten(text, 2000))
	}
	if a.Crontab != "" {
		_, err = crontab.Parse("crontab", a.Crontab)
	}
	return err
}

func (a *Account) checkSites(own names) error {
	if err := atMost("sites", len(a.Sites), maxSites); err != nil {
		return err
	}
	var wrong []error
	for i := range a.Sites {
		s := &a.Sites[i]
		if err := atMost("domains and aliases", len(own)+1+len(s.Aliases), maxNames); err != nil {
			return err
		}
		if domain, err := site.ParseDomain(s.Domain); err == nil && path.Clean(s.Docroot) == site.HomeName {
			s.Docroot = path.Join(site.SitesName, domain)
			a.Skip("%s would publish the whole home, so it gets the empty document root %s; move its files there", domain, s.Docroot)
		}
		wrong = append(wrong, s.check())
		for _, name := range s.Names() {
			wrong = append(wrong, own.add("domain", name))
		}
	}
	return errors.Join(wrong...)
}

func (s *Site) check() (err error) {
	if s.Domain, err = site.ParseDomain(s.Domain); err != nil {
		return err
	}
	if s.Docroot = strings.TrimSuffix(s.Docroot, "/"); s.Docroot == site.RootName {
		s.Docroot = ""
	}
	if s.Htaccess == site.LimitedHtaccess {
		s.Htaccess = ""
	}

	// Package site has the rules. It needs a whole site, so the values that the cluster chooses are made up.
	whole := site.Site{Domain: s.Domain, Account: site.Account{User: "user", UID: host.FirstUID, Shell: "/bin/sh"}, Settings: s.Settings}
	whole.SetDir("/nonexistent/user")
	whole.Template, whole.Docroot, whole.Redirect, whole.Proxy = cmp.Or(s.Template, "default"), "", "", "" // They are checked below.
	if s.PHP == "yes" {
		whole.PHP = ""
	}
	whole.Aliases, err = site.ParseAliases(s.Domain, s.Aliases)
	err = cmp.Or(fault.Wrap(err, "aliases"), whole.SetTarget(s.Redirect, s.Proxy), atMost("index pages, closed paths and PHP settings", len(s.Index)+len(s.Closed)+len(s.PHPSettings), maxList))
	if err == nil {
		err = s.checkContent()
	}
	if err != nil {
		return fmt.Errorf("site %s: %w", s.Domain, err)
	}
	s.Aliases, s.Redirect, s.Proxy = whole.Aliases, whole.Redirect, whole.Proxy
	return whole.Check()
}

func (s *Site) checkContent() error {
	if _, err := crontab.Parse("own_crontab", s.OwnCrontab); s.OwnCrontab != "" && err != nil {
		return err
	}
	if s.Docroot != "" && !IsDocroot(s.Docroot) {
		return fmt.Errorf("docroot %.100q is not a directory in home, public_html or sites with only letters, digits and . _ + @ ~ - in its path", s.Docroot)
	}
	for _, name := range s.Index {
		if !indexName().MatchString(name) {
			return fmt.Errorf("invalid index page %.100q", name)
		}
	}
	for _, pattern := range s.Closed {
		if err := site.CheckClosed(pattern); err != nil {
			return err
		}
	}
	if len(s.Certificate) > maxPEM {
		return fmt.Errorf("the certificate is larger than %d KiB", maxPEM>>10)
	}
	if s.Certificate != "" {
		return site.CheckPair([]byte(s.Certificate))
	}
	return nil
}

func (a *Account) checkDatabases() error {
	if err := cmp.Or(atMost("databases", len(a.Databases), maxDatabases), atMost("database users", len(a.DatabaseUsers), maxDatabases)); err != nil {
		return err
	}
	const rule = "names have up to 64 letters, digits, _ and -"
	databases, users, ofSites := names{}, names{}, names{}
	for _, d := range a.Databases {
		switch {
		case !IsDatabaseName(d.Name):
			return fmt.Errorf("invalid database name %.100q: %s", d.Name, rule)
		case !printable().MatchString(d.Password):
			return fmt.Errorf("database %s: the password must be at most 200 printable ASCII characters", d.Name)
		case !collation().MatchString(d.Collation):
			return fmt.Errorf("database %s: invalid collation %.100q", d.Name, d.Collation)
		}
		if err := databases.add("database", d.Name); err != nil {
			return err
		}
	}
	for _, s := range a.Sites {
		if s.Database != "" && (!databases[s.Database] || ofSites[s.Database]) {
			return fmt.Errorf("site %s: database %.100q is not in databases, or belongs to another site", s.Domain, s.Database)
		}
		ofSites[s.Database] = true
	}
	for i := range a.DatabaseUsers {
		u := &a.DatabaseUsers[i]
		if !IsDatabaseName(u.Name) {
			return fmt.Errorf("invalid database user name %.100q: %s", u.Name, rule)
		}
		if u.Hash = strings.ToUpper(u.Hash); !nativeHash().MatchString(u.Hash) {
			return fmt.Errorf("database user %s: the hash is not * and 40 hexadecimal digits", u.Name)
		}
		if err := users.add("database user", u.Name); err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(u.Grants)) {
			if !databases[name] {
				return fmt.Errorf("database user %s has a grant on %.100q, which is not a database of this account", u.Name, name)
			}
			list, err := parsePrivileges(u.Grants[name])
			if err != nil {
				return fmt.Errorf("database user %s: %w", u.Name, err)
			}
			u.Grants[name] = list
		}
	}
	return nil
}

func parsePrivileges(text string) (string, error) {
	text = strings.ToUpper(strings.Join(strings.Fields(text), " "))
	if text == "ALL" || text == "ALL PRIVILEGES" {
		return "ALL", nil
	}
	var list []string
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); !site.IsPrivilege(name) {
			return "", fmt.Errorf("%.100q is not a privilege on a database", name)
		}
		list = lists.AppendNew(list, name)
	}
	return strings.Join(list, ", "), nil
}

func (a *Account) checkZones(own names) error {
	records, seen := 0, names{}
	for i := range a.Zones {
		z := &a.Zones[i]
		var err error
		if z.Name, err = site.ParseDomain(z.Name); err != nil {
			return err
		}
		if !own.covers(z.Name) {
			return fmt.Errorf("zone %s is not a domain of the account's sites", z.Name)
		}
		if err := cmp.Or(seen.add("zone", z.Name), atMost("zones", len(seen), maxNames)); err != nil {
			return err
		}
		sets := names{}
		for j := range z.Sets {
			set := &z.Sets[j]
			records += max(1, len(set.Data))
			if err := atMost("DNS records", records, maxRecords); err != nil {
				return err
			}
			if err = CheckSet(z.Name, set); err == nil {
				err = sets.add("record set", set.Name+" "+set.Type)
			}
			if err != nil {
				return fmt.Errorf("zone %s: %w", z.Name, err)
			}
		}
	}
	return nil
}

// CheckSet is Check for one record set of a zone.
func CheckSet(zone string, set *dns.Set) (err error) {
	// A final dot and the zone make the name absolute, so that it is never shortened a second time.
	if name := set.Name; name != dns.Apex && !strings.HasSuffix(name, ".") {
		set.Name = name + "." + zone + "."
	}
	if set.Name, err = dns.ParseName(zone, set.Name); err != nil {
		return err
	}
	if set.Type, err = dns.ParseType(set.Type); err != nil {
		return err
	}
	if err := inRange("TTL", int64(set.TTL), 0, 1<<31-1); err != nil {
		return err
	}
	for i, data := range set.Data {
		bad := fmt.Errorf("%.100q is not valid data for the %s record of %s", data, set.Type, set.Name)
		if strings.ContainsFunc(data, unicode.IsControl) {
			return bad
		}
		f, err := dns.Read(dns.Source{Zone: zone, Text: fmt.Appendf(nil, "x 0 IN %s %s\n", set.Type, data)})
		if err != nil || len(f.Sets) != 1 || len(f.Sets[0].Data) != 1 {
			return bad
		}
		set.Data[i] = f.Sets[0].Data[0]
	}
	return nil
}

func (a *Account) checkMail(own names) error {
	if err := cmp.Or(atMost("mail domains", len(a.MailDomains), maxNames), atMost("mail addresses", len(a.Addresses), mail.MaxAddresses)); err != nil {
		return err
	}
	domains, seen := names{}, names{}
	for i := range a.MailDomains {
		d := &a.MailDomains[i]
		var err error
		if d.Name, err = site.ParseDomain(d.Name); err != nil {
			return err
		}
		if !own.covers(d.Name) {
			return fmt.Errorf("mail domain %s is not a domain of the account's sites", d.Name)
		}
		if d.Key != "" {
			if d.Key, err = parseDKIMKey(d.Key); err != nil {
				return fmt.Errorf("mail domain %s: %w", d.Name, err)
			}
		}
		if err := d.Route.Check(); err != nil {
			return fault.Wrap(err, "mail domain %s", d.Name)
		}
		if err := cmp.Or(fault.Wrap(d.Normalize(), "mail domain %s", d.Name), domains.add("mail domain", d.Name)); err != nil {
			return err
		}
	}
	for i := range a.Addresses {
		address := &a.Addresses[i]
		parse := mail.ParseOwn
		if address.IsAlias() {
			parse = mail.ParseAlias
		}
		var err error
		if address.Name, err = parse(address.Name); err != nil {
			return err
		}
		if !domains[mail.Domain(address.Name)] {
			return fmt.Errorf("address %s is not in one of the account's mail_domains", address.Name)
		}
		if err := cmp.Or(fault.Wrap(checkAddress(address), "address %s", address.Name), seen.add("address", address.Name)); err != nil {
			return err
		}
	}
	return nil
}

func checkAddress(a *mail.Address) (err error) {
	if a.IsAlias() && (a.Hash != "" || len(a.Forward) > 0) {
		return fmt.Errorf("an alias has neither hash nor forward")
	}
	if a.IsAlias() && (a.SpamToInbox || a.Discard || len(a.SendAs)+len(a.Allow)+len(a.Block) > 0) {
		return fmt.Errorf("only a mailbox can have send_as, spam_to_inbox, discard, allow or block")
	}
	if err := cmp.Or(a.Normalize(), atMost("send_as addresses", len(a.SendAs), mail.MaxSendAs)); err != nil {
		return err
	}
	for i := range a.SendAs {
		if a.SendAs[i], err = mail.ParseAny(a.SendAs[i]); err != nil {
			return err
		}
	}
	if !a.IsAlias() {
		a.Hash, err = mail.ParseHash(a.Hash)
		err = fault.Wrap(err, "hash")
	}
	targets := a.Targets()
	if err := cmp.Or(err, inRange("quota", a.Quota, 0, 1<<60), inRange("hourly", a.Hourly, -1, 1e6), atMost("targets", len(targets), maxList)); err != nil {
		return err
	}
	if a.AliasedDomain() != "" && a.Name[0] == '@' {
		a.To[0], err = mail.ParseAlias(a.To[0])
		return err
	}
	for i := range targets {
		if targets[i], err = mail.Parse(targets[i]); err != nil {
			return err
		}
		if !mail.IsPlain(targets[i]) {
			return fmt.Errorf("the target %s would be a command or a file", targets[i])
		}
	}
	return nil
}

// parseDKIMKey returns the key without any text around it.
func parseDKIMKey(text string) (string, error) {
	if len(text) > maxPEM/8 {
		return "", fmt.Errorf("the DKIM key is larger than %d KiB", maxPEM>>13)
	}
	if _, err := mail.KeyRecord(text); err != nil {
		return "", err
	}
	block, _ := pem.Decode([]byte(text))
	if _, err := x509.ParsePKCS1PrivateKey(block.Bytes); err != nil {
		return "", fmt.Errorf("DKIM key: %w", err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: block.Bytes})), nil
}
