package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/database"
	"iwx/lib/database/sqldump"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// rebuildHint is the hint for a replica that needs a new copy.
const rebuildHint = "to copy the databases again, run on the standby: iwx-standby rebuild"

var errNoRoom = errors.New("no room for a copy of the databases")

// record is what MariaDB cannot say about its own data. The lock of the mirror protects it.
type record struct {
	Exact      bool   `json:"exact,omitempty"`       // the data has not passed through dumps
	Crash      string `json:"crash,omitempty"`       // the primary's last one before the copy
	HandedOver bool   `json:"handed_over,omitempty"` // this was the primary until a switchover
	Killed     bool   `json:"killed,omitempty"`      // see Seal
	Ahead      bool   `json:"ahead,omitempty"`       // the primary has lost transactions, and may reuse their numbers

	Own       database.Variables `json:"own,omitempty"` // these four are from the last check, in case MariaDB cannot start
	Databases []string           `json:"databases,omitempty"`
	Written   bool               `json:"written,omitempty"` // it has writes of its own
	Swappable bool               `json:"swappable,omitempty"`

	Swap   *swap   `json:"swap,omitempty"`
	Attach *string `json:"attach,omitempty"` // the position of a complete copy that is not replicating yet

	Began    time.Time `json:"began,omitzero"`     // the last copy
	Failed   string    `json:"failed,omitempty"`   // why that did not finish
	Tries    int       `json:"tries,omitempty"`    // automatic copies, each within a day of the one before
	Rebuilds int       `json:"rebuilds,omitempty"` // those that replaced a broken replica
}

func (r *Replica) read() *record {
	rec := &record{}
	_ = atomicfile.ReadJSON(r.record, rec) // the replicas of earlier versions have none
	return rec
}

func (r *Replica) save(rec *record) error { return atomicfile.WriteJSON(r.record, rec) }

// SetHandedOver records whether this server was the primary until a switchover, so that its data may still be current.
func (r *Replica) SetHandedOver(was bool) error { return r.save(&record{HandedOver: was}) }

func (r *Replica) aheadError() error {
	return fault.Hint(fault.New(fault.Failed, "the replica on %s has transactions that the manager's MariaDB lacks, so it is left as it is", r.server.Name),
		"to use the replica's data and give up the manager's later writes, power the manager off, and run on the standby: iwx-standby promote --fenced\nor, %s", rebuildHint)
}

// remember records the facts that rebuild needs.
func (r *Replica) remember(ctx context.Context, own database.Variables) error {
	written, err := r.hasOwnWrites(ctx, own)
	swappable := r.canSwap(ctx, own)
	names, listErr := r.server.Query(ctx, "SHOW DATABASES")
	if err = cmp.Or(err, listErr); err != nil {
		return err
	}
	rec := r.read()
	rec.Own, rec.Written, rec.Swappable, rec.Databases = own, written, swappable, database.Columns(strings.Join(names, "\t"))
	return r.save(rec)
}

// cannotStart reports whether starting MariaDB fails. If an administrator has stopped it, it tries only with force.
func (r *Replica) cannotStart(ctx context.Context, force bool) bool {
	state, _ := systemd.Show(ctx, r.unit, "ActiveState")
	return (force || state == "failed" || state == "activating") && fault.CodeOf(systemd.Do(ctx, "start", r.unit)) == fault.Failed
}

// rebuild replaces a replica with a new copy. Unless that was requested, it refuses if the replica has data that p lacks.
// Nobody can drop a database if MariaDB is dead, so a request then sets that aside with the rest.
func (r *Replica) rebuild(ctx context.Context, p *Primary, rec *record, o *KeepOptions, dead bool) error {
	extra := slices.DeleteFunc(slices.Clone(rec.Databases), func(name string) bool {
		return database.IsSystem(name) || strings.HasPrefix(name, database.StagingPrefix) || strings.HasPrefix(name, database.BusyPrefix) || slices.Contains(p.Databases, name)
	})
	keep, unique := previousCopy, len(extra) > 0 || rec.Written || rec.Ahead || p.wentBack(r.progress())
	switch {
	case len(extra) > 0 && !dead:
		return r.foreignError(extra)
	case !rec.Swappable:
		return fault.Hint(fmt.Errorf("iwx can rebuild it only if the unit %s runs it, with all InnoDB files in its data directory", r.unit),
			"to start over, run this on the standby, and then drop the databases there: %s -e 'STOP SLAVE; RESET SLAVE ALL'", database.OwnClient())
	case unique && !o.Rebuild:
		return fault.Hint(errors.New("it is not rebuilt automatically, because it has writes that the manager lacks"), rebuildHint)
	case unique || dead: // the next rebuild must not delete this copy
		keep += o.Now.Format(sqldump.TimeSuffix)
	}
	return r.replace(ctx, p, rec.Own, rec, o, keep, true)
}

