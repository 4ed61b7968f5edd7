package walmode

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/site/phpfpm"
	"iwx/lib/site/unit"
	"iwx/lib/state"
	"iwx/lib/sys/command"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// Watcher is the part of the manager's daemon that decides which accounts run only on the manager.
type Watcher struct {
	Server    *local.Server
	Log       *slog.Logger
	Tool      func(ctx context.Context, name string, args ...string) *exec.Cmd
	Members   func() []cluster.Registration
	Switching func() bool
}

const (
	reviewEvery = 5 * time.Second // for the known databases
	retryAfter  = time.Minute     // if an account could not be moved
	moveLimit   = 10 * time.Minute
	boardName   = "SQLite"
)

// Run watches the shares until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	defer w.Server.Board.Set(boardName, nil)
	finder := newFinder(w.Server)
	var reviewedAt time.Time
	round := func() error {
		if err := finder.update(ctx); err != nil {
			return err
		}
		if !finder.isNew && (len(finder.found) == 0 || wait.Ago(reviewedAt, w.Server.Now()) < reviewEvery) {
			return nil
		}
		finder.recheck(ctx)
		finder.isNew, reviewedAt = false, w.Server.Now()
		list, err := w.review(ctx, finder.found)
		if err == nil && finder.isComplete && ctx.Err() == nil {
			w.Server.Board.Set(boardName, list)
		}
		return err
	}
	pause := daemon.Every(time.Second).OnError(10 * time.Second)
	return daemon.Repeat(ctx, w.Log, "cannot search the shares for SQLite databases", pause, func(context.Context) error {
		if w.Switching() {
			return nil
		}
		_, err := input.Wait(ctx, func() (none struct{}, _ error) { return none, round() }) // The share can hang.
		return err
	})
}

// review moves the accounts that are in the wrong place, forgets the findings that are settled, and returns the conditions.
func (w *Watcher) review(ctx context.Context, found map[string]*finding) (list []condition.Condition, err error) {
	var applications []*finding
	var moved []string
	for _, dir := range slices.Sorted(maps.Keys(found)) {
		f := found[dir]
		rows, err := w.Server.Store.SitesOfUser(ctx, f.uid)
		if err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(rows, func(row state.SiteRow) bool { return row.Deleted })
		switch {
		case f.uid == 0 && f.file != "":
			applications = append(applications, f)
			continue
		case len(rows) == 0 || f.file == "" && countMoved(rows) == 0:
			delete(found, dir)
			continue
		}
		isMoved, problem := w.place(ctx, f, rows)
		if problem != nil {
			list = append(list, *problem)
		} else if isMoved {
			moved = append(moved, site.Domains(state.PresentSites(rows))...)
		}
	}
	if len(w.Members()) == 0 {
		return nil, nil
	}
	if moved != nil {
		list = append(list, movedNote(moved))
	}
	warnings, err := applicationWarnings(ctx, w.Server, applications)
	return append(list, warnings...), err
}

// place has an account run where its finding says, unless something is in the way. problem is nil if its writes are safe.
func (w *Watcher) place(ctx context.Context, f *finding, rows []state.SiteRow) (isMoved bool, problem *condition.Condition) {
	first := &rows[0].Site
	if f.file == "" {
		return !w.move(ctx, f, first, false), nil
	}
	if old := w.oldNodes(); old != nil {
		if countMoved(rows) > 0 { // An old node ignores that, so it has to be sent again after the upgrade.
			w.move(ctx, f, first, false)
		}
		why := "iwx is too old on " + human.JoinAtMost(old, 5)
		return false, blockedWarning(first, f.file, why, "upgrade the nodes; see iwx-upgrade(7)")
	}
	if countMoved(rows) < len(rows) {
		if why := w.whyUnable(rows); why != "" {
			return false, blockedWarning(first, f.file, why, "iwx-site check "+first.Domain)
		}
		if !w.move(ctx, f, first, true) {
			return false, blockedWarning(first, f.file, f.failure, "iwx-site check "+first.Domain)
		}
	}
	if w.lacksCron(rows) {
		return true, cronWarning(first)
	}
	return true, nil
}

// countMoved returns how many of an account's sites are ManagerOnly. A change that calls Applies only marks its own sites.
func countMoved(rows []state.SiteRow) (n int) {
	for i := range rows {
		if rows[i].ManagerOnly {
			n++
		}
	}
	return n
}

// Applies reports whether the Watcher would move a site's account to the manager. It searches all of its files.
func Applies(ctx context.Context, server *local.Server, s *site.Site) (bool, error) {
	if searchAccount(ctx, placeOf(server.Root, s)) == "" {
		return false, nil
	}
	nodes, err := server.Store.Members(ctx)
	hasOld := slices.ContainsFunc(nodes, func(node cluster.Node) bool { return node.Protocol < cluster.ProtocolWALMode })
	return err == nil && !hasOld, err
}

func (w *Watcher) oldNodes() (names []string) {
	for _, node := range w.Members() {
		if node.Protocol < cluster.ProtocolWALMode {
			names = append(names, node.Name)
		}
	}
	return names
}

// whyUnable returns what keeps the manager from running an account alone, or "".
func (w *Watcher) whyUnable(rows []state.SiteRow) string {
	if w.lacksCron(rows) {
		return "cron is not running there"
	}
	units := unit.On(w.Server.Root, nil)
	for i := range rows {
		spec := &rows[i].Spec
		if !unit.Needed(spec) {
			continue
		}
		if err := phpfpm.Check(w.Server.Root, spec); err != nil {
			return fault.Message(err)
		}
		if why := units.WhyStopped(); why != "" {
			return why
		}
	}
	return ""
}

// lacksCron reports whether an account has cron jobs that the manager would not run. cron reads nothing below --root.
func (w *Watcher) lacksCron(rows []state.SiteRow) bool {
	hasJobs := slices.ContainsFunc(rows, func(row state.SiteRow) bool { return !row.Suspended && crontab.Of(&row.Site) != nil })
	return hasJobs && !w.Server.Sandboxed() && !crontab.Cron{Paths: w.Server.Paths}.Runs()
}

// move changes ManagerOnly for the account of a site, and reports whether that has worked. iwx-site makes the change, so
// that the daemon need not link the code for it.
func (w *Watcher) move(ctx context.Context, f *finding, s *site.Site, managerOnly bool) bool {
	if f.failure != "" && wait.Ago(f.failedAt, w.Server.Now()) < retryAfter {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, moveLimit)
	defer cancel()
	messages, err := command.Messages(w.Tool(ctx, "iwx-site", "place", fmt.Sprint(s.UID), fmt.Sprint("--manager-only=", managerOnly)))
	if err != nil {
		line, _, _ := strings.Cut(strings.TrimPrefix(messages, "iwx-site: "), "\n")
		f.failure, f.failedAt = cmp.Or(line, err.Error()), w.Server.Now()
		w.Log.Warn("cannot change where a user's sites run", "user", s.User, "error", f.failure)
		return false
	}
	f.failure = ""
	if managerOnly {
		w.Log.Info("a user's sites now run only on the manager, because of SQLite's WAL mode", "user", s.User, "database", f.file)
	} else {
		w.Log.Info("a user's sites run on all servers again", "user", s.User)
	}
	return true
}
