// Package backup takes snapshots of sites, databases and mailboxes, verifies them, and restores from them. Package
// snapshot runs restic, and package database runs MariaDB.
//
// Every restore goes through a stage, a directory that only root can enter, and then renames the files into place.
// So a failure leaves the live data as it was, and nothing is ever overwritten: what a rollback replaces is kept.
package backup

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/archive"
	"iwx/lib/database/sqldump"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Options apply to all restores of a Recovery.
type Options struct {
	At      time.Time // use no later snapshot; zero for any
	User    string    // read a site's files from the home of this user, whichever site had it then
	Account bool      // roll back all sites of the user
	DryRun  bool      // only print what would be restored
}

// Recovery restores from the snapshots.
type Recovery struct {
	*local.Server
	Options
	ctx        context.Context
	homes      account.Homes
	repository *snapshot.Repository // nil before open
	snapshots  []snapshot.Snapshot  // up to At, the newest first
	purged     time.Time            // when the site that is being revived lost its files; may be zero
	used       snapshot.Snapshot    // the last result of newest
	then       *archive.Account     // the account in that snapshot, once a rollback has read it
	partial    bool                 // then has neither zones nor mail
	returning  []string             // the deleted databases that a rollback re-creates
	replaced   []*site.Database     // the live databases that were restored
	asStored   bool                 // extract SQLite databases without their consistent copies
	history    history              // nil before readHistory
	exchanged  map[uint32]bool      // see Exchanged
	undo       []string             // for each replacement, the command that undoes it
	swapped    []swappedPath        // the files that were replaced since renewCaches
	cached     []*site.Database     // likewise, the databases
	waiting    sqldump.Group        // the restored databases whose views need another one; see Finish
	owners     map[string]uint32    // nil before accountOwners
	afterLoss  bool                 // all lost databases are being restored
}

// New returns a Recovery, which does not connect to the repository until it needs a snapshot.
func New(ctx context.Context, server *local.Server, options Options) *Recovery {
	return &Recovery{Server: server, Options: options, ctx: ctx, homes: account.Homes{Root: server.Root}, exchanged: map[uint32]bool{}}
}

// Exchanged reports whether live files of a site's user have been replaced or put back, even by a restore that then failed.
func (r *Recovery) Exchanged(s *site.Site) bool { return r.exchanged[s.UID] }

// connect opens the repository and lists its snapshots, once.
func (r *Recovery) connect() (err error) {
	if r.repository != nil {
		return nil
	}
	repository, err := snapshot.Open(r.ctx, r.Server)
	if err != nil {
		return err
	}
	r.Cleanup(repository.Close)
	defer r.AnnounceIfSlow("read " + repository.Location)()
	if r.snapshots, err = repository.Snapshots(r.ctx, r.Now()); err == nil {
		r.repository = repository
	}
	return err
}

// open is connect, and fails unless there is a snapshot up to r.At.
func (r *Recovery) open() (err error) {
	if err := r.connect(); err != nil {
		return err
	}
	if len(r.snapshots) == 0 {
		return fault.Hint(fault.New(fault.Failed, "%s has no snapshots yet", r.repository.Location), "take one: iwx-backup create")
	}
	list, err := snapshot.Until(r.snapshots, r.At)
	if err == nil {
		r.snapshots = list
	}
	return err
}

// timeText returns a time as tables show it, and as --at takes it.
func timeText(t time.Time) string { return t.Local().Format(time.DateTime) }

// errNotFound is wrapped by the errors of notFound.
var errNotFound = errors.New("no snapshot")

// notFound returns the error that no snapshot has something.
func (r *Recovery) notFound(what string) error {
	if r.At.IsZero() {
		return fault.New(fault.Failed, "%w contains %s", errNotFound, what)
	}
	return fault.New(fault.Failed, "%w before %s contains %s", errNotFound, timeText(r.At), what)
}

// origin says where and when the snapshots have the files of a site.
type origin struct {
	dir   string
	since time.Time // before that, dir may have been another site's
	until time.Time // from then on it is; zero if it still is this one's
}

func (o origin) has(c snapshot.Copy) bool {
	return !c.Time.Before(o.since) && (o.until.IsZero() || c.Time.Before(o.until))
}

// own returns those of the snapshots in which the directory is the site's.
func (o origin) own(list []snapshot.Snapshot) []snapshot.Snapshot {
	return slices.DeleteFunc(slices.Clone(list), func(s snapshot.Snapshot) bool { return !o.has(snapshot.Copy{Snapshot: s}) })
}

