// Package recovery stores snapshots of the files and databases of sites, and of the mailboxes, and brings them back. Package
// history has the repository.
package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/ops/sites"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/snapshot"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// Recovery brings files and databases back from the snapshots.
type Recovery struct {
	*local.Server
	ctx        *cli.Context
	homes      account.Homes
	repository *snapshot.Repository
	snapshots  []snapshot.Snapshot // that can be used, the newest first
	has        int                 // place in snapshots of the one that had the last path
	before     string              // " before TIME", or ""
	dryRun     bool
}

// New returns a recovery. A dry run prints what would be brought back.
func New(c *cli.Context, server *local.Server, dryRun bool) *Recovery {
	return &Recovery{Server: server, ctx: c, homes: account.Homes{Root: server.Root}, dryRun: dryRun}
}

// Files restores the path given, in the directory of a site, from the newest snapshot up to the time until;
// zero means any time. to is the destination. With "", the files return to their place if that is free, and
// otherwise go beside it.
func (r *Recovery) Files(s *site.Site, given, to string, until time.Time) error {
	if err := r.openSnapshots(until); err != nil {
		return err
	}
	what, err := PathIn(r.Server, s, given)
	if err != nil {
		return err
	}
	return r.restorePath(s, what, to)
}

// openSnapshots opens the repository, and lists its snapshots in r.snapshots. Unless until is zero, it keeps
// only those up to that time. It fails if none is left.
func (r *Recovery) openSnapshots(until time.Time) (err error) {
	if r.repository, err = snapshot.Open(r.ctx, r.Server); err != nil {
		return err
	}
	defer r.ctx.AnnounceIfSlow("read " + r.repository.Location)()
	if r.snapshots, err = r.repository.Snapshots(r.ctx, r.ctx.Now()); err != nil {
		return err
	}
	if len(r.snapshots) == 0 {
		return fault.Hint(fault.New(fault.Failed, "%s has no snapshots yet", r.repository.Location), "make one: iwx-site snapshot")
	}
	if until.IsZero() {
		return nil
	}
	oldest := r.snapshots[len(r.snapshots)-1]
	r.before = " before " + timeText(until)
	r.snapshots = slices.DeleteFunc(r.snapshots, func(s snapshot.Snapshot) bool { return s.Time.After(until) })
	if len(r.snapshots) == 0 {
		return fault.Hint(fault.New(fault.Failed, "there is no snapshot%s: the oldest is of %s", r.before, timeText(oldest.Time)), "to have that one: --at '%s'", timeText(oldest.Time))
	}
	return nil
}

// timeText returns a time as tables have it, and as --at takes it.
func timeText(t time.Time) string { return t.Local().Format(time.DateTime) }

// newestCopy returns the copy of a path in the newest snapshot that has it, or nil. A search is slow in a
// snapshot that has the path, and quick in the others. So it searches in batches: first the snapshots that
// lacked the previous path, then the one that had it (r.has), then batches of older ones that double in size.
func (r *Recovery) newestCopy(path string) (*snapshot.Copy, error) {
	from, to := 0, r.has
	for more := 1; from < len(r.snapshots); more *= 2 {
		copies, err := r.repository.Copies(r.ctx, path, r.snapshots[from:to]...)
		if err != nil {
			return nil, err
		}
		if len(copies) > 0 {
			r.has = slices.IndexFunc(r.snapshots, func(s snapshot.Snapshot) bool { return s.ID == copies[0].ID })
			return &copies[0], nil
		}
		from, to = to, min(to+max(more/2, 1), len(r.snapshots))
	}
	return nil, nil
}

