package replication

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"iwx/lib/database"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
	"iwx/lib/sys/systemd"
)

// A physical copy is made by mariadb-backup(1). The standby prepares it inside its data directory, which may be a file
// system of its own, and stops MariaDB only to swap the files.
const (
	backupProgram = "mariadb-backup"
	newCopy       = ".iwx/new"
	previousCopy  = ".iwx/previous"
	manyFiles     = "--open-files-limit=500000"
)

// formatOf describes a server's files, for hasFormatOf. If it is "", they allow no physical copy.
func formatOf(vars database.Variables) string {
	if _, err := exec.LookPath(backupProgram); err != nil || scattered(vars) || vars["innodb_encrypt_tables"] != "OFF" {
		return ""
	}
	version, _, _ := strings.Cut(vars["version"], "-")
	return version + " " + vars["innodb_page_size"] + " " + vars["innodb_data_file_path"]
}

// hasFormatOf reports whether the server with the variables own can use a physical copy of p. MariaDB keeps the format
// of its files within a release series, so either server may have the later patch version.
func (p *Primary) hasFormatOf(own database.Variables) bool {
	return p.Format != "" && database.WithoutPatch(p.Format) == database.WithoutPatch(formatOf(own))
}

// canSwap reports whether this server's files can be swapped, for which systemd must be running its MariaDB.
func (r *Replica) canSwap(ctx context.Context, own database.Variables) bool {
	pid, _ := atomicfile.ReadText(own["pid_file"])
	main, err := systemd.Show(ctx, r.unit, "MainPID")
	return err == nil && main == strings.TrimSpace(pid) && !scattered(own)
}

// scattered reports whether InnoDB has files outside the data directory.
func scattered(vars database.Variables) bool {
	return strings.Trim(vars["innodb_data_home_dir"]+vars["innodb_log_group_home_dir"]+vars["innodb_undo_directory"]+filepath.Dir(vars["innodb_data_file_path"]), "./") != ""
}

// dataSize returns the bytes that a copy of a data directory takes up.
func dataSize(dir string) (size int64) {
	for _, pattern := range []string{"*/*", "ibdata*", "ib_logfile*", "undo*", "aria_log*"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, file := range files {
			if info, err := os.Stat(file); err == nil {
				size += info.Size()
			}
		}
	}
	return size
}

// sendFiles sends a physical copy.
func sendFiles(ctx context.Context, s *database.Server, own database.Variables, out *json.Encoder) error {
	runtime.LockOSThread() // Pdeathsig follows the thread
	defer runtime.UnlockOSThread()
	// For a directory without files, mariadb-backup sends a placeholder, which mbstream rejects if the name is hidden.
	if root, err := os.OpenRoot(own["datadir"]); err == nil {
		hidden, _ := fs.Glob(root.FS(), ".*")
		for _, dir := range hidden {
			_ = root.WriteFile(dir+"/iwx-not-empty", nil, 0o644) // it may not be a directory
		}
		root.Close()
	}
	cmd := command.New(ctx, backupProgram, "--backup", "--stream=mbstream", "--user=root", "--socket="+own["socket"], "--datadir="+own["datadir"],
		"--target-dir="+os.TempDir(), "--databases-exclude=lost+found", manyFiles)
	cmd.Stdout, cmd.SysProcAttr = &tableSender{out: out}, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return s.RunClient(ctx, cmd, nil)
}

// receive fetches a copy into newCopy and makes it ready for use. It returns the copy's position.
func (r *Replica) receive(ctx context.Context, p *Primary, own database.Variables) (position string, err error) {
	runtime.LockOSThread() // Pdeathsig follows the thread
	defer runtime.UnlockOSThread()
	var messages strings.Builder
	datadir, dir, owner := own["datadir"], filepath.Join(own["datadir"], newCopy), syscall.Stat_t{}
	if err := syscall.Stat(datadir, &owner); err != nil {
		return "", err
	}
	as := &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	if !p.hasFormatOf(own) {
		return receiveDumps(ctx, p, dir, as)
	}
	run := func(feed func(io.Writer) error, program string, args ...string) {
		if cmd := command.New(ctx, program, args...); err == nil {
			cmd.Dir, cmd.SysProcAttr, cmd.Stderr = datadir, as, &messages
			err = r.server.RunClient(ctx, cmd, feed)
		}
	}
	in, _, done := p.request(ctx, wantFiles)
	run(nil, "mkdir", "-p", dir)
	run(in.copyTo, "mbstream", "-x", "-C", dir)
	if done(); messages.Len() > 0 { // mbstream exits with 0 even if it cannot write a file
		err = fault.Hint(fault.Errorf("cannot unpack the databases: %.300s", strings.Join(strings.Fields(messages.String()), " ")), "on the standby: df -h %s", datadir)
	}
	err = cmp.Or(in.failure, err)
	run(nil, backupProgram, "--prepare", "--target-dir="+dir, manyFiles)
	files, _ := filepath.Glob(dir + "/*backup_binlog_info") // its name depends on the version
	if err != nil || len(files) != 1 {
		return "", cmp.Or(err, fmt.Errorf("%s did not report its position in the binary log", backupProgram))
	}
	text, err := atomicfile.ReadText(files[0])
	return strings.TrimSpace(text[strings.LastIndex(text, "\t")+1:]), cmp.Or(err, atomicfile.SyncFileSystem(dir))
}

