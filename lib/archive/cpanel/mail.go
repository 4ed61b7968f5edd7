package cpanel

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/input"
)

// noPassword is a hash that no password has.
var noPassword = "{SHA512-CRYPT}$6$locked$" + strings.Repeat(".", 86)

// A postOffice collects the account's addresses.
type postOffice struct {
	*translator
	addresses map[string]*mail.Address
	system    string // the address of the default account, once it is needed
}

func (t *translator) readMail() {
	p := &postOffice{translator: t, addresses: map[string]*mail.Address{}}
	t.remote = map[string]bool{}
	domains := map[string]bool{} // true for those that are needed even without addresses
	for _, dir := range []string{home + "/etc", "va", "vad"} {
		for _, e := range t.list(dir) {
			name, err := site.ParseDomain(e.Name())
			switch file := path.Join(dir, e.Name()); {
			case err == nil && name == e.Name() && t.owns(name):
				domains[name] = false
			case t.hasData(file+"/shadow") || dir != home+"/etc" && t.hasData(file):
				if e.Name() != "webdav" && !strings.HasPrefix(e.Name(), site.Wildcard) {
					t.skip("%.300q has mail settings of a domain that the account does not have", file)
				}
			}
		}
	}
	for _, v := range t.vhosts {
		for _, name := range v.domains {
			domains[name] = true
		}
	}
	sorted := slices.Sorted(maps.Keys(domains))
	for _, domain := range sorted {
		t.remote[domain] = p.isRemote(domain)
		p.readMailboxes(domain)
	}
	if t.hasMessages(home + "/mail") {
		p.defaultAccount()
	}
	for _, domain := range sorted {
		p.readForwarders(domain)
	}
	for _, domain := range sorted {
		p.readDomainForwarder(domain)
	}
	for _, name := range slices.Sorted(maps.Keys(p.addresses)) {
		t.account.Addresses = append(t.account.Addresses, *p.addresses[name])
		domains[mail.Domain(name)] = true
	}
	for _, domain := range sorted {
		if domains[domain] {
			t.account.MailDomains = append(t.account.MailDomains, archive.MailDomain{Name: domain, Route: mail.Route{SendOnly: t.remote[domain]}, Key: p.key(domain)})
		} else {
			delete(t.remote, domain)
		}
	}
	if slices.ContainsFunc(t.account.Addresses, func(a mail.Address) bool { return !a.IsAlias() }) {
		t.skip("IMAP folders have no prefix here, so INBOX.Sent is Sent; clear the path prefix INBOX in mail clients that have stored it")
	}
	p.tidyHome()
}

// isRemote reports whether a domain's mail goes to another server.
func (p *postOffice) isRemote(domain string) bool {
	switch p.settings["MXCHECK-"+domain] {
	case "remote", "secondary":
		return true
	case "local", "0":
		return false
	}
	// cPanel decides by the MX records. One outside the zone can also be a name of the old server, or a filter.
	exchangers := p.lookup(domain, "MX")
	return len(exchangers) > 0 && !slices.ContainsFunc(exchangers, func(data string) bool { return p.leadsToOld(target(data)) }) &&
		!p.hasData(path.Join(home, "etc", domain, "shadow"))
}

// table reads the first two fields of a file like passwd(5).
func (p *postOffice) table(file string) map[string]string {
	values := map[string]string{}
	for _, line := range p.lines(file) {
		fields := append(strings.SplitN(line, ":", 3), "")
		values[fields[0]] = fields[1]
	}
	return values
}

