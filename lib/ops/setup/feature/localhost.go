package feature

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/converge/firewall"
	"iwx/lib/database"
	"iwx/lib/desired"
	"iwx/lib/local"
	"iwx/lib/ops/balancer/client"
	"iwx/lib/ops/setup/installer"
	"iwx/lib/site/localhost"
	"iwx/lib/site/siteitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

// This file has the feature localhost. Package localhost explains why MariaDB's socket moves.

// socketProgram is MariaDB with its socket at localhost.ServerSocket.
const socketProgram = "mariadb-socket"

// checkLocalhost fails unless the nodes' localhost can lead to this manager's MariaDB, and nobody else's.
func checkLocalhost(s *local.Server) error {
	name, port := s.Config.Database.Endpoint()
	switch {
	case !strings.HasPrefix(host.FamilyOf(s.Root).MariaDBFile, "/etc/mysql/"):
		return errors.New("cannot enable localhost: this distribution keeps MariaDB's socket in its data directory")
	case atomicfile.Exists(filepath.Join("/", s.Root, "usr/sbin/mysqld")) && atomicfile.IsMissing(filepath.Join("/", s.Root, "usr/sbin/mariadbd")):
		return errors.New("cannot enable localhost: this server has MySQL, which the installation of MariaDB would remove")
	case !hasOwnDatabase(s) || port != "3306" || name != "" && name != s.Identity.Manager.Addr().String():
		err := errors.New("cannot enable localhost: the database server is not the manager's MariaDB at the quorum IP and port 3306")
		return fault.Hint(err, "see database.server and database.login in iwx.toml(5)")
	case !s.Config.Cluster.CloseOwnPorts && !s.Config.Cluster.Firewall && !s.Sandboxed():
		err := errors.New("cannot enable localhost: MariaDB's port would be open to hosts outside the cluster")
		return fault.Hint(err, "iwx-cluster-setup config set cluster.close_own_ports=true")
	}
	return nil
}

// withDatabase returns the manager as it is once the feature database is enabled.
func (e *Enabling) withDatabase() *local.Server {
	s := *e.server
	if s.Config.Database.Server == "" {
		s.Config.Database.Server = s.Identity.Manager.Addr().String()
	}
	return &s
}

// closeDatabasePort applies the manager's firewall at once. The daemon would notice only after half a minute that
// MariaDB listens on all addresses.
func (e *Enabling) closeDatabasePort() error {
	profile, err := desired.Desired(e.ctx, e.withDatabase())
	if err != nil {
		return err
	}
	for _, item := range profile.Items {
		if item.Kind == firewall.Kind && item.Name == firewall.InternalItem {
			return firewall.Applier{}.Apply(e.ctx, item)
		}
	}
	return nil
}

// planLocalhost returns the lines of Plan for the feature localhost.
func (e *Enabling) planLocalhost() (lines []string, err error) {
	lines = []string{"forward " + localhost.StandardSocket + " and 127.0.0.1:3306 on the nodes to the manager"}
	lines = append(lines, e.planCaches()...)
	server, err := database.Open(e.ctx, e.withDatabase())
	if err != nil {
		return nil, err
	}
	plan, err := server.PlanCopies(e.ctx)
	if errors.Is(err, database.ErrAbsent) || errors.Is(err, exec.ErrNotFound) { // Run installs or starts MariaDB.
		return append(lines, "copy MariaDB's accounts for localhost, if it has any"), nil
	}
	for _, account := range plan.Create {
		lines = append(lines, "copy the account "+account.Original+" to "+account.Name)
	}
	return lines, err
}

// copyAccounts lets the applications log in from the nodes, and prints the privileges that they get.
func (e *Enabling) copyAccounts() error {
	server, err := database.Open(e.ctx, e.server)
	if err != nil {
		return err
	}
	plan, err := server.PlanCopies(e.ctx)
	if err != nil {
		return err
	}
	if err := server.UpdateCopies(e.ctx, plan); err != nil {
		return err
	}
	for _, account := range plan.Create {
		e.server.Notef("copied the account %s to %s", account.Original, account.Name)
		grants, err := server.Grants(e.ctx, account)
		if err != nil {
			return err
		}
		for _, grant := range grants {
			e.server.Notef("  %s", grant)
		}
	}
	for _, account := range plan.Skipped {
		e.server.Warnf("%s cannot log in from the nodes, because %s", account, database.WhySkipped)
	}
	if plan.Skipped != nil {
		e.server.Notef("hint: %s", database.SkippedHint)
	}
	return nil
}

