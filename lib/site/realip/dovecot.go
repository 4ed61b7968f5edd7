package realip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/site/siteitem"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/host"
)

// dovecot is Dovecot, for one service of POP3, IMAP or ManageSieve. put writes a file that its configuration
// includes. Dovecot accepts the PROXY protocol only from haproxy_trusted_networks.
type dovecot struct {
	root, service string
}

func (d dovecot) String() string { return "dovecot" }

func (d dovecot) config() string { return filepath.Join(d.root, "/etc/dovecot/dovecot.conf") }

func (d dovecot) file() string {
	return filepath.Join(d.root, "/etc/dovecot/conf.d/99-iwx-"+d.service+".conf")
}

// serves reports whether Dovecot is installed and provides the service, or has the file of put.
func (d dovecot) serves(ctx context.Context) bool {
	if _, err := exec.LookPath("doveconf"); err != nil || !atomicfile.Exists(d.config()) {
		return false
	}
	return atomicfile.Exists(d.file()) || d.speaks(ctx)
}

// speaks reports whether Dovecot has the protocol of the service. It returns true if the configuration
// is broken, so that put reports that.
func (d dovecot) speaks(ctx context.Context) bool {
	protocols, err := command.Output(ctx, "doveconf", "-c", d.config(), "-h", "protocols")
	name := strings.TrimSuffix(d.service, "s")
	// Version 2.3 lists the protocols, and 2.4 prints "imap = yes" or "imap = no".
	return err != nil || slices.Contains(strings.Fields(protocols), name) && !strings.Contains(protocols, name+" = no")
}

// text returns the configuration file that adds a listener for the PROXY protocol, in the syntax of the
// installed Dovecot: 2.3 or 2.4. It gets the version without reading the configuration, which is broken
// while it has the file for another version.
func (d dovecot) text(ctx context.Context, spec siteitem.ClientAddress) (string, error) {
	version, err := command.Output(ctx, "dovecot", "--version")
	// currentValue is the prefix that expands a setting, so that the administrator's trusted networks stay.
	currentValue, addressKey := "$SET:", "listen"
	if version < "2.4" {
		currentValue, addressKey = "$", "address"
	}
	protocol, secure := strings.CutSuffix(d.service, "s")
	if protocol == "sieve" {
		protocol = "managesieve"
	}
	ssl := ""
	if secure {
		ssl = "    ssl = yes\n"
	}
	return fmt.Sprintf(`# Made by iwx-queued(8), see iwx-lb(8): changes are overwritten.
haproxy_trusted_networks = %shaproxy_trusted_networks %s
service %s-login {
  inet_listener iwx_%s {
    %s = %s
    port = %d
    haproxy = yes
%s  }
}
`, currentValue, strings.Join(vhost.Addresses(spec.Balancers), " "), protocol, d.service, addressKey, spec.Listen.Addr(), spec.Listen.Port(), ssl), err
}

func (d dovecot) differs(ctx context.Context, spec siteitem.ClientAddress) (bool, error) {
	content, err := os.ReadFile(d.file())
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	text, failed := d.text(ctx, spec)
	return string(content) != text || !d.speaks(ctx), cmp.Or(err, failed)
}

// put writes the file with which Dovecot accepts the PROXY protocol at spec.Listen, or removes it if Dovecot
// does not provide the protocol. Before the first write, it checks that the port is free. If Dovecot refuses
// the new file, put restores the former state, unless the former file was refused too.
func (d dovecot) put(ctx context.Context, spec siteitem.ClientAddress) (changed bool, err error) {
	if !d.speaks(ctx) {
		return true, d.drop(ctx)
	}
	old, err := os.ReadFile(d.file())
	if errors.Is(err, fs.ErrNotExist) {
		var master int
		if master, err = d.master(ctx); err == nil {
			err = checkVacant(ctx, spec.Listen, master)
		}
	}
	if err != nil {
		return false, err
	}
	text, err := d.text(ctx, spec)
	if err != nil {
		return false, err
	}
	validate := func() error {
		_, err := command.Output(ctx, "doveconf", "-n", "-c", d.config())
		return err
	}
	errBefore := validate()
	if err := atomicfile.Write(d.file(), []byte(text), 0o644); err != nil {
		return false, err
	}
	if err := validate(); err != nil {
		switch {
		case old == nil:
			err = errors.Join(err, os.Remove(d.file()))
		case errBefore == nil: // else the old one may be for another version of Dovecot
			err = errors.Join(err, atomicfile.Write(d.file(), old, 0o644))
		}
		return false, err
	}
	return true, nil
}

func (d dovecot) drop(context.Context) error { return atomicfile.Remove(d.file()) }

// Reload has the master process read its configuration, dovecot(1). Some seconds later it ends its old
// processes and their connections, unless shutdown_clients is off, as iwx-mail(8) sets it.
func (d dovecot) Reload(ctx context.Context) error {
	if _, err := exec.LookPath("doveconf"); err != nil {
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