// receiveDumps loads dumps into a second MariaDB with its files in dir, so that the replica keeps running meanwhile.
func receiveDumps(ctx context.Context, p *Primary, dir string, as *syscall.SysProcAttr) (position string, err error) {
	b, err := database.StartSandboxAs(ctx, "/var/tmp", dir, as)
	if err != nil {
		return "", err
	}
	defer b.Close()
	finish, _, err := (&Replica{server: b.Server}).load(ctx, p, wantSQL, nil)
	if err != nil {
		return "", err
	}
	rows, err := b.Server.QueryWithin(ctx, database.ExecLimit, append(finish, "SELECT @@gtid_slave_pos", "SHUTDOWN")...)
	if err != nil {
		return "", err
	}
	return rows[0], cmp.Or(b.Daemon.Wait(), atomicfile.SyncFileSystem(dir))
}

// swap is the replacement of a data directory's contents with newCopy.
type swap struct {
	Dir      string `json:"dir"`
	Keep     string `json:"keep"` // where the old contents go, below Dir
	Step     int    `json:"step"` // the next one
	WasExact bool   `json:"was_exact,omitempty"`
}

// staysInPlace matches the entries of a data directory that belong to the machine rather than to the data.
var staysInPlace = input.Pattern(`^(\.|lost\+found$)|(\.flag|\.pem|\.sock|^(mysql|mariadb)_upgrade_info)$`)

// finishSwap completes the swap in the record, if there is one. Each step can be repeated after a crash.
func (r *Replica) finishSwap(ctx context.Context, rec *record) error {
	w := rec.Swap
	if w == nil {
		return nil
	}
	root, err := os.OpenRoot(w.Dir)
	if err != nil {
		return err
	}
	defer root.Close()
	move := func(from, to string) error {
		entries, err := fs.ReadDir(root.FS(), from)
		err = cmp.Or(err, root.MkdirAll(to, 0o700))
		for _, e := range entries {
			if err == nil && !staysInPlace().MatchString(e.Name()) {
				err = root.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()))
			}
		}
		return cmp.Or(err, atomicfile.SyncFileSystem(w.Dir))
	}
	steps := []func() error{
		func() error { return root.RemoveAll(w.Keep) },
		// The invalid value keeps MariaDB from starting with half of its files.
		func() error {
			return r.setOptions(replicaOptions + "binlog_format = iwx-queued-is-replacing-the-data\n")
		},
		func() error { return systemd.Do(ctx, "stop", r.unit) },
		func() error { return move(".", w.Keep) },
		func() error { return move(newCopy, ".") },
		func() error { return r.setOptions(replicaOptions + "event_scheduler = OFF\n") },
		func() error { return systemd.Do(ctx, "start", r.unit) },
	}
	for err == nil && w.Step < len(steps) {
		if err = steps[w.Step](); err == nil {
			if w.Step++; w.Step == len(steps) {
				rec.Swap = nil
			}
			err = r.save(rec)
		}
	}
	return fault.Hint(err, "iwx-queued retries; see journalctl -u %s on %s, where the previous data is in %s", r.unit, r.server.Name, filepath.Join(w.Dir, w.Keep))
}

// settleSwap ends an interrupted swap when there is no primary to catch up with. The old replica is then newer than the
// copy, so it stays unless its files have begun to move.
func (r *Replica) settleSwap(ctx context.Context) error {
	const firstMove = 3
	rec := r.read()
	if rec.Swap == nil || rec.Swap.Step >= firstMove {
		return r.finishSwap(ctx, rec)
	}
	if err := cmp.Or(r.setOptions(replicaOptions), systemd.Do(ctx, "start", r.unit)); err != nil {
		return err
	}
	return cmp.Or(r.save(&record{Exact: rec.Swap.WasExact}), os.RemoveAll(filepath.Join(rec.Swap.Dir, newCopy)))
}
