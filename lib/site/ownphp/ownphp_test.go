package ownphp

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"iwx/lib/site/locks"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
)

const (
	php       = "php8.4-fpm.service"
	phpUnit   = "usr/lib/systemd/system/" + php
	phpDropIn = "etc/systemd/system/" + php + ".d/" + dropInName
)

// manager is a root directory with a running PHP-FPM and Apache, and a systemctl that only records its calls.
type manager struct {
	*testing.T
	root     string
	config   conf.Config
	hasNodes bool
	watcher  *Watcher
}

func newManager(t *testing.T) *manager {
	m := &manager{T: t, root: t.TempDir(), config: conf.Default(), hasNodes: true}
	m.config.Storage.Shares = append(m.config.Storage.Shares, conf.Share{Path: "/var/www"})
	m.watcher = &Watcher{
		Root:     m.root,
		Libexec:  func() (string, error) { return "/libexec", nil },
		Config:   func() *conf.Config { return &m.config },
		HasNodes: func() bool { return m.hasNodes },
		Now:      func() time.Time { return time.Now().Add(startLimit) },
	}
	m.write("bin/systemctl", fmt.Sprintf("#!/bin/sh\nshift\necho \"$@\" >>%s/calls\ntest $1 != show || echo 0\n", m.root))
	t.Setenv("PATH", filepath.Join(m.root, "bin")+":"+os.Getenv("PATH"))
	m.write("etc/os-release", "ID=debian\n")
	m.write("etc/php/8.4/fpm/pool.d/www.conf", "")
	m.write("usr/sbin/php-fpm8.4", "#!/bin/sh\n")
	m.write(phpUnit, "[Service]\n#ExecStart=/old\nExecStart=/usr/sbin/php-fpm8.4\\\n  --nodaemonize\nExecStartPost=/bin/true\n")
	m.write("etc/apache2/apache2.conf", "")
	m.write("usr/lib/systemd/system/apache2.service", "[Service]\nExecStart=/usr/sbin/apachectl start\n")
	m.write("run/apache2/apache2.pid", "7\n")
	m.write("proc/7/maps", "/usr/lib/apache2/modules/mod_proxy_fcgi.so\n")
	m.write("run/iwx-locks/socket", "")
	m.start(php, "first")
	m.start("apache2.service", "first")
	return m
}

func (m *manager) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *manager) write(name, text string) {
	m.must(atomicfile.WriteWithDir(filepath.Join(m.root, name), []byte(text), 0o755))
}

func (m *manager) read(name string) string {
	text, err := atomicfile.ReadText(filepath.Join(m.root, name))
	m.must(err)
	return text
}

func (m *manager) start(unit, invocation string) {
	link := filepath.Join(m.root, "run/systemd/units/invocation:"+unit)
	m.must(os.MkdirAll(filepath.Dir(link), 0o755))
	m.must(atomicfile.Remove(link))
	m.must(os.Symlink(invocation, link))
}

func (m *manager) startFiltered(unit, invocation string) {
	m.start(unit, invocation)
	m.write(filepath.Join(recordDir, unit), fmt.Sprintf(`{"invocation":%q}`, invocation))
	m.write(locks.Mark(locks.Socket, unit), "")
}

// serveLocks starts the service for locks.
func (m *manager) serveLocks() {
	socket, started := filepath.Join(m.root, locks.Socket), make(chan error, 2)
	go func() {
		started <- locks.Serve(m.Context(), socket, func(string) string { return "" }, func() { started <- nil })
	}()
	m.must(<-started)
}

// expectCalls checks the calls of systemctl since the last check.
func (m *manager) expectCalls(want string) {
	m.Helper()
	if got := m.read("calls"); got != want {
		m.Errorf("systemctl was called with\n%swant\n%s", got, want)
	}
	m.write("calls", "")
}

// expectConditions runs the watcher, and checks the state and the hint of each condition.
func (m *manager) expectConditions(want ...string) {
	m.Helper()
	found, err := m.watcher.Find(m.Context(), nil)
	m.must(err)
	var got []string
	for _, c := range found {
		got = append(got, c.State+": "+strings.TrimPrefix(c.Hint, "on the manager: "))
	}
	if !slices.Equal(got, want) {
		m.Errorf("conditions %q, want %q", got, want)
	}
}

