package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"iwx/lib/sys/conf"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

// Expired returns the snapshots that the settings no longer keep; list is sorted with the newest first. It keeps
//
//   - all from the last keep_hourly hours, and those that seem to be from the future;
//   - those with a name;
//   - the newest complete one of each of the last keep_daily days, keep_weekly weeks and keep_monthly months that
//     have one;
//   - for each domain of which the newest one lacks something, the last one that does not.
//
// So snapshots that fail or are partial never displace good ones. restic's own policy cannot express that.
func Expired(list []Snapshot, keep conf.Backup, now time.Time) (expired []Snapshot) {
	days, weeks, months, wanted := map[string]bool{}, map[string]bool{}, map[string]bool{}, Lacks{}
	if len(list) > 0 {
		wanted = list[0].Lacks()
	}
	first := func(periods map[string]bool, most int, period string) bool {
		if periods[period] || len(periods) == most {
			return false
		}
		periods[period] = true
		return true
	}
	for i, s := range list {
		age := wait.Since(s.Time, now)
		if age == wait.Long {
			continue
		}
		kept := i == 0 || s.Names() != nil || age <= time.Duration(keep.KeepHourly)*time.Hour
		if !s.Partial() {
			kept = first(days, keep.KeepDaily, s.Time.Local().Format(time.DateOnly)) || kept
			kept = first(weeks, keep.KeepWeekly, fmt.Sprint(s.Time.Local().ISOWeek())) || kept
			kept = first(months, keep.KeepMonthly, s.Time.Local().Format("2006-01")) || kept
			lacks := s.Lacks()
			for domain := range wanted {
				if lacks.Of(domain) == "" {
					kept = true
					delete(wanted, domain)
				}
			}
		}
		if !kept {
			expired = append(expired, s)
		}
	}
	return expired
}

// ErrInUse is the error of Prune while another process on this server uses the repository.
var ErrInUse = errors.New("the repository is in use")

// Prune removes expired snapshots and binary logs, and the data that no snapshot needs. It also works in a full repository,
// as long as restic can write its lock there.
func (r *Repository) Prune(ctx context.Context, now time.Time) (err error) {
	defer func() { err = errors.Join(err, r.await(ctx, flock.TryShare, "wait until old snapshots are removed")) }()
	if err := flock.TryLock(r.lock); err != nil {
		return ErrInUse
	}
	list, err := r.Snapshots(ctx, now)
	if err != nil {
		return err
	}
	logs, err := r.logSnapshots(ctx)
	if err != nil {
		return err
	}
	idOf := func(s Snapshot) string { return s.ID }
	ids := lists.Map(Expired(list, r.settings, now), idOf)
	kept := lists.Filter(list, func(s Snapshot) bool { return !slices.Contains(ids, s.ID) })
	ids = append(ids, lists.Map(expiredLogs(logs, kept, now), idOf)...)
	if len(ids) > 0 {
		if err := r.command(ctx, append([]string{"forget"}, ids...)...); err != nil {
			return err
		}
	}

	// restic writes new packs and a new index before it deletes anything. Without room, do without the packs, and as
	// a last resort delete the index first. If that is interrupted, Repair rebuilds the index from the packs.
	if err = r.command(ctx, "prune"); errors.Is(err, ErrFull) {
		err = r.command(ctx, "prune", "--max-repack-size", "0")
	}
	if errors.Is(err, ErrFull) && failedWith(err, "<index/", "/index/") {
		var config struct{ ID string }
		if err = r.decode(ctx, &config, "cat", "config", "--no-lock"); err == nil {
			err = r.command(ctx, "prune", "--unsafe-recover-no-free-space", config.ID)
		}
	}
	return err
}
