// Package site defines hosting accounts and their rules. A site is a domain with its aliases,
// a system user with the same id on every server, a home on the shared storage, a virtual host
// and a certificate. Packages account, vhost, phpfpm and dns bring them to a server.
package site

import (
	"bytes"
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"time"
)

// Site is a domain of an account, with every value resolved.
type Site struct {
	Domain  string   `json:"domain"`            // A-labels, lower case, no final dot: RFC 5890 §2.3.2.1
	Aliases []string `json:"aliases,omitempty"` // as Domain, sorted

	Account

	Certificate string    `json:"certificate,omitempty"` // PairDigest, "" for none
	Challenges  string    `json:"challenges,omitempty"`  // directory on the storage for the challenges of a certificate authority, "" without one
	Database    string    `json:"database,omitempty"`    // name of its database and of the user there, "" for none
	CreatedAt   time.Time `json:"created_at"`
	CreatedBy   string    `json:"created_by"`

	ProxyTrust ProxyTrust `json:"proxy_trust,omitzero"`

	Restarts int `json:"restarts,omitempty"` // number of times that iwx-site restart has replaced its PHP
	Purges   int `json:"purges,omitempty"`   // number of times that its page cache was emptied on request

	// Exchanges counts the restarts that followed an exchange of its files, as by a rollback. The old release of its web
	// application must not outlive one of those: it would write to the discarded files. Older servers only see the restart.
	Exchanges int `json:"exchanges,omitempty"`

	// DatabaseSalt changes the database password, which is derived from it and the CA key; "" for the first password.
	DatabaseSalt string `json:"database_salt,omitempty"`

	DatabasePassword string `json:"database_password,omitempty"` // replaces the derived one, for a database that was imported

	// ChosenHashes has the hashes of the database passwords that the customer had set by SQL, by login. Only a deleted
	// site has them, since otherwise the database server does.
	ChosenHashes map[string]string `json:"chosen_hashes,omitempty"`

	Additional bool `json:"additional,omitempty"` // its account had another site first
	userActive bool // see MarkActive

	Settings
	SuspendedWithAccount bool `json:"suspended_with_account,omitempty"` // it is Suspended for no other reason
	SuspendedForSplit    bool `json:"suspended_for_split,omitempty"`    // its own suspension ends when it has moved to a new account

	LastServed *LastServed `json:"last_served,omitempty"` // nil unless it IsParked

	OwnCrontabHeld bool     `json:"own_crontab_held,omitempty"` // see HoldJobs
	HeldWorkers    []string `json:"held_workers,omitempty"`     // the programs that HoldJobs has stopped
}

// What .htaccess files of a site may set, where the web server reads them.
const (
	LimitedHtaccess = "limited" // what cannot reach other sites
	FullHtaccess    = "full"    // everything: the site can read all others of its web servers
	OwnHtaccess     = "own"     // everything, in an Apache that runs as the site's user
)

// Names returns the domain and its aliases.
func (s *Site) Names() []string { return append([]string{s.Domain}, s.Aliases...) }

// The names of the document root and of the user's home in the directory of a site.
const (
	RootName = "public_html"
	HomeName = "home"
)

// SelfTestDir is the directory beside those of the sites that has the page of package selftest. SelfTestScratch is the
// one in which the page creates and deletes files all the time.
const (
	SelfTestDir     = ".iwx-self-test"
	SelfTestScratch = SelfTestDir + "/scratch"
)

// SetDir sets the directory of the site, and the home and the document root in it.
func (s *Site) SetDir(dir string) {
	s.Dir, s.Home, s.Root = dir, path.Join(dir, HomeName), path.Join(dir, RootName)
}

// Spec is the desired state of a site on a server.
type Spec struct {
	Site
	VHost   string `json:"vhost"`          // the virtual host's configuration, rendered on the manager
	Pool    string `json:"pool,omitempty"` // PHP-FPM's configuration, likewise
	Deleted bool   `json:"gone,omitempty"` // the server removes the user and the virtual host, and keeps the files

	WithAccount bool `json:"account_gone,omitempty"` // it is Deleted because its whole account is
}

// Equal reports whether two specs agree in every field. An empty list equals a missing one.
func (s *Spec) Equal(other *Spec) bool {
	a, b := *s, *other
	if len(a.Keys)+len(b.Keys) == 0 { // JSON tells these two apart
		a.Keys, b.Keys = nil, nil
	}
	x, errX := json.Marshal(&a)
	y, errY := json.Marshal(&b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// UnmarshalJSON implements json.Unmarshaler. The previous version of iwx does not send
// user_home: the home is the directory of the site.
func (s *Spec) UnmarshalJSON(data []byte) error {
	type plain Spec
	err := json.Unmarshal(data, (*plain)(s))
	s.Home = cmp.Or(s.Home, s.Dir)
	return err
}

// Parents returns the directories that contain those of the sites, each once. It ignores sites
// that are Deleted.
func Parents(specs []Spec) (dirs []string) {
	for i := range specs {
		if dir := path.Dir(specs[i].Dir); !specs[i].Deleted && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// Order is the standard input of iwx-site apply, in JSON: sites to bring to their desired state,
// one after another.
type Order struct {
	WebServer     string   `json:"web_server"`        // apache2, httpd, nginx; "" for none
	Specs         []Spec   `json:"specs"`             // one for each domain
	All           bool     `json:"all,omitempty"`     // remove all other sites that iwx made on this server
	Only          []string `json:"only,omitempty"`    // remove all sites but these and the Specs: the last of several orders, instead of All
	WaitForReload bool     `json:"awaited,omitempty"` // return when the web server has been reloaded: somebody waits for that
	UIDs          UIDs     `json:"uids,omitzero"`     // the ids of sites: iwx ends no process of another id
}

// Intent records what a run of iwx-site is about to change on the manager. The next run uses it
// to undo a killed run. Where the state has the new site already, it finishes the run instead.
type Intent struct {
	At    time.Time `json:"at"`
	By    string    `json:"by"`
	Begun []Begun   `json:"begun"`
	Loads bool      `json:"loads,omitempty"` // the run fills the databases that it creates

	Revives bool   `json:"revives,omitempty"` // it fills them for deleted sites that return
	Drops   []Drop `json:"drops,omitempty"`   // the change is committed, and only this is left to do
}

// Drop is a database that its account has given up.
type Drop struct {
	Name string `json:"name"`
	Site *Site  `json:"site"` // as it was before
}

// Begun is one site of an intent.
type Begun struct {
	Spec       Spec         `json:"spec"`              // the desired state
	NewHome    bool         `json:"new_home"`          // the run creates the home, and undoing it removes that
	FormerUser *FormerUser  `json:"kept,omitempty"`    // the user existed before, and stays
	Replaced   []HiddenFile `json:"instead,omitempty"` // files that the site's virtual host replaces
}

// FormerUser has the settings that a user had before a site took it over.
type FormerUser struct {
	Home  string `json:"home"`
	Shell string `json:"shell"`
}

// HiddenFile is a file that is hidden from a web server: it gets another name, or if it is a link,
// it is removed.
type HiddenFile struct {
	From string `json:"from"`           // where the server finds it
	To   string `json:"to,omitempty"`   // its other name
	Link string `json:"link,omitempty"` // the target of the link
}

// Domains returns the domains of sites.
func Domains(sites []*Site) []string {
	names := make([]string, len(sites))
	for i, s := range sites {
		names[i] = s.Domain
	}
	return names
}
