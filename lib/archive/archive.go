// Package archive reads and writes the archive of a hosting account, which iwx-archive(5) specifies. Export writes
// it, import reads it, and the reader for another panel only translates into it. The package knows nothing of the
// cluster.
//
// An archive is a customer's input: nothing in it is trusted.
package archive

import (
	"cmp"
	"time"

	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
)

// Version is the version of the format.
const Version = 1

// DefaultHomes is where a cluster with the default settings has the directories of its users.
const DefaultHomes = "/srv/iwx/home"

// The top level of an archive.
const (
	AccountFile  = "account.json" // an Account
	FilesDir     = "files"        // the user's directory: home, public_html and sites
	DatabasesDir = "databases"    // NAME.sql for each database; a missing one is empty
	MailDir      = "mail"         // a Maildir++ or mdbox directory for each account, named by its address
)

// Account describes a user and everything that belongs to it. Archives, snapshots and iwx-account all use it.
type Account struct {
	Version int    `json:"version"`
	User    string `json:"user"`

	// ID is the same in all archives of an account, and hard for other customers to guess. Only an archive with
	// the same ID can refresh an imported account.
	ID string `json:"id,omitempty"`

	// Dir is the path of FilesDir on the cluster that wrote the archive; "" for the user's directory in DefaultHomes.
	Dir string `json:"dir,omitempty"`

	OldHome  string   `json:"old_home,omitempty"` // the path of the home on the old server, such as /home/ann
	Shell    bool     `json:"shell,omitempty"`
	Password string   `json:"password,omitempty"` // for SFTP, as in shadow(5)
	Keys     []string `json:"keys,omitempty"`     // SSH public keys
	site.UserSettings
	NoLocalhost bool `json:"no_localhost,omitempty"` // the opposite of site.Account.Localhost, which new accounts have

	// MailGrants lists the domains of others that the account's sites may send as. Imports ignore it.
	MailGrants []string `json:"mail_grants,omitempty"`

	Sites         []Site              `json:"sites"` // the main one first
	Databases     []site.Database     `json:"databases,omitempty"`
	DatabaseUsers []site.DatabaseUser `json:"database_users,omitempty"`
	Zones         []dns.Zone          `json:"zones,omitempty"` // only the records that differ from those that iwx generates
	MailDomains   []MailDomain        `json:"mail_domains,omitempty"`
	Addresses     []mail.Address      `json:"addresses,omitempty"`

	// OtherDomains lists the account's domains that have a zone or mail, but no site. An import checks them as it does
	// the names of sites.
	OtherDomains []string `json:"other_domains,omitempty"`

	// Skipped lists, in a sentence each, what the old account has and this description lacks.
	Skipped []string `json:"skipped,omitempty"`
}

// Site is one site of an account. Its fields mean what those of site.Site do.
type Site struct {
	Domain  string   `json:"domain"`
	Aliases []string `json:"aliases,omitempty"`

	// Docroot is relative to FilesDir, and PHP can be "yes" for the default version.
	site.Settings

	Database    string `json:"database,omitempty"`    // the one of Account.Databases that belongs to this site alone
	Certificate string `json:"certificate,omitempty"` // key, certificate and chain, in PEM
	AutoTLS     bool   `json:"auto_tls,omitempty"`    // the certificate is renewed automatically

	Created time.Time `json:"created,omitzero"` // identifies the site in snapshots, even after a rename
}

// Root returns the document root, relative to FilesDir.
func (s *Site) Root() string { return cmp.Or(s.Docroot, site.RootName) }

// MailDomain is a domain whose mail belongs to the account.
type MailDomain struct {
	Name string `json:"name"`
	mail.Route
	Key string `json:"dkim_key,omitempty"` // for mail.Selector, as mail.NewKey returns it; "" for a new one
	mail.Lists
}
