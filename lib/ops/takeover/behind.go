package takeover

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/cluster"
	"iwx/lib/local"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/human"
	"iwx/lib/sys/sockets"
)

// This file lists what a switchover leaves on the old manager, for a dry run.

// LeftBehindShare is the name under which the standby asks for that list. No share has it: their names are paths.
const LeftBehindShare = "left-behind"

// SendLeftBehind writes the list of the manager s.
func SendLeftBehind(s *local.Server, w io.Writer) error {
	lines := loopbackServices(s)
	jobs, err := countRootJobs(s.Root)
	if err != nil {
		return err
	}
	if jobs > 0 {
		lines = append(lines, "root's crontab, with "+human.Count(jobs, "job", "jobs"))
	}
	return json.NewEncoder(w).Encode(lines)
}

// loopbackServices describes the programs that listen on loopback, except those that iwx accounts for.
func loopbackServices(s *local.Server) (lines []string) {
	if s.Sandboxed() { // The sockets are those of the machine.
		return nil
	}
	var forwarded []uint16
	for _, cache := range forwardedCaches(s) {
		forwarded = append(forwarded, cache.Port)
	}
	for _, listener := range sockets.Listeners("/proc/self/net", "tcp") {
		if !listener.At.Addr().IsLoopback() || slices.Contains(forwarded, listener.At.Port()) {
			continue
		}
		name := "a program"
		if owners := sockets.Owners("/", "tcp", listener.At); len(owners) > 0 {
			name = owners[0].Name
		}
		if !isAccountedFor(s, name) {
			lines = append(lines, fmt.Sprintf("%s at localhost:%d", name, listener.At.Port()))
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// isAccountedFor reports whether a process is one that iwx moves with the role, or that each server has for itself.
func isAccountedFor(s *local.Server, process string) bool {
	if process == "mariadbd" {
		return s.Config.Database.Server != "" && s.Config.Database.Login == ""
	}
	known := []string{"master", "dovecot", "rspamd", "postsrsd", "named", "haproxy", "varnishd", "cache-main", "systemd-resolve", "sshd",
		"sshd-session"}
	return strings.HasPrefix(process, "iwx-") || slices.Contains(known, process)
}

// countRootJobs counts the lines with a schedule in root's crontab, at the paths of Debian and of Enterprise Linux.
func countRootJobs(root string) (jobs int, err error) {
	for _, path := range []string{"var/spool/cron/crontabs/root", "var/spool/cron/root"} {
		text, err := atomicfile.ReadText(filepath.Join("/", root, path))
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(text) {
			if strings.IndexAny(strings.TrimSpace(line), "0123456789*@") == 0 {
				jobs++
			}
		}
	}
	return jobs, nil
}

// printLeftBehind asks the manager for the list, and prints it. A manager of an earlier version has none.
func (p *promotion) printLeftBehind() error {
	conn, err := p.open(LeftBehindShare)
	if cluster.ReasonOf(err) == cluster.RefusedMalformed {
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	var lines []string
	if err := json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&lines); err != nil {
		return fmt.Errorf("ask the manager what would stay behind: %w", err)
	}
	if len(lines) == 0 {
		return nil
	}
	if err := p.Printf("these would stay behind on the old manager:\n"); err != nil {
		return err
	}
	for _, line := range lines {
		if err := p.Printf("  %s\n", line); err != nil {
			return err
		}
	}
	return nil
}
