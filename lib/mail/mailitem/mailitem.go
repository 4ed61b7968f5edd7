// Package mailitem declares the item of a profile that makes a server handle the cluster's mail. Package desired fills
// it in, and package mailserver applies it. Keeping the two apart lets a tool describe a server without the driver.
package mailitem

import (
	"encoding/json"
	"net/netip"
	"time"
)

// Kind is the kind of the item with which a server serves the cluster's mail.
const Kind = "mail"

// Mailboxes is the directory with the mailboxes, each in DOMAIN/NAME.
const Mailboxes = "/srv/iwx-mail"

// Spec is the content of the item: what a server needs to know besides the mail.Directory.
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

	SiteHourly int    `json:"site_hourly,omitempty"` // conf.Mail.SiteHourly, on the manager
	SiteUIDs   string `json:"site_uids,omitempty"`   // the customers' range, "20000-29999", on the manager

	Expiry Expiry `json:"expiry,omitzero"` // on the manager

	SendmailOnly string `json:"sendmail_only,omitempty"` // ids of the users that cannot connect to SMTP, "20000-29999"

	AccountHourly int    `json:"account_hourly,omitempty"` // conf.Mail.AccountHourly, on the manager
	SRSDomain     string `json:"srs_domain,omitempty"`     // conf.Mail.SRSDomain, on the manager
	MessageMiB    int    `json:"message_mib,omitempty"`    // conf.Mail.MessageMiB

	// These are unused. Releases up to 0.2.3587 have sent or stored them, and an item with an unknown field is refused.
	Proxy          json.RawMessage `json:"proxy,omitempty"`
	Certified      bool            `json:"certified,omitempty"`
	CertifiedNodes []netip.Prefix  `json:"certified_nodes,omitempty"`
}

// Expiry says how long mail stays in two folders; 0 is forever.
type Expiry struct {
	Junk  time.Duration `json:"junk,omitempty"`
	Trash time.Duration `json:"trash,omitempty"`
}