// restorePath restores the path what, relative to the directory of a site, from its newest snapshot to the
// destination to. With "" as destination, it uses the original place if that is free, and otherwise a new
// directory recovered-TIME in the site's directory. It never overwrites anything.
func (r *Recovery) restorePath(s *site.Site, what, to string) error {
	from := path.Join(s.Dir, what)
	found, err := r.newestCopy(from)
	if err != nil {
		return err
	}
	if found == nil && what == "." {
		return fault.Hint(fault.New(fault.Failed, "no snapshot%s has %s", r.before, from),
			"put the files of your own backup there, or begin with none: mkdir %s; then: iwx-site sync --all", path.Join("/", r.Root, s.Dir))
	}
	if found == nil {
		return fault.Hint(fault.New(fault.Failed, "no snapshot%s has %s", r.before, from), "paths begin in %s, such as public_html/index.html; see what there is: iwx-site backups %s", s.Dir, s.Domain)
	}
	if to != "" && !host.Within(r.absolute(s, to), path.Join("/", r.Root, s.Dir)) {
		return r.restoreOutside(s, found, from, r.absolute(s, to))
	}

	// Choose the destination (place), and the part of the restored tree that moves there (moved). Both are
	// relative to the directory of the site.
	place, moved := what, what
	switch {
	case to != "":
		if place, err = filepath.Rel(path.Join("/", r.Root, s.Dir), r.absolute(s, to)); err != nil {
			return err
		}
	case r.exists(path.Join(s.Dir, what)):
		moved = "."
		place = "recovered-" + found.Time.Local().Format("20060102-150405")
		for n := 2; r.exists(path.Join(s.Dir, place)); n++ {
			place = fmt.Sprintf("recovered-%s.%d", found.Time.Local().Format("20060102-150405"), n)
		}
	}
	at := path.Join("/", r.Root, s.Dir, place)
	taken := fault.Hint(fault.New(fault.Failed, "%s is there already", at), "choose a new name: --to NAME; or leave --to out")
	if to != "" && r.exists(path.Join(s.Dir, place)) {
		return taken
	}
	if r.dryRun {
		return r.printPlan(found, from, at)
	}
	parent, err := r.homes.MakeParent(s)
	if err != nil {
		return err
	}
	first, last := r.Config.Site.UIDs()
	err = r.restore(found, from, parent, func(stage string) error {
		return r.homes.PutBack(filepath.Join(stage, s.Dir, moved), s, place, site.UIDs{First: first, Last: last})
	})
	switch {
	case errors.Is(err, fs.ErrExist):
		return taken
	case errors.Is(err, fs.ErrNotExist) && what != ".":
		return fault.Hint(fault.New(fault.Failed, "%s is missing, too", path.Dir(at)), "bring that back: iwx-site recover %s --path %s", s.Domain, queue.Quote(path.Dir(place)))
	case err != nil:
		return err
	}
	r.ctx.Notef("%s: %s, %s, of %s", at, cli.Count(found.Files, "file", "files"), cli.Size(found.Size), timeText(found.Time))
	if place != what && to == "" {
		if what == "." {
			what = site.RootName
		}
		r.ctx.Hint(fmt.Sprintf("to copy them over the present ones, as the site's user: runuser -u %s -- cp -rT --preserve=timestamps %s %s",
			s.User, queue.Quote(path.Join(at, what)), queue.Quote(path.Join("/", r.Root, s.Dir, what))))
	}
	return nil
}

// absolute returns the path that --to names.
func (r *Recovery) absolute(s *site.Site, to string) string {
	if !path.IsAbs(to) {
		return path.Join("/", r.Root, s.Dir, to)
	}
	return path.Clean(to)
}

func (r *Recovery) exists(name string) bool {
	_, err := os.Lstat(path.Join("/", r.Root, name))
	return !errors.Is(err, fs.ErrNotExist)
}

func (r *Recovery) printPlan(found *snapshot.Copy, from, to string) error {
	return r.ctx.Printf("would bring back %s of %s, %s, %s, to %s\n", from, timeText(found.Time), cli.Count(found.Files, "file", "files"), cli.Size(found.Size), to)
}

