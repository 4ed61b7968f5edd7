package backup

import (
	"errors"
	"os"
	"path"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/database/sqldump"
	"iwx/lib/site"
	"iwx/lib/snapshot"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
)

// DatabaseUntil restores the database of a site as it was just before a time: it takes the last dump before then, and
// replays the binary logs.
func (r *Recovery) DatabaseUntil(of *site.Database, request sqldump.Request, until time.Time) error {
	defer r.renewCaches()
	until = until.Truncate(time.Second)
	if until.After(r.Now()) {
		return fault.Hint(fault.New(fault.Usage, "--until: %s is in the future", timeText(until)), "the time here is %s", r.Now().Local().Format(time.DateTime+" MST"))
	}
	server, err := database.Open(r.ctx, r.Server)
	if err == nil {
		err = recovery.CheckReplayable(r.ctx, server)
	}
	if err != nil {
		return err
	}
	if err := r.checkHolder(of, until); err != nil {
		return err
	}
	stage, err := snapshot.NewWorkStage(r.Server)
	if err != nil {
		return err
	}
	defer stage.Remove()
	finder := &logFinder{Recovery: r, dir: stage.Dir, until: until}
	err = r.withDumpBefore(of, finder, func(dump string, position sqldump.Position, logs []recovery.BinaryLog) error {
		if r.DryRun {
			return r.Printf("would restore database %s from the dump of %s, and replay the binary logs until %s\n", of.Name, timeText(position.At), timeText(until))
		}
		if err := finder.fetch(logs); err != nil {
			return err
		}
		done := r.AnnounceIfSlow("replay the binary logs of database " + of.Name)
		replay := recovery.Replay{Dump: dump, Position: position, Until: until, Logs: logs, Dir: stage.Dir, Scratch: "/var/tmp"}
		replayed, err := recovery.Run(r.ctx, server, of, replay)
		done()
		if err != nil {
			return fault.Errorf("database %s is unchanged: %w", of.Name, err)
		}
		r.Notef("replayed %s between the dump of %s and %s", human.Count(replayed.Transactions, "transaction", "transactions"), timeText(position.At), until.Local().Format(time.DateTime+" MST"))
		r.WarnAll(replayed.Warnings)
		request.Dump = replayed.Dump
		return r.loadDatabase(of, request)
	})
	return finder.explain(of, err)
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

// mayTryEarlier reports whether an earlier dump may work after this error.
func mayTryEarlier(err error) bool {
	return errors.Is(err, recovery.ErrChangedInDump) || errors.Is(err, recovery.ErrUnusableDump)
}

// useDump restores from a dump with its position, and the logs that lead on from there.
type useDump func(dump string, p sqldump.Position, logs []recovery.BinaryLog) error

// withDumpBefore calls use with the last dump of a site's database from which the binary logs lead to the finder's time.
func (r *Recovery) withDumpBefore(of *site.Database, finder *logFinder, use useDump) error {
	until := finder.until
	text, _ := os.ReadFile(r.onDisk(sqldump.PositionsFile)) // The snapshots have their own.
	positions := sqldump.ParsePositions(text)
	p, last := positions[of.Name], r.onDisk(sqldump.DumpOf(of))
	base := sqldump.Base{}.Later(r.Root, of, positions, until)
	missing := fault.Hint(fault.New(fault.Failed, "database %s has no dump from before %s whose place in the binary logs is known", of.Name, timeText(until)),
		"restore a dump alone, with --at instead of --until; to list them: iwx-backup list %s --path %s", of.Site.Domain, dumpNames(of)[0])
	if r.Config.Backup.Repository == "" {
		missing = fault.Hint(missing, "without backup.repository, only the last hourly dump is kept")
	}
	var tried time.Time
	if info, err := os.Stat(last); err == nil && p.Describes(info.Size(), info.ModTime()) && !p.At.After(until) {
		logs, err := finder.route(p)
		if err == nil {
			err = use(last, p, logs)
		}
		// After a takeover, the position on this server can be older than those in the snapshots, and so lie before a gap.
		_, isGap := errors.AsType[*recovery.Gap](err)
		if !isGap && !mayTryEarlier(err) {
			return err
		}
		tried, missing = p.At, err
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
		if text, err = r.repository.ReadFile(r.ctx, from, sqldump.PositionsFile); err != nil {
			return err
		}
		positions = sqldump.ParsePositions(text)
		p = positions[of.Name]
		base = base.Later(r.Root, of, positions, until) // This server may have become the manager since.
		if p.Log == "" || p.At.After(until) || p.At.Equal(tried) {
			continue
		}
		if p.At.Before(base.At) { // The logs do not lead across the restore.
			break
		}
		logs, err := finder.route(p)
		if mayTryEarlier(err) {
			missing = err
			continue
		}
		if err != nil {
			return err
		}
		found, isRight := snapshot.Copy{Snapshot: from, Path: path.Join(o.dir, dumpNames(of)[0]), Files: 1, Size: p.Size}, false
		if err := r.repository.Walk(r.ctx, from, []string{found.Path}, func(f snapshot.File) { isRight = isRight || f.Path == found.Path && p.Describes(f.Size, f.ModTime) }); err != nil {
			return err
		}
		if !isRight {
			continue
		}
		if r.DryRun {
			return use("", p, logs)
		}
		missing = r.restoreFor(of.Site, func(stage staged) error { return use(stage.path(found.Path), p, logs) }, found)
		if !mayTryEarlier(missing) {
			return missing
		}
	}
	if base.File == "" || base.At.Equal(tried) {
		return missing
	}
	logs, err := finder.route(base.Position)
	if err != nil {
		return err
	}
	return use(base.File, base.Position, logs)
}
