package services

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/cluster"
	"iwx/lib/condition"
	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/mail/mailitem"
	"iwx/lib/ops/appliers"
	"iwx/lib/site/vhost"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/systemd"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// machine is a server with a systemd of the test's, in which every unit runs unless it is listed.
type machine struct {
	t *testing.T
	*local.Server
	items     []converge.Item
	system    systemd.Snapshot
	now       time.Time
	switching bool
	watcher   *Watcher
	found     []condition.Condition

	looks, journals int
}

func newMachine(t *testing.T, role cluster.Role, kinds ...string) *machine {
	m := &machine{t: t, now: time.Date(2027, 1, 4, 0, 0, 0, 0, time.UTC)}
	paths := host.At(t.TempDir())
	must(t, os.MkdirAll(paths.Lib, 0o700))
	must(t, os.MkdirAll(paths.Run, 0o700))
	store, err := state.Create(t.Context(), paths.State)
	must(t, err)
	t.Cleanup(func() { store.Close() })
	m.Server = &local.Server{Paths: paths, Store: store, Identity: &cluster.Identity{Role: role}}
	m.Now = func() time.Time { return m.now }
	m.Config.Cluster.RestartTime = 40 * time.Second
	m.system.Units = map[string]systemd.Unit{}
	for _, kind := range kinds {
		m.items = append(m.items, converge.Item{Kind: kind})
	}
	m.startDaemon()
	return m
}

func (m *machine) Desired() []converge.Item { return m.items }
func (m *machine) Status() converge.Status  { return converge.Status{} }

func (m *machine) startDaemon() {
	m.watcher = &Watcher{
		Server: m.Server, Profile: m, Look: m.look, Switching: func() bool { return m.switching },
		LastError: func(context.Context, string) string { m.journals++; return "no port" },
	}
}

func (m *machine) look(_ context.Context, names ...string) (*systemd.Snapshot, error) {
	m.looks++
	for _, name := range names {
		if m.system.Units[name].Name == "" {
			m.set(name, "active")
		}
	}
	return &m.system, nil
}

func (m *machine) set(unit, active string) {
	m.system.Units[unit] = systemd.Unit{Name: unit, Load: "loaded", Active: active}
}

func (m *machine) link(path string) {
	must(m.t, atomicfile.WriteWithDir(filepath.Join(m.Root, path), nil, 0o644))
}

// expect lets two minutes pass, and compares the failures that have been noted by then.
func (m *machine) expect(want ...string) {
	m.t.Helper()
	for end := m.now.Add(2 * time.Minute); m.now.Before(end); m.now = m.now.Add(m.watcher.Pause(nil)) {
		m.find()
	}
	m.expectNow(want...)
}

func (m *machine) find() {
	var err error
	m.found, err = m.watcher.Find(m.t.Context(), m.found)
	must(m.t, err)
}

func (m *machine) expectNow(want ...string) {
	m.t.Helper()
	var got []string
	for _, c := range m.found {
		_, how, _ := strings.Cut(c.Detail, "; ")
		got = append(got, c.Item+": "+how)
	}
	if !slices.Equal(got, want) {
		m.t.Errorf("%q, want %q", got, want)
	}
}

func TestFailureLastsUntilTheServiceRuns(t *testing.T) {
	m := newMachine(t, cluster.RoleManager, mailitem.Kind)
	m.expect()
	m.set("postfix.service", "inactive")
	m.set("dovecot.service", "failed")
	both := []string{"postfix: postfix.service is stopped", "dovecot: dovecot.service has failed: no port"}
	m.expect(both...)
	if m.journals != 1 {
		t.Errorf("the journal was read %d times", m.journals)
	}

	m.startDaemon()
	m.find()
	m.expectNow(both...)

	m.set("postfix.service", "active")
	m.expect(both[1])
	m.items = nil
	m.expect()
}

func TestPlannedStops(t *testing.T) {
	for name, begin := range map[string]func(*machine){
		"switchover": func(m *machine) { m.switching = true },
		"boot":       func(m *machine) { m.system.Booting = true },
		"shutdown":   func(m *machine) { m.system.ShuttingDown = true },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, cluster.RoleManager, mailitem.Kind)
			begin(m)
			m.set("dovecot.service", "inactive")
			m.expect()
			m.switching, m.system.Booting, m.system.ShuttingDown = false, false, false
			m.expect("dovecot: dovecot.service is stopped")
		})
	}
}