// restoreOutside restores the path from, of the snapshot copy found, to the new path to outside the site's
// directory. Only root may be able to change the directories above to: another user could redirect the files
// with a link.
func (r *Recovery) restoreOutside(s *site.Site, found *snapshot.Copy, from, to string) error {
	if err := onlyRoot(path.Dir(to)); err != nil {
		return fault.Hint(err, "choose a directory in /root, or a name in the directory of the site: --to old")
	}
	if _, err := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) {
		return fault.Hint(fault.New(fault.Failed, "%s is there already", to), "choose a new name")
	}
	if r.dryRun {
		return r.printPlan(found, from, to)
	}
	err := r.restore(found, from, path.Dir(to), func(stage string) error { return atomicfile.RenameNew(filepath.Join(stage, from), to) })
	if err == nil {
		r.ctx.Notef("%s: %s, %s, of %s; they belong to id %d", to, cli.Count(found.Files, "file", "files"), cli.Size(found.Size), timeText(found.Time), s.UID)
	}
	return err
}

// onlyRoot fails if another user than root could replace a part of the path by a link.
func onlyRoot(dir string) error {
	for at := dir; ; at = path.Dir(at) {
		info, err := os.Lstat(at)
		if err != nil {
			return err
		}
		owner := info.Sys().(*syscall.Stat_t).Uid
		if !info.IsDir() || owner != 0 || info.Mode().Perm()&0o022 != 0 && info.Mode()&fs.ModeSticky == 0 {
			return fault.New(fault.Failed, "root does not write to %s: others can change %s", dir, at)
		}
		if at == "/" {
			return nil
		}
	}
}

// restore extracts the path from, of the snapshot copy found, into a temporary directory inside near, and
// calls place to move the files from there. It fails beforehand if the disk lacks room.
func (r *Recovery) restore(found *snapshot.Copy, from, near string, place func(stage string) error) error {
	disk, err := host.FilesystemOf(near)
	if err != nil {
		return err
	}
	if disk.Free < uint64(found.Size) {
		return fault.Hint(fault.New(fault.Failed, "no room for %s: it has %s, and the disk that holds %s has %s left", from, cli.Size(found.Size), near, cli.Size(int64(disk.Free))), "make room: df %s", near)
	}
	stage, err := snapshot.NewStage(near)
	if err != nil {
		return err
	}
	defer stage.Remove()
	defer r.ctx.AnnounceIfSlow("bring back " + from)()
	files := filepath.Join(stage.Dir, "files") // restic may change the mode of this directory
	if err := r.repository.Restore(r.ctx, found.Snapshot, from, files); err != nil {
		return err
	}
	return place(files)
}

// All restores the files and databases of all sites that have lost them. It first makes the users and virtual
// hosts, which a manager on a new server lacks, so that each site is served as soon as its files are back.
func (r *Recovery) All(until time.Time) error {
	lost, err := snapshot.LostSites(r.ctx, r.Server)
	if err != nil {
		return err
	}
	if len(lost) == 0 {
		databases, err := r.restoreLostDatabases()
		if databases == 0 && err == nil {
			r.ctx.Notef("nothing to bring back: all sites have their files")
		}
		return err
	}
	if err := r.openSnapshots(until); err != nil {
		return err
	}
	var failed fault.List
	if !r.dryRun {
		if err := r.repair(sites.WithoutHomes); err != nil {
			failed.Add(fault.Hint(fault.Errorf("this server does not serve the sites yet: %w", err), "%s\nthen: iwx-site sync --all", fault.HintOf(err)))
		}
	}
	for _, s := range lost {
		if err := r.restorePath(s, ".", ""); err != nil { // all of it, to its own place
			if r.ctx.Err() != nil {
				return err
			}
			failed.Add(fault.Hint(fault.Errorf("site %s: %w", s.Domain, err), "%s", fault.HintOf(err)))
		}
	}
	if !r.dryRun && len(failed) == 0 {
		failed.Add(r.repair(sites.WithHomes))
	}
	if _, err := r.restoreLostDatabases(); err != nil {
		failed.Add(err)
	}
	return failed.Join()
}

// repair makes the sites on this server what the state says, with their homes or without.
func (r *Recovery) repair(homes bool) error {
	defer r.ctx.AnnounceIfSlow("make the users and virtual hosts of the sites")()
	editor, err := sites.Lock(r.ctx, r.Server)
	if err != nil {
		return err
	}
	defer editor.Unlock() // others can change sites while files are copied
	return editor.Repair(r.ctx, homes)
}

