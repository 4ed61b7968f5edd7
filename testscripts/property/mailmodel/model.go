package mailmodel

import (
	"maps"
	"slices"
	"strings"
)

// A directory is what the administrator and the users have set up.
type directory struct {
	customers map[string]string // by domain: the customer's main domain, of which any other is an alias
	addresses map[string]*address
	lists     map[string]map[string]verdict // by owner and sender
	answered  map[string]bool               // the names of the vacation replies so far
}

// An address is an account or an alias. The name of a catch-all begins with "@".
type address struct {
	name    string
	targets []string // of an alias, or the forwards of an account

	account     bool
	full        bool
	spamToInbox bool
	vacation    string          // who has set up the reply: "", "administrator" or "user"
	rules       map[string]rule // the user's filter, by the topic of a message
	sendAs      string
}

// A rule is the action of a filter. The zero value keeps the message.
type rule struct {
	folder, redirect string
	copy, reject     bool
}

type verdict string

const (
	allowed verdict = "allow"
	blocked verdict = "block"
)

// A message is generated, or is the cluster's answer to one that was.
type message struct {
	name         string
	sender, from string // in the envelope, and in the header
	to           []string
	topic        string
	spam         bool   // by its content
	signer       string // the domain whose valid signature it has from the first server on
	proven       bool   // its From address
	answers      *message

	source string // "stranger", "login" or "program"
	login  string
	server string
	port   string
	client string // IP address
	text   string
}

// An arrival is a message at an account or at an outside address.
type arrival struct {
	*message
	to         string
	folder     string // "" if the account's filter keeps no copy
	rejected   bool
	forwarder  string // the address that has forwarded or redirected it
	redirected bool
	held       bool // until the administrator releases spam
	dropped    bool // spam that an account would forward
	waits      bool // until its mailbox has room
	mayWait    bool // it comes from the filter of a full mailbox
}

// A prediction says what becomes of a message.
type prediction struct {
	*directory
	refused     map[string]int // SMTP status codes by recipient
	arrivals    []arrival
	answered    map[string]bool
	reached     map[visit]verdict
	unspecified bool // the manual allows more than one result
}

// A visit is a message at an address. Each plus address is another recipient.
type visit struct {
	message      *message
	name, detail string
}

// A route is a message on its way along a chain of addresses.
type route struct {
	*message
	verdict    verdict
	last       string // the address that has passed it on
	redirected bool
	mayWait    bool
}

func (r route) isSpam() bool { return r.verdict == blocked || r.spam && r.verdict != allowed }

func (d *directory) predict(m *message) *prediction {
	p := &prediction{directory: d, refused: map[string]int{}, answered: maps.Clone(d.answered), reached: map[visit]verdict{}}
	for _, to := range m.to {
		name, _ := splitDetail(to)
		switch a := d.addresses[name]; {
		case m.source == "login" && !d.maySendAs(m.login, m.sender):
			p.refused[to] = 553
		case d.hosts(to) && d.find(name) == nil:
			p.refused[to] = 550
		case m.source == "stranger" && a != nil && a.full && len(a.targets) == 0:
			p.refused[to] = 452
		default:
			p.follow(route{message: m}, to)
		}
	}
	return p
}

// follow takes a message to an address, and from there to its targets.
func (p *prediction) follow(r route, to string) {
	if !p.hosts(to) {
		a := arrival{message: r.message, to: to, forwarder: r.last, redirected: r.redirected, held: r.last != "" && r.isSpam(), mayWait: r.mayWait}
		a.dropped = a.held && !r.redirected && p.addresses[r.last] != nil && p.addresses[r.last].account
		p.arrivals = append(p.arrivals, a)
		return
	}
	name, detail := splitDetail(to)
	p.consult(&r, domain(name))
	p.consult(&r, name)
	a := p.find(name)
	switch {
	case local(a.name) == "": // A catch-all takes the whole name, with its detail. A domain alias has a copy of it.
		a, detail = &address{name: "@" + domain(name), targets: a.targets}, ""
	case a.name != name:
		p.follow(r, local(to)+"@"+domain(a.name))
		return
	}
	here := visit{r.message, a.name, detail}
	if first, again := p.reached[here]; again && !r.redirected { // Each redirect is a new message.
		p.unspecified = p.unspecified || first != r.verdict
		return
	}
	p.reached[here], r.last = r.verdict, a.name
	for _, target := range a.targets {
		if p.hosts(target) {
			target = local(target) + detail + "@" + domain(target)
		}
		p.follow(r, target)
	}
	if a.account {
		p.deliver(r, a)
	}
}