func TestUnitsThatMayBeStopped(t *testing.T) {
	m := newMachine(t, cluster.RoleNode, mailitem.Kind, cluster.KindWeb)
	for _, unit := range strings.Fields("rspamd postfix@- mariadb cron iwx-sited iwx-locks iwx-cache ssh") {
		m.set(unit+".service", "inactive")
	}
	m.expect()

	m.link("etc/systemd/system/sockets.target.wants/dovecot.socket")
	m.set("dovecot.service", "inactive")
	m.expect()
	m.set("dovecot.socket", "inactive")
	m.link("run/systemd/generator/postfix.service.wants/postfix@-.service")
	m.expect("postfix: postfix@-.service is stopped", "dovecot: dovecot.socket is stopped")
}

func TestDisabledWebServer(t *testing.T) {
	m := newMachine(t, cluster.RoleNode, cluster.KindWeb)
	m.link("etc/apache2/apache2.conf")
	must(t, atomicfile.WriteWithDir(vhost.Find(m.Root)[0].File("names"), nil, 0o644))
	m.set("apache2.service", "inactive")
	m.expect()
	m.link("etc/systemd/system/multi-user.target.wants/apache2.service")
	m.expect("apache2: apache2.service is stopped")
}

func TestPackageUpgrade(t *testing.T) {
	m := newMachine(t, cluster.RoleNode, mailitem.Kind)
	m.link("var/lib/dpkg/lock")
	lock, err := os.OpenFile(filepath.Join(m.Root, "var/lib/dpkg/lock"), os.O_RDWR, 0)
	must(t, err)
	// Unlike dpkg's kind of lock, this one also conflicts within a process.
	must(t, unix.FcntlFlock(lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
	m.set("postfix.service", "inactive")
	m.expect()
	must(t, lock.Close())
	m.expect("postfix: postfix.service is stopped")
}

func TestOnlyAnOwnDatabaseCounts(t *testing.T) {
	m := newMachine(t, cluster.RoleManager)
	m.link("etc/systemd/system/multi-user.target.wants/mariadb.service")
	m.set("mariadb.service", "inactive")
	m.Config.Database.Server = "127.0.0.9"
	m.expect()
	m.Identity.Address = netip.MustParseAddr("127.0.0.9")
	m.expect("mariadb: mariadb.service is stopped")
}

func TestEnterpriseLinuxHasOtherNames(t *testing.T) {
	m := newMachine(t, cluster.RoleNode, cluster.KindWeb)
	must(t, atomicfile.WriteWithDir(filepath.Join(m.Root, "etc/os-release"), []byte("ID=rhel\n"), 0o644))
	m.link("etc/systemd/system/multi-user.target.wants/sshd.service")
	m.expect()
	for _, unit := range []string{"crond.service", "sshd.service"} {
		if m.system.Units[unit].Name == "" {
			t.Errorf("%s is not watched", unit)
		}
	}
}

func TestFiveToolsAskNothing(t *testing.T) {
	for _, role := range []cluster.Role{cluster.RoleManager, cluster.RoleNode} {
		m := newMachine(t, role, cluster.KindManager)
		m.link("etc/systemd/system/timers.target.wants/iwx-backup.timer")
		m.expect()
		if m.looks > 0 {
			t.Errorf("the %s has asked about %v", role, m.system.Units)
		}
	}
}

// TestEveryKindIsListed fails for a new kind of item, until byKind says which services it relies on.
func TestEveryKindIsListed(t *testing.T) {
	for _, role := range []cluster.Role{cluster.RoleManager, cluster.RoleNode} {
		m := newMachine(t, role)
		m.Paths = host.At("") // Some appliers exist only there. None of them runs.
		for kind := range appliers.Converger(m.Server, m.Now, nil, nil).Appliers {
			if _, listed := (server{}).byKind()[kind]; !listed {
				t.Errorf("byKind lacks the kind %q", kind)
			}
		}
	}
}

// TestEveryUnitIsListed fails for a new unit of the package, until it is watched or has a reason here.
func TestEveryUnitIsListed(t *testing.T) {
	reasons := map[string]string{
		"iwx-queued.service": "the condition daemon, and iwx-alert@.service",
		"iwx-api.service":    "the condition manager",
	}
	for _, name := range strings.Fields("alert@ backup failover reboot sftp@ snapshot verify") {
		reasons["iwx-"+name+".service"] = "it ends when its work is done"
	}
	units, err := os.ReadDir("../../../packaging/systemd")
	must(t, err)
	m := newMachine(t, cluster.RoleManager)
	m.Config.Backup.Repository = "/backup"
	for _, unit := range units {
		m.link("etc/systemd/system/multi-user.target.wants/" + unit.Name())
	}
	here := server{Server: m.Server}
	list := here.services()
	for _, of := range here.byKind() {
		if of != nil {
			list = append(list, of()...)
		}
	}
	for _, unit := range units {
		watched := slices.ContainsFunc(list, func(s service) bool { return slices.Contains(s.units, unit.Name()) })
		if watched == (reasons[unit.Name()] != "") {
			t.Errorf("%s must be either watched or have a reason", unit.Name())
		}
	}
}
