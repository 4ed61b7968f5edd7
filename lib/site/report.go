package site

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
)

// Report compares the sites on a server with their desired state. Every report of a node
// contains it, so that its size is limited.
type Report struct {
	Seen   uint64  `json:"seen,omitempty"`   // the last request that it answers; see cluster.SiteCheckService
	Done   uint64  `json:"done,omitempty"`   // the node had settled every entry of the queue up to this one
	Sites  int     `json:"sites,omitempty"`  // number of sites on the server
	Digest string  `json:"digest,omitempty"` // Digest of their desired state
	Access string  `json:"access,omitempty"` // their AccessDigest
	Drifts []Drift `json:"faults,omitempty"` // first those of the whole server, then by domain; up to MaxDrifts
	More   int     `json:"more,omitempty"`   // number of drifts beyond those
	Error  string  `json:"error,omitempty"`  // why the server could not compare them

	// Reloading is true until the web server has loaded the last change, and ReloadFailed if it has tried in vain.
	Reloading    bool `json:"reloading,omitempty"`
	ReloadFailed bool `json:"reload_failed,omitempty"`

	// NoOwnApache says why the server cannot run a site's own Apache, with the remedy; "" if it can.
	NoOwnApache string `json:"no_own_apache,omitempty"`

	// NoVarnish is true if the server lacks the programs for the page cache.
	NoVarnish bool `json:"no_varnish,omitempty"`

	// NoLimits is true if the server cannot enforce the limits of sites, because it lacks systemd.
	NoLimits bool `json:"no_limits,omitempty"`

	// Modules lists the modules of each installed web server, by the names of package
	// webmodule. It is empty for a web server whose configuration is broken.
	Modules map[string][]string `json:"modules,omitempty"`

	// PHP lists the versions of PHP-FPM that are installed, and their extensions for sessions:
	// phpfpm.Installed.
	PHP []string `json:"php,omitempty"`

	// MissingPrerequisites lists what sites need and the server lacks, apart from the web server.
	MissingPrerequisites []MissingPrerequisite `json:"lacking,omitempty"`
}

// MissingPrerequisite is something that sites need and a server lacks.
type MissingPrerequisite struct {
	Name   string `json:"name"`   // of the preflight check: "php", "dns"
	Status string `json:"status"` // of that check
	Detail string `json:"detail"` // what the check found
	Remedy string `json:"remedy"` // the command to run
}

// MaxDrifts is the number of drifts that a report lists.
const MaxDrifts = 50

// Drift is a difference between a server and its desired state.
type Drift struct {
	Domain         string `json:"domain,omitempty"`  // "" for the whole server
	Description    string `json:"what"`              // a sentence, on one line
	NotFixedBySync bool   `json:"stays,omitempty"`   // iwx-site sync does not repair it on this server
	All            bool   `json:"all,omitempty"`     // iwx-site sync --all repairs it: only the manager makes homes
	Foreign        bool   `json:"foreign,omitempty"` // iwx-site sync fails: the account belongs to somebody else
	Share          bool   `json:"share,omitempty"`   // it ends when the share is mounted again
}

// Add adds a drift, or counts it if there are too many.
func (r *Report) Add(d Drift) {
	if len(r.Drifts) == MaxDrifts {
		r.More++
		return
	}
	d.Description = brief(d.Description)
	r.Drifts = append(r.Drifts, d)
}

// Fail records why the server could not compare the sites, or some of them.
func (r *Report) Fail(err error) { r.Error = brief(err.Error()) }

// brief shortens a message to one line of limited length.
func brief(what string) string {
	const longest = 300 // bytes
	return fault.Shorten(strings.Join(strings.Fields(what), " "), longest)
}

// Count returns the number of drifts.
func (r *Report) Count() int { return len(r.Drifts) + r.More }

// Digest returns a hash of the desired state of sites, as 32 hexadecimal digits, with which manager and
// nodes compare their sites. It does not depend on their order, and ignores sites that are Deleted. The
// previous version of iwx must get the same result, so newer fields count only if they are set.
func Digest(specs []Spec) string {
	list := slices.DeleteFunc(slices.Clone(specs), func(s Spec) bool { return s.Deleted })
	slices.SortFunc(list, func(a, b Spec) int { return cmp.Compare(a.Domain, b.Domain) })
	hash := sha256.New()
	for i := range list {
		s := &list[i]
		// Do not hash the whole site: the previous version does not know new fields.
		fields := []any{s.Domain, s.User, s.UID, s.Dir, s.Shell, s.Certificate, s.Suspended, s.VHost}
		if s.Home != s.Dir { // the previous version has no other home
			fields = append(fields, s.Home)
		}
		if s.PHP != "" {
			fields = append(fields, s.PHP, s.Pool)
		}
		if s.Keys != nil {
			fields = append(fields, s.Keys)
		}
		if len(s.Programs) > 0 {
			fields = append(fields, s.Programs)
		}
		if s.Crontab != "" {
			fields = append(fields, s.Crontab)
		}
		if s.OwnCrontab != "" {
			fields = append(fields, "own", s.OwnCrontab)
		}
		text, _ := json.Marshal(fields)
		hash.Write(text)
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}
