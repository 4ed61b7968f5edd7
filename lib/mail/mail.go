// Package mail has the rules for the cluster's mailboxes: how their addresses are written, and how
// their passwords are stored. Package mailserver has Dovecot and Postfix follow them.
package mail

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Address is an address of the cluster: an account, which has a mailbox, or an alias.
type Address struct {
	Name string   `json:"name"`         // "ann@example.org", as ParseOwn returns it, or of an alias ParseAlias
	To   []string `json:"to,omitempty"` // of an alias: the addresses that get its mail

	// The rest is of an account.
	Hash      string `json:"hash,omitempty"`      // of the password, with its scheme: "{SHA512-CRYPT}$6$…"
	Quota     int64  `json:"quota,omitempty"`     // bytes; 0: no limit
	Suspended bool   `json:"suspended,omitempty"` // nobody can log in; mail still arrives
	Hourly    int    `json:"hourly,omitempty"`    // recipients per hour; 0: the cluster's default, -1: unlimited

	// Created is when the account got an empty mailbox or its present name; zero if that is not known. Older
	// mail under this name belonged to someone else. An alias has it only if a rename has left it; see Successor.
	Created time.Time `json:"created,omitzero"`

	// Forward lists addresses that get a copy of the account's mail. Unlike the targets of an alias, they cannot send
	// as this address.
	Forward []string `json:"forward,omitempty"`

	// SendAs lists further addresses as which the account may send; "@example.org" stands for all of a domain.
	SendAs []string `json:"send_as,omitempty"`

	SpamToInbox bool `json:"spam_to_inbox,omitempty"` // for POP3, which does not show Junk
	Discard     bool `json:"discard,omitempty"`       // Incoming mail is accepted, but not stored.
	Lists
}

// MaxSendAs limits Address.SendAs.
const MaxSendAs = 1000

// MaxAddresses limits the accounts and aliases of a cluster: a node gets all of them in one answer of 16 MB at most.
const MaxAddresses = 50_000

// IsAlias reports whether the address is an alias.
func (a *Address) IsAlias() bool { return len(a.To) > 0 }

// Targets returns the other addresses that get this one's mail: an alias's targets, or an account's forwards.
func (a *Address) Targets() []string {
	if a.IsAlias() {
		return a.To
	}
	return a.Forward
}

// Discards reports whether the account's incoming mail is not stored. A suspended account forwards nothing, so it stores
// what it would have forwarded.
func (a *Address) Discards() bool {
	return a.Discard && (!a.Suspended || len(a.Forward) == 0)
}

// SetTargets replaces the result of Targets. An alias needs at least one.
func (a *Address) SetTargets(list []string) {
	if a.IsAlias() {
		a.To = list
	} else {
		a.Forward = list
	}
}

// Domain returns the domain of an address.
func Domain(address string) string { return address[strings.LastIndexByte(address, '@')+1:] }

// HostedDomain is a domain whose mail the cluster handles.
type HostedDomain struct {
	Name string
	Route
	Key string // see NewKey
	Lists
}

// Host returns the name under which mail clients find the servers of a domain.
func Host(domain string) string { return "mail." + domain }

// Directory holds the data about the cluster's mail that each server gets.
type Directory struct {
	Revision     string              `json:"revision"`               // another one after each change
	Domains      []string            `json:"domains"`                // whose mail arrives here; in A-labels, sorted
	SendOnly     []string            `json:"send_only,omitempty"`    // domains that are signed here and delivered by their MX; sorted
	Addresses    []Address           `json:"addresses"`              // sorted by name
	Certificates map[string][]byte   `json:"certificates,omitempty"` // with their keys, in PEM, by one of their names
	Senders      map[string][]string `json:"senders,omitempty"`      // the names of each site, its domain first, by the user of its programs
	Sites        []Site              `json:"sites,omitempty"`        // whose programs send mail, by id
	Keys         map[string]string   `json:"-"`                      // that sign mail, by domain, see NewKey; only the manager has them
	Lists        map[string]Lists    `json:"-"`                      // of the domains that have any; only the manager has them
	SmartHost    *SmartHost          `json:"smart_host,omitempty"`

	// Routes has the route of each domain whose mail should not come straight here. Only the manager has it. Domains and
	// SendOnly say what the servers do at present, which differs while a domain IsLeaving or IsArriving.
	Routes map[string]Route `json:"-"`

	// FormerFilters has the FilterFrom that each leaving domain had before it became send-only. Only the manager has it.
	FormerFilters map[string][]string `json:"-"`

	// AlertOnly is set in a cluster that had mail before accounts had an hourly limit. Until the administrator
	// sets a limit, reaching the default one raises an alert and holds nothing.
	AlertOnly bool `json:"alert_only,omitempty"`

	// SuspendedUsers has the customer of each domain whose whole account is suspended. Only the manager has it.
	SuspendedUsers map[string]string `json:"-"`

	Owners map[string]string `json:"-"` // the user of each site name and mail domain that has one; only the manager has them

	Grants        map[string][]string `json:"grants,omitempty"` // the domains of others that each user may send as
	PostfixGrants map[string][]string `json:"-"`                // likewise, or "*"; each server reads them from its main.cf

	// FormerUsers has the users of deleted sites by UID, and ReusedUsers the names that have passed from a deleted account
	// to a new one. Only the manager has them.
	FormerUsers map[uint32]string `json:"-"`
	ReusedUsers []string          `json:"-"`

	// ReplacesSenders says that the manager replaces an envelope sender that a site may not use, so sendmail(1) need not
	// refuse it.
	ReplacesSenders bool `json:"replaces_senders,omitempty"`
}

