package account

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/command"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// End kills the processes of a site's user, who cannot log in any more. It returns "" if none is left or
// they are not the site's, and else the reason why some still run. Repeating it is safe.
func (a Accounts) End(ctx context.Context, spec *site.Spec) (spared string) {
	id := fmt.Sprint(spec.UID)
	switch {
	case a.Root != "", a.Database().otherWithID(spec.User, id) != "", len(processesOf(spec.UID)) == 0:
		return "" // there are none, or they belong to another server or another user
	case spec.UID < a.UIDs.First || spec.UID > a.UIDs.Last:
		return fmt.Sprintf("id %s is not in site.uid_range", id)
	case isAncestor(spec.UID):
		return "this command is running as that user"
	}
	const limit = 5 * time.Second // a process may wait for a dead NFS server, or a service may start it again
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_ = wait.Until(ctx, wait.Every(20*time.Millisecond), func() (bool, error) {
		// kill(2) ends all of them at once, so that none escapes by forking. It runs as the user, who
		// can kill no others.
		ctx, cancel := context.WithTimeout(ctx, time.Second) // the user can stop the shell
		defer cancel()
		cmd := command.New(ctx, "/bin/sh", "-c", "kill -KILL -1")
		cmd.Dir, cmd.Env = "/", []string{}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: spec.UID, Gid: spec.UID}}
		_ = cmd.Run() // it fails where nothing is left
		return len(processesOf(spec.UID)) == 0, nil
	})
	if left := processesOf(spec.UID); len(left) > 0 {
		return fmt.Sprintf("they do not exit, or are restarted; for example, %d (%s)", left[0].PID, left[0].Name)
	}
	return ""
}

// processesOf returns the running processes of an id.
func processesOf(uid uint32) []process.Process {
	table, _ := process.List()
	return slices.DeleteFunc(table, func(p process.Process) bool { return p.State == 'Z' || !belongsTo(p.PID, uid) })
}

// isAncestor reports whether this process or one of its ancestors belongs to the id.
func isAncestor(uid uint32) bool {
	for pid := os.Getpid(); pid > 0; {
		if belongsTo(pid, uid) {
			return true
		}
		p, _ := process.Get(pid)
		pid = p.Parent
	}
	return false
}

// belongsTo reports whether a user with the id may kill a process: kill(2) compares the real and
// the saved id.
func belongsTo(pid int, uid uint32) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // it may have ended
	_, rest, _ := strings.Cut(string(status), "\nUid:")
	ids := strings.Fields(rest) // real, effective, saved
	id := fmt.Sprint(uid)
	return len(ids) > 2 && (ids[0] == id || ids[2] == id)
}
