package realip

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

	"iwx/lib/lb"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/wait"
)

// postfix is Postfix. For a service, master.cf(5) may have a former entry for the PROXY protocol.
type postfix struct {
	former
	root, service string
}

// proxiedOptions are at the end of those entries.
const proxiedOptions = " -o smtpd_upstream_proxy_protocol=haproxy -o mynetworks="

func (p postfix) String() string { return "postfix" }

func (p postfix) config() string { return filepath.Join(p.root, "/etc/postfix") }

// drop removes the service's entries for the PROXY protocol.
func (p postfix) drop(ctx context.Context) error {
	if _, err := exec.LookPath("postconf"); err != nil || !atomicfile.Exists(filepath.Join(p.config(), "master.cf")) {
		return nil // It is not installed.
	}
	entries, err := command.Output(ctx, "postconf", "-c", p.config(), "-M")
	if err != nil {
		return err
	}
	service, _ := lb.Lookup(p.service)
	for line := range strings.Lines(entries) {
		words := strings.Fields(line)
		if !strings.HasSuffix(strings.Join(words, " "), proxiedOptions) || !strings.HasSuffix(words[0], fmt.Sprint(":", service.ProxyPort())) {
			continue
		}
		if _, err := command.Output(ctx, "postconf", "-c", p.config(), "-MX", words[0]+"/inet"); err != nil {
			return err
		}
	}
	return nil
}

// master returns the id of the master process, 0 if Postfix does not run.
func (p postfix) master(ctx context.Context) (int, error) {
	queue, err := command.Output(ctx, "postconf", "-c", p.config(), "-h", "queue_directory")
	if err != nil {
		return 0, err
	}
	return host.ReadPID(filepath.Join(queue, "pid", "master.pid"))
}

// Reload has Postfix read its configuration, if it is running. Connections stay open. It signals the master as "postfix
// reload" would, without that script's scan of the whole queue.
func (p postfix) Reload(ctx context.Context) error {
	if _, err := exec.LookPath("postconf"); err != nil || !atomicfile.Exists(filepath.Join(p.config(), "main.cf")) {
		return nil // it is not installed
	}
	pid, err := p.master(ctx)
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
