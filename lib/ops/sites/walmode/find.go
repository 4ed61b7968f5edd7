package walmode

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cluster/standby/changes"
	"iwx/lib/local"
	"iwx/lib/ops/sites/sitehost"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sqlitefile"
	"iwx/lib/sys/wait"
)

// A database is found in two ways. SQLite creates a write-ahead log when a program opens one, and the kernel reports that
// at once, also for the writes of nodes. A search finds those that have been open for longer, and those on a share that
// another server exports.
const (
	searchEvery = time.Hour
	searchAgain = 5 * time.Minute // if the kernel may not have reported everything
	searchSlice = time.Second     // of one round, so that a search of many sites delays no report
	searchRest  = 20              // times as long as a search has taken, before it is repeated early

	accountLimit = 30 * time.Second // for the complete search of one account
)

// place is the directory of an account or of one of the administrator's applications.
type place struct {
	dir       string   // including the server's root directory
	uid       uint32   // of the account; 0 for an application
	reachable []string // the directories in it that the account's programs can write to
	isMoved   bool     // the account was ManagerOnly when this was read
}

// finding is what is known about a place.
type finding struct {
	place
	file string // a database in WAL mode; "" if a moved account has none left

	failure  string // of the last attempt to move the account
	failedAt time.Time
}

// finder keeps track of the places that have a database in WAL mode. Its methods read the shares, and may hang.
type finder struct {
	server *local.Server
	found  map[string]*finding // by directory
	isNew  bool                // a finding has changed

	arrivals   map[string]*changes.Arrivals // by share
	pending    []place                      // of the search that is under way
	searchedAt time.Time                    // when the last search began
	searchTook time.Duration                // for its places so far
	hasGap     bool                         // since it began
	isComplete bool                         // the first search is over
}

func newFinder(server *local.Server) *finder {
	return &finder{server: server, found: map[string]*finding{}, arrivals: map[string]*changes.Arrivals{}}
}

// update reads the kernel's reports, and continues the search. The watches that it opens last until ctx ends.
func (f *finder) update(ctx context.Context) error {
	for _, share := range f.server.LatestConfig().Storage.Paths() {
		for _, file := range f.opened(ctx, share) {
			if err := f.consider(ctx, file); err != nil {
				f.hasGap = true
				return err
			}
		}
	}
	age := wait.Ago(f.searchedAt, f.server.Now())
	if len(f.pending) == 0 && (f.searchedAt.IsZero() || age >= searchEvery || f.hasGap && age >= max(searchAgain, searchRest*f.searchTook)) {
		if err := f.beginSearch(ctx); err != nil {
			return err
		}
	}
	for took := time.Duration(0); len(f.pending) > 0 && took < searchSlice; f.pending = f.pending[1:] {
		elapsed := wait.Stopwatch()
		f.search(ctx, f.pending[0])
		took += elapsed()
		f.searchTook += elapsed()
	}
	f.isNew = f.isNew || !f.isComplete
	f.isComplete = f.isComplete || len(f.pending) == 0
	return nil
}

// opened returns the files on a share that have been given a write-ahead log since the last call.
func (f *finder) opened(ctx context.Context, share string) (files []string) {
	dir := filepath.Join("/", f.server.Root, share)
	f.hasGap = f.hasGap || f.server.LatestConfig().Storage.Server != ""
	if f.arrivals[share] == nil {
		arrivals, err := changes.WatchArrivals(dir)
		if err != nil { // The share may be missing, or its file system may not support that.
			f.hasGap = true
			return nil
		}
		context.AfterFunc(ctx, arrivals.Close)
		f.arrivals[share] = arrivals
	}
	logs, gap := f.arrivals[share].Take(account.WALSuffix)
	f.hasGap = f.hasGap || gap
	for _, log := range logs {
		files = append(files, filepath.Join(dir, strings.TrimSuffix(log, account.WALSuffix)))
	}
	return files
}

// consider records a file if it is a database in WAL mode in a place that has none yet.
func (f *finder) consider(ctx context.Context, file string) error {
	for dir := filepath.Dir(file); dir != "/"; dir = filepath.Dir(dir) {
		if known := f.found[dir]; known != nil && known.file != "" {
			return nil
		}
	}
	isWAL, _ := account.InWALMode(file) // It may be gone again.
	if !isWAL {
		return nil
	}
	places := f.applications()
	if info, err := os.Lstat(file); err == nil {
		uid, _ := atomicfile.Owner(info)
		rows, err := f.server.Store.SitesOfUser(ctx, uint32(uid))
		if err != nil {
			return err
		}
		places = append(f.accounts(rows), places...)
	}
	for _, p := range places {
		if p.uses(file) {
			f.record(p, file)
			break
		}
	}
	return nil
}