func (p *postOffice) readMailboxes(domain string) {
	etc := path.Join(home, "etc", domain)
	hashes, quotas := p.table(etc+"/shadow"), p.table(etc+"/quota")
	for local := range p.table(etc + "/passwd") {
		hashes[local] += "" // it may have none
	}
	for _, local := range slices.Sorted(maps.Keys(hashes)) {
		name, err := mail.ParseOwn(local + "@" + domain)
		switch {
		case err != nil:
			p.skip("a mailbox is left out: %v", err)
			continue
		case !strings.EqualFold(name, local+"@"+domain) || p.addresses[name] != nil:
			p.skip("the mailbox %.300q is left out: its name is invalid, or used twice", local+"@"+domain)
			continue
		}
		a := p.addMailbox(name, hashes[local])
		if quota, err := strconv.ParseUint(quotas[local], 10, 59); err == nil {
			a.Quota = int64(quota)
		}
		if dir := path.Join(home, "mail", domain, local); p.isDir(dir) {
			p.rename(dir, path.Join(archive.MailDir, name))
			p.convertMailbox(name)
		} else if p.exists(dir) || p.exists(home+"/mail") && !p.isDir(home+"/mail") {
			p.skip("the mailbox %s starts empty: the path %.300q has a link or a file in it", name, shown(dir))
		}
		p.noteFilter(path.Join(etc, local, "filter"), name)
		if p.hasData(path.Join(etc, local+".rcube.db")) {
			p.skip("the webmail address book and settings of %s are not carried over", name)
		}
		if len(p.addresses) > mail.MaxAddresses || p.ctx.Err() != nil {
			p.refuse("%s/shadow: more than %d addresses", etc, mail.MaxAddresses)
			return
		}
	}
	p.noteFilter("vf/"+domain, domain)
}

func (p *postOffice) addMailbox(name, shadow string) *mail.Address {
	plain, locked := unlock(shadow)
	hash, err := mail.ParseHash(plain)
	if err != nil {
		hash = noPassword
		p.skip("%s has no usable password; set one with: iwx-mail password %[1]s", name)
	}
	p.addresses[name] = &mail.Address{Name: name, Hash: hash, Suspended: locked || p.isSuspended()}
	return p.addresses[name]
}

var filterAction = input.Pattern(`^(unseen |seen )?(deliver|save|pipe|fail|mail|vacation)\b`)

func (p *postOffice) noteFilter(file, owner string) {
	if slices.ContainsFunc(p.lines(file), filterAction().MatchString) {
		p.skip("the Exim filters of %s are not carried over; write them again as Sieve rules", owner)
	}
}

// defaultAccount returns an address for the mailbox of the cPanel user itself, which has none, and creates it if
// necessary. It returns "" if there cannot be one.
func (p *postOffice) defaultAccount() string {
	domain := p.account.Sites[0].Domain
	name, err := mail.ParseOwn(p.account.User + "@" + domain)
	for n := 2; p.addresses[name] != nil; n++ {
		name, err = mail.ParseOwn(p.account.User + strconv.Itoa(n) + "@" + domain)
	}
	if p.system != "" || err != nil {
		return p.system
	}
	p.system = name
	p.skip("the default mail account %s becomes %s, which is also its new login", p.account.User, name)
	p.addMailbox(name, p.account.Password)
	to := path.Join(archive.MailDir, name)
	p.mkdir(to)
	for _, e := range p.list(home + "/mail") {
		if isFolder(e.Name()) && e.IsDir() || e.Type().IsRegular() {
			p.rename(path.Join(home, "mail", e.Name()), path.Join(to, e.Name()))
		}
	}
	p.convertMailbox(name)
	return name
}

// A forwarder's targets are separated by commas, outside of quotes.
var forwarderTarget = input.Pattern(`(?:"(?:[^"\\]|\\.)*"|[^,])+`)

func (p *postOffice) readForwarders(domain string) {
	for _, line := range p.lines("va/" + domain) {
		from, list, _ := strings.Cut(line, ":")
		list = strings.TrimSpace(list)
		if from = strings.TrimSpace(from); from == "*" {
			from = ""
		}
		if !strings.Contains(from, "@") {
			from += "@" + domain
		}
		name, err := mail.ParseAlias(from)
		rejects := strings.HasPrefix(strings.TrimPrefix(list, `"`), ":fail:")
		switch {
		case name == "@"+domain && (rejects || p.remote[domain] && list == p.account.User): // as here
		case err != nil || mail.Domain(name) != domain:
			p.skip("va/%s: the forwarder %.300q is left out: its address is not supported, or in another domain", domain, from)
		case rejects:
			p.skip("the rule that rejects mail for %s is left out; it is only rejected if the domain has no catch-all address", name)
		default:
			p.forward(name, p.targets(name, list))
		}
	}
}

