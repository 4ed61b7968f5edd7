package sftp

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"iwx/lib/site"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/process"
)

// Revoked returns those of the changed sites whose users lose a key, their password or their shell. before has the
// sites with logins as they were.
func Revoked(before, changed []site.Spec) (revoked []site.Spec) {
	former := map[uint32]*site.Account{}
	for i := range before {
		former[before[i].UID] = &before[i].Account
	}
	for _, spec := range changed {
		was := former[spec.UID]
		if was != nil && !spec.Deleted && losesLogin(was, &spec.Account) {
			revoked = append(revoked, spec)
		}
	}
	return revoked
}

func losesLogin(before, after *site.Account) bool {
	if before.Password != "" && before.Password != after.Password {
		return true
	}
	if before.HasShell() && !after.HasShell() {
		return true
	}
	remaining := lists.Set(lists.Map(after.Keys, withoutComment))
	return slices.ContainsFunc(before.Keys, func(line string) bool { return !remaining[withoutComment(line)] })
}

// withoutComment returns the type and the data of a site's key.
func withoutComment(line string) string {
	fields := strings.Fields(line)
	return strings.Join(fields[:min(2, len(fields))], " ")
}

// EndSessions ends the SSH connections of the sites' users, and the commands that run in them. sshd does not record
// which key has opened a connection, so all of a user's end. The one in which this process runs is spared.
func EndSessions(ctx context.Context, root string, specs []site.Spec) error {
	if len(specs) == 0 {
		return nil
	}
	table, err := sshd(root).processes(ctx)
	if err != nil {
		return err
	}
	isUser := lists.Set(lists.Map(specs, func(s site.Spec) string { return strconv.Itoa(int(s.UID)) }))
	for _, p := range table {
		// The user's side of a connection is called sshd-session since OpenSSH 9.8.
		if !strings.HasPrefix(p.Name, "sshd") || !isUser[realUID(p.PID)] {
			continue
		}
		commands := process.Descendants(table, p.PID)
		if slices.ContainsFunc(commands, func(c process.Process) bool { return c.PID == os.Getpid() }) {
			continue
		}
		for _, member := range slices.Concat([]process.Process{p}, commands) {
			if !isUser[realUID(member.PID)] { // Killing what runs under sudo could interrupt an administrator's work.
				continue
			}
			err := syscall.Kill(member.PID, syscall.SIGKILL)
			if err != nil && err != syscall.ESRCH {
				return fmt.Errorf("end the SSH session with process %d: %w", member.PID, err)
			}
		}
	}
	return nil
}

// processes returns the processes that can belong to this server's sessions. Below another root directory, those are
// the descendants of its own sshd, since the UIDs mean other users to the rest of the machine.
func (s sshd) processes(ctx context.Context) ([]process.Process, error) {
	table, err := process.List()
	if err != nil || s == "" {
		return table, err
	}
	if !s.installed() {
		return nil, nil
	}
	settings, _ := s.settings(ctx, "") // Put has warned of a broken configuration.
	listener, _ := host.ReadPID(pidFileIn(settings))
	if listener <= 0 {
		return nil, nil
	}
	return process.Descendants(table, listener), nil
}

// realUID returns the real user ID of a process, or "" if it has ended.
func realUID(pid int) string {
	status, _ := process.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, ids, _ := strings.Cut(string(status), "\nUid:\t")
	uid, _, _ := strings.Cut(ids, "\t")
	return uid
}
