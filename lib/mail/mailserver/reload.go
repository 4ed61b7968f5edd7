package mailserver

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// reloadPostfix has the Postfix below root read its configuration, if it is running. Connections stay open. It signals the
// master as "postfix reload" would, without that script's scan of the whole queue.
func reloadPostfix(ctx context.Context, root string) error {
	config := filepath.Join(root, "/etc/postfix")
	if _, err := exec.LookPath("postconf"); err != nil || !atomicfile.Exists(filepath.Join(config, "main.cf")) {
		return nil // It is not installed.
	}
	queue, err := command.Output(ctx, "postconf", "-c", config, "-h", "queue_directory")
	if err != nil {
		return err
	}
	pid, err := host.ReadPID(filepath.Join(queue, "pid", "master.pid"))
	if err != nil || pid == 0 {
		return err
	}
	if master, err := process.Get(pid); err != nil || master.Name != "master" {
		return nil // Postfix leaves its pid file behind
	}
	old := routers(pid)
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("reload Postfix, process %d: %w", pid, err)
	}

	// Until those have exited, a flush of the queue would take the old routes. That normally takes milliseconds.
	_ = wait.Poll(ctx, 3*time.Second, 20*time.Millisecond, func() (bool, error) {
		return !slices.ContainsFunc(routers(pid), func(p int) bool { return slices.Contains(old, p) }), nil
	})
	return nil
}

// routers returns the processes of a Postfix master that decide where mail goes.
func routers(master int) (pids []int) {
	children, _ := process.Children(master) // A master that has exited has none.
	for _, child := range children {
		if child.Name == "qmgr" || child.Name == "trivial-rewrite" {
			pids = append(pids, child.PID)
		}
	}
	return pids
}

// reloadDovecot has the Dovecot below root read its configuration, if it is running; see dovecot(1). Some seconds later it
// ends its old processes and their connections, unless shutdown_clients is off, as iwx-mail(8) sets it.
func reloadDovecot(ctx context.Context, root string) error {
	config := filepath.Join(root, "/etc/dovecot/dovecot.conf")
	if _, err := exec.LookPath("doveconf"); err != nil || !atomicfile.Exists(config) {
		return nil // It is not installed.
	}
	setting, err := command.Output(ctx, "doveconf", "-c", config, "base_dir") // With -h, version 2.4.1 fails.
	if err != nil {
		return err
	}
	_, base, _ := strings.Cut(setting, " = ")
	pid, err := host.ReadPID(filepath.Join(base, "master.pid"))
	if err != nil || pid == 0 {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("reload of dovecot, process %d: %w", pid, err)
	}
	return nil
}