// HasFilter reports whether this server has rspamd.
func HasFilter() bool {
	_, err := exec.LookPath("rspamd")
	return err == nil
}

// IsSuspended reports whether a mailbox is suspended, by itself or with its customer.
func (d *Directory) IsSuspended(a *Address) bool {
	return a.Suspended || !a.IsAlias() && d.SuspendedUsers[Domain(a.Name)] != ""
}

// Find returns the address with this name, or nil if there is none.
func (d *Directory) Find(name string) *Address {
	i, found := slices.BinarySearchFunc(d.Addresses, name, func(a Address, name string) int { return strings.Compare(a.Name, name) })
	if !found {
		return nil
	}
	return &d.Addresses[i]
}

// Successor returns the present name of an account that has sent mail under this one, by the alias that renaming it has
// left. Any other name is returned as it is.
func (d *Directory) Successor(name string) string {
	alias := d.Find(name)
	if alias == nil || len(alias.To) != 1 || alias.Created.IsZero() {
		return name
	}
	account := d.Find(alias.To[0])
	if account == nil || account.IsAlias() {
		return name
	}
	return account.Name
}

// Site has what the mail servers need of a site.
type Site struct {
	Domain string `json:"domain"`
	UID    uint32 `json:"uid"`              // of its programs
	Hourly int    `json:"hourly,omitempty"` // to how many recipients they can send in an hour; 0: mail.site_hourly, -1: any number

	Others []string `json:"others,omitempty"` // the domains of the user's other sites

	// Only the manager has the rest.
	Suspended bool `json:"-"` // All sites of the user are.

	// Since is the Unix time at which the user's oldest site was created, if a deleted site had the same UID, and otherwise
	// 0. Earlier mail from the UID is that site's, which may have been another customer's.
	Since int64 `json:"-"`
}

// SiteOf returns the site with a UID, which is given in decimal, or nil.
func (d *Directory) SiteOf(uid string) *Site {
	number, err := strconv.ParseUint(uid, 10, 32)
	if err != nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(d.Sites, uint32(number), func(s Site, uid uint32) int { return cmp.Compare(s.UID, uid) })
	if !found {
		return nil
	}
	return &d.Sites[i]
}

// Load is how much of a server's limit on connections is in use.
type Load struct {
	What  string `json:"what"` // "IMAP connections"
	Used  int    `json:"used"`
	Limit int    `json:"limit"`
	Raise string `json:"raise"` // how to raise the limit
}

// Late describes the mail that has waited too long in a server's queue.
type Late struct {
	Messages   int       `json:"messages"`
	Since      time.Time `json:"since"`
	To         string    `json:"to"`                   // of the newest
	Reason     string    `json:"reason"`               // likewise
	Widespread bool      `json:"widespread,omitempty"` // A mistyped address does not explain it.
}

// Held describes the mail that is on hold in a server's queue.
type Held struct {
	Messages int       `json:"messages"`
	Since    time.Time `json:"since"` // when the oldest arrived
}

// Leaf returns the first certificate in an entry of Directory.Certificates, or an empty one if there is none.
func Leaf(text []byte) *x509.Certificate {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if leaf, err := x509.ParseCertificate(block.Bytes); err == nil {
			return leaf
		}
	}
	return &x509.Certificate{}
}
