package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"iwx/lib/cluster/failover"
	"iwx/lib/database"
	"iwx/lib/database/recovery"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// This file deals with a primary that cannot be asked anything, because it is dead or frozen.

// pingLimit is how long a working MariaDB may take to answer.
const pingLimit = 3 * time.Second

// rememberPaths records where a working primary keeps its files.
func (r *Replica) rememberPaths(own database.Variables) {
	rec := r.read()
	moved := func(name string) bool { return rec.Own[name] != own[name] }
	if moved("datadir") || moved("log_bin_basename") || moved("socket") || rec.Killed && !r.Held() {
		rec.Own, rec.Killed = own, false
		_ = r.save(rec) // The next call tries again.
	}
}

// Directory returns MariaDB's data directory, or "" if that has never been seen.
func (r *Replica) Directory() string { return r.read().Own["datadir"] }

// Directories returns those of MariaDB's data and binary logs, as far as they have been seen.
func (r *Replica) Directories() (dirs []string) {
	own := r.read().Own
	if own["datadir"] != "" {
		dirs = append(dirs, filepath.Clean(own["datadir"]))
	}
	if own["log_bin_basename"] != "" {
		dirs = append(dirs, filepath.Dir(own["log_bin_basename"]))
	}
	return dirs
}

// WasKilled reports whether this server's MariaDB was broken when it handed over.
func (r *Replica) WasKilled() bool { return r.read().Killed }

// Examine returns MariaDB's part of the vitals. Any answer is a sign of life, even a refusal.
func (r *Replica) Examine(ctx context.Context) (v failover.Vitals) {
	limited, cancel := context.WithTimeout(ctx, pingLimit)
	defer cancel()
	_, err := r.server.Poll(limited, "DO 1")
	v.Absent = errors.Is(err, database.ErrAbsent)
	if v.Silent = v.Absent || limited.Err() != nil && !greets(r.read().Own["socket"]); !v.Silent {
		return v
	}
	if !r.rooted {
		unit, err := systemd.Properties(ctx, r.unit, "MainPID", "InvocationID", "ActiveEnterTimestampMonotonic", "ActiveState", "Result", "LoadState")
		v.PID, _ = strconv.Atoi(unit["MainPID"])
		v.Start, v.Success, v.NoMemory = unit["InvocationID"], unit["ActiveEnterTimestampMonotonic"], unit["Result"] == "oom-kill"
		v.UnitUnknown = err != nil
		v.Stopped = unit["LoadState"] == "masked" || unit["ActiveState"] == "inactive" ||
			unit["ActiveState"] == "deactivating" && unit["Result"] == "success"
	}
	if v.PID == 0 { // It may have been started by hand.
		v.PID = serverIn(r.Directory())
	}
	v.Work = process.Activity(v.PID)
	return v
}

// greets reports whether a server answers at a socket. On an overloaded machine, only the client program may be slow.
func greets(socket string) bool {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer time.AfterFunc(time.Second, func() { conn.Close() }).Stop()
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// serverIn returns the PID of the MariaDB that works in a data directory, or 0.
func serverIn(dir string) int {
	want, _ := os.Stat(dir)
	table, _ := process.List()
	for _, p := range table {
		if p.Name != "mariadbd" && p.Name != "mysqld" {
			continue
		}
		if cwd, err := os.Stat(fmt.Sprintf("/proc/%d/cwd", p.PID)); err == nil && os.SameFile(cwd, want) {
			return p.PID
		}
	}
	return 0
}

// IsBroken reports whether MariaDB does not listen or is frozen. One that is only slow is not broken.
func (r *Replica) IsBroken(ctx context.Context) bool {
	v := r.Examine(ctx)
	return v.Absent || v.PID != 0 && wait.Sleep(ctx, time.Second) == nil && process.Activity(v.PID) == v.Work
}

// kill ends a process, if there is one. Even if that hangs in the kernel, it never confirms a commit again.
func kill(pid int) error {
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("kill MariaDB (PID %d): %w", pid, err)
	}
	return nil
}

// Restart kills a frozen MariaDB with that PID, or starts a dead one if the PID is 0. It does not wait.
func (r *Replica) Restart(ctx context.Context, pid int) error {
	r.Revive(ctx, false)
	return kill(pid)
}

// stopUnit is the transient unit of NoticeStops.
const stopUnit = "iwx-mariadb-stop.service"