// Mail restores the messages and folders that are missing in the mailboxes, from the newest snapshot up to
// the time until; zero means any time. Mail that has arrived since then stays.
func (r *Recovery) Mail(until time.Time) error {
	if err := r.openSnapshots(until); err != nil {
		return err
	}
	found, err := r.newestCopy(mailserver.Mailboxes)
	if err != nil {
		return err
	}
	if found == nil && r.before != "" {
		return fault.Hint(fault.New(fault.Failed, "no snapshot%s has mailboxes", r.before), "to take the present ones for complete: iwx-site recover --mail --at '%s'", timeText(r.ctx.Now()))
	}
	if found == nil {
		return fault.Hint(fault.New(fault.Failed, "no snapshot has mailboxes"), "iwx-mail list")
	}
	to := path.Join("/", r.Root, mailserver.Mailboxes)
	if r.dryRun {
		return r.printPlan(found, mailserver.Mailboxes, to)
	}
	if err := atomicfile.MkdirAll(to, 0o700); err != nil {
		return err
	}
	moved := 0
	err = r.restore(found, mailserver.Mailboxes, to, func(stage string) (err error) {
		moved, err = merge(filepath.Join(stage, mailserver.Mailboxes), to)
		return err
	})
	if err == nil {
		err = r.Store.MailRecovered(r.ctx)
	}
	if err == nil {
		r.ctx.Notef("%s: brought back %s of %s", to, cli.Count(moved, "missing file or directory", "missing files and directories"), timeText(found.Time))
	}
	return err
}

// merge moves the files and directories in from that are missing in to, recursively, and returns how many it
// moved. It overwrites nothing, and skips a message that the mailbox has under another name.
func merge(from, to string) (moved int, err error) {
	entries, err := os.ReadDir(from)
	present := messagesIn(to)
	for _, e := range entries {
		if present[messageID(e.Name())] {
			continue
		}
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		switch err := atomicfile.RenameNew(source, target); {
		case err == nil:
			moved++
		case !errors.Is(err, fs.ErrExist):
			return moved, err
		case e.IsDir():
			if info, err := os.Lstat(target); err != nil || !info.IsDir() {
				continue
			}
			more, err := merge(source, target)
			if moved += more; err != nil {
				return moved, err
			}
		}
	}
	return moved, err
}

// messagesIn returns the ids of the messages in both cur and new of a Maildir folder, if dir is one of these
// two; else none. A message that is read or flagged moves from new to cur and changes its name, but keeps its
// id.
func messagesIn(dir string) map[string]bool {
	there := map[string]bool{}
	if name := filepath.Base(dir); name == "cur" || name == "new" {
		for _, other := range []string{"cur", "new"} {
			files, _ := os.ReadDir(filepath.Join(filepath.Dir(dir), other))
			for _, f := range files {
				there[messageID(f.Name())] = true
			}
		}
	}
	return there
}

// messageID returns the part of a message's file name that stays.
func messageID(name string) string {
	id, _, _ := strings.Cut(name, ":")
	return id
}

// PathIn converts a path from the command line, absolute or relative, to one relative to the directory of the
// site. It fails if the path is outside that directory, and suggests one in the document root.
func PathIn(server *local.Server, s *site.Site, given string) (string, error) {
	name := given
	for _, dir := range []string{path.Join("/", server.Root, s.Dir), s.Dir} {
		if path.IsAbs(name) && host.Within(path.Clean(name), dir) {
			name = strings.TrimPrefix(strings.TrimPrefix(path.Clean(name), dir), "/")
		}
	}
	if name = path.Clean(name); path.IsAbs(name) || name == ".." || strings.HasPrefix(name, "../") {
		likely := strings.TrimPrefix(path.Clean("/"+given), "/") // the path of a URL, say
		if !host.Within(likely, site.RootName) {
			likely = path.Join(site.RootName, likely)
		}
		return "", fault.Hint(fault.New(fault.Usage, "%s is not in the directory of site %s, %s", given, s.Domain, s.Dir), "--path %s", queue.Quote(likely))
	}
	return name, nil
}