// replace swaps in a new copy, and moves this server's files to keep. Automatic copies back off from a minute to 17 hours.
func (r *Replica) replace(ctx context.Context, p *Primary, own database.Variables, rec *record, o *KeepOptions, keep string, isReplica bool) (err error) {
	since := wait.Since(rec.Began, o.Now)
	if o.Rebuild || since > 24*time.Hour {
		rec.Tries, rec.Rebuilds = 0, 0
	}
	if pause := 15 * time.Second << (2 * min(rec.Tries, 6)); rec.Tries > 0 && since < pause {
		return fault.Hint(fault.Errorf("%s; the next copy starts after %s", cmp.Or(rec.Failed, "it has broken again since its last rebuild"), rec.Began.Add(pause).UTC().Format(time.RFC3339)), rebuildHint)
	}
	dir, wasExact := own["datadir"], rec.Exact
	_ = os.RemoveAll(filepath.Join(dir, newCopy)) // a copy may have been killed
	size, err := p.ask(ctx, wantSize)
	disk, diskErr := host.FilesystemOf(dir)
	if need := size.Size + size.Size/10; err != nil || diskErr != nil || int64(disk.Free) < need {
		return cmp.Or(err, diskErr, fault.Hint(fault.Errorf("%s has %w, which needs %s", r.server.Name, errNoRoom, human.Size(need)), "free up space on that server: df -h %s; du -sh %s", dir, filepath.Join(dir, ".iwx/*")))
	}
	if rec.Began, rec.Failed = o.Now, "the last copy of the databases was interrupted"; !o.Rebuild {
		rec.Tries++
	}
	if err := r.save(rec); err != nil {
		return err
	}
	o.Notef("copying the manager's databases; this server's data will be kept in %s", filepath.Join(dir, keep))
	position, err := r.receive(ctx, p, own)
	if err != nil {
		rec.Failed = "the last copy of the databases failed: " + fault.Message(err)
		return cmp.Or(err, os.RemoveAll(filepath.Join(dir, newCopy)), r.save(rec))
	}
	if err := o.Replacing(); err != nil {
		return err
	}
	if isReplica && !o.Rebuild {
		rec.Rebuilds++
	}
	*rec = record{Exact: p.hasFormatOf(own), Own: own, Swappable: true, Crash: p.Crash, Began: rec.Began, Tries: rec.Rebuilds, Rebuilds: rec.Rebuilds}
	rec.Swap, rec.Attach = &swap{Dir: dir, Keep: keep, WasExact: wasExact}, &position
	if err := r.save(rec); err != nil {
		return err
	}
	return r.finishSwap(ctx, rec)
}

// Remark returns what an administrator should know about a replica that can take over, and whether that is urgent.
func (r *Replica) Remark(ctx context.Context, p *Primary, now time.Time) (text, hint string, urgent bool) {
	rec := r.read()
	if own, err := r.server.Settings(ctx); err == nil && (lastCrash(own) != "" || p.Crash != "" && p.Crash != rec.Crash) {
		files, _ := fs.Glob(os.DirFS(own["datadir"]), "*/*.M[YA]D")
		if files = slices.DeleteFunc(files, func(file string) bool { return database.IsSystem(filepath.Dir(file)) }); len(files) > 0 {
			return "MariaDB has crashed on the manager or the standby, so these MyISAM and Aria tables may be damaged: " + human.JoinAtMost(files, 5),
				"check them on the manager: mariadb-check --all-databases --auto-repair\nthen, " + rebuildHint, true
		}
	}
	switch {
	case rec.Failed != "":
		return rec.Failed + "; the existing replica is still in use", rebuildHint, true
	case rec.Rebuilds > 1 && wait.Since(rec.Began, now) < 24*time.Hour:
		return fmt.Sprintf("the replica keeps breaking, and has been rebuilt %d times", rec.Rebuilds), "to see why, run on the standby: journalctl -u " + r.unit, true
	case !rec.Exact:
		return "it was copied from dumps, which lock no MyISAM tables, and up to version 0.2.3387 rounded FLOAT values",
			"an exact copy needs mariadb-backup and the same release series of MariaDB on both servers; " + rebuildHint, false
	}
	return "", "", false
}