// NoticeStops makes "systemctl stop" leave MariaDB inactive, even if it has crashed or cannot start. By itself, systemd
// leaves such a unit failed, which would look like a fault and not like a repair. It does pass the stop on to a unit
// that is part of MariaDB's, which then clears the failure. Each stop ends that unit, so call this regularly.
func (r *Replica) NoticeStops(ctx context.Context) error {
	if r.rooted || atomicfile.Exists("/run/systemd/transient/"+stopUnit) {
		return nil
	}
	unit := r.unit + ".service"
	_, err := command.Output(ctx, "systemd-run", "--quiet", "--collect", "--remain-after-exit", "--unit="+stopUnit,
		"--description=iwx watch for an intended stop of MariaDB", "--property=PartOf="+unit, "--property=Before="+unit,
		"--property=ExecStop=systemctl reset-failed "+unit, "true")
	return err
}

// Seal keeps a broken MariaDB from accepting writes, even if it wakes up or restarts, until Lead is called. It kills
// one that does not answer. If a disk fails or hangs, this may hold only until MariaDB starts again, so the server must be
// fenced.
func (r *Replica) Seal(ctx context.Context, diskFails bool) error {
	record := func() error {
		rec := r.read()
		rec.Killed = true
		return errors.Join(r.Hold(), r.save(rec))
	}
	if diskFails {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _ = input.Wait(limited, func() (any, error) { return nil, record() })
	} else if err := record(); err != nil {
		return err
	}
	v := r.Examine(ctx)
	if !v.Silent {
		limited, cancel := context.WithTimeout(ctx, pingLimit)
		defer cancel()
		if r.server.ExecLocally(limited, "SET GLOBAL read_only = 1") == nil {
			return nil
		}
		v.PID = serverIn(r.Directory())
	}
	if v.PID == 0 && !v.Absent {
		return fault.New(fault.Failed, "cannot stop %s: its process was not found", r.server)
	}
	return kill(v.PID)
}

// syncLapse is how long an observation of noteSync counts. The manager makes one every five seconds.
const syncLapse = 15 * time.Second

// findSync prints two rows while the primary waits for a replica.
const findSync = "SHOW GLOBAL STATUS WHERE Variable_name IN " +
	"('Rpl_semi_sync_master_status', 'Rpl_semi_sync_master_clients') AND Value IN ('ON', '1')"

// noteSync keeps a file fresh while the primary waits for the replica before it confirms a commit. A primary that does
// not answer leaves the file as it is. The file names the current log, because a restarted primary begins a new one and
// at first waits for no replica. rows are the results of findSync and SHOW MASTER STATUS.
func (r *Replica) noteSync(rows []string) {
	if len(rows) == 3 {
		_ = os.WriteFile(r.inSync, []byte(database.Columns(rows[2])[0]), 0o600) // Without it, the replica needs the whole log.
	} else {
		_ = os.Remove(r.inSync)
	}
}

