// Package disk measures the space that the users of sites take up with files, databases and mail. That can take
// minutes, so the manager's daemon does it in the background, and the results are kept in a file.
package disk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/mail/mailserver"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Usage is what one user takes up, in bytes. A figure is nil if there is nothing of its kind, or if it is unknown.
type Usage struct {
	Files     *int64        `json:"files,omitempty"`
	Databases *int64        `json:"databases,omitempty"`
	Mail      *int64        `json:"mail,omitempty"`
	At        time.Time     `json:"at"`
	Took      time.Duration `json:"took"` // its share of the time for measuring

	Inodes int64     `json:"inodes,omitempty"` // of files and mail; only counted while the disk is low on them
	Base   int64     `json:"base,omitempty"`   // the total from which growth is counted
	BaseAt time.Time `json:"base_at,omitzero"`
}

// Figures holds the last Usage of each user.
type Figures map[string]Usage

// key includes the UID, since a new site can have the user name of a deleted one.
func key(s *site.Site) string { return s.User + ":" + strconv.Itoa(int(s.UID)) }

// Of returns the usage of a site's user. Its time is zero if it has not been measured yet.
func (f Figures) Of(s *site.Site) Usage { return f[key(s)] }

// Read returns the stored figures. A missing or damaged file has none, so all are measured again.
func Read(server *local.Server) Figures {
	f := Figures{}
	if atomicfile.ReadJSON(server.DiskUsage, &f) != nil || f == nil {
		return Figures{}
	}
	return f
}

// Due returns a test for the users whose figures are missing or old: older than an hour, or than it takes for
// measuring to use only 5% of the time, but a day at most.
func (f Figures) Due(now time.Time) func(*site.Site) bool {
	var all time.Duration
	for _, u := range f {
		all += u.Took
	}
	interval := min(max(time.Hour, 20*all), 24*time.Hour)
	return func(s *site.Site) bool { return now.Sub(f.Of(s).At).Abs() >= interval }
}

// batch is how many users share one run of du(1) and of the database client.
const batch = 200

// Measure measures the users that have a site for which wanted returns true, and stores the results. If a part
// cannot be measured, it stores the others and returns an error. It blocks while the storage does not answer.
func Measure(ctx context.Context, server *local.Server, now func() time.Time, wanted func(*site.Site) bool) error {
	rows, err := server.Store.Sites(ctx)
	if err != nil {
		return err
	}
	sites := lists.Map(rows, func(row state.SiteRow) *site.Site { return &row.Site })
	users := lists.Group(sites, key)
	due := slices.DeleteFunc(slices.Sorted(maps.Keys(users)), func(user string) bool { return !slices.ContainsFunc(users[user], wanted) })
	owners, err := server.Store.Owners(ctx)
	if err != nil || len(due) == 0 {
		return err
	}
	domains := subdirectories(filepath.Join("/", server.Root, mailserver.Mailboxes))
	mail := lists.Group(domains, func(dir string) string { return owners.Of(filepath.Base(dir)).User })
	var first error
	for some := range slices.Chunk(due, batch) {
		at, took := now(), wait.Stopwatch()
		results, failed := measure(ctx, server, users, mail, some)
		_, low := Low(server)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		first = cmp.Or(first, failed)
		err := update(server, func(f Figures) {
			maps.DeleteFunc(f, func(user string, _ Usage) bool { return users[user] == nil })
			for i, user := range some {
				results[i].At, results[i].Took = at, took()/time.Duration(len(some))
				f[user] = results[i].after(f[user], low)
			}
		})
		if err != nil {
			return err
		}
	}
	return first
}

// update changes the stored figures. The daemon and a tool may do that at the same time.
func update(server *local.Server, change func(Figures)) error {
	if err := atomicfile.MkdirAll(server.Run, 0o700); err != nil {
		return err
	}
	lock, err := flock.File(filepath.Join(server.Run, "disk.lock"), flock.Lock)
	if err != nil {
		return err
	}
	defer lock.Close()
	f := Read(server)
	change(f)
	return atomicfile.WriteJSON(server.DiskUsage, f)
}

