package localhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/converge"
	"iwx/lib/converge/firewall"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
)

// This file leads MariaDB's standard socket and port to the Forwarder, for applications that iwx does not configure.
//
// The standby has a replica, which its applications must not use. So the MariaDB of the manager and of the standby
// listens at ServerSocket, and the standard socket is a symbolic link: to ServerSocket on the manager, and to the
// Forwarder on every node. A takeover then changes only links, and restarts nothing.

// The paths are those of Debian.
const (
	StandardSocket = "/run/mysqld/mysqld.sock"
	ServerSocket   = "/run/mysqld/server.sock"

	// ServerOptions is the option file that makes MariaDB listen at ServerSocket.
	ServerOptions = "/etc/mysql/mariadb.conf.d/62-iwx-localhost.cnf"

	// bootLink has systemd-tmpfiles(8) create the link at every boot.
	bootLink = "/etc/tmpfiles.d/iwx-localhost.conf"
)

// The units of the Forwarder for TCP.
const (
	TCPSocketUnit  = "iwx-localhost-tcp.socket"
	TCPServiceUnit = "iwx-localhost-tcp.service"
)

// redirection leads the standard port to that of TCPSocketUnit, since the replica occupies 3306 on all addresses. Nothing
// listens on ::1, so clients fall back to IPv4, as they do with Debian's own settings.
func redirection() string {
	const rules = "ip daddr 127.0.0.1 tcp dport 3306 redirect to :2488\nip6 daddr ::1 tcp dport 3306 redirect to :2488\n"
	return firewall.Chain("nat", "output", firewall.BeforeDocker, rules)
}

// Link is the symbolic link at a server's StandardSocket.
type Link struct{ host.Paths }

func (l Link) inRoot(path string) string { return filepath.Join("/", l.Root, path) }

// Target returns where the link leads, or "" if there is none.
func (l Link) Target() string {
	target, _ := os.Readlink(l.inRoot(StandardSocket))
	return target
}

// leadsTo reports whether the link leads to target, now and after a boot.
func (l Link) leadsTo(target string) bool {
	text, _ := atomicfile.ReadText(l.inRoot(bootLink))
	return l.Target() == target && text == bootLinkText(target)
}

func bootLinkText(target string) string {
	return "# Written by iwx; see iwx-database(7).\nL+ " + StandardSocket + " - - - - " + target + "\n"
}

// set replaces the link in one step, so that no client finds it missing.
func (l Link) set(target string) error {
	boot, link := l.inRoot(bootLink), l.inRoot(StandardSocket)
	for _, dir := range []string{filepath.Dir(boot), filepath.Dir(link)} {
		if err := atomicfile.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	if err := atomicfile.Permit(filepath.Dir(link), 0o111); err != nil {
		return err
	}
	if err := atomicfile.Write(boot, []byte(bootLinkText(target)), 0o644); err != nil {
		return err
	}
	next := link + ".new"
	if err := atomicfile.Remove(next); err != nil {
		return err
	}
	if err := os.Symlink(target, next); err != nil {
		return err
	}
	return os.Rename(next, link)
}

// SetToServer leads the link to this server's own MariaDB.
func (l Link) SetToServer() error { return l.set(filepath.Base(ServerSocket)) }

// StandardApplier is the converge.Applier of siteitem.KindStandardLocalhost. With --root, it leaves TCP alone.
type StandardApplier struct {
	Link

	// HasOwnData reports whether the MariaDB at ServerSocket has databases that are not the cluster's.
	HasOwnData func(ctx context.Context) (bool, error)
}

// Check implements converge.Applier.
func (a StandardApplier) Check(ctx context.Context, _ converge.Item) (change string, err error) {
	if err := a.checkUnused(ctx); err != nil {
		return "", err
	}
	applied := a.leadsTo(a.SiteDatabase)
	if applied && !a.Sandboxed() {
		listens, err := systemd.IsActive(ctx, TCPSocketUnit)
		if err != nil {
			return "", err
		}
		applied = listens && firewall.Localhost.Has(redirection())
	}
	if applied {
		return "", nil
	}
	return "forward " + StandardSocket + " and 127.0.0.1:3306 to the database server", nil
}

// checkUnused fails if this node has a database server of its own, whose clients would be led to other data.
func (a StandardApplier) checkUnused(ctx context.Context) error {
	if a.Target() == a.SiteDatabase {
		return nil
	}
	used, err := a.hasOwnServer(ctx)
	if err != nil || !used {
		return err
	}
	err = errors.New("this node runs its own database server, so localhost cannot lead to the manager's")
	return fault.Hint(err, "if nothing needs that server: systemctl disable --now mariadb")
}

func (a StandardApplier) hasOwnServer(ctx context.Context) (bool, error) {
	if a.Target() == filepath.Base(ServerSocket) { // iwx has set up this MariaDB, for the manager or the standby.
		return a.HasOwnData(ctx)
	}
	if sockets.TryDial(ctx, "unix", a.inRoot(StandardSocket), time.Second) == nil {
		return true, nil
	}
	if a.Sandboxed() || atomicfile.Exists(ServerOptions) {
		return false, nil
	}
	if systemd.IsWanted(a.Root, "mariadb.service") { // It may only be restarting.
		return true, nil
	}
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	for _, listener := range sockets.Listeners("/proc/self/net", "tcp") {
		if addr := listener.At.Addr(); listener.At.Port() == 3306 && (addr == loopback || addr.IsUnspecified()) {
			return true, nil
		}
	}
	return false, nil
}

// Apply implements converge.Applier.
func (a StandardApplier) Apply(ctx context.Context, _ converge.Item) error {
	if err := a.checkUnused(ctx); err != nil {
		return err
	}
	if err := a.set(a.SiteDatabase); err != nil {
		return err
	}
	if a.Sandboxed() {
		return nil
	}
	if !firewall.Installed() {
		return fault.Hint(errors.New("nft is not installed"), "%s", host.FamilyOf(a.Root).Install(host.NFTables))
	}
	if err := systemd.KeepRunning(ctx, TCPSocketUnit); err != nil {
		return err
	}
	return firewall.Localhost.Put(ctx, redirection())
}

// Remove implements converge.Applier. On a server with MariaDB, such as a new manager, the link leads to that afterwards.
func (a StandardApplier) Remove(ctx context.Context, _ converge.Item) error {
	if err := a.release(); err != nil {
		return fmt.Errorf("restore %s: %w", StandardSocket, err)
	}
	if a.Sandboxed() {
		return nil
	}
	if err := firewall.Localhost.Put(ctx, ""); err != nil {
		return err
	}
	return systemd.DisableNow(ctx, TCPSocketUnit, TCPServiceUnit)
}

// release takes the link away from the Forwarder. It leaves a socket that a server has created.
func (a StandardApplier) release() error {
	info, err := os.Lstat(a.inRoot(StandardSocket))
	isSocket := err == nil && info.Mode().Type() == fs.ModeSocket
	if !isSocket && atomicfile.Exists(a.inRoot(ServerOptions)) {
		return a.SetToServer()
	}
	if a.Target() == a.SiteDatabase {
		if err := os.Remove(a.inRoot(StandardSocket)); err != nil {
			return err
		}
	}
	return atomicfile.Remove(a.inRoot(bootLink))
}
