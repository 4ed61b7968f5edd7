// Package mailserver has Dovecot and Postfix serve the cluster's mailboxes.
//
// One server has the mailboxes, the manager. The others run the same programs in front of it: Dovecot
// passes the connections of mail programs on, and Postfix the mail. So no mailbox is open on two servers,
// and clients can use any of them. While the manager is down, mail waits on the nodes.
//
// Everything that the programs read is made by functions of a Spec and a mail.Directory: DovecotConf,
// PasswordFile, MainCF, MasterCF and Tables. Applier writes it.
package mailserver

import (
	"net/netip"
	"path/filepath"
	"strings"
)

// Mailboxes is the directory with the mailboxes, each in DOMAIN/NAME.
const Mailboxes = "/srv/iwx-mail"

// Mailbox returns the directory of an account, as the configuration of Dovecot has it.
func Mailbox(address string) string {
	name, domain, _ := strings.Cut(address, "@")
	return filepath.Join(Mailboxes, domain, name)
}

// Kind is the kind of the item with which a server serves the cluster's mail.
const Kind = "mail"

// Spec is the content of the item: what a server needs to know beside the directory.
type Spec struct {
	Manager        netip.Addr     `json:"manager"`          // the server with the mailboxes
	HasMailboxes   bool           `json:"here,omitempty"`   // it is this one
	Nodes          []netip.Prefix `json:"nodes,omitempty"`  // the others, whose mail it takes
	FormerNodeAddr netip.Addr     `json:"own,omitzero"`     // on the manager: the address that it had as a node
	Local          []netip.Prefix `json:"local,omitempty"`  // from which programs of this server send mail
	Listen         []netip.Addr   `json:"listen,omitempty"` // none: all addresses
	Hosts          []string       `json:"hosts,omitempty"`  // names with a certificate of their own
	Revision       string         `json:"revision"`         // of the directory

	Alerts []string `json:"alerts,omitempty"` // addresses to which this node reports a silent manager

	SiteHourly int `json:"site_hourly,omitempty"` // conf.Mail.SiteHourly, on the manager

	Expiry Expiry `json:"expiry,omitzero"` // on the manager

	SendmailOnly string `json:"sendmail_only,omitempty"` // ids of the users that cannot connect to SMTP, "20000-29999"

	// Only servers that announce cluster.Registration.MailRelay get the following.
	Certified      bool           `json:"certified,omitempty"`       // on a node: the manager recognizes its certificate
	CertifiedNodes []netip.Prefix `json:"certified_nodes,omitempty"` // on the manager: the Nodes that have to show theirs
	AccountHourly  int            `json:"account_hourly,omitempty"`  // conf.Mail.AccountHourly, on the manager
	SRSDomain      string         `json:"srs_domain,omitempty"`      // conf.Mail.SRSDomain, on the manager
	MessageMiB     int            `json:"message_mib,omitempty"`     // conf.Mail.MessageMiB
	Proxy          *Proxy         `json:"proxy,omitempty"`           // nil: no mail port expects the PROXY protocol
}

// Identity is what the mail servers use of the cluster's keys.
type Identity struct {
	Certificate []byte // in PEM: the cluster's CA on the manager, and on a node its own key and certificate
	Issuer      string // the CA's common name, on the manager
	Secret      []byte // the same on every manager that the cluster will have
}