func TestWatcherReportsAndRestartsNothing(t *testing.T) {
	m := newManager(t)
	m.hasNodes = false
	m.expectConditions()
	m.hasNodes = true
	m.expectConditions("local only: systemctl restart php8.4-fpm")
	m.write("proc/7/maps", "/usr/lib/apache2/modules/libphp8.4.so\n")
	m.expectConditions("local only: systemctl restart php8.4-fpm apache2")

	m.startFiltered(php, "second")
	m.startFiltered("apache2.service", "second")
	m.expectConditions()
	m.start("apache2.service", "third")
	m.expectConditions("local only: systemctl restart apache2")

	// The service for locks is masked and stopped, which leaves its directory. Then it starts again, without filters.
	socket := filepath.Join(m.root, locks.Socket)
	m.must(os.Remove(socket))
	m.expectConditions("failing: systemctl restart php8.4-fpm apache2")
	m.serveLocks()
	m.expectConditions("failing: systemctl restart php8.4-fpm apache2")
	m.expectCalls("daemon-reload --\n")
}

func TestDropInFollowsTheUnit(t *testing.T) {
	m := newManager(t)
	m.startFiltered(php, "second")
	m.expectConditions()
	if text := m.read(phpDropIn); !strings.Contains(text, "\nExecStart=/libexec/iwx-sited --filter=%n -- /usr/sbin/php-fpm8.4 --nodaemonize\n") {
		t.Errorf("the drop-in is\n%s", text)
	}
	m.write(phpUnit, "[Service]\nExecStart=/usr/sbin/php-fpm8.4 --new\n")
	m.expectConditions()
	if text := m.read(phpDropIn); !strings.Contains(text, " --new\nSyslogIdentifier=php-fpm8.4\n") {
		t.Errorf("after an upgrade, the drop-in is\n%s", text)
	}
	m.config = conf.Default()
	m.expectConditions()
	if m.read(phpDropIn) != "" {
		t.Error("a manager with only the default share has the drop-in")
	}
	m.expectCalls(strings.Repeat("daemon-reload --\n", 3))
}

func TestUnitsThatAreLeftAlone(t *testing.T) {
	const override = "etc/systemd/system/" + php + ".d/override.conf"
	for _, test := range []struct{ file, text string }{
		{override, "[Service]\nExecStart=\nExecStart=/opt/php-fpm\n"},
		{override, "[Service]\nSystemCallFilter = @system-service\n"},
		{"etc/systemd/system/" + php, "[Service]\nExecStart=@/usr/sbin/php-fpm8.4 php\n"},
		{"sys/fs/selinux/class/process/index", "2"},
	} {
		m := newManager(t)
		m.expectConditions("local only: systemctl restart php8.4-fpm")
		m.write(test.file, test.text)
		m.expectConditions("local only: see LOCKS in iwx-storage(7)")
		if m.read(phpDropIn) != "" || Outdated(m.root) != nil {
			t.Errorf("with %q in %s, iwx would still add the filter", test.text, test.file)
		}
	}
}

func TestEnableAndDisable(t *testing.T) {
	m := newManager(t)
	m.must(Enable(t.Context(), m.root, "/libexec"))
	m.expectCalls("daemon-reload --\ntry-restart -- " + php + "\n")
	m.startFiltered(php, "second")

	for _, want := range []string{
		"daemon-reload --\ntry-restart -- " + php + "\nshow --value --property=NFileDescriptorStore -- iwx-locks.service\nstop -- iwx-locks.service\n",
		"",
	} {
		left, err := Disable(t.Context(), m.root)
		m.must(err)
		m.expectCalls(want)
		if left != nil || atomicfile.Exists(filepath.Dir(filepath.Join(m.root, phpDropIn))) {
			t.Errorf("Disable has left %q, or the drop-in", left)
		}
	}
}

func TestInvalidConfigurationPreventsRestart(t *testing.T) {
	m := newManager(t)
	m.write("usr/sbin/php-fpm8.4", "#!/bin/sh\necho unknown entry >&2; exit 78\n")
	err := Enable(t.Context(), m.root, "/libexec")
	if err == nil || !strings.Contains(err.Error(), "unknown entry") {
		t.Errorf("Enable returned %v", err)
	}
	m.startFiltered(php, "second")
	left, err := Disable(t.Context(), m.root)
	m.must(err)
	if len(left) != 1 || !strings.Contains(left[0], "unknown entry") {
		t.Errorf("Disable has left %q", left)
	}
	m.expectCalls("daemon-reload --\ndaemon-reload --\n")
}