// forwardLocalhost turns on the nodes' forwarding. It follows the installation, which makes room on the standby.
func (e *Enabling) forwardLocalhost() (err error) {
	s := e.server
	s.Config, _, err = s.ChangeSettings(e.ctx, func(f *conf.File) error {
		if err := f.Set("database.localhost", "true"); err != nil || len(e.caches) == 0 {
			return err
		}
		return f.Set("database.localhost_caches", strings.Join(e.caches, ","))
	})
	return err
}

// awaitLocalhost waits until the nodes forward localhost.
func awaitLocalhost(ctx context.Context, s *local.Server) error {
	return (&client.Balancing{Server: s}).AwaitItems(ctx, time.Minute, siteitem.KindLocalhost, siteitem.KindStandardLocalhost,
		desired.KindCache)
}

// socketStep writes the option file that moves MariaDB's socket. With beforeInstall, it does so only if MariaDB is about
// to be installed: its first start would otherwise replace the link of a node that becomes the standby.
func (i *Installer) socketStep(beforeInstall bool) installer.Step {
	unit := i.family.Unit(host.MariaDBServer)
	var options []string
	return installer.Step{
		Needed: func() (string, error) {
			if atomicfile.Exists(localhost.ServerOptions) || beforeInstall && atomicfile.Exists("/usr/sbin/mariadbd") {
				return "", nil
			}
			defaults, err := i.listing("my_print_defaults", "--mysqld")
			if err != nil {
				return "", err
			}
			options = strings.Split(defaults, "\n")
			if err := checkStandardSocket(options); err != nil {
				return "", err
			}
			return "move the socket of " + unit + " to " + localhost.ServerSocket + ", and restart it", nil
		},
		Do: func() error {
			ownOptions, err := atomicfile.ReadText(i.family.MariaDBFile)
			if err != nil {
				return err
			}
			if err := i.needsRestart(unit); err != nil {
				return err
			}
			// Some versions of the unit delete the directory with the link whenever MariaDB stops.
			if err := atomicfile.WriteWithDir(socketDropIn(unit), []byte("[Service]\nRuntimeDirectoryPreserve=yes\n"), 0o644); err != nil {
				return err
			}
			if err := (localhost.Link{Paths: i.paths}).LeadOnlyMaintenance(); err != nil {
				return err
			}
			return atomicfile.WriteWithDir(localhost.ServerOptions, []byte(socketOptions(options, ownOptions)), 0o644)
		},
	}
}

// checkStandardSocket fails if MariaDB's options put its socket at a path of the administrator's choice.
func checkStandardSocket(options []string) error {
	for _, option := range options {
		path, isSocket := strings.CutPrefix(option, "--socket=")
		if isSocket && strings.TrimPrefix(path, "/var") != localhost.StandardSocket {
			return fault.Hint(fmt.Errorf("MariaDB's socket is %s, but only %s can be forwarded", path, localhost.StandardSocket),
				"remove your own socket option (my_print_defaults --mysqld), restart MariaDB, then run this again")
		}
	}
	return nil
}

// socketOptions returns the text of localhost.ServerOptions, given MariaDB's options and the text of iwx's other file.
// An account for localhost accepts connections to 127.0.0.1 only while MariaDB resolves names. So that stays on unless
// the administrator has turned it off, and an application still logs in when the standby has become the manager.
func socketOptions(options []string, ownOptions string) string {
	text := "# Written by iwx-cluster-setup; see iwx-database(7).\n[mysqld]\nsocket = " + localhost.ServerSocket + "\n"
	isSet := func(name string) bool {
		return slices.ContainsFunc(options, func(option string) bool { return optionName(option) == optionName(name) })
	}
	if !isSet("skip_name_resolve") || strings.Contains(ownOptions, "\nskip_name_resolve\n") {
		text += "skip_name_resolve = 0\n"
	}
	// MariaDB never blocks localhost. It would block a whole node after a monitor there has tested the port 100 times.
	if !isSet("max_connect_errors") {
		text += "max_connect_errors = 4294967295\n"
	}
	return text
}

// linkStep leads the standard socket to the moved one, unless the node's profile has already led it elsewhere.
func (i *Installer) linkStep() installer.Step {
	link := localhost.Link{Paths: i.paths}
	return installer.Step{
		Needed: func() (string, error) {
			if link.Target() != "" {
				return "", nil
			}
			return "link " + localhost.StandardSocket + " to " + localhost.ServerSocket, nil
		},
		Do: link.SetToServer,
	}
}