// LogEnd reads the position of the last transaction from the binary log. It reads an unchanged log only once.
func (r *Replica) LogEnd() failover.LogEnd {
	base := r.read().Own["log_bin_basename"]
	logs, _ := filepath.Glob(base + ".[0-9]*[0-9]")
	if base == "" || logs == nil {
		return failover.LogEnd{Error: "no binary log was found"}
	}
	slices.SortFunc(logs, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	last := logs[len(logs)-1]
	if index, err := os.ReadFile(base + ".index"); err == nil && !strings.HasSuffix(string(index), filepath.Base(last)+"\n") {
		return failover.LogEnd{Error: "the binary logs do not match " + base + ".index"}
	}
	newest := r.readLog(last)
	end := newest.end

	// Each start opens a log, even if it then fails. Only the last log with a transaction shows what was interrupted.
	observed, _ := os.ReadFile(r.inSync)
	deciding := newest
	for len(logs) > 1 && deciding.empty && filepath.Base(logs[len(logs)-1]) != string(observed) {
		logs = logs[:len(logs)-1]
		deciding = r.readLog(logs[len(logs)-1])
	}
	end.Confirmed = deciding.end.Confirmed
	seen, err := os.Stat(r.inSync)
	if err != nil || !recovery.RanSince(logs, string(observed)) || wait.FileOlder(seen.ModTime(), deciding.written.Add(-syncLapse)) {
		end.Confirmed = ""
	}
	return end
}

// logSummary is what one binary log says.
type logSummary struct {
	end     failover.LogEnd
	empty   bool // it is intact, and has no transaction
	size    int64
	written time.Time
}

// readLog returns the summary of a log, which it reads only if it has changed.
func (r *Replica) readLog(path string) logSummary {
	info, err := os.Stat(path)
	if err != nil {
		return logSummary{end: failover.LogEnd{Error: err.Error()}}
	}
	summary, known := r.logs[path]
	if known && summary.size == info.Size() && summary.written.Equal(info.ModTime()) {
		return summary
	}
	summary = logSummary{size: info.Size(), written: info.ModTime()}
	summary.end, summary.empty = readLogEnd(path, info)
	if r.logs == nil {
		r.logs = map[string]logSummary{}
	}
	r.logs[path] = summary
	return summary
}

// readLogEnd reads one log. A commit waits a second for the replica, so Confirmed leaves out the transactions of the
// log's last second. It always leaves out the last one, whose time is that of the start of its statement.
func readLogEnd(path string, info os.FileInfo) (end failover.LogEnd, empty bool) {
	all, confirmed, listed, old := gtidSet{}, gtidSet{}, false, ""
	empty = true
	size, err := recovery.ReadGTIDs(path, func(gtid string, _, began int64) {
		all.add(gtid)
		empty = false
		if old != "" {
			confirmed.add(old)
		}
		if began < info.ModTime().Unix()-1 {
			old = gtid
		}
	}, func(earlier []string) {
		listed = true
		all.add(earlier...)
		confirmed.add(earlier...)
	})
	end = failover.LogEnd{Known: err == nil && listed && size >= info.Size(), Position: all.String()}
	if !end.Known {
		end.Error = fmt.Sprintf("%s: %v", path, cmp.Or(err, errors.New("the log is damaged or incomplete")))
	}
	if err == nil && listed { // A crash may have cut the last transaction short.
		end.Confirmed = confirmed.String()
	}
	return end, empty && end.Known
}

// gtidSet has the latest GTID of each replication domain.
type gtidSet map[string]string

func (s gtidSet) add(gtids ...string) {
	for _, gtid := range gtids {
		domain, _, _ := strings.Cut(gtid, "-")
		s[domain] = gtid
	}
}

// String returns the set as MariaDB writes a position.
func (s gtidSet) String() string { return strings.Join(slices.Sorted(maps.Values(s)), ",") }

// Lacks reports whether a broken primary has logged transactions that the replica has not received.
func (r *Replica) Lacks(ctx context.Context, end failover.LogEnd) bool {
	status, err := r.server.ReplicaStatus(ctx)
	return err == nil && status["Gtid_IO_Pos"] != "" && !recovery.Covers(status["Gtid_IO_Pos"], end.Position)
}

// HasAll fails unless the replica has applied every commit of a broken primary. It waits up to limit for transactions
// that it has received. If it was in sync to the end, it may lack those that the failure has interrupted.
func (r *Replica) HasAll(ctx context.Context, end failover.LogEnd, limit time.Duration) error {
	needed := end.Position
	if end.Confirmed != "" && r.Intact(ctx, false) == nil {
		end.Known, needed = true, end.Confirmed
	}
	took := wait.Stopwatch()
	return wait.Until(ctx, wait.Every(replicaCheck), func() (bool, error) {
		own, err := r.server.Settings(ctx)
		if err != nil {
			return false, err
		}
		status, err := r.status(ctx, false)
		applied, applying := own["gtid_slave_pos"], status["Slave_SQL_Running"] == "Yes"
		switch received := recovery.Covers(applied+","+status["Gtid_IO_Pos"], needed); {
		case err != nil:
			return false, err
		case status["Master_User"] != database.ReplicaUser:
			return false, fault.New(fault.Failed, "%s is not a replica, so all writes since the last dumps would be lost", r.server)
		case r.read().Ahead:
			return false, r.aheadError()
		case !end.Known:
			return false, fault.New(fault.Failed, "it is unknown whether the replica has everything (%s), so any writes after GTID %s could be lost", end.Error, applied)
		case recovery.Covers(applied, needed) && status["Last_IO_Errno"] == lostLog: // RESET MASTER starts the GTIDs at 1 again.
			return false, fault.New(fault.Failed,
				"the replica has lost its place in the binary log, so any writes since it stopped could be lost")
		case recovery.Covers(applied, needed):
			return true, nil
		case received && applying && took() < limit:
			return false, nil
		case received && !applying && status["Slave_IO_Running"] != "No": // With both threads stopped, a start discards them.
			return false, fault.Hint(fault.New(fault.Failed, "the replica has stopped applying the writes after GTID %s", applied),
				"on the standby: %s -E -e 'START SLAVE SQL_THREAD; SHOW SLAVE STATUS'", database.OwnClient())
		default:
			return false, fault.New(fault.Failed, "the replica is behind, so the writes after GTID %s, up to %s, could be lost", applied, end.Position)
		}
	})
}
