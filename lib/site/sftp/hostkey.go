package sftp

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/site/hostkeys"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

// Customers know the host keys of the first manager, and every later one inherits them with the backup. sshd cannot
// choose a key by address, and already listens on all addresses. So nftables passes connections for the cluster's
// addresses to another port, where systemd starts an sshd with those keys and the usual configuration.

const (
	socketUnit = "iwx-sftp.socket"
	socketPort = 2486 // as in that unit

	table = firewall.HostKeys
)

// Applier is the converge.Applier of siteitem.KindHostKeys. Run is iwx's directory below /run.
type Applier struct{ Run string }

// environment returns the file from which the unit takes sshd's options.
func (a Applier) environment() string { return filepath.Join(a.Run, "sftp.env") }

// render returns the nftables rules for an item, and the text of the environment file. The rules rewrite the port
// after the firewall has seen a packet, and back before it sees the reply. So they need neither an open port nor
// connection tracking.
func (a Applier) render(ctx context.Context, item converge.Item) (rules, environment string, err error) {
	var addresses []netip.Addr
	if err := item.Decode(&addresses); err != nil {
		return "", "", err
	}
	settings, err := sshd("").settings(ctx, "")
	if err != nil {
		return "", "", err
	}
	_, port, _ := strings.Cut(settings, "\nport ")
	port, _, _ = strings.Cut(port, "\n")
	arriving := fmt.Sprintf("tcp dport %d drop\n", socketPort)
	for _, addr := range addresses {
		arriving += fmt.Sprintf("%s daddr %s tcp dport %s tcp dport set %d\n", firewall.Family(addr), addr, port, socketPort)
	}
	rules = firewall.Chain("filter", "input", 300, arriving)
	rules += firewall.Chain("filter", "output", -400, fmt.Sprintf("tcp sport %d tcp sport set %s\n", socketPort, port))
	return rules, "HOST_KEYS=-h " + strings.Join(hostkeys.Known(""), " -h ") + "\n", nil
}

// Check implements converge.Applier.
func (a Applier) Check(ctx context.Context, item converge.Item) (change string, err error) {
	if !sshd("").installed() {
		return "", nil
	}
	rules, want, err := a.render(ctx, item)
	if err != nil {
		return "", err
	}
	is, _ := atomicfile.ReadText(a.environment())
	redirects := table.Has(rules)
	if listens, err := systemd.IsActive(ctx, socketUnit); err != nil || listens && is == want && redirects {
		return "", err
	}
	return "present the SSH host keys that customers know at the cluster's addresses", nil
}

// Apply implements converge.Applier.
func (a Applier) Apply(ctx context.Context, item converge.Item) error {
	rules, environment, err := a.render(ctx, item)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(a.environment(), []byte(environment), 0o600); err != nil {
		return err
	}
	if err := systemd.Do(ctx, "restart", socketUnit); err != nil { // An upgrade may have changed its port.
		return err
	}
	if err := table.Put(ctx, rules); err != nil {
		err = fault.Errorf("SFTP customers get a host key warning: %w", err)
		return errors.Join(fault.Hint(err, "%s", host.FamilyOf("").InstallPackages("nftables")), atomicfile.Remove(a.environment()))
	}
	return nil
}

// Remove implements converge.Applier.
func (a Applier) Remove(ctx context.Context, _ converge.Item) error {
	return errors.Join(table.Put(ctx, ""), systemd.Do(ctx, "stop", socketUnit), atomicfile.Remove(a.environment()))
}
