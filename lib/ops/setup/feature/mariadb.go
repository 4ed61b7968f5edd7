package feature

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"iwx/lib/converge/firewall"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/localhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
)

// mariaDBSettings returns the option lines that sites and the replica need; iwx-database(7) explains them. The server ID
// comes from the machine ID, so that servers need not agree on one. memory is in bytes.
func mariaDBSettings(machineID []byte, memory uint64) []string {
	const perGiB, fewest, most = 100, 300, 2000 // MariaDB's default of 151 is five busy sites on three servers
	return []string{
		firewall.OpensMariaDB,
		"skip_name_resolve",
		fmt.Sprint("max_connections = ", min(max(memory*perGiB>>30, fewest), most)),
		fmt.Sprint("server_id = ", max(crc32.ChecksumIEEE(machineID)>>1, 3)), // 1 and 2 are common choices by hand
		"log_bin = binlog",
		"sync_binlog = 1",
		"expire_logs_days = 10",
		"loose_slave_connections_needed_for_purge = 0",
		"binlog_format = ROW",
		"log_bin_trust_function_creators = 1",
		"slave_ddl_exec_mode = STRICT",
		"rpl_semi_sync_master_enabled = 1",
		"rpl_semi_sync_master_timeout = 1000",
		"rpl_semi_sync_master_wait_no_slave = 0",
		"event_scheduler = ON",
		"loose_tcp_keepalive_time = 60", // Otherwise the transactions of a lost node keep their locks for two hours.
		"loose_tcp_keepalive_interval = 5",
		fmt.Sprintf("innodb_buffer_pool_size = %dM", max(memory/4>>27, 1)*128), // Half of the memory is for the sites.
	}
}

// optionName returns the setting that an option line or argument changes, in one spelling.
func optionName(option string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(option, "--"), "=")
	name = strings.ReplaceAll(strings.TrimSpace(name), "-", "_")
	for _, prefix := range []string{"loose_", "skip_", "disable_", "enable_"} {
		name = strings.TrimPrefix(name, prefix)
	}
	switch name {
	case "binlog_expire_logs_seconds":
		return "expire_logs_days"
	case "innodb_buffer_pool_size_max": // Whoever limits the pool has sized it.
		return "innodb_buffer_pool_size"
	}
	return name
}

// unsetOptions returns the wanted lines whose setting is in no option file, given the output of my_print_defaults(1).
// stockBind says that one bind-address in it is the distribution's, which does not count.
func unsetOptions(wanted []string, defaults string, stockBind bool) []string {
	present := strings.Split(defaults, "\n")
	if stock := slices.Index(present, "--bind-address=127.0.0.1"); stockBind && stock >= 0 {
		present = slices.Delete(present, stock, stock+1)
	}
	return slices.DeleteFunc(wanted, func(line string) bool {
		return slices.ContainsFunc(present, func(option string) bool { return optionName(option) == optionName(line) })
	})
}

const mariaDBHeader = "# iwx-cluster-setup adds settings here that no option file has, and never changes one.\n# You may edit this file; see iwx-database(7).\n[mysqld]\n"

func (i *Installer) mariaDBSteps() []installer.Step {
	unit, file := i.family.Unit(host.MariaDBServer), i.path(i.family.MariaDBFile)
	var lines []string
	settings := installer.Step{
		Needed: func() (string, error) {
			defaults, err := i.listing("my_print_defaults", "--mysqld")
			if err != nil {
				return "", err
			}
			id, err := os.ReadFile(i.paths.MachineID)
			if err != nil {
				return "", err
			}
			var system unix.Sysinfo_t
			if err := unix.Sysinfo(&system); err != nil {
				return "", err
			}
			stock, _ := os.ReadFile(filepath.Join(filepath.Dir(file), "50-server.cnf")) // only Debian has it
			lines = unsetOptions(mariaDBSettings(id, uint64(system.Totalram)*uint64(system.Unit)), defaults, loopbackOnly().Match(stock))
			if at := slices.Index(lines, "skip_name_resolve"); at >= 0 && (!atomicfile.IsMissing(file) || i.mayUseHostNames()) {
				lines = slices.Delete(lines, at, at+1)
			}
			if len(lines) == 0 {
				return "", nil
			}
			settings := lists.Join(lines, " ", func(line string) string { return strings.ReplaceAll(line, " ", "") })
			return "add settings to " + i.family.MariaDBFile + " and restart " + unit + ": " + settings, nil
		},
		Do: func() error {
			text, err := os.ReadFile(file)
			if errors.Is(err, fs.ErrNotExist) {
				text = []byte(mariaDBHeader)
			} else if err != nil {
				return err
			} else {
				text = append(text, "\n[mysqld]\n"...) // the file may end in another group
			}
			if slices.Contains(lines, firewall.OpensMariaDB) {
				i.ui.Notef("MariaDB will listen on all addresses: see FIREWALL in iwx-network(7) for who can connect")
			}
			if err := i.needsRestart(unit); err != nil {
				return err
			}
			if err := atomicfile.Write(file, append(text, strings.Join(lines, "\n")+"\n"...), 0o644); err != nil {
				return err
			}
			if i.closeDatabasePort == nil {
				return nil
			}
			return i.closeDatabasePort()
		},
	}
	// With socket activation, systemd opens the port, and ignores bind_address.
	socket := installer.Step{
		Needed: func() (string, error) {
			boot, err := systemd.Show(i.ctx, unit+".socket", "UnitFileState")
			if boot != "enabled" {
				return "", err
			}
			return "disable " + unit + ".socket", nil
		},
		Do: func() error { return errors.Join(i.needsRestart(unit), systemd.DisableNow(i.ctx, unit+".socket")) },
	}
	if i.movesSocket {
		return []installer.Step{i.socketStep(false), i.rootClientsStep(), settings, socket, i.startStep(unit), i.linkStep()}
	}
	return []installer.Step{settings, socket, i.startStep(unit)}
}

// loopbackOnly matches the line with which Debian ships MariaDB.
var loopbackOnly = input.Pattern(`(?m)^bind-address\s*=\s*127\.0\.0\.1\s*$`)

// mayUseHostNames reports whether MariaDB may have accounts that skip_name_resolve would lock out.
func (i *Installer) mayUseHostNames() bool {
	count, err := command.Output(i.ctx, "mariadb", "-NBe", "SELECT count(*) FROM mysql.user WHERE user NOT IN ('', 'root', 'mysql', 'mariadb.sys') AND host REGEXP '[a-z]'")
	if err != nil {
		return !atomicfile.IsMissing(i.path("var/lib/mysql/mysql")) || !atomicfile.IsMissing(i.path("var/lib/mariadb/mysql")) // Debian 14 has the latter.
	}
	return count != "0"
}

// checkMariaDB logs in as root, and checks that other servers can connect.
func (i *Installer) checkMariaDB() error {
	port, err := command.Output(i.ctx, "mariadb", append(localhost.OwnServer(), "-NBe", "SELECT @@port")...)
	if err != nil {
		return fault.Hint(err, "root must be able to log in through the socket without a password; see iwx-database(7)")
	}
	if !i.awaitListener(func(l sockets.Listener) bool { return fmt.Sprint(l.At.Port()) == port && !l.At.Addr().IsLoopback() }) {
		return fault.Hint(fmt.Errorf("other servers cannot connect to port %s", port),
			"remove your own bind-address or skip-networking (my_print_defaults --mysqld), restart MariaDB, then run this again")
	}
	return nil
}
