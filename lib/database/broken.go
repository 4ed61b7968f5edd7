package database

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
	"iwx/lib/sys/fault"
	"iwx/lib/sys/process"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// This file deals with a primary that cannot be asked anything, because it is dead or frozen.

// pingLimit is how long a working MariaDB may take to answer.
const pingLimit = 3 * time.Second

// rememberPaths records where a working primary keeps its files.
func (r *Replica) rememberPaths(own variables) {
	rec := r.read()
	moved := func(name string) bool { return rec.Own[name] != own[name] }
	if moved("datadir") || moved("log_bin_basename") || moved("socket") || rec.Killed && !r.Held() {
		rec.Own, rec.Killed = own, false
		_ = r.save(rec) // The next call tries again.
	}
}

// Directory returns MariaDB's data directory, or "" if that has never been seen.
func (r *Replica) Directory() string { return r.read().Own["datadir"] }

// WasKilled reports whether this server's MariaDB was broken when it handed over.
func (r *Replica) WasKilled() bool { return r.read().Killed }

// Examine returns MariaDB's part of the vitals. Any answer is a sign of life, even a refusal.
func (r *Replica) Examine(ctx context.Context) (v failover.Vitals) {
	limited, cancel := context.WithTimeout(ctx, pingLimit)
	defer cancel()
	_, err := r.server.query(limited, "DO 1")
	v.Absent = errors.Is(err, errAbsent)
	if v.Silent = v.Absent || limited.Err() != nil && !greets(r.read().Own["socket"]); !v.Silent {
		return v
	}
	if !r.rooted {
		unit, err := systemd.Properties(ctx, r.unit, "MainPID", "InvocationID", "ActiveEnterTimestampMonotonic", "ActiveState", "Result", "LoadState")
		v.PID, _ = strconv.Atoi(unit["MainPID"])
		v.Start, v.Success, v.NoMemory = unit["InvocationID"], unit["ActiveEnterTimestampMonotonic"], unit["Result"] == "oom-kill"
		v.Stopped = err != nil || unit["LoadState"] == "masked" || unit["ActiveState"] == "inactive" ||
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

// Seal keeps a broken MariaDB from accepting writes, even if it wakes up or restarts, until Lead is called. It kills
// one that does not answer. On a read-only disk, this holds only until MariaDB starts again, so the server must be fenced.
func (r *Replica) Seal(ctx context.Context, readOnlyDisk bool) error {
	rec := r.read()
	rec.Killed = true
	if err := errors.Join(r.Hold(), r.save(rec)); err != nil && !readOnlyDisk {
		return err
	}
	v := r.Examine(ctx)
	if !v.Silent {
		limited, cancel := context.WithTimeout(ctx, pingLimit)
		defer cancel()
		if r.server.execLocally(limited, "SET GLOBAL read_only = 1") == nil {
			return nil
		}
		v.PID = serverIn(r.Directory())
	}
	if v.PID == 0 && !v.Absent {
		return fault.New(fault.Failed, "cannot stop %s: its process was not found", r.server)
	}
	return kill(v.PID)
}

// LogEnd reads the position of the last transaction from the binary log. It reads an unchanged log only once.
func (r *Replica) LogEnd() failover.LogEnd {
	base := r.read().Own["log_bin_basename"]
	logs, _ := filepath.Glob(base + ".[0-9]*[0-9]")
	if base == "" || logs == nil {
		return failover.LogEnd{Error: "no binary log was found"}
	}
	last := slices.MaxFunc(logs, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	if index, err := os.ReadFile(base + ".index"); err == nil && !strings.HasSuffix(string(index), filepath.Base(last)+"\n") {
		return failover.LogEnd{Error: "the binary logs do not match " + base + ".index"}
	}
	info, err := os.Stat(last)
	if err != nil {
		return failover.LogEnd{Error: err.Error()}
	}
	if version := fmt.Sprint(last, info.Size(), info.ModTime()); version != r.logVersion {
		r.logVersion, r.logEnd = version, readLogEnd(last, info.Size())
	}
	return r.logEnd
}

func readLogEnd(path string, size int64) failover.LogEnd {
	latest, listed := map[string]string{}, false
	note := func(gtid string, _ int64) {
		domain, _, _ := strings.Cut(gtid, "-")
		latest[domain] = gtid
	}
	end, err := readGTIDs(path, note, func(earlier []string) {
		listed = true
		for _, gtid := range earlier { // The latest of each domain comes last.
			note(gtid, 0)
		}
	})
	if err != nil || !listed || end < size {
		return failover.LogEnd{Error: fmt.Sprintf("%s: %v", path, cmp.Or(err, errors.New("the log is damaged or incomplete")))}
	}
	return failover.LogEnd{Known: true, Position: strings.Join(slices.Sorted(maps.Values(latest)), ",")}
}

// HasAll fails unless the replica has applied everything that a broken primary has logged. It waits up to limit for
// transactions that it has received.
func (r *Replica) HasAll(ctx context.Context, end failover.LogEnd, limit time.Duration) error {
	took := wait.Stopwatch()
	return wait.Until(ctx, wait.Every(replicaCheck), func() (bool, error) {
		own, err := r.server.settings(ctx)
		if err != nil {
			return false, err
		}
		status, err := r.status(ctx, false)
		switch applied := own["gtid_slave_pos"]; {
		case err != nil:
			return false, err
		case status["Master_User"] != replicaUser:
			return false, fault.New(fault.Failed, "%s is not a replica, so all writes since the last dumps would be lost", r.server)
		case r.read().Ahead:
			return false, r.aheadError()
		case !end.Known:
			return false, fault.New(fault.Failed, "it is unknown whether the replica has everything (%s), so any writes after GTID %s could be lost", end.Error, applied)
		case covers(applied, end.Position):
			return true, nil
		case took() < limit && status["Slave_SQL_Running"] == "Yes" && covers(applied+","+status["Gtid_IO_Pos"], end.Position):
			return false, nil
		default:
			return false, fault.New(fault.Failed, "the replica is behind, so the writes after GTID %s, up to %s, could be lost", applied, end.Position)
		}
	})
}