func (p *postOffice) targets(name, list string) (targets []string) {
	for _, text := range forwarderTarget().FindAllString(list, -1) {
		text = strings.Trim(text, "\" \t")
		if text == p.account.User {
			text = p.defaultAccount()
		}
		address, err := mail.Parse(text)
		switch {
		case strings.Contains(text, "/autorespond"):
			p.skip("the autoresponder of %s is not carried over; see iwx-mail vacation", name)
		case strings.HasPrefix(text, "|"):
			p.skip("mail for %s is no longer piped to %.200q", name, text[1:])
		case err != nil || !mail.IsPlain(address):
			p.skip("mail for %s no longer goes to %.200q", name, text)
		default:
			targets = append(targets, address)
		}
	}
	return targets
}

// forward adds targets to a mailbox or an alias, which it creates if necessary.
func (p *postOffice) forward(name string, targets []string) {
	a := p.addresses[name]
	if a == nil {
		a = &mail.Address{Name: name}
	}
	list := &a.Forward
	if a.Hash == "" {
		list = &a.To
	}
	const most = 1000
	for _, address := range targets {
		if address != name && !slices.Contains(*list, address) {
			*list, p.addresses[name] = append(*list, address), a
		}
		if len(*list) > most || len(p.addresses) > mail.MaxAddresses {
			p.refuse("forwarder %s: more than %d targets, or %d addresses", name, most, mail.MaxAddresses)
			return
		}
	}
}

// readDomainForwarder turns the forwarding of a whole domain into an alias for each address of the other one.
func (p *postOffice) readDomainForwarder(domain string) {
	_, text, found := strings.Cut(p.line("vad/"+domain), ":")
	if !found {
		return
	}
	to, _ := site.ParseDomain(text)
	if remote, isOwn := p.remote[to]; !isOwn || remote {
		p.skip("mail for %s is no longer forwarded to the domain %.300q; add an alias for each address", domain, strings.TrimSpace(text))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(p.addresses)) {
		local, found := strings.CutSuffix(name, "@"+to)
		switch alias := local + "@" + domain; {
		case !found || p.addresses[alias] != nil:
		case local == "":
			p.forward(alias, p.addresses[name].To)
		default:
			p.forward(alias, []string{name})
		}
	}
}

// key returns a domain's DKIM key if the cluster can go on using it.
func (p *postOffice) key(domain string) string {
	block, _ := pem.Decode(p.read("domainkeys/private/" + domain))
	if block == nil {
		return ""
	}
	var key *rsa.PrivateKey
	if len(block.Bytes) < 3000 { // 4096 bits
		if key, _ = x509.ParsePKCS1PrivateKey(block.Bytes); key == nil {
			parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
			key, _ = parsed.(*rsa.PrivateKey)
		}
	}
	if key == nil || key.N.BitLen() < 2048 {
		p.skip("the DKIM key of %s is weak or damaged, so the domain gets a new one", domain)
		return ""
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
}

var passwordFile = input.Pattern(`^(passwd|shadow|@pwcache)`)

// tidyHome removes the password files, which the sites' programs could read, and the links to mailboxes. It reports
// the mail that stays behind.
func (p *postOffice) tidyHome() {
	for _, domain := range p.list(home + "/etc") {
		dir := path.Join(home, "etc", domain.Name())
		for _, e := range p.list(dir) {
			if strings.Contains(domain.Name(), ".") && passwordFile().MatchString(e.Name()) {
				p.remove(path.Join(dir, e.Name()))
			}
		}
	}
	if p.hasMessages(home + "/mail") {
		p.skip("the messages of the default mail account stay in ~/mail")
	}
	for _, e := range p.list(home + "/mail") {
		dir := path.Join(home, "mail", e.Name())
		if !e.IsDir() && !e.Type().IsRegular() {
			p.remove(dir)
		}
		for _, mailbox := range p.list(dir) {
			if dir := path.Join(dir, mailbox.Name()); !isFolder(e.Name()) && p.hasMessages(dir) {
				p.skip("the messages in %.300q belong to no imported mailbox, and stay there", shown(dir))
			}
		}
	}
}
