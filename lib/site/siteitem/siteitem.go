// Package siteitem declares the items of a profile that prepare a server for sites. Package desired fills them in, and
// the drivers beside this package apply them. The kinds and the JSON keys travel between versions, and must not change.
package siteitem

import (
	"net/netip"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
)

// The kinds of items.
const (
	// KindClientAddress with the name "http" tells the web server whose X-Forwarded-For to trust. Package realip applies it.
	KindClientAddress = "client-address"

	// KindSelfTest says what package selftest tests on a server.
	KindSelfTest = "self-test"

	// KindHostKeys makes a manager present the SSH host keys that it has inherited. Its spec is a list of addresses.
	KindHostKeys = "sftp"

	// KindPasswords lets the users of sites log in with their passwords. It has no spec.
	KindPasswords = "sftp-passwords"

	// KindHiddenProcesses hides each user's processes from the others. It has no spec.
	KindHiddenProcesses = "hidden-processes"

	// KindLocalhost forwards the sites' connections for localhost to the database server. Its spec is HOST:PORT.
	KindLocalhost = "localhost"

	// KindStandardLocalhost leads MariaDB's standard socket and port on a node to that forwarder. It has no spec.
	KindStandardLocalhost = "standard-localhost"
)

// The names of the items of KindClientAddress that are not about one service. They are of that kind because a server
// still takes traffic if such an item fails, as it does on a node of the previous version.
const (
	// NameDefaultHost is the virtual host for requests that name no site. Its Balancers are the servers that send
	// health checks.
	NameDefaultHost = "default-host"

	// NameSelfTest is the virtual host of the self-test's page.
	NameSelfTest = "self-test"

	// NameBans makes web servers refuse the visitors whose addresses only they can see.
	NameBans = "bans"

	// NameAgentBans makes web servers refuse user agents.
	NameAgentBans = "agent-bans"

	// NameLoginLimit exempts its Balancers from the limit on logins.
	NameLoginLimit = "login-limit"

	// NameSharedFiles keeps Apache from truncating a file that another server has changed.
	NameSharedFiles = "shared-files"
)

// ClientAddress is the content of an item of KindClientAddress.
type ClientAddress struct {
	Balancers []netip.Prefix    `json:"balancers"`            // the proxies that the service trusts
	CDN       []netip.Prefix    `json:"cdn,omitempty"`        // of "http": the networks whose headers name the visitor and the scheme
	Secure    bool              `json:"secure,omitempty"`     // of NameDefaultHost: also at port 443
	Dir       string            `json:"dir,omitempty"`        // of NameSelfTest: the directory of its page
	Banned    firewall.Networks `json:"banned,omitempty"`     // of NameBans
	Agents    []string          `json:"agents,omitempty"`     // of NameAgentBans
	MountsNFS bool              `json:"mounts_nfs,omitempty"` // of NameSharedFiles
}

// ClientAddressItem returns an item of KindClientAddress. name is "http", or one of the names above.
func ClientAddressItem(name string, spec ClientAddress) (converge.Item, error) {
	return converge.Make(KindClientAddress, name, spec)
}

// SelfTest is the content of the item of KindSelfTest. It says what a server tests.
type SelfTest struct {
	Dir string         `json:"dir,omitempty"` // of the page; "" unless the server gets web visitors
	Web netip.AddrPort `json:"web,omitzero"`

	// The manager's ports to which a node passes the clients of the mailboxes; zero for a service that it does not have.
	IMAP netip.AddrPort `json:"imap,omitzero"`
	POP3 netip.AddrPort `json:"pop3,omitzero"`
}

// SelfTestOf returns the SelfTest among the items of a profile, which is zero if there is none.
func SelfTestOf(items []converge.Item) (spec SelfTest) {
	for _, item := range items {
		if item.Kind == KindSelfTest {
			_ = item.Decode(&spec) // The item's applier reports an error.
		}
	}
	return spec
}