// uses reports whether the programs of a place can have a file open. That leaves out what a restore has set aside. On the
// administrator's shares, it leaves out hidden directories: personal programs keep their databases there, and only run
// where their user logs in.
func (p place) uses(file string) bool {
	if p.uid == 0 {
		return host.Within(file, p.dir) && !strings.Contains(strings.TrimPrefix(file, p.dir), "/.")
	}
	for _, dir := range p.reachable {
		if host.Within(file, dir) {
			return true
		}
	}
	return false
}

// record notes the database of a place, or with "" that it has none.
func (f *finder) record(p place, file string) {
	known := f.found[p.dir]
	if known != nil && known.file == file || known == nil && file == "" && !p.isMoved {
		return
	}
	f.found[p.dir], f.isNew = &finding{place: p, file: file}, true
}

func (f *finder) beginSearch(ctx context.Context) error {
	rows, err := f.server.Store.Sites(ctx)
	if err != nil {
		return err
	}
	f.pending = append(f.accounts(rows), f.applications()...)
	f.searchedAt, f.searchTook, f.hasGap = f.server.Now(), 0, false
	return nil
}

// search looks for a database in a place. An account only returns to all servers after a complete search has found none.
func (f *finder) search(ctx context.Context, p place) {
	known := f.found[p.dir]
	if known != nil && known.file != "" {
		if isWAL, _ := account.InWALMode(known.file); isWAL {
			return
		}
	}
	if file, _ := account.FindSQLite(p.dir); p.uses(file) {
		f.record(p, file)
		return
	}
	if known == nil && !p.isMoved {
		return
	}
	if p.uid == 0 {
		f.record(p, "")
		return
	}
	if atomicfile.Exists(p.dir) { // Nothing changes while the share is away.
		f.record(p, searchAccount(ctx, p))
	}
}

// searchAccount returns a database in WAL mode of any name and at any depth, or "".
func searchAccount(ctx context.Context, p place) string {
	ctx, cancel := context.WithTimeout(ctx, accountLimit)
	defer cancel()
	isUnused := func(path string) bool { return path != p.dir && !p.uses(path) }
	found, _ := sqlitefile.Find(ctx, p.dir, isUnused) // The kernel reports what is missed, when a program opens it.
	for _, database := range found.Databases {
		if database.Kind == sqlitefile.WAL {
			return database.Path
		}
	}
	return ""
}

// recheck searches the places whose database has left WAL mode. If an account's database is merely gone, that waits for the
// next search: a deployment or a temporary database would otherwise move the account back and forth.
func (f *finder) recheck(ctx context.Context) {
	for _, known := range f.found {
		if known.file == "" {
			continue
		}
		isWAL, err := account.InWALMode(known.file)
		if !isWAL && (err == nil || known.uid == 0) {
			f.search(ctx, known.place)
		}
	}
}

// accounts returns the places of some sites.
func (f *finder) accounts(rows []state.SiteRow) (places []place) {
	seen := map[uint32]bool{}
	for _, s := range state.PresentSites(rows) {
		if seen[s.UID] {
			continue
		}
		seen[s.UID] = true
		places = append(places, placeOf(f.server.Root, s))
	}
	return places
}

func placeOf(root string, s *site.Site) place {
	p := place{dir: filepath.Join("/", root, s.Dir), uid: s.UID, isMoved: s.ManagerOnly}
	for _, dir := range []string{s.Home, s.Root, filepath.Join(s.Dir, site.SitesName)} {
		p.reachable = append(p.reachable, filepath.Join("/", root, dir))
	}
	return p
}

// applications returns the directories at the top of the administrator's own shares, each of which usually has one
// application or user.
func (f *finder) applications() (places []place) {
	config := f.server.LatestConfig()
	for _, share := range sitehost.OwnShares(config.Storage) {
		entries, _ := os.ReadDir(filepath.Join("/", f.server.Root, share)) // A missing share has a condition of its own.
		for _, entry := range entries {
			dir := filepath.Join(share, entry.Name())
			if entry.IsDir() && dir != config.Homes() {
				places = append(places, place{dir: filepath.Join("/", f.server.Root, dir)})
			}
		}
	}
	return places
}