// originOf returns the origin of a site's files.
func (r *Recovery) originOf(s *site.Site) (origin, error) {
	if r.User != "" {
		return origin{dir: path.Join(path.Dir(s.Dir), r.User)}, nil
	}
	o := origin{dir: s.Dir, since: s.CreatedAt, until: r.purged}
	former, err := r.Store.FormerSite(r.ctx, s.Domain)
	if former == nil || !inherits(s, former) {
		return o, err
	}
	o.since = former.Since
	successor, err := r.Store.SiteOfUser(r.ctx, s.User, 0) // earlier versions gave a deleted site's user to others
	if successor != nil && successor.Domain != s.Domain && !successor.Additional && !s.Additional && successor.CreatedAt.After(s.CreatedAt) {
		o.until = successor.CreatedAt
	}
	return o, err
}

// newest returns the newest copy of what, a path relative to the directory of a site. dir is that directory in the
// snapshot.
func (r *Recovery) newest(s *site.Site, what string) (found snapshot.Copy, dir string, err error) {
	o, err := r.originOf(s)
	if err == nil {
		err = r.open()
	}
	if err != nil {
		return found, "", err
	}
	from := path.Join(o.dir, what)
	own := o.own(r.snapshots)
	defer r.AnnounceIfSlow("search the snapshots for " + from)()
	copies, err := r.repository.Newest(r.ctx, []string{from}, own, o.has)
	r.used = copies[from].Snapshot
	if lacks := copies[from].Lacks().Of(s.Domain); lacks != "" {
		r.Warnf("the snapshot from %s lacks %s; iwx-backup list %s shows which ones are complete", timeText(copies[from].Time), lacks, s.Domain)
	}
	if err != nil || len(copies) > 0 {
		return copies[from], o.dir, err
	}
	hint := "list the site's snapshots: iwx-backup list " + s.Domain
	if what != "." {
		hint = "paths are relative to " + s.Dir + ", as in " + s.RelativeRoot() + "/index.html; " + hint
	}
	if len(own) < len(r.snapshots) {
		earlier, err := r.FormerUsers(s)
		if err != nil {
			return found, "", err
		}
		user := append(earlier, s.User)[0]
		hint += "\nsnapshots that predate the site may be another customer's; to search them, specify their user: --user " + user
	}
	return found, "", fault.Hint(r.notFound(from), "%s", hint)
}

// Backups returns the copies of a path in the directory of a site, the newest first, with the path in the snapshots and
// the repository's location.
func (r *Recovery) Backups(s *site.Site, given string) (copies []snapshot.Copy, from, location string, err error) {
	what, err := r.pathIn(s, given)
	if err != nil {
		return nil, "", "", err
	}
	o, err := r.originOf(s)
	if err == nil {
		err = r.connect()
	}
	if err != nil {
		return nil, "", "", err
	}
	from = path.Join(o.dir, what)
	defer r.AnnounceIfSlow("search the snapshots for " + from)()
	copies, err = r.repository.Copies(r.ctx, []string{from}, o.own(r.snapshots)...)
	return copies, from, r.repository.Location, err
}

// Diff returns the files of a site that differ between the snapshots at two times, and those snapshots. Without the
// first time, it takes the snapshot before the second. The site's paths are relative to its directory.
func (r *Recovery) Diff(s *site.Site, since time.Time) (changes []snapshot.Change, from, to snapshot.Snapshot, err error) {
	o, err := r.originOf(s)
	if err == nil {
		err = r.open()
	}
	if err != nil {
		return nil, from, to, err
	}
	list := o.own(r.snapshots)
	earlier := slices.IndexFunc(list[min(1, len(list)):], func(s snapshot.Snapshot) bool { return since.IsZero() || !s.Time.After(since) })
	if earlier < 0 || !since.IsZero() && !list[0].Time.After(since) {
		return nil, from, to, fault.Hint(fault.New(fault.Failed, "site %s does not have two snapshots to compare at those times", s.Domain),
			"list them: iwx-backup list %s\nto compare with the live files, first run: iwx-backup create", s.Domain)
	}
	from, to = list[earlier+1], list[0]
	defer r.AnnounceIfSlow("compare the snapshots")()
	changes, err = r.repository.Diff(r.ctx, from, to, append(lists.Map(r.links(s, "."), func(l link) string { return l.target }), o.dir))
	for i := range changes {
		changes[i].Path = strings.TrimPrefix(changes[i].Path, o.dir+"/")
	}
	return slices.DeleteFunc(changes, func(c snapshot.Change) bool { // Earlier restores would bury the rest.
		top, _, _ := strings.Cut(c.Path, "/")
		return isKept(top) && (path.Ext(top) != ".sql" || strings.Contains(top, "_before_") || strings.Contains(top, sqldump.BaseMark+"_"))
	}), from, to, err
}

