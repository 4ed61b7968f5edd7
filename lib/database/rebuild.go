package database

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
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
	Ahead      bool   `json:"ahead,omitempty"`       // the primary has lost transactions, and may reuse their numbers

	Swap   *swap   `json:"swap,omitempty"`
	Attach *string `json:"attach,omitempty"` // the position of a complete copy that is not replicating yet

	Began    time.Time `json:"began,omitzero"`     // the last copy
	Failed   string    `json:"failed,omitempty"`   // why that did not finish
	Tries    int       `json:"tries,omitempty"`    // automatic copies, each within a day of the one before
	Rebuilds int       `json:"rebuilds,omitempty"` // those that replaced a broken replica
}

func (r *Replica) read() *record {
	rec := &record{}
	text, _ := os.ReadFile(r.record)
	_ = json.Unmarshal(text, rec) // the replicas of earlier versions have none
	return rec
}

func (r *Replica) save(rec *record) error {
	text, _ := json.Marshal(rec)
	return atomicfile.Write(r.record, text, 0o600)
}

// SetHandedOver records whether this server was the primary until a switchover, so that its data may still be current.
func (r *Replica) SetHandedOver(was bool) error { return r.save(&record{HandedOver: was}) }

// isAhead reports whether the replica has received transactions that p lacks. status must be older than p.
func isAhead(p *Primary, status map[string]string) bool {
	return !covers(cmp.Or(p.Settings["gtid_current_pos"], p.Settings["gtid_binlog_pos"]), status["Gtid_IO_Pos"]) || strings.Contains(status["Last_IO_Error"], "not in the master's binlog")
}

func (r *Replica) aheadError() error {
	return fault.Hint(fault.New(fault.Failed, "the replica on %s has transactions that the manager's MariaDB lacks, so it is left as it is", r.server.Name),
		"to use the replica's data and give up the manager's later writes, power the manager off, and run on the standby: iwx-standby promote --fenced\nor, %s", rebuildHint)
}

// rebuild replaces a replica with a new copy. Unless that was requested, it refuses if the replica has writes of its own.
func (r *Replica) rebuild(ctx context.Context, p *Primary, own variables, rec *record, o *KeepOptions) error {
	list, _, err := r.server.schemas(ctx)
	if err != nil || p.Databases == nil {
		return cmp.Or(err, fault.Hint(errors.New("the manager's version of iwx cannot rebuild a replica"), "upgrade iwx on the manager"))
	}
	var extra []string
	for _, d := range list {
		if d.used && !strings.HasPrefix(d.Name, stagingPrefix) && !slices.Contains(p.Databases, d.Name) {
			extra = append(extra, d.Name)
		}
	}
	if extra != nil {
		return r.foreignError(extra)
	}
	_, written, err := r.server.lastWrite(ctx, own)
	if written && !o.Rebuild {
		return cmp.Or(err, fault.Hint(errors.New("it is not rebuilt automatically, because it has writes that the manager lacks"), rebuildHint))
	}
	keep := previousCopy
	if written || rec.Ahead { // the next rebuild must not delete this copy
		keep += o.Now.Format(timeSuffix)
	}
	return r.replace(ctx, p, own, rec, o, keep, true)
}

// replace copies the primary's data over this server's, and keeps that: in keep, or as dumps if a physical copy is not
// possible. Automatic copies back off from a minute to 17 hours.
func (r *Replica) replace(ctx context.Context, p *Primary, own variables, rec *record, o *KeepOptions, keep string, isReplica bool) (err error) {
	since := wait.Since(rec.Began, o.Now)
	if o.Rebuild || since > 24*time.Hour {
		rec.Tries, rec.Rebuilds = 0, 0
	}
	if pause := 15 * time.Second << (2 * min(rec.Tries, 6)); rec.Tries > 0 && since < pause {
		return fault.Hint(fault.Errorf("%s; the next copy starts after %s", cmp.Or(rec.Failed, "it has broken again since its last rebuild"), rec.Began.Add(pause).UTC().Format(time.RFC3339)), rebuildHint)
	}
	dir := own["datadir"]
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
	position, exact := "", r.canSwap(ctx, p, own)
	if dumps := filepath.Join(o.Dumps, filepath.Base(keep)+"-replica"); exact {
		o.Notef("copying the manager's databases; this server's data will be kept in %s", filepath.Join(dir, keep))
		position, err = r.receiveFiles(ctx, p, dir)
	} else if err = r.Retire(ctx, dumps); err == nil {
		o.Notef("the previous replica is saved in %s", dumps)
		err = r.server.execLocally(ctx, "STOP SLAVE", "RESET SLAVE ALL")
	}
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
	*rec = record{Exact: exact, Crash: p.Crash, Began: rec.Began, Tries: rec.Rebuilds, Rebuilds: rec.Rebuilds}
	if !exact {
		return r.seed(ctx, p, own, rec, o)
	}
	rec.Swap, rec.Attach = &swap{Dir: dir, Keep: keep}, &position
	if err := r.save(rec); err != nil {
		return err
	}
	return r.finishSwap(ctx, rec)
}

// Remark returns what an administrator should know about a replica that can take over, and whether that is urgent.
func (r *Replica) Remark(ctx context.Context, p *Primary, now time.Time) (text, hint string, urgent bool) {
	rec := r.read()
	if own, err := r.server.settings(ctx); err == nil && (lastCrash(own) != "" || p.Crash != "" && p.Crash != rec.Crash) {
		files, _ := fs.Glob(os.DirFS(own["datadir"]), "*/*.M[YA]D")
		if files = slices.DeleteFunc(files, func(file string) bool { return isSystem(filepath.Dir(file)) }); len(files) > 0 {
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
		return "it was copied from dumps, which round FLOAT values", "an exact copy needs mariadb-backup and the same version of MariaDB on both servers; " + rebuildHint, false
	}
	return "", "", false
}
