package site

import (
	"cmp"
	"strconv"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Settings are the settings of a site that mean the same on any cluster. Export, import and clone carry all of them.
// The zero value of a new field must mean the previous behaviour, and Site.Check must validate it, since it can come
// from a customer's archive.
type Settings struct {
	Docroot     string   `json:"docroot,omitempty"`      // directory to serve instead of Root, relative to Dir
	Htaccess    string   `json:"htaccess,omitempty"`     // FullHtaccess or OwnHtaccess; "" for LimitedHtaccess
	Template    string   `json:"template,omitempty"`     // name of the virtual host template
	Index       []string `json:"index,omitempty"`        // index files, in order of preference; nil for the template's
	NotFound    bool     `json:"not_found,omitempty"`    // a missing path gets 404 instead of going to index.php
	Closed      []string `json:"closed,omitempty"`       // regular expressions for denied paths
	PHP         string   `json:"php,omitempty"`          // PHP version, such as "8.2"; "" for none
	PHPSettings []string `json:"php_settings,omitempty"` // "name=value", sorted
	Redirect    string   `json:"redirect,omitempty"`     // URL for all requests; the path is appended if it ends in /
	Proxy       string   `json:"proxy,omitempty"`        // http://HOST:PORT, https://HOST:PORT or unix:PATH
	Cache       int      `json:"cache,omitempty"`        // seconds for which cached pages are fresh; 0 for no page cache
	Suspended   bool     `json:"suspended,omitempty"`
	LoginLimit  int      `json:"login_limit,omitempty"` // POSTs to login pages from one address in two minutes; 0 or less for no limit, -1 also in a copy
	Shield      bool     `json:"shield,omitempty"`      // crawlers are turned away while its PHP is overloaded
	Spread      bool     `json:"spread,omitempty"`      // the scheduler site sends its visitors to all servers
	CacheRules

	OwnCrontab string    `json:"own_crontab,omitempty"` // like UserSettings.Crontab, for this site alone
	Programs   []Program `json:"programs,omitempty"`

	// These say which of its user's files and databases belong to the site. With nil, package ownership detects them.
	AppDirs      []string `json:"app_dirs,omitempty"`      // relative to Dir
	AppDatabases []string `json:"app_databases,omitempty"` // or "none"
}

// UserSettings are like Settings, but all sites of a user share them.
type UserSettings struct {
	Crontab      string `json:"crontab,omitempty"`       // jobs in crontab(5) format, each run on one server at a time
	Quota        int64  `json:"quota,omitempty"`         // bytes on the shared storage; 0 for no limit
	Limits       Limits `json:"limits,omitzero"`         // as the administrator has set them
	MailHourly   int    `json:"mail_hourly,omitempty"`   // recipients per hour; 0 for mail.site_hourly, -1 for no limit
	QueryTimeout int    `json:"query_timeout,omitempty"` // seconds for a database query; 0 for site.query_timeout, -1 for no limit

	AccountSuspended bool `json:"account_suspended,omitempty"` // with all its sites and mailboxes
}

// OwnSettings returns the settings of a site as they are without a suspension of its account.
func (s *Site) OwnSettings() Settings {
	own := s.Settings
	own.Suspended = s.Suspended && !s.SuspendedWithAccount
	return own
}

// SetSettings sets what OwnSettings returns.
func (s *Site) SetSettings(own Settings) {
	forSplit := s.SuspendedForSplit && own.Suspended
	s.Settings = own
	s.SetSuspended(own.Suspended)
	s.SuspendedForSplit = forSplit
}

// SetSuspended sets or lifts the site's own suspension. The field Suspended, which is what servers act on, also
// follows the account.
func (s *Site) SetSuspended(own bool) {
	s.Suspended, s.SuspendedWithAccount = own || s.AccountSuspended, !own && s.AccountSuspended
	s.SuspendedForSplit = false
}

// SetSpread sets Spread from "on" or "off"; "" changes nothing.
func (s *Site) SetSpread(text string) error { return setSwitch(&s.Spread, "spread", text) }

func setSwitch(on *bool, name, text string) error {
	if text != "" && text != "on" && text != "off" && text != "none" {
		return fault.New(fault.Usage, `%s %.30q is not "on" or "off"`, name, text)
	}
	*on = text == "on" || text == "" && *on
	return nil
}

// SetQuota sets the quota to a size such as "5G", or removes it with "none"; "" changes nothing.
func (s *Site) SetQuota(text string) error {
	switch size, err := input.Size(text); {
	case text == "":
	case text == "none":
		s.Quota = 0
	case err == nil:
		s.Quota = size
	default:
		return fault.New(fault.Usage, `quota %.30q is not "none" or a size such as 500M, 5G or 1T`, text)
	}
	return nil
}

// SetQueryTimeout sets the time limit for database queries. text is a duration, "none" or "default"; "" changes nothing.
func (s *Site) SetQueryTimeout(text string) error {
	return setLimit(&s.QueryTimeout, "query-timeout", text, "a duration from 1s to 24h", func(text string) (int, error) {
		d, err := input.Duration(text)
		if d < time.Second || d > 24*time.Hour {
			return 0, strconv.ErrRange
		}
		return int(d / time.Second), err
	})
}

// QueryLimit returns the time limit for the site's database queries, given the default; 0 for none.
func (s *Site) QueryLimit(usual time.Duration) time.Duration {
	return max(0, cmp.Or(time.Duration(s.QueryTimeout)*time.Second, usual))
}

// SetMailHourly sets the maximum number of mail recipients per hour. text is a number, "none" for
// no limit, "default" for mail.site_hourly of iwx.toml, or "" to change nothing.
func (s *Site) SetMailHourly(text string) error {
	return setLimit(&s.MailHourly, "mail-hourly", text, "a number from 1 to 1000000", func(text string) (int, error) {
		n, err := strconv.Atoi(text)
		if n < 1 || n > 1e6 {
			return 0, strconv.ErrRange
		}
		return n, err
	})
}