// measure returns the usage of some users, without the times. mail has the directories of each user's mail domains.
func measure(ctx context.Context, server *local.Server, users map[string][]*site.Site, mail map[string][]string, some []string) ([]Usage, error) {
	type parts struct{ files, databases, mail []string }
	results, of := make([]Usage, len(some)), make([]parts, len(some))
	var dirs, databases []string
	disk, low := Low(server)
	countInodes := disk.LowOnInodes()
	for i, user := range some {
		p, first := &of[i], users[user][0]
		if space, err := (account.Homes{Root: server.Root}).Space(first); err == nil && !countInodes { // with quotas, the file system knows
			results[i].Files = &space.Used
		} else {
			p.files = usersEntries(filepath.Join("/", server.Root, first.Dir), first.UID)
		}
		for _, s := range users[user] {
			p.databases = append(p.databases, s.DatabaseNames()...)
		}
		p.databases, p.mail = lists.Unique(p.databases), mail[first.User]
		dirs, databases = slices.Concat(dirs, p.files, p.mail), append(databases, p.databases...)
	}
	onDisk, err := du(ctx, "--block-size=1", dirs, low)
	var inodes map[string]int64
	if countInodes && err == nil {
		inodes, err = du(ctx, "--inodes", dirs, low)
	}
	inDatabases, failed := database.Sizes(ctx, server, databases)
	for i := range results {
		if results[i].Files == nil {
			results[i].Files = sum(onDisk, of[i].files)
		}
		for _, dir := range slices.Concat(of[i].files, of[i].mail) {
			results[i].Inodes += inodes[dir]
		}
		results[i].Databases, results[i].Mail = sum(inDatabases, of[i].databases), sum(onDisk, of[i].mail)
	}
	return results, errors.Join(err, failed)
}

// usersEntries returns the paths that count in a site's directory. As with a quota, root's database dumps do not.
func usersEntries(dir string, uid uint32) []string {
	if info, err := os.Stat(dir); err == nil && info.Sys().(*syscall.Stat_t).Uid == uid { // the first release's layout
		return []string{dir}
	}
	return subdirectories(dir)
}

func subdirectories(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // A missing directory takes no space.
	for _, e := range entries {
		if e.IsDir() {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// sum adds up the sizes of names. It returns nil if none of them has one.
func sum(sizes map[string]int64, names []string) *int64 {
	total, found := int64(0), false
	for _, name := range names {
		size, known := sizes[name]
		total, found = total+size, found || known
	}
	if !found {
		return nil
	}
	return &total
}

// du returns the space or inodes that each directory takes up. du(1) follows no symbolic link, counts hard links once, and
// copes with trees of any depth.
func du(ctx context.Context, unit string, dirs []string, urgent bool) (map[string]int64, error) {
	if dirs == nil {
		return nil, nil
	}
	niceness := "-n10"
	if urgent {
		niceness = "-n0"
	}
	cmd := command.New(ctx, "nice", niceness, "du", "--summarize", "--one-file-system", unit, "--null", "--files0-from=-")
	cmd.Stdin = strings.NewReader(strings.Join(dirs, "\x00") + "\x00")
	out, err := cmd.Output()
	if err != nil && (len(out) == 0 || cmd.ProcessState.ExitCode() != 1) { // it also fails when a file vanishes meanwhile
		return nil, fmt.Errorf("du: %w", err)
	}
	sizes := map[string]int64{}
	for line := range bytes.SplitSeq(out, []byte{0}) {
		number, dir, _ := strings.Cut(string(line), "\t")
		if size, err := strconv.ParseInt(number, 10, 64); err == nil {
			sizes[dir] = size
		}
	}
	return sizes, nil
}
