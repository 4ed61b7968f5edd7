package realip

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
)

// dovecot is Dovecot. For a service, its configuration may include a former file for the PROXY protocol.
type dovecot struct {
	former
	root, service string
}

func (d dovecot) String() string { return "dovecot" }

func (d dovecot) config() string { return filepath.Join(d.root, "/etc/dovecot/dovecot.conf") }

func (d dovecot) file() string {
	return filepath.Join(d.root, "/etc/dovecot/conf.d/99-iwx-"+d.service+".conf")
}

func (d dovecot) drop(context.Context) error { return atomicfile.Remove(d.file()) }

// Reload has the master process read its configuration, dovecot(1). Some seconds later it ends its old
// processes and their connections, unless shutdown_clients is off, as iwx-mail(8) sets it.
func (d dovecot) Reload(ctx context.Context) error {
	if _, err := exec.LookPath("doveconf"); err != nil || !atomicfile.Exists(d.config()) {
		return nil // it is not installed
	}
	pid, err := d.master(ctx)
	if err != nil || pid == 0 {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("reload of dovecot, process %d: %w", pid, err)
	}
	return nil
}

// master returns the id of the master process, 0 if Dovecot does not run.
func (d dovecot) master(ctx context.Context) (int, error) {
	setting, err := command.Output(ctx, "doveconf", "-c", d.config(), "base_dir") // with -h, version 2.4.1 fails
	if err != nil {
		return 0, err
	}
	_, base, _ := strings.Cut(setting, " = ")
	return host.ReadPID(filepath.Join(base, "master.pid"))
}
