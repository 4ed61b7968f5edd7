package localhost

import (
	"strings"

	"iwx/lib/sys/atomicfile"
)

// No client reaches a standby's replica unless it names ServerSocket. This file has those that do.

// OwnServer returns the options with which a client reaches this server's own MariaDB, if the standard socket may not.
func OwnServer() []string {
	if !atomicfile.Exists(ServerOptions) {
		return nil
	}
	return []string{"--protocol=socket", "--socket=" + ServerSocket}
}

// RootOptions is the option file by which 0.2.3587 led all of root's clients to ServerSocket.
const RootOptions = "/etc/mysql/mariadb.conf.d/62-iwx-localhost-root.cnf"

// Debian's scripts use maintenanceFile to upgrade the system tables and to rotate the logs.
const (
	maintenanceFile    = "/etc/mysql/debian.cnf"
	maintenanceOptions = "\n# Written by iwx-cluster-setup; see iwx-database(7).\n[client]\nsocket = " + ServerSocket + "\n"
)

// LeadsOnlyMaintenance reports whether LeadOnlyMaintenance has nothing to do.
func (l Link) LeadsOnlyMaintenance() bool {
	text, _ := atomicfile.ReadText(l.inRoot(maintenanceFile))
	return strings.Contains(text, maintenanceOptions) && atomicfile.IsMissing(l.inRoot(RootOptions))
}

// LeadOnlyMaintenance leads Debian's scripts to ServerSocket, and none of root's other clients.
func (l Link) LeadOnlyMaintenance() error {
	if err := l.setMaintenanceOptions(maintenanceOptions); err != nil {
		return err
	}
	return atomicfile.Remove(l.inRoot(RootOptions))
}

func (l Link) setMaintenanceOptions(options string) error {
	text, err := atomicfile.ReadText(l.inRoot(maintenanceFile))
	wanted := strings.Replace(text, maintenanceOptions, "", 1) + options
	if err != nil || wanted == text {
		return err
	}
	return atomicfile.WriteWithDir(l.inRoot(maintenanceFile), []byte(wanted), 0o600)
}

// Forget removes the files that move MariaDB's socket. Call Remove before its next start.
func (l Link) Forget() error {
	if err := l.setMaintenanceOptions(""); err != nil {
		return err
	}
	for _, path := range []string{RootOptions, bootLink, ServerOptions} {
		if err := atomicfile.Remove(l.inRoot(path)); err != nil {
			return err
		}
	}
	return nil
}

// Remove removes the link, in whose place MariaDB cannot create its socket.
func (l Link) Remove() error {
	if l.Target() == "" {
		return nil
	}
	return atomicfile.Remove(l.inRoot(StandardSocket))
}
