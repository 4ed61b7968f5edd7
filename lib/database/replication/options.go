package replication

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/systemd"
)

// The standby and its manager have an option file that only iwx-queued writes. At every boot, systemd-tmpfiles(8) adds
// readOnly to it, so MariaDB accepts no writes until the daemon knows that this server is still the manager.
const (
	primaryOptions = "# iwx-queued rewrites this file; see iwx-database(7).\n[mariadbd]\nignore_db_dirs = .iwx\n"
	readOnly       = "read_only = 1\n"

	// A replica that starts by itself deletes its relay log, which may have the only copy of confirmed writes.
	replicaOptions = primaryOptions + readOnly + "skip_slave_start\n" + relayOptions
	relayOptions   = "sync_relay_log = 1\nsync_relay_log_info = 1\nmax_relay_log_size = 16777216\n"
)

// setOptions writes the option file, or removes it if text is "".
func (r *Replica) setOptions(text string) error {
	if old, err := atomicfile.ReadText(r.options); err != nil || old == text {
		return err
	} else if text == "" {
		return atomicfile.Remove(r.options)
	}
	if err := atomicfile.Write(r.options, []byte(text), 0o644); !errors.Is(err, fs.ErrNotExist) { // MariaDB may not be installed
		return err
	}
	return nil
}

// Hold makes MariaDB read-only from its next start until Lead is called.
func (r *Replica) Hold() error { return r.setOptions(primaryOptions + readOnly) }

// Held reports whether MariaDB starts read-only.
func (r *Replica) Held() bool {
	text, _ := atomicfile.ReadText(r.options)
	return strings.Contains(text, readOnly)
}

// Lead keeps the MariaDB of a serving manager working as the primary. It clears read_only only if iwx has set it.
func (r *Replica) Lead(ctx context.Context, hasStandby bool) error {
	if r.Held() {
		if err := r.server.ExecLocally(ctx, "SET GLOBAL read_only = 0"); err != nil {
			return err
		}
	}
	if !hasStandby && !r.read().Exact { // a physical copy still needs ignore_db_dirs
		return r.setOptions("")
	}
	rows, err := r.server.Poll(ctx, findSync, "SHOW MASTER STATUS", findMarks)
	if err != nil {
		withoutMarks, syncErr := r.server.Query(ctx, findSync, "SHOW MASTER STATUS") // Only the table of events may be damaged.
		if syncErr == nil {
			r.noteSync(withoutMarks)
		}
		return err // if root cannot log in, nothing could make the server writable after a boot
	}
	firstMark := slices.IndexFunc(rows, func(row string) bool { return strings.HasPrefix(row, "UPDATE ") })
	if firstMark < 0 {
		firstMark = len(rows)
	}
	r.noteSync(rows[:firstMark])
	if err := writeMarks(ctx, r.server, rows[firstMark:]); err != nil {
		return err
	}
	return r.setOptions(primaryOptions)
}

// follow gives a replica of p its settings, and keeps it from running events.
func (r *Replica) follow(ctx context.Context, p *Primary) error {
	settings, scheduler := "read_only = 1", p.Settings["event_scheduler"]
	if !r.Held() {
		settings = strings.ReplaceAll(relayOptions, "\n", ", ") + settings
	}
	// No customer's event may cost the cluster its replica, so errors only leave the scheduler as it is.
	if alterEvents(ctx, r.server, "status = 'ENABLED' AND 'ON' IN (@@event_scheduler, "+database.QuoteText(scheduler)+")", "DISABLE ON SLAVE") == nil && scheduler == "ON" {
		_ = r.server.ExecLocally(ctx, "SET GLOBAL event_scheduler = ON")
	}
	return cmp.Or(r.server.ExecLocally(ctx, "SET GLOBAL "+settings), r.setOptions(replicaOptions))
}

// Revive starts MariaDB if systemd has given up on it, as it does when the disk is full.
func (r *Replica) Revive(ctx context.Context, wait bool) {
	if !r.rooted && r.read().Swap == nil && systemd.Failed(ctx, r.unit) != nil {
		_ = systemd.Do(ctx, map[bool]string{true: "start", false: "start --no-block"}[wait], r.unit) // the status reports a MariaDB that does not run
	}
}
