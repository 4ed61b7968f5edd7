// Package standby gives one node, the standby, what only the manager has, so that it can take over
// when the manager is lost: a key that opens the cluster's backups, and a mirror of the shares.
//
// The key is an age identity that the standby makes and never sends. From then on, backups are
// encrypted to it and to the recovery key.
//
// rsync(1) copies the files, in the cluster's own TLS connection: Serve starts it on the manager for
// one connection, and Mirror on the standby. The manager proves nothing by it, and listens at no
// port of rsync. The standby proves who it is, see cluster.MirrorRequest.
//
// Mirror.Follow copies the paths that package changes lists, every few seconds. Mirror.Run does so at standby.interval,
// and scans a share after a gap in that list, if there is no list, and now and then as a backstop. During a long
// transfer of either, small changes take the express lane.
package standby

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/statebackup"
	"iwx/lib/converge"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/flock"
)

// Kind is the kind of the item that makes a node the standby. A profile has at most one.
const Kind = "standby"

// Spec is the spec of the item.
type Spec struct {
	Directory string        `json:"directory"` // of the mirror
	Interval  time.Duration `json:"interval"`  // between the end of a run and the next
	Shares    []string      `json:"shares"`    // to copy, and the mailboxes; none if an external server has all files
}

// Item returns the item for a standby's profile.
func (s Spec) Item() (converge.Item, error) { return converge.Make(Kind, "mirror", s) }

// Of returns the spec in the items of a profile, nil if the server is not the standby.
func Of(items []converge.Item) *Spec { return converge.SpecOf[*Spec](items, Kind) }

// Key is the standby's key: the name of its file, which holds an age identity.
type Key string

// Read returns the identity. The error is fs.ErrNotExist on a server that is not the standby.
func (k Key) Read() (identity string, err error) {
	text, err := os.ReadFile(string(k))
	return strings.TrimSpace(string(text)), err
}

// Recipient returns the public half.
func (k Key) Recipient() (string, error) {
	identity, err := k.Read()
	if err != nil {
		return "", err
	}
	return statebackup.Recipient(identity)
}

// Applier makes the key; it is the converge.Applier of Kind. The daemon makes the mirror.
type Applier struct{ Key Key }

// Check implements converge.Applier.
func (a Applier) Check(context.Context, converge.Item) (change string, err error) {
	if _, err = a.Key.Recipient(); errors.Is(err, fs.ErrNotExist) {
		return "create the standby's key", nil
	}
	return "", err
}

// Apply implements converge.Applier. It keeps a key that is there.
func (a Applier) Apply(ctx context.Context, item converge.Item) error {
	if change, err := a.Check(ctx, item); change == "" {
		return err
	}
	identity, _, err := statebackup.NewRecoveryKey()
	if err != nil {
		return err
	}
	return atomicfile.Write(string(a.Key), []byte(identity+"\n"), 0o600)
}

// Remove implements converge.Applier. It keeps the mirror.
func (a Applier) Remove(context.Context, converge.Item) error {
	return atomicfile.Remove(string(a.Key))
}

// State describes a mirror. It lies in its directory, and so belongs to these files.
type State struct {
	Began        time.Time `json:"began"` // the last run
	LastFullCopy time.Time `json:"whole"` // since when every share has been scanned; zero: the first copy has not finished

	Current   time.Time           `json:"current,omitzero"` // see AsOf
	Shares    map[string]Position `json:"shares,omitempty"`
	Following bool                `json:"following,omitempty"` // Current was reached without a scan, and none is running

	Took   time.Duration `json:"took,omitempty"`   // how long a scan of all shares takes
	Before time.Duration `json:"before,omitempty"` // how long the one before it took

	Ended time.Time `json:"ended,omitzero"` // when the manager has ended its role for this server, which has all files; zero: it has not

	Replica  time.Time `json:"replica,omitzero"`  // when this server's MariaDB last had all that the manager's had; zero: never
	Received time.Time `json:"received,omitzero"` // likewise, but it may not have applied all of it

	Databases bool           `json:"databases,omitempty"` // the sites' databases are on the manager, or it has not been asked yet
	Lacks     []cluster.Lack `json:"lacks,omitempty"`
	Public    netip.Addr     `json:"public,omitzero"`    // the manager's address in DNS records
	Move      string         `json:"move,omitempty"`     // how a promotion would change the addresses of the sites and mail
	Peers     []netip.Addr   `json:"peers,omitempty"`    // the other servers
	Units     []string       `json:"units,omitempty"`    // optional ones that are enabled on the manager
	Settings  string         `json:"settings,omitempty"` // the manager's iwx.toml, which may be later than the backup's
}

// RejoinFile returns the file that exists while a replaced manager's own files are in the mirror's directory, and have
// not been merged yet. The mirror does not run then.
func RejoinFile(directory string) string { return filepath.Join(directory, "rejoin.json") }

// slowRun is how long a single run may take before a mirror with failed runs counts as old.
const slowRun = time.Hour

// Interval returns the longest expected time between the starts of two runs: the pause, plus the duration of a scan.
func (s State) Interval(pause time.Duration) time.Duration {
	if s.Following {
		return pause
	}
	return s.Took + pause
}

// Continuous reports whether changes are copied as they happen, and not only at the interval.
func (s State) Continuous() bool {
	for _, at := range s.Shares {
		if at.Cursor == "" {
			return false
		}
	}
	return len(s.Shares) > 0
}

// HasGap reports whether changes were being copied as they happened, but some were missed, as after a reboot of the
// manager. They are missing until a scan has finished.
func (s State) HasGap() bool {
	for _, at := range s.Shares {
		if at.Gap && at.Cursor != "" {
			return true
		}
	}
	return false
}

// AsOf returns the time up to which the mirror has every known change on disk. It is zero before the first copy.
func (s State) AsOf() time.Time {
	if s.Current.IsZero() || s.LastFullCopy.IsZero() {
		return s.LastFullCopy
	}
	return s.Current
}

const (
	stateName = "mirror.json"
	filesName = "files"
)

// Lock locks the mirror in a directory, so that only the caller copies to it, until the result is closed. It
// fails with flock.ErrTaken if another process has the lock.
func Lock(directory string) (*os.File, error) {
	if err := atomicfile.MkdirAll(directory, 0o700); err != nil {
		return nil, err
	}
	return flock.Dir(directory, flock.TryLock)
}

// Files returns where the mirror in a directory has the files of a share.
func Files(directory, share string) string { return filepath.Join(directory, filesName, share) }