// consult lets the most specific entry of a list decide. An entry does not allow a From address that may be forged.
func (p *prediction) consult(r *route, owner string) {
	list := p.lists[owner]
	var byName verdict
	for _, entry := range []string{r.from, domain(r.from), parent(domain(r.from))} {
		if byName == "" && (list[entry] == blocked || r.proven) {
			byName = list[entry]
		}
	}
	for _, v := range []verdict{list[r.client], byName} {
		if v != "" {
			r.verdict = v
			p.unspecified = p.unspecified || list[r.client] != "" && list[r.client] != v
		}
	}
}

// deliver runs the filter of an account.
func (p *prediction) deliver(r route, a *address) {
	rules := a.rules
	if r.verdict == blocked {
		rules = nil
	}
	rule, after := rules[r.topic], r
	after.redirected, after.mayWait = true, r.mayWait || a.full
	if rule.redirect != "" {
		p.follow(after, rule.redirect)
	}
	if rule.folder == "" && !rule.reject && (rule.redirect == "" || rule.copy) {
		rule.folder = "INBOX"
		if r.isSpam() && (!a.spamToInbox || r.verdict == blocked) {
			rule.folder = "Junk"
		}
	}
	here := arrival{message: r.message, to: a.name, folder: rule.folder, rejected: rule.reject, mayWait: after.mayWait}
	if a.full && rule.folder != "" {
		here.waits, here.mayWait = true, r.mayWait
	}
	p.arrivals = append(p.arrivals, here)
	if r.isSpam() || r.answers != nil {
		return
	}
	if rule.reject {
		p.answer(after, &message{name: rejectionName(a.name, r.name), from: "postmaster@" + domain(a.name)})
	}
	// RFC 5230 §4.6 exempts the owners of mailing lists.
	if name := replyName(a.name, r.sender); a.vacation != "" && !p.answered[name] && !strings.HasPrefix(r.sender, "owner-") {
		p.answered[name] = true
		p.unspecified = p.unspecified || r.sender == a.name
		p.answer(after, &message{name: name, sender: a.name, from: a.name, signer: domain(a.name), proven: true})
	}
}

func (p *prediction) answer(r route, m *message) {
	m.answers, m.to = r.message, []string{r.sender}
	p.follow(route{message: m, mayWait: r.mayWait}, r.sender)
}

func replyName(account, sender string) string   { return "reply of " + account + " to " + sender }
func rejectionName(account, name string) string { return "rejection of " + name + " by " + account }

func (d *directory) hosts(address string) bool { return d.customers[domain(address)] != "" }

// find returns the account, alias or catch-all that gets the mail for a name, or nil.
func (d *directory) find(name string) *address {
	main := "@" + d.customers[domain(name)]
	if a := d.addresses[local(name)+main]; a != nil {
		return a
	}
	return d.addresses[main]
}

func (d *directory) maySendAs(login, name string) bool {
	return d.leadsTo(name, login) || d.addresses[login].sendAs == name
}

// leadsTo reports whether a name is an account, or a chain of aliases that ends there.
func (d *directory) leadsTo(name, account string) bool {
	a := d.find(name)
	return a != nil && (a.name == account || !a.account && slices.ContainsFunc(a.targets, func(target string) bool { return d.leadsTo(target, account) }))
}

func local(address string) string  { return address[:max(0, strings.Index(address, "@"))] }
func domain(address string) string { return address[strings.Index(address, "@")+1:] }
func parent(domain string) string  { return domain[strings.Index(domain, ".")+1:] }

// splitDetail splits "ann+x@example.org" into "ann@example.org" and "+x".
func splitDetail(address string) (name, detail string) {
	user, _, _ := strings.Cut(local(address), "+")
	return user + "@" + domain(address), local(address)[len(user):]
}