// Snapshots returns all snapshots, the newest first.
func (r *Recovery) Snapshots() ([]snapshot.Snapshot, error) {
	err := r.connect()
	return r.snapshots, err
}

// onDisk returns the path of a file of this server, with --root.
func (r *Recovery) onDisk(name ...string) string {
	return filepath.Join(append([]string{"/", r.Root}, name...)...)
}

func (r *Recovery) exists(name ...string) bool { return !atomicfile.IsMissing(r.onDisk(name...)) }

// describe returns the size and the time of a copy.
func describe(c snapshot.Copy) string {
	if c.Except != nil { // only some of its files are used
		return "snapshot from " + timeText(c.Time)
	}
	return human.Count(c.Files, "file", "files") + ", " + human.Size(c.Size) + ", from " + timeText(c.Time)
}

func (r *Recovery) printPlan(c snapshot.Copy, to string) error {
	return r.Printf("would restore %s (%s) to %s\n", c.Path, describe(c), to)
}

// errDamaged is wrapped by the error about files that a restore had to leave out.
var errDamaged = errors.New("the repository is damaged")

var errNoSpace = errors.New("not enough space")

// staged is the result of extracting copies from a snapshot.
type staged struct {
	root    string // the paths of the copies are below it
	damaged error  // names the files that are missing because the repository is damaged
}

func (s staged) path(name ...string) string {
	return filepath.Join(append([]string{s.root}, name...)...)
}

// restoreFor is restore with a stage beside the directory of a site.
func (r *Recovery) restoreFor(s *site.Site, place func(staged) error, found snapshot.Copy) error {
	parent, err := r.homes.MakeParent(s)
	if err != nil {
		return err
	}
	return r.restore(parent, place, found)
}

// restore extracts copies, all from one snapshot, into a stage in the directory near, and calls place to move them from
// there. It fails beforehand if the disk has no room. It places what is intact, and then returns the damage as an error.
func (r *Recovery) restore(near string, place func(staged) error, copies ...snapshot.Copy) error {
	var paths []string
	var size int64
	for _, c := range copies {
		paths, size = append(paths, c.Path), size+c.Size
	}
	what := human.JoinAtMost(paths, 2)
	stage, err := snapshot.NewStage(near) // first, since it frees the space of interrupted restores
	if err != nil {
		return err
	}
	defer stage.Remove()
	disk, err := host.FilesystemOf(near)
	if err != nil {
		return err
	}
	if disk.Free < uint64(size) {
		return fault.Hint(fault.New(fault.Failed, "%w to restore %s: it needs %s, but the disk that holds %s has %s free", errNoSpace, what, human.Size(size), near, human.Size(int64(disk.Free))),
			"free up some space: df %s", near)
	}
	result := staged{root: filepath.Join(stage.Dir, "files")} // restic may change the mode of its target
	done := r.AnnounceIfSlow("restore " + what)
	skipped, err := r.restoreFiles(copies[0], paths, result.root)
	done()
	if err != nil {
		return err
	}
	if caches := slices.Concat(lists.Map(copies, func(c snapshot.Copy) []string { return c.Caches(r.onDisk(c.Path)) })...); len(caches) > 0 {
		r.Notef("the snapshot has skipped the content of these caches: %s", human.JoinAtMost(caches, 10))
	}
	if len(skipped.TooDeep) > 0 {
		r.Warnf("cannot restore %s: the path is too long", fault.Shorten(skipped.TooDeep[0], 120))
	}
	if len(skipped.Damaged) > 0 {
		result.damaged = fault.Hint(fault.New(fault.Failed, "%w, so the snapshot from %s is missing %s: %s",
			errDamaged, timeText(copies[0].Time), human.Count(len(skipped.Damaged), "file", "files"), human.JoinAtMost(skipped.Damaged, 20)),
			"repair the repository: iwx-backup verify\nor try an older snapshot: --at TIME")
		if len(paths) == 1 && slices.Contains(skipped.Damaged, paths[0]) {
			return result.damaged
		}
	}
	if err := place(result); err != nil {
		return err
	}
	return result.damaged
}
