package backup

import (
	"errors"
	"os"
	"path"
	"time"

	"iwx/lib/database"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// DatabaseUntil restores the database of a site as it was just before a time: it takes the last dump before then, and
// replays the binary logs.
func (r *Recovery) DatabaseUntil(of *site.Database, request database.Request, until time.Time) error {
	if until = until.Truncate(time.Second); until.After(r.Now()) {
		return fault.Hint(fault.New(fault.Usage, "--until: %s is in the future", timeText(until)), "the time here is %s", r.Now().Local().Format(time.DateTime+" MST"))
	}
	server, err := database.Open(r.ctx, r.Server)
	if err == nil {
		_, err = server.CheckReplayable(r.ctx)
	}
	if err != nil {
		return err
	}
	if err := r.checkHolder(of, until); err != nil {
		return err
	}
	return r.withDumpBefore(of, until, func(dump string, position database.Position) error {
		if r.DryRun {
			return r.Printf("would restore database %s from the dump of %s, and replay the binary logs until %s\n", of.Name, timeText(position.At), timeText(until))
		}
		stage, err := snapshot.NewWorkStage(r.Server)
		if err != nil {
			return err
		}
		defer stage.Remove()
		done := r.AnnounceIfSlow("replay the binary logs of database " + of.Name)
		replayed, err := server.Replay(r.ctx, of, database.Replay{Dump: dump, Position: position, Until: until, Dir: stage.Dir, Scratch: "/var/tmp"})
		if done(); err != nil {
			return fault.Errorf("database %s is unchanged: %w", of.Name, err)
		}
		r.Notef("replayed %s between the dump of %s and %s", human.Count(replayed.Transactions, "transaction", "transactions"), timeText(position.At), until.Local().Format(time.DateTime+" MST"))
		r.WarnAll(replayed.Warnings)
		request.Dump = replayed.Dump
		return r.loadDatabase(of, request)
	})
}

// checkHolder fails if the binary logs of a time are not those of the present owner of a database. They know only its
// name, which can pass from one account to another.
func (r *Recovery) checkHolder(of *site.Database, until time.Time) error {
	if err := r.readHistory(); err != nil {
		return err
	}
	holder := r.history.holderOf(of.Name, until)
	if holder != nil && holder.UID != of.Site.UID && holder.Domain != of.Site.Domain {
		err := fault.New(fault.Failed, "at %s, the database with the name %s belonged to site %s of another account", timeText(until), of.Name, holder.Domain)
		return fault.Hint(err, "choose another time")
	}
	tenures := r.history.tenures(identityOf(of.Site))
	if len(tenures) > 0 && until.Before(of.Site.CreatedAt) {
		err := fault.New(fault.Failed, "at %s, site %s belonged to account %s, so database %s did not exist yet", timeText(until), of.Site.Domain, tenures[0].user, of.Name)
		return fault.Hint(err, "restore a dump of that time, with --at instead of --until")
	}
	return nil
}

// withDumpBefore calls use with the last dump of a site's database before a time, among those with a known position.
func (r *Recovery) withDumpBefore(of *site.Database, until time.Time, use func(dump string, p database.Position) error) error {
	text, _ := os.ReadFile(r.onDisk(database.PositionsFile)) // The snapshots have their own.
	p, last := database.ParsePositions(text)[of.Name], r.onDisk(database.DumpOf(of))
	missing := fault.Hint(fault.New(fault.Failed, "database %s has no dump from before %s whose place in the binary logs is known", of.Name, timeText(until)),
		"restore a dump alone, with --at instead of --until; to list them: iwx-backup list %s --path %s", of.Site.Domain, dumpNames(of)[0])
	if r.Config.Backup.Repository == "" {
		missing = fault.Hint(missing, "without backup.repository, only the last hourly dump is kept")
	}
	before := until
	if info, err := os.Stat(last); err == nil && p.Describes(info.Size(), info.ModTime()) && !p.At.After(until) {
		if before, missing = p.At.Add(-1), use(last, p); !errors.Is(missing, database.ErrChangedInDump) {
			return missing
		}
	}
	if r.Config.Backup.Repository == "" {
		return missing
	}
	o, err := r.originOf(of.Site)
	if err == nil {
		err = r.connect()
	}
	if err != nil {
		return err
	}
	const enough = 12
	list := o.own(r.snapshots)
	for len(list) > 1 && list[1].Time.After(until) { // The first snapshot after that time may have an earlier dump.
		list = list[1:]
	}
	for _, from := range list[:min(len(list), enough)] {
		if text, err = r.repository.ReadFile(r.ctx, from, database.PositionsFile); err != nil {
			return err
		}
		if p = database.ParsePositions(text)[of.Name]; p.Log == "" || p.At.After(before) {
			continue
		}
		found, isRight := snapshot.Copy{Snapshot: from, Path: path.Join(o.dir, dumpNames(of)[0]), Files: 1, Size: p.Size}, false
		if err := r.repository.Walk(r.ctx, from, []string{found.Path}, func(f snapshot.File) { isRight = isRight || f.Path == found.Path && p.Describes(f.Size, f.ModTime) }); err != nil {
			return err
		}
		if !isRight {
			continue
		}
		if r.DryRun {
			return use("", p)
		}
		if missing = r.restoreFor(of.Site, func(stage staged) error { return use(stage.path(found.Path), p) }, found); !errors.Is(missing, database.ErrChangedInDump) {
			break
		}
	}
	return missing
}
